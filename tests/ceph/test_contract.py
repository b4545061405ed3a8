"""Storage verdicts from Ceph's answers. Each test runs against the fake of the other tests, and in
`make experiment NAME=ceph` against a live cluster, as a user with the documented rights.

OSDs in memory have no disks, so a wrapper adds disk ids and paths to the live `ceph osd metadata`. Nova and
Cinder are imitated in both cases.
"""

import json
import sys
from dataclasses import replace

import pytest

from stressor.base.model.hosts import Host, Inventory
from stressor.safety.storage.collector import query_storage
from stressor.safety.storage.isolation import Isolation, Mount, StorageLocation, compare_storage, decide_storage_load
from stressor.safety.storage.parse import CsiVolume, PoolChoice
from tests.ceph.cluster import run_cluster
from tests.support.fake_storage_clients import CEPH, FIXTURES, FSID, RBD, install_fake_programs

SHARED, DISJOINT, UNKNOWN = Isolation.SHARED, Isolation.DISJOINT, Isolation.UNKNOWN
LIVE = (pytest.mark.evidence, pytest.mark.timeout(900))
ROOT_DISK = Mount("252:1", "/dev/vda1", ("/sys/devices/virtio1/block/vda",))
ADD_DISK_IDS = """\
import json, sys
osds = json.load(sys.stdin)
for osd in osds:
    osd.update(devices="sda", device_ids=f"sda={sys.argv[1]}{osd['id']}")
    osd.update(device_paths="sda=/dev/disk/by-path/pci-0000:00:17.0-ata-1")
print(json.dumps(osds))
"""


@pytest.fixture(scope="module")
def live_ceph(tmp_path_factory):
    with run_cluster(tmp_path_factory.mktemp("ceph")) as cluster:
        print("\n" + cluster.run("ceph", "--version"), end="")
        yield cluster


class CephEnvironment:
    """The clients on PATH, and the inventory that points to their cluster."""

    def __init__(self, directory, patch, ceph, rbd, conf, fsid):
        self.directory, self.patch, self.fsid = directory, patch, fsid
        self.scripts = {"ceph": ceph, "rbd": rbd}
        self.inventory = Inventory("c", (), ceph_conf_path=conf, ceph_user="stressor", bystanders_none_reason="none")
        install_fake_programs(directory, patch, **self.scripts)

    def set_disk_ids(self, prefix):
        (self.directory / "add_ids.py").write_text(ADD_DISK_IDS)
        add_ids = f'"{sys.executable}" -IS "{self.directory}/add_ids.py" {prefix}'
        script = (
            f"answer() {{\n{self.scripts['ceph']}\n}}\n"
            f'case "$*" in *" osd metadata") answer "$@" | {add_ids} ;; *) answer "$@" ;; esac'
        )
        install_fake_programs(self.directory, self.patch, ceph=script)

    def attach_volumes(self, **images):
        """Return hosts whose servers each boot from the Cinder volume that is POOL/IMAGE."""
        server = json.loads((FIXTURES / "openstack/server.json").read_text())
        backends = {}
        for name, spec in images.items():
            pool, image = spec.split("/")
            volume = {"id": image, "os-vol-host-attr:host": f"ctl@{pool}#RBD"}
            attached = {"volumes_attached": [{"id": f"{name}-root"}]}
            (self.directory / f"{name}.json").write_text(json.dumps(server | attached))
            (self.directory / f"{name}-root.json").write_text(json.dumps(volume))
            location = f"ceph:/etc/ceph/ceph.conf:{self.fsid}:cinder:{pool}"
            backends[f"ctl@{pool}#RBD"] = {"storage_protocol": "ceph", "location_info": location}
        rows = [{"Name": name, "Capabilities": value} for name, value in backends.items()]
        (self.directory / "json.json").write_text(json.dumps(rows))
        # Each command ends in an id, except the list of backends, which ends in `-f json`.
        openstack = f'for last; do :; done; cat "{self.directory}/$last.json"'
        install_fake_programs(self.directory, self.patch, openstack=openstack)
        return [Host(name, (), openstack_server=name, openstack_cloud="c") for name in images]

    def evaluate_isolation(self, load, etcd):
        """Return the finding, and whether load would start with --accept-unknown-storage."""
        is_class = isinstance(load, CsiVolume)
        inventory = replace(self.inventory, hosts=(etcd,) if is_class else (load, etcd))
        storage = query_storage(inventory, {"class": (load,)} if is_class else {})
        location = StorageLocation("load", "/scratch", "class" if is_class else None)
        (finding,) = compare_storage({location: ROOT_DISK}, {StorageLocation("etcd", "/etcd"): ROOT_DISK}, storage)
        print(f"\n{finding.isolation}: {finding.reason}", end=" ")
        return finding, not decide_storage_load([finding], inventory, unknown_reason="a reason").refusals


def build_live_environment(request, directory, patch):
    cluster = request.getfixturevalue("live_ceph")
    ceph, rbd = (f'{cluster.format_command(name)} "$@"' for name in ("ceph", "rbd"))
    return CephEnvironment(directory, patch, ceph, rbd, str(cluster.conf), cluster.fsid)


@pytest.fixture(params=["fake", pytest.param("live", marks=LIVE)])
def environment(request, tmp_path, monkeypatch):
    if request.param == "fake":
        return CephEnvironment(tmp_path, monkeypatch, CEPH, RBD, "/etc/ceph/ceph.conf", FSID)
    live = build_live_environment(request, tmp_path, monkeypatch)
    live.set_disk_ids("ST2000_")
    return live


