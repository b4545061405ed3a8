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
import urllib.request
from collections.abc import Callable, Iterator, Sequence
from dataclasses import replace
from pathlib import Path

import pytest

from stressor import lifeline
from stressor.core.ladder import SCRIPT_PATH, NotNeeded, Options, Plan, Refusal, Stage
from stressor.core.member import MemberFacts
from stressor.core.upkeep import Chore
from stressor.engine.diagnose import Diagnoser
from stressor.engine.recover import Climber
from stressor.engine.recover_crew import Crew, StepEnded
from stressor.engine.recover_trail import open_trail
from stressor.engine.snapshot import Taker, proven
from stressor.engine.snapshot_notes import newest_unix_s
from stressor.engine.upkeep import Kept, keep
from stressor.errors import NoSnapshot, Refused
from stressor.journal import Header
from stressor.lab.places import places
from stressor.lifeline import Lifeline
from stressor.model import Host, Role
from stressor.remote.connect import connect, connect_with_fallback
from stressor.report.etcd import status_json
from tests.cli.child import run
from tests.engine.recover_site import SiteRemote
from tests.engine.ward import Ward
from tests.etcds import Etcds, binary, running_etcds
from tests.sshd import free_port, running_sshd

pytestmark = [pytest.mark.lab, pytest.mark.no_cluster, pytest.mark.timeout(170)]
KEPT = {f"key-{number}": f"value-{number}" for number in range(20)}
VALUE = base64.b64encode(os.urandom(1_000_000)).decode()


def b64(text: str) -> str:
    return base64.b64encode(text.encode()).decode()


@pytest.fixture
def etcds(tmp_path: Path) -> Iterator[Etcds]:
    """A cluster with acknowledged keys and about 20 MB of history."""
    with running_etcds(binary(places().cache), tmp_path / "etcds") as whole:
        for _ in range(20):
            whole.ask(whole.members[0], "/v3/kv/put", {"key": "YmlnCg==", "value": VALUE})
        for key, value in KEPT.items():
            whole.ask(whole.members[0], "/v3/kv/put", {"key": b64(key), "value": b64(value)})
        yield whole


@contextlib.contextmanager
def restored(program: Path, file: Path, folder: Path) -> Iterator[str]:
    """Start a single-member etcd from the snapshot and yield its URL."""
    peer, url = (f"http://127.0.0.1:{free_port()}" for _ in range(2))
    whole = (f"--initial-cluster=r={peer}", f"--initial-advertise-peer-urls={peer}")
    same = (*whole, "--name=r", f"--data-dir={folder}")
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
            with urllib.request.urlopen(f"{url}/v3/kv/range", body, timeout=5) as answer:
                rows = json.load(answer)["kvs"]
            decode = base64.b64decode
            return {decode(one["key"]).decode(): decode(one["value"]).decode() for one in rows}
        except OSError:
            if time.monotonic() > end_s:
                raise
            time.sleep(0.1)


def leader(etcds: Etcds) -> str:
    for member in etcds.members:
        said = etcds.ask(member, "/v3/maintenance/status", {})
        header = said["header"]
        assert isinstance(header, dict)
        if said["leader"] == header["member_id"]:
            return member.name
    raise AssertionError("no leader")


def test_a_snapshot_over_ssh_is_proven_and_brings_the_acknowledged_keys_back(etcds: Etcds, tmp_path: Path) -> None:
    """Runs the whole command, with etcdutl on the path."""
    state, role = tmp_path / "state", frozenset({Role.CONTROL_PLANE})
    with running_sshd(tmp_path / "sshd") as sshd:
        hosts = tuple(Host(one.name, (sshd.route(),), role, etcd_data_dir=str(one.data)) for one in etcds.members)
        lifeline.write_lifeline(state, Lifeline("loop", 1.0, hosts))
        path = f"{etcds.program.parent}:{os.environ['PATH']}"
        words = (sys.executable, "-m", "stressor", "etcd", "snapshot", "-o", "json")
        done = run(*words, state=state, PATH=path)
    assert done.returncode == 0, done.stderr
    said = json.loads(done.stdout)
    file = Path(said["path"])
    assert said["host"] != leader(etcds)
    assert said["keys"] > len(KEPT)
    assert said["revision"] >= 1 + 20 + len(KEPT)
    assert proven(file) == (said["size_bytes"], said["sha256"])
    assert stat.S_IMODE(file.stat().st_mode) == 0o600
    assert newest_unix_s(file.parent) == said["at_unix_s"]
    assert sorted(one.suffix for one in file.parent.iterdir()) == [".db", ".json"]
    with restored(etcds.program, file, tmp_path / "fresh") as url:
        assert read_all(url) == KEPT


