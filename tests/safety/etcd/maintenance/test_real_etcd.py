"""Snapshots, compaction and defragmentation of a real etcd: three members with TLS on loopback."""

import base64
import contextlib
import json
import os
import signal
import stat
import subprocess
import sys
import time
from collections.abc import Callable, Iterator, Sequence
from dataclasses import replace
from pathlib import Path

import pytest

from stressor.access.ssh.connect import connect, connect_with_fallback
from stressor.access.state import lifeline
from stressor.access.state.lifeline import Lifeline
from stressor.base.errors import NoSnapshot, Refused
from stressor.base.model.hosts import Host, Role
from stressor.engine.journal.reader import JournalHeader
from stressor.lab.paths import resolve_lab_paths
from stressor.safety.etcd.diagnose.collector import EtcdDiagnoser
from stressor.safety.etcd.maintenance.planner import MaintenanceOperation
from stressor.safety.etcd.maintenance.render import render_status_json
from stressor.safety.etcd.maintenance.service import MaintenanceResult, execute_maintenance
from stressor.safety.etcd.maintenance.snapshot import SnapshotDownloader, find_latest_snapshot_time, verify_snapshot
from stressor.safety.etcd.model.facts import MemberFacts
from stressor.safety.etcd.recover.checkpoint import open_recovery_journal
from stressor.safety.etcd.recover.executor import RecoveryExecutor
from stressor.safety.etcd.recover.model import (
    SCRIPT_PATH,
    NoActionNeeded,
    RecoveryOptions,
    RecoveryPlan,
    RecoveryRefusal,
    RecoveryStage,
)
from stressor.safety.etcd.recover.step_runner import SshStepRunner, StepResult
from tests.support.child_process import run_isolated
from tests.support.etcd_cluster import EtcdCluster, find_etcd_binary, running_etcds
from tests.support.recovery_cluster import RecoveryCluster
from tests.support.recovery_host import SimulatedRemote
from tests.support.sshd import free_port, running_sshd
from tests.support.urls import open_url

pytestmark = [pytest.mark.lab, pytest.mark.no_cluster, pytest.mark.timeout(170)]
ACKNOWLEDGED = {f"key-{number}": f"value-{number}" for number in range(20)}
VALUE = base64.b64encode(os.urandom(1_000_000)).decode()


def b64(text: str) -> str:
    return base64.b64encode(text.encode()).decode()


@pytest.fixture
def etcds(tmp_path: Path) -> Iterator[EtcdCluster]:
    """A cluster with acknowledged keys and about 20 MB of history."""
    with running_etcds(find_etcd_binary(resolve_lab_paths().cache), tmp_path / "etcds") as cluster:
        for _ in range(20):
            cluster.request(cluster.members[0], "/v3/kv/put", {"key": "YmlnCg==", "value": VALUE})
        for key, value in ACKNOWLEDGED.items():
            cluster.request(cluster.members[0], "/v3/kv/put", {"key": b64(key), "value": b64(value)})
        yield cluster


@contextlib.contextmanager
def start_from_snapshot(program: Path, file: Path, folder: Path) -> Iterator[str]:
    """Start a single-member etcd from the snapshot and yield its URL."""
    peer, url = (f"http://127.0.0.1:{free_port()}" for _ in range(2))
    cluster_flags = (f"--initial-cluster=r={peer}", f"--initial-advertise-peer-urls={peer}")
    same = (*cluster_flags, "--name=r", f"--data-dir={folder}")
    argv = (str(program.with_name("etcdutl")), "snapshot", "restore", str(file), *same)
    subprocess.run(argv, check=True, capture_output=True)
    urls = (f"--listen-peer-urls={peer}", f"--listen-client-urls={url}")
    argv = (str(program), *same, *urls, f"--advertise-client-urls={url}")
    none = subprocess.DEVNULL
    with subprocess.Popen(argv, stdin=none, stdout=none, stderr=none) as child:
        try:
            yield url
        finally:
            child.kill()