def declare_host(name, *data, secondary=()):
    return Host(name, (), ceph_pools=data, ceph_secondary_pools=secondary)


ETCD = declare_host("etcd", "rancher")


@pytest.mark.parametrize(
    ("load", "etcd", "expected", "reason"),
    [
        ("vms/plain", "rancher/etcd", SHARED, "vms and rancher are both on osd.0, osd.1"),
        ("vms/clone", "rancher/clone", SHARED, "vms and rancher are both on osd.0, osd.1"),
        ("bench/slow-data", "rancher/etcd", SHARED, "slowdata and rancher are both on osd.0"),
        ("bench/ec-data", "rancher/clone", SHARED, "ecall and rancher are both on osd."),
        ("bench/plain", "rancher/etcd", DISJOINT, "bench can only be on osd.2, osd.3, osd.4"),
        ("bench/clone", "rancher/etcd", DISJOINT, "rancher can only be on osd.0, osd.1"),
        ("bench/clone", "rancher/clone", UNKNOWN, "parent images, metadata"),
        ("bench/moving", "rancher/etcd", UNKNOWN, "is being migrated"),
    ],
)
@pytest.mark.slow
def test_cinder_volume_pairs_get_expected_isolation(environment, load, etcd, expected, reason):
    finding, starts = environment.evaluate_isolation(*environment.attach_volumes(load=load, etcd=etcd))
    assert (finding.isolation, starts) == (expected, expected is not SHARED), finding.reason
    assert reason in finding.reason


@pytest.mark.parametrize(
    ("choice", "image", "expected"),
    [
        (PoolChoice("vms"), "", SHARED),
        (PoolChoice("bench"), "", UNKNOWN),  # The CSI driver's ceph.conf may name a data pool.
        (PoolChoice("bench", "bench"), "", DISJOINT),
        (PoolChoice("bench", "slowdata"), "", SHARED),
        (PoolChoice("bench", "slowdata"), "volume-slow-data", SHARED),
        (PoolChoice("bench"), "volume-moving", UNKNOWN),
    ],
)
def test_storage_classes_get_expected_isolation(environment, choice, image, expected):
    finding, _ = environment.evaluate_isolation(CsiVolume(environment.fsid, (choice,), image), ETCD)
    assert (finding.isolation, finding.query_failed) == (expected, False), finding.reason


@pytest.mark.parametrize("pool", ["vms", "rancher"])
def test_declared_clones_are_shared(environment, pool):
    load, etcd = (
        declare_host(name, data, secondary=("templates",)) for name, data in (("load", pool), ("etcd", "rancher"))
    )
    finding, starts = environment.evaluate_isolation(load, etcd)
    assert (finding.isolation, starts) == (SHARED, False)


def test_i11_a_pool_without_osds_affects_only_itself(environment):
    """The pool exists during all other tests, too."""
    finding, starts = environment.evaluate_isolation(declare_host("load", "broken"), ETCD)
    assert (finding.isolation, starts) == (UNKNOWN, False)
    assert "not all placement groups of pool broken" in finding.reason


def test_i11_a_missing_image_is_not_disjoint(environment):
    finding, starts = environment.evaluate_isolation(*environment.attach_volumes(load="bench/gone"), ETCD)
    assert (finding.isolation, starts) == (UNKNOWN, False)
    assert "`rbd` exited with status 2" in finding.reason


def test_virtual_sata_disks_are_not_disjoint(environment):
    environment.set_disk_ids("ATA_QEMU_HARDDISK_QM0000")
    finding, _ = environment.evaluate_isolation(declare_host("load", "bench"), ETCD)
    assert (finding.isolation, "does not identify the disk" in finding.reason) == (UNKNOWN, True)


@pytest.mark.evidence
@pytest.mark.timeout(900)
class TestLiveWithoutWrapper:
    @pytest.fixture
    def environment(self, request, tmp_path, monkeypatch):
        return build_live_environment(request, tmp_path, monkeypatch)

    def test_clones_are_shared_without_disk_ids(self, environment):
        finding, _ = environment.evaluate_isolation(*environment.attach_volumes(load="vms/clone", etcd="rancher/clone"))
        assert finding.isolation is SHARED

    def test_nothing_is_disjoint_without_disk_ids(self, environment):
        finding, starts = environment.evaluate_isolation(declare_host("load", "bench"), ETCD)
        assert (finding.isolation, starts) == (UNKNOWN, True)

    def test_i11_user_with_only_cinder_permissions_starts_no_load(self, environment):
        environment.inventory = replace(environment.inventory, ceph_user="cinder")
        finding, starts = environment.evaluate_isolation(declare_host("load", "vms"), ETCD)
        assert (finding.isolation, starts) == (UNKNOWN, False)
        assert "`ceph` exited with status 13" in finding.reason

    def test_default_data_pool_counts_as_written(self, environment, live_ceph):
        setting = ("templates", "rbd_default_data_pool")
        live_ceph.run("rbd", "config", "pool", "set", *setting, "slowdata")
        try:
            finding, _ = environment.evaluate_isolation(CsiVolume(environment.fsid, (PoolChoice("templates"),)), ETCD)
        finally:
            live_ceph.run("rbd", "config", "pool", "remove", *setting)
        assert finding.isolation is SHARED
