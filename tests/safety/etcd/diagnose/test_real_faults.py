"""Diagnosis of real etcd members with faults in their data, clocks or member lists. Peers must stay unaffected."""

import base64
import shutil
import signal
import subprocess
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import replace
from pathlib import Path
from random import Random
from urllib.error import HTTPError

import pytest

from stressor.access.ssh.base import CommandOutcome, Remote
from stressor.access.ssh.connect import connect
from stressor.access.ssh.local import LocalRemote
from stressor.base.model.hosts import Host
from stressor.lab.paths import resolve_lab_paths
from stressor.safety.etcd.diagnose.collector import EtcdDiagnoser
from stressor.safety.etcd.model.diagnosis import CauseKind, ClusterState, Diagnosis, MemberState, WedgeEvidence
from stressor.safety.etcd.model.facts import MemberFacts
from stressor.safety.etcd.recover.model import RecoveryOptions, RecoveryRefusal
from stressor.safety.etcd.recover.planner import plan_recovery
from tests.support.etcd_cluster import EtcdCluster, EtcdMember, find_etcd_binary, issue_certificate, running_etcds
from tests.support.etcd_loads import transfer_leadership
from tests.support.faulty_disks import slow_disk
from tests.support.recovery_cluster import RecoveryCluster
from tests.support.sshd import free_port, is_alive

pytestmark = [pytest.mark.lab, pytest.mark.no_cluster, pytest.mark.timeout(170)]
BUDGET_S = 40.0
"""Twice the normal budget, because client and members share this machine."""
ACKNOWLEDGED = b"what was acknowledged"
KEY = {"key": "a2VwdA=="}

Connect = Callable[[Host, int], Remote]


@pytest.fixture
def etcds(tmp_path: Path) -> Iterator[EtcdCluster]:
    with running_etcds(find_etcd_binary(resolve_lab_paths().cache), tmp_path / "etcds") as cluster:
        yield cluster


def connect_local(host: Host, route: int) -> Remote:
    return connect(host, route=route)


def diagnose_members(
    members: Sequence[EtcdMember],
    connector: Connect = connect_local,
    *,
    prove: bool = False,
    budget_s: float = BUDGET_S,
) -> tuple[Diagnosis, tuple[MemberFacts, ...]]:
    diagnoser = EtcdDiagnoser(connector, prove, budget_s=budget_s)
    return diagnoser.diagnose([RecoveryCluster.build_host(item) for item in members])


def list_states(result: Diagnosis) -> list[MemberState]:
    return [item.state for item in result.members]


def expect_refusal(result: Diagnosis, facts: Sequence[MemberFacts]) -> RecoveryRefusal:
    """Assert that the recovery planner refuses, and return the refusal."""
    decision = plan_recovery(facts, result, RecoveryOptions("prod", "r1", yes=True))
    assert isinstance(decision, RecoveryRefusal), decision
    return decision


def stop_member(member: EtcdMember, number: signal.Signals = signal.SIGTERM) -> None:
    """Signal the member and wait until its process has exited."""
    assert member.process is not None
    member.signal(number)
    end_s = time.monotonic() + 30.0
    while is_alive(member.process.pid):
        assert time.monotonic() < end_s, f"{member.name} does not end"
        time.sleep(0.02)


def test_a_member_whose_data_was_altered_is_corrupt(etcds: EtcdCluster) -> None:
    """Simulates silent disk corruption, which etcd itself does not notice."""
    first, second, _ = etcds.members
    value = base64.b64encode(ACKNOWLEDGED).decode()
    etcds.request(first, "/v3/kv/put", KEY | {"value": value})
    stop_member(second)
    db = second.data / "member/snap/db"
    written = db.read_bytes()
    assert ACKNOWLEDGED in written
    db.write_bytes(written.replace(ACKNOWLEDGED, ACKNOWLEDGED.upper()))
    with etcds.restarted(second):
        etcds.wait_for_leader()
        result, facts = diagnose_members(etcds.members)
    assert list_states(result) == [MemberState.HEALTHY, MemberState.CORRUPT, MemberState.HEALTHY], [
        item.hashes for item in facts
    ]
    assert result.cluster is ClusterState.CORRUPT
    assert result.data.set_aside_hosts == (second.name,)
    # The majority agrees, so the member is to be replaced. That is manual work here, because no unit starts it.
    assert expect_refusal(result, facts).code == "replacement-unsupported"


class InPod(LocalRemote):
    """A host with `folder` mounted as /var/log, for pod logs."""

    def __init__(self, host: Host, folder: Path) -> None:
        super().__init__(host)
        self._folder = folder

    def run(self, argv: Sequence[str], *, deadline_s: float, stdin: bytes = b"") -> CommandOutcome:
        mounts = 'mount --bind "$0" /var/log && exec "$@"'
        words = ("unshare", "--mount", "sh", "-c", mounts, str(self._folder), *argv)
        return super().run(words, deadline_s=deadline_s, stdin=stdin)


