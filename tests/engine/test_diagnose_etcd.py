"""Diagnosis of three real etcd members with TLS, behind a real sshd. No lab cluster is needed."""

import json
import signal
import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace
from pathlib import Path

import pytest

from stressor import lifeline
from stressor.core.diagnosis import diagnose
from stressor.core.ladder import Options, Refusal
from stressor.core.member import (
    ClusterState,
    Diagnosis,
    MemberFacts,
    MemberFinding,
    MemberState,
    Sign,
)
from stressor.core.recovery import outlook
from stressor.engine.diagnose import Diagnoser
from stressor.lab.places import places
from stressor.lifeline import Lifeline
from stressor.model import Host, Role, Transport
from stressor.probes.played import Question, command
from stressor.probes.played import member as played
from stressor.remote.base import Completed
from stressor.remote.connect import connect_with_fallback
from tests.cli.child import run
from tests.disks import frozen_disk, in_memory, slow_disk
from tests.etcds import Etcds, Member, binary, issued, running_etcds
from tests.sshd import Sshd, running_sshd

pytestmark = [pytest.mark.lab, pytest.mark.no_cluster, pytest.mark.timeout(150)]
HEAVY = ("kubernetes", "ansible", "ansible_runner", "rich", "pydantic", "sqlalchemy", "jinja2")
BUDGET_S = 40.0
"""Twice the normal budget, because client, hosts and members share this machine."""


@pytest.fixture(scope="module")
def sshd(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Sshd]:
    with running_sshd(tmp_path_factory.mktemp("sshd")) as server:
        yield server


@pytest.fixture
def start(tmp_path: Path) -> Iterator[Callable[..., Etcds]]:
    """Return a function that starts a cluster, and stop it after the test."""
    from contextlib import ExitStack

    with ExitStack() as stack:
        yield lambda *options: stack.enter_context(running_etcds(binary(places().cache), tmp_path / "etcd", *options))


def hosts(etcds: Etcds, sshd: Sshd) -> tuple[Host, ...]:
    """Return one host per member."""
    return tuple(
        Host(
            member.name,
            (sshd.route(),),
            frozenset({Role.CONTROL_PLANE}),
            etcd_metrics_url=member.metrics_url,
            etcd_data_dir=str(member.data),
        )
        for member in etcds.members
    )


def diagnosed(etcds: Etcds, sshd: Sshd, *, prove: bool = False) -> Diagnosis:
    asks = Diagnoser(lambda host, n: connect_with_fallback(host, route=n), prove, budget_s=BUDGET_S)
    return asks.diagnose(hosts(etcds, sshd))[0]


def states(found: Diagnosis) -> list[MemberState]:
    return [one.state for one in found.members]


def second(found: Diagnosis) -> MemberFinding:
    return found.members[1]


def test_healthy_members_are_healthy_and_nothing_heavy_is_imported(
    start: Callable[..., Etcds], sshd: Sshd, tmp_path: Path
) -> None:
    etcds = start()
    lifeline.write_lifeline(tmp_path, Lifeline("loop", 1.0, hosts(etcds, sshd)))
    script = (
        "import json, sys\nfrom stressor.main import main\n"
        "try:\n    main(['diagnose', '-o', 'json'])\n"
        "except SystemExit as ended:\n    code = ended.code\n"
        "print(json.dumps([code, sorted(sys.modules)]))\n"
    )
    done = run(sys.executable, "-c", script, state=tmp_path)
    answer, modules = done.stdout.strip().rsplit("\n", 1)
    code, names = json.loads(modules)
    said = json.loads(answer)
    assert (code, said["exit_code"], said["verdict"]) == (0, 0, "pass"), done.stdout + done.stderr
    assert [one["state"] for one in said["members"]] == ["healthy"] * 3
    assert len({str(one["facts"]["hashes"]) for one in said["members"]}) == 1
    assert [name for name in names if name.split(".")[0] in HEAVY] == []


@pytest.mark.ci
def test_a_stopped_member_is_wedged_and_its_neighbours_are_not(start: Callable[..., Etcds], sshd: Sshd) -> None:
    etcds = start()
    etcds.members[1].signal(signal.SIGSTOP)
    found = diagnosed(etcds, sshd)
    assert second(found).state is MemberState.WEDGED_STOPPED
    assert second(found).signs == (Sign.STOPPED,)
    assert found.cluster is ClusterState.DEGRADED
    assert not any(str(one).startswith("wedged") for one in states(found)[::2])


