"""Which hosts may be fenced. A fence command is time-limited and is never proof."""

import os
import sys
import time
from dataclasses import replace
from pathlib import Path

import pytest

from stressor.engine.fence import fence, fence_all, quorum_at_stake, ready_line, rehearse, why_not
from stressor.model import PROVEN, Host, HostProof, HostState, Role, Route, Transport
from tests.disks import hanging_program

WORKER = frozenset({Role.WORKER})
FENCED = ("true",)


def host(
    name: str = "n1",
    *,
    fence: tuple[str, ...] = FENCED,
    check: tuple[str, ...] = (),
    roles: frozenset[Role] = WORKER,
    transport: Transport = Transport.PARAMIKO,
) -> Host:
    routes = (Route("127.0.0.1"),)
    return Host(name, routes, roles, transport=transport, fence=fence, fence_check=check)


def proof(state: HostState, name: str = "n1") -> HostProof:
    return HostProof(name, state, detail="no answer")


@pytest.mark.parametrize(
    ("state", "may"),
    [
        (HostState.CLEAN, False),
        (HostState.STOPPED, False),
        (HostState.SURVIVORS, False),
        (HostState.KEY_CHANGED, False),
        (HostState.UNVERIFIED, False),
        (HostState.UNREACHABLE, True),
    ],
)
def test_only_hosts_that_gave_no_answer_may_be_fenced(state: HostState, may: bool) -> None:
    assert (why_not(host(), proof(state)) is None) is may


@pytest.mark.parametrize(
    ("who", "why"),
    [
        (host(roles=frozenset({Role.BYSTANDER})), "a bystander"),
        (host(roles=frozenset({Role.BYSTANDER, Role.WORKER})), "a bystander"),
        (host(transport=Transport.LOCAL), "this machine"),
        (host(fence=()), "no fence command"),
    ],
)
@pytest.mark.parametrize("state", list(HostState))
def test_whoever_must_not_be_fenced_is_not_in_any_state(who: Host, why: str, state: HostState) -> None:
    refused = why_not(who, proof(state))
    assert refused is not None
    if state is HostState.UNREACHABLE:
        assert why in refused


@pytest.mark.parametrize("state", [s for s in HostState if s in PROVEN])
def test_a_proven_host_keeps_its_proof_and_its_power(state: HostState, tmp_path: Path) -> None:
    mark = tmp_path / "cut"
    known = proof(state)
    assert fence(host(fence=("touch", str(mark))), known, 10.0) is known
    assert not mark.exists()


def test_i5_a_fence_command_that_ends_with_0_proves_nothing() -> None:
    fenced = fence(host(), proof(HostState.UNREACHABLE), 10.0)
    assert fenced.state is HostState.UNVERIFIED
    assert fenced.detail.startswith("fenced, not proven")


def test_a_fence_command_that_fails_is_told_with_its_words() -> None:
    argv = ("sh", "-c", "echo quota; echo 'no \033[2Jsuch server' >&2; exit 3")
    failed = fence(host(fence=argv), proof(HostState.UNREACHABLE), 10.0)
    assert failed.state is HostState.UNREACHABLE
    assert failed.detail == "fence failed, exit 3: no ?[2Jsuch server; no answer"


def test_no_shell_reads_a_fence_command() -> None:
    argv = (sys.executable, "-c", "import sys; print(sys.argv[1])", "$(id) ; 'x")
    fenced = fence(host(fence=argv), proof(HostState.UNREACHABLE), 20.0)
    assert fenced.detail.endswith("$(id) ; 'x")
    assert ready_line(host(fence=("cut", "node 1"))) == "cut 'node 1'"


def test_a_program_that_is_not_there_is_a_failed_fence() -> None:
    failed = fence(host(fence=("/no/such/ipmitool",)), proof(HostState.UNREACHABLE), 10.0)
    assert failed.state is HostState.UNREACHABLE
    assert "cannot start /no/such/ipmitool" in failed.detail


def test_a_fence_command_that_hangs_is_ended_with_all_that_it_started(tmp_path: Path) -> None:
    pids = tmp_path / "pids"
    argv = ("sh", "-c", f"sleep 600 & echo $! $$ >{pids}; wait")
    failed = fence(host(fence=argv), proof(HostState.UNREACHABLE), 1.0)
    assert "timed out after 1 s" in failed.detail
    for pid in pids.read_text().split():
        assert _gone(int(pid))


def _gone(pid: int) -> bool:
    """Whether the process ends within a while: SIGKILL was sent, the kernel does the rest."""
    until_s = time.monotonic() + 20.0
    while time.monotonic() < until_s:
        try:
            os.kill(pid, 0)
            stat = Path(f"/proc/{pid}/stat").read_text()
        except (ProcessLookupError, FileNotFoundError):
            return True
        if stat.rpartition(")")[2].split()[0] == "Z":
            return True
    return False


MEMBER = frozenset({Role.CONTROL_PLANE})


@pytest.mark.parametrize(
    ("members", "away", "at_stake"),
    [(1, 1, 1), (2, 1, 1), (3, 1, 0), (3, 2, 2), (5, 2, 0), (5, 3, 3)],
)
def test_a_quorum_of_etcd_keeps_its_power(members: int, away: int, at_stake: int) -> None:
    hosts = [host(f"n{n}", roles=MEMBER) for n in range(members)] + [host("w1"), host("w2")]
    states = [HostState.UNREACHABLE] * away + [HostState.UNVERIFIED] * (members - away)
    proofs = {f"n{n}": replace(proof(s, f"n{n}"), took_s=0.3) for n, s in enumerate(states)}
    proofs |= {name: proof(HostState.UNREACHABLE, name) for name in ("w1", "w2")}
    assert quorum_at_stake(hosts, proofs) == {f"n{n}" for n in range(at_stake)}