def test_member_with_rolled_back_data_has_a_bad_raft_log(etcds: EtcdCluster, tmp_path: Path) -> None:
    """An old copy of the data directory is restored (etcd #13509), so the member panics at each start."""
    first, second, _ = etcds.members
    stop_member(second)
    shutil.copytree(second.data, old := etcds.folder / "old")
    with etcds.restarted(second):
        etcds.wait_for_leader()
        # The same leader must stay in office: a new one would send the missing entries.
        transfer_leadership(etcds, Random(0), "n2")
        etcds.wait_for_leader()
        for _ in range(20):
            etcds.request(first, "/v3/kv/put", KEY | {"value": "AAAA"})
        stop_member(second, signal.SIGKILL)
    second.data.rename(etcds.folder / "newer")
    old.rename(second.data)
    (folder := tmp_path / "log/pods/kube-system_etcd-n2_0/etcd").mkdir(parents=True)
    for count in range(2):
        run_until_panic(etcds, second, folder / f"{count}.log")

    def by(host: Host, route: int) -> Remote:
        return InPod(host, tmp_path / "log") if host.name == "n2" else connect_local(host, route)

    result, _ = diagnose_members(etcds.members, by)
    assert list_states(result) == [MemberState.HEALTHY, MemberState.BAD_RAFT_LOG, MemberState.HEALTHY]
    assert any("out of range" in line for line in result.members[1].evidence)
    assert "restarted 1 times" in result.members[1].evidence


def run_until_panic(etcds: EtcdCluster, member: EtcdMember, log: Path) -> None:
    """Start the member and wait until it crashes."""
    with log.open("wb") as file:
        done = subprocess.run(
            etcds.build_command(member), stdin=subprocess.DEVNULL, stdout=file, stderr=file, timeout=60
        )
    assert done.returncode != 0


class SkewedRemote(LocalRemote):
    """A host whose `date` is 3 s ahead."""

    def run(self, argv: Sequence[str], *, deadline_s: float, stdin: bytes = b"") -> CommandOutcome:
        ahead = ("date", "-d", "3 seconds", *argv[1:]) if argv[0] == "date" else argv
        return super().run(ahead, deadline_s=deadline_s, stdin=stdin)


def test_clock_skew_is_reported_only_for_the_skewed_member(etcds: EtcdCluster) -> None:
    def by(host: Host, route: int) -> Remote:
        return SkewedRemote(host) if host.name == "n2" else connect_local(host, route)

    result, facts = diagnose_members(etcds.members, by)
    assert list_states(result) == [MemberState.HEALTHY, MemberState.CLOCK_SKEW, MemberState.HEALTHY]
    assert result.cluster is ClusterState.DEGRADED
    assert "set the clock of n2" in expect_refusal(result, facts).next_command


def test_a_member_of_another_cluster_is_a_split(etcds: EtcdCluster, tmp_path: Path) -> None:
    """As after a lost data directory and `initial-cluster-state=new` (kubespray #13261)."""
    program = etcds.program
    with running_etcds(program, tmp_path / "others", names=("n3",)) as others:
        result, facts = diagnose_members((*etcds.members[:2], *others.members))
    assert list_states(result) == [MemberState.SPLIT] * 3
    assert result.cluster is ClusterState.SPLIT
    assert expect_refusal(result, facts).code == "cluster-split"


def add_member(etcds: EtcdCluster, body: object) -> None:
    """Add a member. etcd rejects that until all members have been connected for 5 s."""
    end_s = time.monotonic() + 30.0
    while True:
        try:
            etcds.request(etcds.members[0], "/v3/cluster/member/add", body)
        except HTTPError:
            if time.monotonic() > end_s:
                raise
            time.sleep(0.5)
        else:
            return


def test_a_mistyped_member_that_took_the_quorum_is_named(etcds: EtcdCluster) -> None:
    """Two members are a majority of three but not of four, and no restart changes that."""
    address = "https://127.0.0.1:1"
    add_member(etcds, {"peerURLs": [address]})
    before, _ = diagnose_members(etcds.members)
    assert list_states(before) == [MemberState.HEALTHY] * 3
    assert any(f"({address}) counts as a voter and never started" in item for item in before.causes)
    stop_member(etcds.members[2], signal.SIGKILL)
    result, _ = diagnose_members(etcds.members)
    assert list_states(result) == [MemberState.NO_LEADER, MemberState.NO_LEADER, MemberState.DOWN]
    assert result.cluster is ClusterState.NO_QUORUM
    assert any(item.endswith("never started, and took the quorum") for item in result.causes)