def test_ended_members_are_down_and_two_of_three_are_the_quorum(start: Callable[..., Etcds], sshd: Sshd) -> None:
    etcds = start()
    etcds.members[1].signal(signal.SIGKILL)
    found = diagnosed(etcds, sshd)
    assert second(found).state is MemberState.DOWN
    assert found.cluster is ClusterState.DEGRADED
    etcds.members[2].signal(signal.SIGKILL)
    found = diagnosed(etcds, sshd)
    assert states(found) == [MemberState.NO_LEADER, MemberState.DOWN, MemberState.DOWN]
    assert found.cluster is ClusterState.NO_QUORUM


def test_a_wrong_data_folder_in_the_file_is_named_and_nobody_is_called_down(
    start: Callable[..., Etcds], sshd: Sshd
) -> None:
    etcds = start()
    asks = Diagnoser(lambda host, n: connect_with_fallback(host, route=n), budget_s=BUDGET_S)
    moved = [replace(host, etcd_data_dir="/var/lib/elsewhere") for host in hosts(etcds, sshd)]
    found, facts = asks.diagnose(moved)
    assert states(found) == [MemberState.UNKNOWN] * 3
    assert found.cluster is ClusterState.UNKNOWN
    assert [one.other_data_dir for one in facts] == [str(one.data) for one in etcds.members]
    (refused,) = outlook(facts, found, Options("loop", "r1"))
    assert isinstance(refused, Refusal)


def test_a_full_quota_is_named(start: Callable[..., Etcds], sshd: Sshd) -> None:
    etcds = start("--quota-backend-bytes=200000")
    with pytest.raises(OSError, match="429"):
        etcds.fill(etcds.members[0])
    found = diagnosed(etcds, sshd)
    assert MemberState.NOSPACE in states(found)
    assert found.cluster is ClusterState.READ_ONLY
    assert any("quota" in cause for cause in found.causes)


def test_a_member_that_waits_for_its_peers_is_starting(start: Callable[..., Etcds], sshd: Sshd) -> None:
    etcds = start()
    for member in etcds.members:
        member.signal(signal.SIGKILL)
    with etcds.started_again(etcds.members[0]):
        found = diagnosed(etcds, sshd)
    assert states(found) == [MemberState.STARTING, MemberState.DOWN, MemberState.DOWN]
    assert found.members[0].signs == ()


def test_a_slow_disk_is_never_called_a_wedge(start: Callable[..., Etcds], sshd: Sshd, tmp_path: Path) -> None:
    """Each fsync takes 1.5 s."""
    with in_memory(tmp_path / "etcd"), slow_disk(tmp_path / "etcd" / "n2") as delay_ms:
        etcds = start()
        with etcds.written_to(etcds.members[0]):
            delay_ms(1500.0)
            found = diagnosed(etcds, sshd)
            delay_ms(0.0)
        etcds.members[1].signal(signal.SIGKILL)
    assert (second(found).state, second(found).signs) == (MemberState.SLOW, ()), second(found)
    assert "wedged: its counters advance" in second(found).excluded


def test_a_hanging_disk_is_told_from_a_slow_one(start: Callable[..., Etcds], sshd: Sshd, tmp_path: Path) -> None:
    with (
        in_memory(tmp_path / "etcd"),
        frozen_disk(tmp_path / "etcd" / "n2", size_mib=256) as freeze,
    ):
        etcds = start()
        with etcds.written_to(etcds.members[0]):
            freeze()
            found = diagnosed(etcds, sshd)
        # The process exits once its disk is thawed.
        stuck = etcds.members[1].process
        assert stuck is not None
        stuck.signal(signal.SIGKILL)
    assert (second(found).state, second(found).signs) == (
        MemberState.WEDGED_DISK,
        (Sign.DISK_WAIT,),
    )
    assert "storage" in second(found).next_command


def test_a_twin_is_named_by_who_holds_the_lock(start: Callable[..., Etcds], sshd: Sshd) -> None:
    """The new process uses other ports; otherwise it would exit immediately."""
    etcds = start()
    old = etcds.members[1].process
    assert old is not None
    with etcds.started_again(etcds.members[1], *etcds.other_ports(etcds.members[1])):
        found = diagnosed(etcds, sshd)
        old.signal(signal.SIGKILL)
    assert second(found).state is MemberState.LEFTOVER_TWIN
    assert f"pid {old.pid} holds the lock on the db" in second(found).evidence


