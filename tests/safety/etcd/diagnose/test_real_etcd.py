"""Diagnosis of three real etcd members with TLS, behind a real sshd. No lab cluster is needed."""

import json
import os
import signal
import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace
from pathlib import Path

import pytest

from stressor.access.ssh.base import Completed
from stressor.access.ssh.connect import connect_with_fallback
from stressor.access.state import lifeline
from stressor.access.state.lifeline import Lifeline
from stressor.base.model.hosts import Host, Role, Transport
from stressor.lab.paths import resolve_lab_paths
from stressor.safety.etcd.diagnose.collector import EtcdDiagnoser, connect_host
from stressor.safety.etcd.diagnose.diagnosis import diagnose_cluster
from stressor.safety.etcd.model.diagnosis import ClusterState, Diagnosis, MemberFinding, MemberState, WedgeEvidence
from stressor.safety.etcd.model.facts import DataKind, MemberFacts
from stressor.safety.etcd.probes.ansible import PlaybookQuery, build_query_command, parse_playbook_member
from stressor.safety.etcd.recover.model import RecoveryOptions, RecoveryRefusal
from stressor.safety.etcd.recover.planner import preview_recovery
from tests.support.child_process import run_isolated
from tests.support.etcd_cluster import EtcdCluster, EtcdMember, find_etcd_binary, issue_certificate, running_etcds
from tests.support.faulty_disks import frozen_disk, mount_tmpfs, slow_disk
from tests.support.restore_cluster import CLUSTER_UID, put_key, put_namespace
from tests.support.sshd import Sshd, running_sshd

pytestmark = [pytest.mark.lab, pytest.mark.no_cluster, pytest.mark.timeout(150)]
HEAVY = ("kubernetes", "ansible", "ansible_runner", "rich", "pydantic", "sqlalchemy", "jinja2")
BUDGET_S = 40.0
"""Twice the normal budget, because client, hosts and members share this machine."""


@pytest.fixture(scope="module")
def sshd(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Sshd]:
    with running_sshd(tmp_path_factory.mktemp("sshd")) as server:
        yield server


@pytest.fixture
def start(tmp_path: Path) -> Iterator[Callable[..., EtcdCluster]]:
    """Return a function that starts a cluster, and stop it after the test."""
    from contextlib import ExitStack

    with ExitStack() as stack:
        yield lambda *options: stack.enter_context(
            running_etcds(find_etcd_binary(resolve_lab_paths().cache), tmp_path / "etcd", *options)
        )


def build_hosts(etcds: EtcdCluster, sshd: Sshd) -> tuple[Host, ...]:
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


def diagnose_etcds(etcds: EtcdCluster, sshd: Sshd, *, prove: bool = False) -> Diagnosis:
    diagnoser = EtcdDiagnoser(lambda host, n: connect_with_fallback(host, route=n), prove, budget_s=BUDGET_S)
    return diagnoser.diagnose(build_hosts(etcds, sshd))[0]


def list_states(diagnosis: Diagnosis) -> list[MemberState]:
    return [item.state for item in diagnosis.members]


def get_second_finding(diagnosis: Diagnosis) -> MemberFinding:
    return diagnosis.members[1]


def test_healthy_members_are_healthy_and_nothing_heavy_is_imported(
    start: Callable[..., EtcdCluster], sshd: Sshd, tmp_path: Path
) -> None:
    etcds = start()
    lifeline.write_lifeline(tmp_path, Lifeline("loop", 1.0, build_hosts(etcds, sshd)))
    script = (
        "import json, sys\nfrom stressor.main import main\n"
        "try:\n    main(['diagnose', '-o', 'json'])\n"
        "except SystemExit as ended:\n    code = ended.code\n"
        "print(json.dumps([code, sorted(sys.modules)]))\n"
    )
    done = run_isolated(sys.executable, "-c", script, state=tmp_path)
    answer, modules = done.stdout.strip().rsplit("\n", 1)
    code, names = json.loads(modules)
    document = json.loads(answer)
    assert (code, document["exit_code"], document["verdict"]) == (0, 0, "pass"), done.stdout + done.stderr
    assert [item["state"] for item in document["members"]] == ["healthy"] * 3
    assert len({str(item["facts"]["hashes"]) for item in document["members"]}) == 1
    assert [name for name in names if name.split(".")[0] in HEAVY] == []