def test_a_learner_that_follows_is_healthy_and_has_no_vote(etcds: EtcdCluster, tmp_path: Path) -> None:
    ports = (free_port(), free_port(), free_port())
    learner = EtcdMember("n4", *ports, tmp_path / "n4", tmp_path / "n4.log")
    url = f"https://127.0.0.1:{learner.peer_port}"
    add_member(etcds, {"peerURLs": [url], "isLearner": True})
    grown = replace(etcds, members=(*etcds.members, learner))
    with grown.restarted(learner, "--initial-cluster-state=existing"):
        wait_until_following(grown, learner)
        result, _ = diagnose_members(grown.members)
    assert list_states(result) == [MemberState.HEALTHY] * 4
    assert (result.cluster, result.voters) == (ClusterState.HEALTHY, 3)
    assert any(item.endswith("(n4) is a learner: no vote") for item in result.causes)


def make_leader(etcds: EtcdCluster, target: EtcdMember) -> None:
    status = etcds.request(target, "/v3/maintenance/status", {})
    assert isinstance(status["header"], dict)
    body = {"targetID": status["header"]["member_id"]}
    for member in etcds.members:
        # Only the leader accepts the request.
        with suppress(HTTPError):
            etcds.request(member, "/v3/maintenance/transfer-leadership", body)


def test_a_broken_path_between_two_followers_is_named(etcds: EtcdCluster) -> None:
    """n1 and n3 accept only the certificate of n2, so each reaches n2 and not the other."""
    first, middle, last = etcds.members
    with ExitStack() as stack:
        for member in (first, last):
            certificate = issue_certificate(etcds.folder, member.name, etcds.ca)
            options = (f"--peer-cert-file={certificate.cert}", f"--peer-key-file={certificate.key}")
            stop_member(member)
            stack.enter_context(etcds.restarted(member, *options, "--peer-cert-allowed-cn=member"))
            etcds.wait_for_leader()
            make_leader(etcds, middle)
        diagnosis, _ = diagnose_members(etcds.members)
    faults = [(cause.kind, cause.hosts) for cause in diagnosis.cause_details if cause.is_fault]
    assert faults == [(CauseKind.PEER_PATH_DOWN, ("n1", "n3"))]
    assert diagnosis.cluster is ClusterState.DEGRADED
    assert [check.is_safe for check in diagnosis.pause_checks] == [True, False, True]


def wait_until_following(etcds: EtcdCluster, member: EtcdMember) -> None:
    """Wait until the member has a leader. A learner serves no read that would show it."""
    end_s = time.monotonic() + 30.0
    while True:
        try:
            if etcds.request(member, "/v3/maintenance/status", {}).get("leader", "0") != "0":
                return
        except OSError:
            pass
        assert time.monotonic() < end_s, f"{member.name} has no leader"
        time.sleep(0.1)


def test_a_full_log_pipe_wedges_at_the_next_election(etcds: EtcdCluster) -> None:
    second = etcds.members[1]
    stop_member(second, signal.SIGKILL)
    with etcds.restarted(second, pipe=True) as full:
        etcds.wait_for_leader()
        # On a busy machine it may be the leader by now, and would serve no requests once its log pipe is full.
        transfer_leadership(etcds, Random(0), "n2")
        full()
        etcds.provoke_log_line(second)
        transfer_leadership(etcds, Random(0), "n2")
        with etcds.background_writes(etcds.members[0]):
            result, _ = diagnose_members(etcds.members)
    assert list_states(result) == [MemberState.HEALTHY, MemberState.WEDGED_LOG_PIPE, MemberState.HEALTHY]
    assert result.members[1].kill_evidence == (WedgeEvidence.PIPE_WRITE,)


@contextmanager
def start_with_losable_storage(folder: Path) -> Iterator[tuple[EtcdCluster, Callable[[], None]]]:
    """Start a cluster whose second member's fsyncs can be made to hang, on a file system without disk statistics."""
    folder.mkdir()
    with ExitStack() as stack:
        delay_ms = stack.enter_context(slow_disk(folder / "n2"))
        cluster = stack.enter_context(running_etcds(find_etcd_binary(resolve_lab_paths().cache), folder))
        # Do not wait for its exit, which the last flush delays.
        assert cluster.members[1].process is not None
        stack.callback(cluster.members[1].process.signal, signal.SIGKILL)
        stack.callback(delay_ms, 0.0)
        yield cluster, lambda: delay_ms(60_000.0)


@pytest.mark.evidence
def test_disk_without_statistics_is_reported_hung_only_with_prove(tmp_path: Path) -> None:
    """The default 20 s cannot distinguish it from a slow disk."""
    with start_with_losable_storage(tmp_path / "etcds") as (etcds, lose), etcds.background_writes(etcds.members[0]):
        lose()
        suspected, _ = diagnose_members(etcds.members, budget_s=20.0)
        proven, _ = diagnose_members(etcds.members, prove=True)
    second = suspected.members[1]
    assert (second.state, second.kill_evidence) == (MemberState.WEDGED_UNPROVEN, ())
    assert second.next_command == "stressor diagnose --prove"
    second = proven.members[1]
    assert (second.state, second.kill_evidence) == (MemberState.WEDGED_DISK, (WedgeEvidence.DISK_WAIT,)), second
    for result in (suspected, proven):
        assert not any(str(item).startswith("wedged") for item in list_states(result)[::2])
