"""Which nodes get the image, in what order, and what stops it."""

import gzip
import os
from contextlib import nullcontext
from dataclasses import replace

import pytest

from stressor.base.errors import LockHeld, Refused
from stressor.base.model.hosts import Host, Inventory, Role
from stressor.base.model.signals import Sample
from stressor.engine.controller.events import EventQueue, SampleTaken
from stressor.lab.simulation.scenarios import make_plan, make_step
from stressor.load.image import load
from stressor.load.image.archive import ImageArchive
from stressor.load.image.builder import StoredImage
from stressor.load.image.etcd_watch import EtcdWatch, GateBreached, list_watched_members
from stressor.load.image.model import LoadStatus
from stressor.load.image.service import fetch_load_nodes, list_load_hosts
from stressor.measure.workloads.base.spec import build_safety_gates
from tests.e2e.harness import wait_for
from tests.load.image.archives import write_image_file
from tests.load.image.fake_node import IMAGE, FakeNode
from tests.support.fake_clock import ManualClock
from tests.support.fake_kube import FakeKube

SLOW_FSYNC = "etcd_wal_fsync_slow_count"
URL = "http://127.0.0.1:2381/metrics"
WORKERS = tuple(Host(name, (), frozenset({Role.WORKER})) for name in ("w1", "w2", "w3"))
INVENTORY = Inventory("c", WORKERS, workers_only=True)


class FakeBuilder:
    program = "podman"

    def __init__(self, architecture):
        self.architecture, self.image_bytes = architecture, 5

    def inspect_image(self, _image):
        return StoredImage(self.architecture, "", "")

    def export_image(self, _image, folder):
        (folder / "image.gz").write_bytes(gzip.compress(b"image"))
        return ImageArchive(folder / "image.gz", self.image_bytes, (IMAGE,), {})


class Cluster:
    def __init__(self, root):
        self.root, self.kube = root, FakeKube()
        self.nodes = {host.name: FakeNode(root / host.name) for host in WORKERS}
        for name in self.nodes:
            self.kube.api.add_node(name)
        self.builder = FakeBuilder(self.nodes["w1"].open_runtime().query_image(IMAGE).architecture)

    def load(self, image_file=None):
        nodes = fetch_load_nodes(INVENTORY, list(self.nodes), self.kube)
        loader = load.ImageLoader(
            replace(INVENTORY, load_image_file=image_file), self.kube, nodes, IMAGE, 1.0, lambda _: None
        )
        return {result.host: result.status for result in loader.load_on_nodes()}

    def list_importers(self):
        return [name for name, node in self.nodes.items() if "images import" in node.read_calls()]

    def acquire_lock(self):
        return self.kube.acquire_lease(holder="other", run="r1", abort_command="", expires_s=60, deadline_s=1.0)


@pytest.fixture
def cluster(tmp_path, monkeypatch, isolated_path):
    cluster = Cluster(tmp_path)
    monkeypatch.setattr(load, "open_runtime", lambda _, host, *_rest: nullcontext(cluster.nodes[host].open_runtime()))
    monkeypatch.setattr(load, "select_builder", lambda *_: cluster.builder)
    # The free space of this machine's disk must not matter.
    monkeypatch.setattr("stressor.load.image.parse.MIN_FREE_RATIO", 0.0)
    return cluster


def make_watch():
    events, clock = EventQueue(), ManualClock()
    gates = [gate for gate in build_safety_gates(1.0) if gate.signal == SLOW_FSYNC]

    def add_sample(value, detail=""):
        events.put(SampleTaken(clock.at_s, Sample(clock.at_s, SLOW_FSYNC, "other-etcd", value, detail=detail)))

    return EtcdWatch({"other-etcd": gates}, events, clock), add_sample, clock


def test_nodes_that_have_the_image_are_skipped_and_the_lock_is_released(cluster):
    (cluster.root / "w2/imported").touch()
    assert cluster.load() == {"w1": LoadStatus.LOADED, "w2": LoadStatus.PRESENT, "w3": LoadStatus.LOADED}
    assert cluster.list_importers() == ["w1", "w3"]
    assert cluster.acquire_lock().holder == "other"


def test_nothing_is_imported_while_a_run_holds_the_lock(cluster):
    cluster.acquire_lock()
    with pytest.raises(LockHeld):
        cluster.load()
    assert cluster.list_importers() == []


def test_workers_only_mode_is_refused_if_the_api_lists_a_control_plane(cluster):
    cluster.kube.api.add_node("cp1", control_plane=True)
    with pytest.raises(Refused, match="control-plane or etcd nodes: cp1"):
        cluster.load()


def test_nothing_is_imported_without_free_space(cluster):
    cluster.builder.image_bytes = 2**60
    assert list(cluster.load().values()) == [LoadStatus.FAILED, LoadStatus.SKIPPED, LoadStatus.SKIPPED]
    assert cluster.list_importers() == []


def test_an_image_for_another_architecture_is_refused(cluster):
    cluster.builder.architecture = "s390x"
    with pytest.raises(Refused, match="stressor image build --image"):
        cluster.load()