@pytest.mark.ci
def test_a_stopped_member_is_wedged_and_its_neighbours_are_not(start: Callable[..., EtcdCluster], sshd: Sshd) -> None:
    etcds = start()
    etcds.members[1].signal(signal.SIGSTOP)
    diagnosis = diagnose_etcds(etcds, sshd)
    assert get_second_finding(diagnosis).state is MemberState.WEDGED_STOPPED
    assert get_second_finding(diagnosis).kill_evidence == (WedgeEvidence.STOPPED,)
    assert diagnosis.cluster is ClusterState.DEGRADED
    assert not any(str(item).startswith("wedged") for item in list_states(diagnosis)[::2])


def test_killed_members_are_down_and_two_lose_the_quorum(start: Callable[..., EtcdCluster], sshd: Sshd) -> None:
    etcds = start()
    etcds.members[1].signal(signal.SIGKILL)
    diagnosis = diagnose_etcds(etcds, sshd)
    assert get_second_finding(diagnosis).state is MemberState.DOWN
    assert diagnosis.cluster is ClusterState.DEGRADED
    etcds.members[2].signal(signal.SIGKILL)
    diagnosis = diagnose_etcds(etcds, sshd)
    assert list_states(diagnosis) == [MemberState.NO_LEADER, MemberState.DOWN, MemberState.DOWN]
    assert diagnosis.cluster is ClusterState.NO_QUORUM


def test_wrong_data_dir_gives_unknown_instead_of_down(start: Callable[..., EtcdCluster], sshd: Sshd) -> None:
    etcds = start()
    diagnoser = EtcdDiagnoser(lambda host, n: connect_with_fallback(host, route=n), budget_s=BUDGET_S)
    moved = [replace(host, etcd_data_dir="/var/lib/elsewhere") for host in build_hosts(etcds, sshd)]
    diagnosis, facts = diagnoser.diagnose(moved)
    assert list_states(diagnosis) == [MemberState.UNKNOWN] * 3
    assert diagnosis.cluster is ClusterState.UNKNOWN
    assert [item.other_data_dir for item in facts] == [str(item.data) for item in etcds.members]
    (refused,) = preview_recovery(facts, diagnosis, RecoveryOptions("loop", "r1"))
    assert isinstance(refused, RecoveryRefusal)


def test_a_full_quota_is_named(start: Callable[..., EtcdCluster], sshd: Sshd) -> None:
    etcds = start("--quota-backend-bytes=200000")
    with pytest.raises(OSError, match="429"):
        etcds.fill_quota(etcds.members[0])
    diagnosis = diagnose_etcds(etcds, sshd)
    assert MemberState.NOSPACE in list_states(diagnosis)
    assert diagnosis.cluster is ClusterState.READ_ONLY
    assert any("quota" in cause for cause in diagnosis.causes)


def test_a_member_that_waits_for_its_peers_is_starting(start: Callable[..., EtcdCluster], sshd: Sshd) -> None:
    etcds = start()
    for member in etcds.members:
        member.signal(signal.SIGKILL)
    with etcds.restarted(etcds.members[0]):
        diagnosis = diagnose_etcds(etcds, sshd)
    assert list_states(diagnosis) == [MemberState.STARTING, MemberState.DOWN, MemberState.DOWN]
    assert diagnosis.members[0].kill_evidence == ()


def test_a_slow_disk_is_never_called_a_wedge(start: Callable[..., EtcdCluster], sshd: Sshd, tmp_path: Path) -> None:
    """Each fsync takes 1.5 s."""
    with mount_tmpfs(tmp_path / "etcd"), slow_disk(tmp_path / "etcd" / "n2") as delay_ms:
        etcds = start()
        with etcds.background_writes(etcds.members[0]):
            delay_ms(1500.0)
            diagnosis = diagnose_etcds(etcds, sshd)
            delay_ms(0.0)
        etcds.members[1].signal(signal.SIGKILL)
    assert (get_second_finding(diagnosis).state, get_second_finding(diagnosis).kill_evidence) == (
        MemberState.SLOW,
        (),
    ), get_second_finding(diagnosis)
    assert "wedged: its counters advance" in get_second_finding(diagnosis).excluded