def test_status_has_each_members_db_and_the_leader(etcds: Etcds) -> None:
    hosts = [Ward.host(one) for one in etcds.members]
    asks = Diagnoser(lambda host, route: connect(host, route=route), budget_s=40.0)
    said = json.loads(status_json(*asks.diagnose(hosts), "loop"))
    members = {one["host"]: one for one in said["members"]}
    assert [name for name, one in members.items() if one["rank"] == "leader"] == [leader(etcds)]
    assert all(one["db_size_bytes"] > 2**24 for one in members.values())
    assert {one["db_quota_bytes"] for one in members.values()} == {2**31}


Tell = Callable[[int, int], None]


def local(etcds: Etcds, number: int) -> tuple[Host, MemberFacts]:
    """Return a member as a local host, with its facts."""
    ward_host = Ward.host(etcds.members[number])
    asks = Diagnoser(lambda host, route: connect(host, route=route))
    return ward_host, asks.ask((ward_host,))[0]


def taker(tell: Tell = lambda done, total: None) -> Taker:
    return Taker(lambda host, route: connect_with_fallback(host, route=route), tell)


def test_what_is_cut_half_way_gets_no_name(etcds: Etcds, tmp_path: Path) -> None:
    """Covers a member that dies during the download, and a file that is truncated later."""
    host, own = local(etcds, 1)
    (tmp_path / "out").mkdir()
    path = tmp_path / "out" / "etcd.db"
    taken = taker().take(host, own, path)
    assert taken.keys is None
    whole = path.read_bytes()
    with pytest.raises(Refused, match="already exists"):
        taker().take(host, own, path)
    path.write_bytes(whole[: len(whole) // 2 // 512 * 512 + 32])
    with pytest.raises(NoSnapshot, match="the checksum does not match"):
        proven(path)
    path.unlink()
    with pytest.raises(Refused, match="0 MiB free"):
        replace(taker(), free_bytes=lambda _: 10).take(host, own, path)
    with pytest.raises(NoSnapshot, match="etcdutl rejects the snapshot"):
        replace(taker(), etcdutl="/bin/false").take(host, own, path)
    with pytest.raises(NoSnapshot, match="the download from n2 is incomplete"):
        taker(lambda done, total: etcds.members[1].signal(signal.SIGKILL)).take(host, own, path)
    assert list(path.parent.iterdir()) == []


def kept(ward: Ward, chore: Chore, tell: Callable[[Stage, Sequence[StepEnded]], None]) -> Kept:
    header = Header("e1", "prod", "etcd", time.time(), 0.0, "me", "", (), "", os.getpid())
    trail, _ = open_trail(ward.folder / "state", header, time.monotonic)
    crew = Crew(ward.hosts, lambda host, _: SiteRemote(ward.sites[host.name]), SCRIPT_PATH)
    options = Options("prod", "e1")
    climber = Climber(crew, trail, options, ward.observe, 120.0, tell)
    return keep(climber, chore, lambda plan: None, lambda: False)


def sizes(etcds: Etcds) -> list[int]:
    said = (etcds.ask(one, "/v3/maintenance/status", {}) for one in etcds.members)
    return [int(str(one["dbSize"])) for one in said]


def test_compacted_and_defragmented_one_by_one_with_the_leader_last(ward: Ward) -> None:
    etcds, first = ward.etcds, leader(ward.etcds)
    before = sizes(etcds)
    compacted = kept(ward, Chore.COMPACT, lambda stage, ended: None)
    assert compacted.decision == NotNeeded("the history is compacted"), compacted.decision
    done = kept(ward, Chore.DEFRAG, lambda stage, ended: None)
    assert done.decision == NotNeeded("every member is defragmented"), done.decision
    order = [one.plan.hosts[0] for one in done.performed]
    assert sorted(order) == ["n1", "n2", "n3"]
    assert order[-1] == first
    assert all(new < old / 2 for new, old in zip(sizes(etcds), before, strict=True))
    rows = etcds.ask(etcds.members[0], "/v3/kv/range", {"key": b64("key-7")})["kvs"]
    assert isinstance(rows, list)
    assert rows[0]["value"] == b64("value-7")


def test_a_member_that_stops_in_the_middle_ends_it(ward: Ward) -> None:
    """The leader dies after the first follower. The second follower must not be paused."""
    etcds, first = ward.etcds, leader(ward.etcds)
    dying = next(one for one in etcds.members if one.name == first)

    def tell(stage: Stage, ended: Sequence[StepEnded]) -> None:
        if stage.name.startswith("defragment"):
            dying.signal(signal.SIGKILL)

    done = kept(ward, Chore.DEFRAG, tell)
    assert isinstance(done.decision, Plan | Refusal)
    assert len(done.performed) == 1
    assert not done.performed[0].whole
    asked = {one.host: one.state for one in done.performed[0].ended if one.action == "read"}
    assert asked[first] == "failed"
