"""Which hosts may be fenced. A fence command is time-limited and is never proof."""

import os
import sys
import time
from dataclasses import replace
from pathlib import Path

import pytest

from stressor.base.model.hosts import Host, Role, Route, Transport
from stressor.base.model.outcomes import PROVEN, HostProof, HostState
from stressor.safety.abort.fencing import (
    check_fence_command,
    fence_host,
    fence_hosts,
    find_fence_blocker,
    find_quorum_critical_hosts,
)
from tests.support.faulty_disks import hanging_program

WORKER = frozenset({Role.WORKER})
FENCED = ("true",)


def make_host(
    name: str = "n1",
    *,
    fence: tuple[str, ...] = FENCED,
    check: tuple[str, ...] = (),
    roles: frozenset[Role] = WORKER,
    transport: Transport = Transport.PARAMIKO,
) -> Host:
    routes = (Route("127.0.0.1"),)
    return Host(name, routes, roles, transport=transport, fence=fence, fence_check=check)


def make_proof(state: HostState, name: str = "n1") -> HostProof:
    return HostProof(name, state, detail="no answer")


@pytest.mark.parametrize(
    ("state", "is_allowed"),
    [
        (HostState.CLEAN, False),
        (HostState.STOPPED, False),
        (HostState.SURVIVORS, False),
        (HostState.KEY_CHANGED, False),
        (HostState.UNVERIFIED, False),
        (HostState.UNREACHABLE, True),
    ],
)
def test_only_unreachable_hosts_may_be_fenced(state: HostState, is_allowed: bool) -> None:
    assert (find_fence_blocker(make_host(), make_proof(state)) is None) is is_allowed


@pytest.mark.parametrize(
    ("target", "reason"),
    [
        (make_host(roles=frozenset({Role.BYSTANDER})), "a bystander"),
        (make_host(roles=frozenset({Role.BYSTANDER, Role.WORKER})), "a bystander"),
        (make_host(transport=Transport.LOCAL), "this machine"),
        (make_host(fence=()), "no fence command"),
    ],
)
@pytest.mark.parametrize("state", list(HostState))
def test_excluded_host_is_never_fenced(target: Host, reason: str, state: HostState) -> None:
    refused = find_fence_blocker(target, make_proof(state))
    assert refused is not None
    if state is HostState.UNREACHABLE:
        assert reason in refused


@pytest.mark.parametrize("state", [s for s in HostState if s in PROVEN])
def test_proven_host_is_not_fenced(state: HostState, tmp_path: Path) -> None:
    mark = tmp_path / "cut"
    original = make_proof(state)
    assert fence_host(make_host(fence=("touch", str(mark))), original, 10.0) is original
    assert not mark.exists()


def test_i5_successful_fence_is_not_proof() -> None:
    fenced = fence_host(make_host(), make_proof(HostState.UNREACHABLE), 10.0)
    assert fenced.state is HostState.UNVERIFIED
    assert fenced.detail.startswith("fenced, not proven")


def test_failed_fence_reports_last_output_line() -> None:
    argv = ("sh", "-c", "echo quota; echo 'no \033[2Jsuch server' >&2; exit 3")
    failed = fence_host(make_host(fence=argv), make_proof(HostState.UNREACHABLE), 10.0)
    assert failed.state is HostState.UNREACHABLE
    assert failed.detail == "fence failed, exit 3: no ?[2Jsuch server; no answer"


def test_fence_command_does_not_use_a_shell() -> None:
    argv = (sys.executable, "-c", "import sys; print(sys.argv[1])", "$(id) ; 'x")
    fenced = fence_host(make_host(fence=argv), make_proof(HostState.UNREACHABLE), 20.0)
    assert fenced.detail.endswith("$(id) ; 'x")


def test_missing_fence_program_is_reported() -> None:
    failed = fence_host(make_host(fence=("/no/such/ipmitool",)), make_proof(HostState.UNREACHABLE), 10.0)
    assert failed.state is HostState.UNREACHABLE
    assert "cannot start /no/such/ipmitool" in failed.detail


def test_hung_fence_command_is_killed_with_children(tmp_path: Path) -> None:
    pids = tmp_path / "pids"
    argv = ("sh", "-c", f"sleep 600 & echo $! $$ >{pids}; wait")
    failed = fence_host(make_host(fence=argv), make_proof(HostState.UNREACHABLE), 1.0)
    assert "timed out after 1 s" in failed.detail
    for pid in pids.read_text().split():
        assert _has_exited(int(pid))


def _has_exited(pid: int) -> bool:
    """Whether the process ends within a while: SIGKILL was sent, the kernel does the rest."""
    until_s = time.monotonic() + 20.0
    while time.monotonic() < until_s:
        try:
            os.kill(pid, 0)
            stat = Path(f"/proc/{pid}/stat").read_text()
        except ProcessLookupError, FileNotFoundError:
            return True
        if stat.rpartition(")")[2].split()[0] == "Z":
            return True
    return False


MEMBER = frozenset({Role.CONTROL_PLANE})


@pytest.mark.parametrize(
    ("members", "down", "critical"), [(1, 1, 1), (2, 1, 1), (3, 1, 0), (3, 2, 2), (5, 2, 0), (5, 3, 3)]
)
def test_hosts_needed_for_quorum_are_critical(members: int, down: int, critical: int) -> None:
    hosts = [make_host(f"n{n}", roles=MEMBER) for n in range(members)] + [make_host("w1"), make_host("w2")]
    states = [HostState.UNREACHABLE] * down + [HostState.UNVERIFIED] * (members - down)
    proofs = {f"n{n}": replace(make_proof(s, f"n{n}"), took_s=0.3) for n, s in enumerate(states)}
    proofs |= {name: make_proof(HostState.UNREACHABLE, name) for name in ("w1", "w2")}
    assert find_quorum_critical_hosts(hosts, proofs) == {f"n{n}" for n in range(critical)}