def test_frozen_disk_is_reported_as_hung(start: Callable[..., EtcdCluster], sshd: Sshd, tmp_path: Path) -> None:
    with mount_tmpfs(tmp_path / "etcd"), frozen_disk(tmp_path / "etcd" / "n2", size_mib=256) as freeze:
        etcds = start()
        with etcds.background_writes(etcds.members[0]):
            freeze()
            diagnosis = diagnose_etcds(etcds, sshd)
        # The process exits once its disk is thawed.
        stuck = etcds.members[1].process
        assert stuck is not None
        stuck.signal(signal.SIGKILL)
    assert (get_second_finding(diagnosis).state, get_second_finding(diagnosis).kill_evidence) == (
        MemberState.WEDGED_DISK,
        (WedgeEvidence.DISK_WAIT,),
    )
    assert "storage" in get_second_finding(diagnosis).next_command


def test_leftover_twin_is_reported_with_the_lock_holder(start: Callable[..., EtcdCluster], sshd: Sshd) -> None:
    """The new process uses other ports; otherwise it would exit immediately."""
    etcds = start()
    old = etcds.members[1].process
    assert old is not None
    with etcds.restarted(etcds.members[1], *etcds.make_free_port_flags(etcds.members[1])):
        diagnosis = diagnose_etcds(etcds, sshd)
        old.signal(signal.SIGKILL)
    assert get_second_finding(diagnosis).state is MemberState.LEFTOVER_TWIN
    assert f"pid {old.pid} holds the lock on the db" in get_second_finding(diagnosis).evidence


def test_expired_certificate_is_reported(start: Callable[..., EtcdCluster], sshd: Sshd) -> None:
    etcds = start()
    expired = issue_certificate(etcds.folder, "ended", etcds.ca, days=-1)
    etcds.members[1].signal(signal.SIGKILL)
    options = (f"--cert-file={expired.cert}", f"--key-file={expired.key}")
    with etcds.restarted(etcds.members[1], *options):
        diagnosis = diagnose_etcds(etcds, sshd)
    assert get_second_finding(diagnosis).state is MemberState.CERTIFICATE_EXPIRED
    assert "rotate" in diagnosis.next_command


def test_a_full_log_pipe_is_seen_in_the_thread_that_writes(start: Callable[..., EtcdCluster], sshd: Sshd) -> None:
    etcds = start()
    etcds.members[1].signal(signal.SIGKILL)
    with etcds.restarted(etcds.members[1], pipe=True) as full:
        etcds.wait_for_leader()
        full()
        etcds.provoke_log_line(etcds.members[1])
        diagnosis = diagnose_etcds(etcds, sshd)
    assert get_second_finding(diagnosis).state in (MemberState.LATENT_LOG_PIPE, MemberState.WEDGED_LOG_PIPE)
    assert get_second_finding(diagnosis).kill_evidence == (WedgeEvidence.PIPE_WRITE,)


def collect_via_playbook_commands(member: EtcdMember) -> MemberFacts:
    """Collect the member's facts as playbooks/etcd-diagnose.yml does."""
    texts, data = dict[str, str](), str(member.data)
    for question in PlaybookQuery:
        argv = ("sh", "-c", build_query_command(question, texts, data, ""))
        texts[question] = subprocess.run(argv, capture_output=True, text=True, check=True).stdout
    return parse_playbook_member(member.name, texts, (), data)


def test_playbook_commands_give_the_same_diagnosis(start: Callable[..., EtcdCluster]) -> None:
    etcds = start()
    with ThreadPoolExecutor() as pool:
        healthy = diagnose_cluster(list(pool.map(collect_via_playbook_commands, etcds.members)), now_unix_s=time.time())
        etcds.members[1].signal(signal.SIGSTOP)
        degraded = diagnose_cluster(
            list(pool.map(collect_via_playbook_commands, etcds.members)), now_unix_s=time.time()
        )
    assert healthy.cluster is ClusterState.HEALTHY, healthy
    assert degraded.cluster is ClusterState.DEGRADED, degraded
    assert list_states(degraded) == [MemberState.HEALTHY, MemberState.WEDGED_STOPPED, MemberState.HEALTHY]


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