def test_a_certificate_that_has_ended_is_named(start: Callable[..., Etcds], sshd: Sshd) -> None:
    etcds = start()
    ended = issued(etcds.folder, "ended", etcds.authority, days=-1)
    etcds.members[1].signal(signal.SIGKILL)
    options = (f"--cert-file={ended.cert}", f"--key-file={ended.key}")
    with etcds.started_again(etcds.members[1], *options):
        found = diagnosed(etcds, sshd)
    assert second(found).state is MemberState.CERTIFICATE_EXPIRED
    assert "rotate" in found.next_command


def test_a_full_log_pipe_is_seen_in_the_thread_that_writes(start: Callable[..., Etcds], sshd: Sshd) -> None:
    etcds = start()
    etcds.members[1].signal(signal.SIGKILL)
    with etcds.started_again(etcds.members[1], pipe=True) as full:
        etcds.wait_for_leader()
        full()
        etcds.provoke_a_line(etcds.members[1])
        found = diagnosed(etcds, sshd)
    assert second(found).state in (MemberState.LATENT_LOG_PIPE, MemberState.WEDGED_LOG_PIPE)
    assert second(found).signs == (Sign.PIPE_WRITE,)


def look(member: Member) -> MemberFacts:
    """Collect the member's facts as playbooks/etcd-diagnose.yml does."""
    texts, data = dict[str, str](), str(member.data)
    for question in Question:
        argv = ("sh", "-c", command(question, texts, data, ""))
        texts[question] = subprocess.run(argv, capture_output=True, text=True, check=True).stdout
    return played(member.name, texts, (), data)


def test_a_look_by_playbook_finds_the_same(start: Callable[..., Etcds]) -> None:
    etcds = start()
    with ThreadPoolExecutor() as pool:
        well = diagnose(list(pool.map(look, etcds.members)), now_unix_s=time.time())
        etcds.members[1].signal(signal.SIGSTOP)
        ill = diagnose(list(pool.map(look, etcds.members)), now_unix_s=time.time())
    assert well.cluster is ClusterState.HEALTHY, well
    assert ill.cluster is ClusterState.DEGRADED, ill
    assert states(ill) == [MemberState.HEALTHY, MemberState.WEDGED_STOPPED, MemberState.HEALTHY]


BARE = """\
#!/bin/sh
# The same machine without these programs, for a non-root user with sudo.
exec unshare --mount sh -c '
    for program in python3 curl wget etcdctl crictl; do
        path=$(readlink -f "$(command -v "$program")") && mount --bind /dev/null "$path"
    done
    mount --bind "$1" /etc/sudoers
    exec setpriv --reuid=65534 --regid=65534 --clear-groups sh -c "$SSH_ORIGINAL_COMMAND"
' sh SUDOERS
"""


def test_a_user_with_sudo_on_a_host_that_has_next_to_nothing(start: Callable[..., Etcds], tmp_path: Path) -> None:
    door, sudoers = tmp_path / "door", tmp_path / "sudoers"
    sudoers.write_text("nobody ALL=(root) NOPASSWD: ALL\n")
    sudoers.chmod(0o440)
    door.write_text(BARE.replace("SUDOERS", str(sudoers)))
    door.chmod(0o755)
    etcds = start()
    with running_sshd(tmp_path / "bare", f"ForceCommand {door}") as bare:
        remote = connect_with_fallback(bare.host(Transport.PARAMIKO))
        tools = remote.run(("sh", "-c", "id -u; curl --version"), deadline_s=20)
        remote.close()
        assert isinstance(tools, Completed)
        assert tools.stdout == b"65534\n"
        assert tools.returncode in (126, 127), tools
        asks = Diagnoser(lambda host, n: connect_with_fallback(host, route=n), budget_s=BUDGET_S)
        found, (own,) = asks.diagnose([replace(hosts(etcds, bare)[0], become=True)])
    assert states(found) == [MemberState.HEALTHY], own.problem
    assert etcds.members[0].process is not None
    assert own.lock_owner == etcds.members[0].process.pid
    assert own.members is not None