@pytest.mark.parametrize("silent", [{}, {"n1": proof(HostState.UNVERIFIED, "n1")}], ids=["not-asked", "login-hangs"])
def test_i11_member_without_an_answer_does_not_count_towards_the_quorum(silent):
    hosts = [host(f"n{n}", roles=MEMBER) for n in range(3)]
    proofs = {"n0": proof(HostState.UNREACHABLE, "n0"), "n2": proof(HostState.CLEAN, "n2")}
    assert "n0" in quorum_at_stake(hosts, proofs | silent)


def test_members_outside_of_the_control_plane_have_a_quorum_of_their_own() -> None:
    hosts = [host(f"n{n}", roles=MEMBER) for n in range(3)]
    hosts += [replace(host(f"e{n}"), etcd_data_dir="/var/lib/etcd") for n in range(3)]
    proofs = {one.name: proof(HostState.CLEAN, one.name) for one in hosts}
    proofs |= {name: proof(HostState.UNREACHABLE, name) for name in ("n0", "e0", "e1")}
    assert quorum_at_stake(hosts, proofs) == {"e0", "e1"}


def test_all_that_may_be_fenced_are_and_nobody_else(tmp_path: Path) -> None:
    def cut(name: str) -> tuple[str, ...]:
        return ("touch", str(tmp_path / name))

    hosts = [host(name, fence=cut(name)) for name in ("silent", "clean", "stuck", "left")]
    hosts.append(host("near", fence=cut("near"), roles=frozenset({Role.BYSTANDER})))
    proofs = {
        "silent": proof(HostState.UNREACHABLE, "silent"),
        "clean": proof(HostState.CLEAN, "clean"),
        "stuck": proof(HostState.SURVIVORS, "stuck"),
        "near": proof(HostState.UNREACHABLE, "near"),
    }
    fenced = list(fence_all(hosts, proofs, 20.0))
    assert [one.host for one in fenced] == ["silent"]
    assert [path.name for path in tmp_path.iterdir()] == ["silent"]


@pytest.mark.slow
@pytest.mark.ci
def test_a_fence_command_that_a_disk_does_not_give_is_not_waited_for(tmp_path: Path) -> None:
    hosts = [host("n1", fence=("true",)), host("n2", fence=(str(tmp_path / "stuck"),))]
    proofs = {one.name: proof(HostState.UNREACHABLE, one.name) for one in hosts}
    began_s = time.monotonic()
    with hanging_program(tmp_path / "stuck"):
        fenced = {one.host: one for one in fence_all(hosts, proofs, 1.0)}
    assert time.monotonic() - began_s < 20.0
    assert fenced["n1"].detail.startswith("fenced, not proven")
    assert fenced["n2"].state is HostState.UNREACHABLE
    assert fenced["n2"].detail.startswith("fence failed, not started within 3 s; it may still run")


@pytest.mark.parametrize(
    ("check", "works", "said"),
    [
        (("echo", "power is on"), True, ("power is on",)),
        (("sh", "-c", "echo denied; exit 1"), False, ("denied",)),
        (("/no/such/ipmitool",), False, ()),
        ((), None, ()),
        (FENCED, None, ()),
    ],
)
def test_a_rehearsal_runs_the_harmless_form_alone(
    check: tuple[str, ...], works: bool | None, said: tuple[str, ...]
) -> None:
    found = rehearse(host(check=check), 20.0)
    assert (found.works, found.said) == (works, said)
    assert (found.took_s is None) is (works is None)


def test_a_rehearsal_never_cuts(tmp_path: Path) -> None:
    mark = tmp_path / "cut"
    for check in (("true",), (), ("touch", str(mark))):
        rehearse(host(fence=("touch", str(mark)), check=check), 20.0)
    assert not mark.exists()


def test_a_rehearsal_that_hangs_is_bounded() -> None:
    found = rehearse(host(check=("sleep", "600")), 0.5)
    assert found.works is False
    assert found.took_s is not None
    assert found.took_s < 20.0


def test_an_etcd_host_is_fenced_only_if_it_may_carry_load():
    unreachable = proof(HostState.UNREACHABLE)
    assert "runs no stressor load" in str(why_not(host(roles=frozenset({Role.ETCD})), unreachable))
    assert why_not(host(roles=WORKER | {Role.ETCD}), unreachable) is None


def test_external_and_stacked_members_count_towards_one_quorum():
    hosts = [host(f"n{n}", roles=frozenset({Role.CONTROL_PLANE})) for n in range(3)]
    hosts[0] = replace(hosts[0], etcd_metrics_url="http://127.0.0.1:2381/metrics")
    hosts += [host(f"e{n}", roles=frozenset({Role.ETCD})) for n in range(2)]
    hosts = [replace(member, etcd_data_dir="/var/lib/etcd") for member in hosts]
    proofs = {member.name: proof(HostState.CLEAN, member.name) for member in hosts}
    proofs |= {name: proof(HostState.UNREACHABLE, name) for name in ("n0", "e0")}
    assert quorum_at_stake(hosts, proofs) == {"n0", "e0"}