def test_diagnosis_works_with_sudo_and_without_curl_or_python(
    start: Callable[..., EtcdCluster], tmp_path: Path
) -> None:
    wrapper, sudoers = tmp_path / "door", tmp_path / "sudoers"
    sudoers.write_text("nobody ALL=(root) NOPASSWD: ALL\n")
    sudoers.chmod(0o440)
    wrapper.write_text(BARE.replace("SUDOERS", str(sudoers)))
    wrapper.chmod(0o755)
    etcds = start()
    with running_sshd(tmp_path / "bare", f"ForceCommand {wrapper}") as bare:
        remote = connect_with_fallback(bare.host(Transport.PARAMIKO))
        tools = remote.run(("sh", "-c", "id -u; curl --version"), deadline_s=20)
        remote.close()
        assert isinstance(tools, Completed)
        assert tools.stdout == b"65534\n"
        assert tools.returncode in (126, 127), tools
        diagnoser = EtcdDiagnoser(lambda host, n: connect_with_fallback(host, route=n), budget_s=BUDGET_S)
        diagnosis, (facts,) = diagnoser.diagnose([replace(build_hosts(etcds, bare)[0], become=True)])
    assert list_states(diagnosis) == [MemberState.HEALTHY], facts.problem
    assert etcds.members[0].process is not None
    assert facts.lock_owner == etcds.members[0].process.pid
    assert facts.members is not None


def test_data_is_read_from_running_stopped_and_truncated_members(start: Callable[..., EtcdCluster], sshd: Sshd) -> None:
    etcds = start()
    hosts = build_hosts(etcds, sshd)
    diagnoser = EtcdDiagnoser(connect_host, budget_s=BUDGET_S, cluster_uid=CLUSTER_UID)
    put_key(etcds, b"/registry/masterleases/a", b"1")
    assert diagnoser.collect_facts(hosts[:1])[0].data.kind is DataKind.OTHER_CLUSTER

    put_namespace(etcds)
    outputs: dict[str, str] = {}
    for query in PlaybookQuery:
        command = build_query_command(query, outputs, hosts[0].etcd_data_dir, "")
        outputs[query] = subprocess.run(("sh", "-c", command), capture_output=True, text=True, timeout=60).stdout
    assert parse_playbook_member("n1", outputs, (), hosts[0].etcd_data_dir).data.cluster_uid == CLUSTER_UID

    for member in etcds.members[1:]:
        member.signal(signal.SIGKILL)
    os.truncate(etcds.members[2].data / "member/snap/db", 8192)
    assert [(member.data.kind, member.data.revision) for member in diagnoser.collect_facts(hosts)] == [
        (DataKind.THIS_CLUSTER, 3),
        (DataKind.THIS_CLUSTER, 3),
        (DataKind.DAMAGED, None),
    ]


def test_cluster_is_found_under_its_own_prefix_in_a_shared_etcd(start: Callable[..., EtcdCluster], sshd: Sshd) -> None:
    etcds = start()
    put_namespace(etcds, "first-tenant")
    for prefix, uid in ((b"/tenants/a", "second-tenant"), (b"/tenants/b", CLUSTER_UID)):
        namespace = json.dumps({"kind": "Namespace", "metadata": {"uid": uid}})
        put_key(etcds, prefix + b"/namespaces/kube-system", namespace.encode())
    hosts = build_hosts(etcds, sshd)[1:]
    diagnoser = EtcdDiagnoser(connect_host, budget_s=BUDGET_S, cluster_uid="lost-tenant")
    assert [member.data.kind for member in diagnoser.collect_facts(hosts)] == [DataKind.OTHER_CLUSTER] * 2

    etcds.members[2].signal(signal.SIGKILL)
    facts = replace(diagnoser, cluster_uid=CLUSTER_UID).collect_facts(hosts)
    assert [member.data.kind for member in facts] == [DataKind.THIS_CLUSTER] * 2