def test_a_breach_stops_the_import_and_skips_the_other_nodes(cluster, monkeypatch):
    watch, add_sample, _ = make_watch()
    add_sample(0.0)
    check_gates = watch.check_gates

    def breach_during_import():
        add_sample(float((cluster.root / "w1/received").exists()))
        check_gates()

    monkeypatch.setattr(watch, "check_gates", breach_during_import)
    (cluster.root / "w1/hangs").touch()
    monkeypatch.setattr(load, "watch_etcd", lambda *_: nullcontext(watch))
    assert list(cluster.load().values()) == [LoadStatus.STOPPED, LoadStatus.SKIPPED, LoadStatus.SKIPPED]
    assert cluster.list_importers() == ["w1"]


@pytest.mark.slow
@pytest.mark.parametrize("is_named", [False, True])
def test_an_abort_stops_the_import_and_removes_the_partial_image(cluster, monkeypatch, is_named):
    watch, add_sample, _ = make_watch()
    add_sample(0.0)
    node = cluster.root / "w1"

    def abort_during_import():
        run = cluster.kube.read_lease(deadline_s=1.0).run
        mark = node / "run/stressor" / (f"{run}/tombstone" if is_named else "all/proof")
        if (node / "imported").exists() and not mark.exists():
            mark.parent.mkdir(parents=True)
            mark.touch()

    monkeypatch.setattr(watch, "check_gates", abort_during_import)
    (node / "hangs").touch()
    monkeypatch.setattr(load, "watch_etcd", lambda *_: nullcontext(watch))
    assert list(cluster.load().values()) == [LoadStatus.STOPPED, LoadStatus.SKIPPED, LoadStatus.SKIPPED]
    wait_for(lambda: (node / "removed").exists() or None, 5.0, str)


@pytest.mark.parametrize(("is_earlier", "status"), [(True, LoadStatus.LOADED), (False, LoadStatus.STOPPED)])
def test_only_an_abort_since_the_command_began_prevents_an_import(cluster, monkeypatch, is_earlier, status):
    (proof := cluster.root / "w1/run/stressor/all/proof").parent.mkdir(parents=True)
    proof.touch()
    if not is_earlier:
        monkeypatch.setattr(load, "verify_hosts_unlocked", lambda *_: os.utime(proof, (1.0, 1.0)))
    assert cluster.load()["w1"] is status
    assert ("w1" in cluster.list_importers()) is is_earlier


def test_a_good_sample_does_not_hide_the_breach_before_it():
    watch, add_sample, _ = make_watch()
    add_sample(1.0)
    add_sample(0.0)
    with pytest.raises(GateBreached, match=rf"{SLOW_FSYNC} on other-etcd is 1 \(limit 0\)"):
        watch.check_gates()


def test_i4_a_stale_signal_stops_an_import():
    watch, add_sample, clock = make_watch()
    add_sample(0.0)
    watch.wait_until_healthy(0.0)
    clock.advance(7.0)
    add_sample(None, "connection refused")
    with pytest.raises(GateBreached, match="is stale: connection refused"):
        watch.check_gates()


def test_i4_an_import_does_not_start_before_the_first_sample():
    with pytest.raises(GateBreached, match="is stale"):
        make_watch()[0].wait_until_healthy(0.0)


def test_bystanders_are_watched_or_the_import_is_refused():
    bystander = Host("other-etcd", (), frozenset({Role.BYSTANDER}), etcd_metrics_url=URL)
    assert list_watched_members(replace(INVENTORY, hosts=(*WORKERS, bystander))) == (bystander,)
    with pytest.raises(Refused, match="other-etcd"):
        list_watched_members(replace(INVENTORY, hosts=(*WORKERS, replace(bystander, etcd_metrics_url=None))))


def test_a_plan_limits_the_import_to_its_nodes():
    plan = make_plan(replace(make_step(kind="cpu", params={}), nodes=("w2",)))
    assert list_load_hosts(INVENTORY, plan) == ("w2",)
    assert list_load_hosts(INVENTORY, None) == ("w1", "w2", "w3")


def test_file_is_imported_without_a_builder_and_pinned(cluster, tmp_path):
    path = write_image_file(tmp_path / "load.tar.gz", cluster.builder.architecture)
    cluster.builder = None
    assert set(cluster.load(str(path)).values()) == {LoadStatus.LOADED}
    assert (cluster.root / "w3/imported").read_bytes() == gzip.decompress(path.read_bytes())
    assert f"images label {IMAGE} io.cri-containerd.pinned=pinned" in cluster.nodes["w3"].read_calls()


def test_no_node_gets_a_truncated_file_or_one_for_another_processor(cluster, tmp_path):
    other = "arm64" if cluster.builder.architecture == "amd64" else "amd64"
    path = write_image_file(tmp_path / "load.tar.gz", other)
    with pytest.raises(Refused, match=f"only on {other}, and w1 is {cluster.builder.architecture}"):
        cluster.load(str(path))
    path.write_bytes(write_image_file(path, cluster.builder.architecture).read_bytes()[:-4])
    with pytest.raises(Refused, match="truncated"):
        cluster.load(str(path))
    assert cluster.list_importers() == []