def read_all(url: str) -> dict[str, str]:
    """Return all keys that start with `key-`, once the server responds."""
    body = json.dumps({"key": b64("key-"), "range_end": b64("key.")}).encode()
    end_s = time.monotonic() + 30
    while True:
        try:
            with open_url(f"{url}/v3/kv/range", body, timeout=5) as answer:
                rows = json.load(answer)["kvs"]
            decode = base64.b64decode
            return {decode(item["key"]).decode(): decode(item["value"]).decode() for item in rows}
        except OSError:
            if time.monotonic() > end_s:
                raise
            time.sleep(0.1)


def get_leader_name(etcds: EtcdCluster) -> str:
    for member in etcds.members:
        response = etcds.request(member, "/v3/maintenance/status", {})
        header = response["header"]
        assert isinstance(header, dict)
        if response["leader"] == header["member_id"]:
            return member.name
    raise AssertionError("no leader")


def test_snapshot_over_ssh_is_verified_and_restores_all_keys(etcds: EtcdCluster, tmp_path: Path) -> None:
    """Runs the whole command, with etcdutl on the path."""
    state, role = tmp_path / "state", frozenset({Role.CONTROL_PLANE})
    with running_sshd(tmp_path / "sshd") as sshd:
        hosts = tuple(Host(item.name, (sshd.route(),), role, etcd_data_dir=str(item.data)) for item in etcds.members)
        lifeline.write_lifeline(state, Lifeline("loop", 1.0, hosts))
        path = f"{etcds.program.parent}:{os.environ['PATH']}"
        argv = (sys.executable, "-m", "stressor", "etcd", "snapshot", "-o", "json")
        done = run_isolated(*argv, state=state, PATH=path)
    assert done.returncode == 0, done.stderr
    response = json.loads(done.stdout)
    file = Path(response["path"])
    assert response["host"] != get_leader_name(etcds)
    assert response["keys"] > len(ACKNOWLEDGED)
    assert response["revision"] >= 1 + 20 + len(ACKNOWLEDGED)
    assert verify_snapshot(file) == (response["size_bytes"], response["sha256"])
    assert stat.S_IMODE(file.stat().st_mode) == 0o600
    assert find_latest_snapshot_time(file.parent) == response["at_unix_s"]
    assert sorted(item.suffix for item in file.parent.iterdir()) == [".db", ".json"]
    with start_from_snapshot(etcds.program, file, tmp_path / "fresh") as url:
        assert read_all(url) == ACKNOWLEDGED


def test_status_has_each_members_db_and_the_leader(etcds: EtcdCluster) -> None:
    hosts = [RecoveryCluster.build_host(item) for item in etcds.members]
    diagnoser = EtcdDiagnoser(lambda host, route: connect(host, route=route), budget_s=40.0)
    response = json.loads(render_status_json(*diagnoser.diagnose(hosts), "loop"))
    members = {item["host"]: item for item in response["members"]}
    assert [name for name, item in members.items() if item["rank"] == "leader"] == [get_leader_name(etcds)]
    assert all(item["db_size_bytes"] > 2**24 for item in members.values())
    assert {item["db_quota_bytes"] for item in members.values()} == {2**31}


ProgressCallback = Callable[[int, int], None]


def collect_local_member(etcds: EtcdCluster, number: int) -> tuple[Host, MemberFacts]:
    """Return a member as a local host, with its facts."""
    ward_host = RecoveryCluster.build_host(etcds.members[number])
    diagnoser = EtcdDiagnoser(lambda host, route: connect(host, route=route))
    return ward_host, diagnoser.collect_facts((ward_host,))[0]


def make_downloader(on_progress: ProgressCallback = lambda done, total: None) -> SnapshotDownloader:
    return SnapshotDownloader(lambda host, route: connect_with_fallback(host, route=route), on_progress)