@pytest.mark.parametrize(
    "silent", [{}, {"n1": make_proof(HostState.UNVERIFIED, "n1")}], ids=["not-asked", "login-hangs"]
)
def test_i11_member_without_an_answer_does_not_count_towards_the_quorum(silent):
    hosts = [make_host(f"n{n}", roles=MEMBER) for n in range(3)]
    proofs = {"n0": make_proof(HostState.UNREACHABLE, "n0"), "n2": make_proof(HostState.CLEAN, "n2")}
    assert "n0" in find_quorum_critical_hosts(hosts, proofs | silent)


def test_external_members_form_separate_quorum() -> None:
    hosts = [make_host(f"n{n}", roles=MEMBER) for n in range(3)]
    hosts += [replace(make_host(f"e{n}"), etcd_data_dir="/var/lib/etcd") for n in range(3)]
    proofs = {item.name: make_proof(HostState.CLEAN, item.name) for item in hosts}
    proofs |= {name: make_proof(HostState.UNREACHABLE, name) for name in ("n0", "e0", "e1")}
    assert find_quorum_critical_hosts(hosts, proofs) == {"e0", "e1"}


def test_fence_hosts_fences_only_eligible_hosts(tmp_path: Path) -> None:
    def make_fence_command(name: str) -> tuple[str, ...]:
        return ("touch", str(tmp_path / name))

    hosts = [make_host(name, fence=make_fence_command(name)) for name in ("silent", "clean", "stuck", "left")]
    hosts.append(make_host("near", fence=make_fence_command("near"), roles=frozenset({Role.BYSTANDER})))
    proofs = {
        "silent": make_proof(HostState.UNREACHABLE, "silent"),
        "clean": make_proof(HostState.CLEAN, "clean"),
        "stuck": make_proof(HostState.SURVIVORS, "stuck"),
        "near": make_proof(HostState.UNREACHABLE, "near"),
    }
    fenced = list(fence_hosts(hosts, proofs, 20.0))
    assert [item.host for item in fenced] == ["silent"]
    assert [path.name for path in tmp_path.iterdir()] == ["silent"]


@pytest.mark.slow
@pytest.mark.ci
def test_fence_command_on_hung_disk_times_out(tmp_path: Path) -> None:
    hosts = [make_host("n1", fence=("true",)), make_host("n2", fence=(str(tmp_path / "stuck"),))]
    proofs = {item.name: make_proof(HostState.UNREACHABLE, item.name) for item in hosts}
    began_s = time.monotonic()
    with hanging_program(tmp_path / "stuck"):
        fenced = {item.host: item for item in fence_hosts(hosts, proofs, 1.0)}
    assert time.monotonic() - began_s < 20.0
    assert fenced["n1"].detail.startswith("fenced, not proven")
    assert fenced["n2"].state is HostState.UNREACHABLE
    assert fenced["n2"].detail.startswith("fence failed, not started within 3 s; it may still run")


@pytest.mark.parametrize(
    ("check", "works", "output"),
    [
        (("echo", "power is on"), True, ("power is on",)),
        (("sh", "-c", "echo denied; exit 1"), False, ("denied",)),
        (("/no/such/ipmitool",), False, ()),
        ((), None, ()),
        (FENCED, None, ()),
    ],
)
def test_check_runs_only_the_check_command(check: tuple[str, ...], works: bool | None, output: tuple[str, ...]) -> None:
    result = check_fence_command(make_host(check=check), 20.0)
    assert (result.works, result.output) == (works, output)
    assert (result.took_s is None) is (works is None)


def test_check_never_runs_fence_command(tmp_path: Path) -> None:
    mark = tmp_path / "cut"
    for check in (("true",), (), ("touch", str(mark))):
        check_fence_command(make_host(fence=("touch", str(mark)), check=check), 20.0)
    assert not mark.exists()


def test_hung_check_times_out() -> None:
    result = check_fence_command(make_host(check=("sleep", "600")), 0.5)
    assert result.works is False
    assert result.took_s is not None
    assert result.took_s < 20.0


def test_an_etcd_host_is_fenced_only_if_it_may_carry_load():
    unreachable = make_proof(HostState.UNREACHABLE)
    assert "runs no stressor load" in str(find_fence_blocker(make_host(roles=frozenset({Role.ETCD})), unreachable))
    assert find_fence_blocker(make_host(roles=WORKER | {Role.ETCD}), unreachable) is None


def test_external_and_stacked_members_count_towards_one_quorum():
    hosts = [make_host(f"n{n}", roles=frozenset({Role.CONTROL_PLANE})) for n in range(3)]
    hosts[0] = replace(hosts[0], etcd_metrics_url="http://127.0.0.1:2381/metrics")
    hosts += [make_host(f"e{n}", roles=frozenset({Role.ETCD})) for n in range(2)]
    hosts = [replace(member, etcd_data_dir="/var/lib/etcd") for member in hosts]
    proofs = {member.name: make_proof(HostState.CLEAN, member.name) for member in hosts}
    proofs |= {name: make_proof(HostState.UNREACHABLE, name) for name in ("n0", "e0")}
    assert find_quorum_critical_hosts(hosts, proofs) == {"n0", "e0"}