def test_failed_snapshot_leaves_no_file(etcds: EtcdCluster, tmp_path: Path) -> None:
    """Covers a member that dies during the download, and a file that is truncated later."""
    host, facts = collect_local_member(etcds, 1)
    (tmp_path / "out").mkdir()
    path = tmp_path / "out" / "etcd.db"
    taken = make_downloader().download_snapshot(host, facts, path)
    assert taken.keys is None
    content = path.read_bytes()
    with pytest.raises(Refused, match="already exists"):
        make_downloader().download_snapshot(host, facts, path)
    path.write_bytes(content[: len(content) // 2 // 512 * 512 + 32])
    with pytest.raises(NoSnapshot, match="the checksum does not match"):
        verify_snapshot(path)
    path.unlink()
    with pytest.raises(Refused, match="0 MiB free"):
        replace(make_downloader(), free_bytes=lambda _: 10).download_snapshot(host, facts, path)
    with pytest.raises(NoSnapshot, match="etcdutl rejects the snapshot"):
        replace(make_downloader(), etcdutl="/bin/false").download_snapshot(host, facts, path)
    with pytest.raises(NoSnapshot, match="the download from n2 is incomplete"):
        make_downloader(lambda done, total: etcds.members[1].signal(signal.SIGKILL)).download_snapshot(
            host, facts, path
        )
    assert list(path.parent.iterdir()) == []


def run_operation(
    ward: RecoveryCluster,
    operation: MaintenanceOperation,
    on_stage: Callable[[RecoveryStage, Sequence[StepResult]], None],
) -> MaintenanceResult:
    header = JournalHeader("e1", "prod", "etcd", time.time(), 0.0, "me", "", (), "", os.getpid())
    journal, _ = open_recovery_journal(ward.folder / "state", header, time.monotonic)
    runner = SshStepRunner(ward.hosts, lambda host, _: SimulatedRemote(ward.sites[host.name]), SCRIPT_PATH)
    options = RecoveryOptions("prod", "e1")
    executor = RecoveryExecutor(runner, journal, options, ward.observe, 120.0, on_stage)
    return execute_maintenance(executor, operation, lambda plan: None, lambda: False)


def get_db_sizes(etcds: EtcdCluster) -> list[int]:
    response = (etcds.request(item, "/v3/maintenance/status", {}) for item in etcds.members)
    return [int(str(item["dbSize"])) for item in response]


def test_compact_and_defrag_shrink_the_db_with_the_leader_last(ward: RecoveryCluster) -> None:
    etcds, first = ward.etcds, get_leader_name(ward.etcds)
    before = get_db_sizes(etcds)
    compacted = run_operation(ward, MaintenanceOperation.COMPACT, lambda stage, ended: None)
    assert compacted.decision == NoActionNeeded("the history is compacted"), compacted.decision
    done = run_operation(ward, MaintenanceOperation.DEFRAG, lambda stage, ended: None)
    assert done.decision == NoActionNeeded("every member is defragmented"), done.decision
    order = [item.plan.hosts[0] for item in done.plan_results]
    assert sorted(order) == ["n1", "n2", "n3"]
    assert order[-1] == first
    assert all(new < old / 2 for new, old in zip(get_db_sizes(etcds), before, strict=True))
    rows = etcds.request(etcds.members[0], "/v3/kv/range", {"key": b64("key-7")})["kvs"]
    assert isinstance(rows, list)
    assert rows[0]["value"] == b64("value-7")


def test_member_failure_stops_the_defragmentation(ward: RecoveryCluster) -> None:
    """The leader dies after the first follower. The second follower must not be paused."""
    etcds, first = ward.etcds, get_leader_name(ward.etcds)
    dying = next(item for item in etcds.members if item.name == first)

    def kill_leader(stage: RecoveryStage, ended: Sequence[StepResult]) -> None:
        if stage.name.startswith("defragment"):
            dying.signal(signal.SIGKILL)

    done = run_operation(ward, MaintenanceOperation.DEFRAG, kill_leader)
    assert isinstance(done.decision, RecoveryPlan | RecoveryRefusal)
    assert len(done.plan_results) == 1
    assert not done.plan_results[0].is_complete
    read_states = {item.host: item.state for item in done.plan_results[0].step_results if item.action == "read"}
    assert read_states[first] == "failed"
