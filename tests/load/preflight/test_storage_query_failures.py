"""I11 for storage: whichever queries fail, the verdict is never more permissive than the true one.

The real query runs against in-process fakes of the programs, hosts and Kubernetes API, built from a generated layout of
pools, volumes and mounts.
"""

import json
from dataclasses import dataclass, field
from functools import cache
from itertools import product
from types import SimpleNamespace

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from stressor.access.ssh.base import Completed
from stressor.access.ssh.command import ProcessResult
from stressor.base.errors import KubeError
from stressor.base.model.hosts import Host, Inventory, Role
from stressor.load.preflight import cluster_collector
from stressor.safety.storage.isolation import Isolation, StorageLocation
from tests.support.fake_storage_clients import FIXTURES, FSID

pytestmark = [pytest.mark.slow, pytest.mark.timeout(200)]

CEPH_QUERIES = {
    "fsid": "fsid",
    "osd pool ls detail": "pools",
    "osd crush rule dump": "rules",
    "osd tree": "tree",
    "pg dump pgs_brief": "pgs",
    "osd metadata": "osds",
}
FAULTS = ("exit", "timeout", "truncated", "empty", "other document", "not installed")
MOUNTS = {
    "root": "mount=252:1 /dev/vda1\nbelow=/sys/devices/virtio1/block/vda\n",
    "second": "mount=252:17 /dev/vdb1\nbelow=/sys/devices/virtio2/block/vdb\n",
    "nfs": "mount=0:40 nas:/export\n",
}
SLOW_POOLS, FAST_POOLS = ("vms", "rancher", "slowdata"), ("bench", "templates")


@dataclass(frozen=True)
class Image:
    pool: str
    data_pool: str | None = None
    parent_pool: str | None = None
    migrating: bool = False


@dataclass(frozen=True)
class Machine:
    declared: tuple[str, ...]
    volumes: tuple[Image, ...] | None
    """None: the inventory names no server."""
    local_disks: bool = False
    mount: str = "root"


@dataclass(frozen=True)
class Layout:
    load: Machine
    etcd: Machine
    wal_mount: str = "root"
    class_pool: str | None = None
    free_volume: Image | None = None
    default_data_pool: str | None = None


@st.composite
def layouts(draw):
    """Each side mostly keeps to one set of OSDs, so that all three verdicts are frequent."""

    def rarely(strategy, default=None):
        return draw(strategy) if draw(st.integers(0, 7)) == 7 else default

    any_pool = st.sampled_from((*SLOW_POOLS, *FAST_POOLS, "ecall"))

    def draw_pool(usual):
        return rarely(any_pool) or draw(st.sampled_from(usual))

    def draw_image(usual):
        return Image(draw_pool(usual), rarely(any_pool), rarely(any_pool), rarely(st.booleans()))

    def draw_machine(usual):
        # An inventory may be out of date.
        declared_in = draw(st.sampled_from((FAST_POOLS, usual)))
        declared = tuple(draw_pool(declared_in) for _ in range(draw(st.sampled_from((1, 0, 2)))))
        volumes = tuple(draw_image(usual) for _ in range(draw(st.sampled_from((1, 0, 2)))))
        return Machine(declared, volumes or None, rarely(st.booleans()), rarely(mounts, "root"))

    mounts = st.sampled_from(tuple(MOUNTS))
    load_pools = draw(st.sampled_from((SLOW_POOLS, FAST_POOLS)))
    return Layout(
        draw_machine(load_pools),
        draw_machine(SLOW_POOLS),
        rarely(mounts, "root"),
        draw_pool(load_pools) if draw(st.integers(0, 2)) == 2 else None,
        draw_image(load_pools) if draw(st.booleans()) else None,
        rarely(any_pool),
    )


@cache
def read_fixture(name):
    return (FIXTURES / f"{name}.json").read_text()


@dataclass
class FakeStorage:
    """Answers queries about `layout`, breaks those named in `faults`, and records their names."""

    layout: Layout
    faults: dict[str, str]
    queries: set[str] = field(default_factory=set)

    def get_fault(self, query):
        self.queries.add(query)
        return self.faults.get(query)

    def get_image(self, name):
        if name == "free":
            return self.layout.free_volume
        host, index = name.removeprefix("volume-").split("-")
        return getattr(self.layout, host).volumes[int(index)]

    def answer_ceph(self, args):
        if args == "config dump":
            value = self.layout.default_data_pool or ""
            return [{"name": "rbd_default_data_pool", "value": value}]
        return json.loads(read_fixture(f"ceph/{CEPH_QUERIES[args]}"))

    def answer_rbd(self, args):
        if args.startswith("config"):
            return json.loads(read_fixture("ceph/pool-config"))
        name = args.partition("--image=")[2]
        image = Image("") if name == "base" else self.get_image(name)
        return {
            "features": ["migrating"] if image.migrating else [],
            "data_pool": image.data_pool,
            "parent": image.parent_pool and {"pool": image.parent_pool, "image": "base"},
        }

    def answer_openstack(self, args):
        name = args.split()[-1]
        if "server show" in args:
            machine = getattr(self.layout, name)
            volumes = [{"id": f"{name}-{index}"} for index in range(len(machine.volumes))]
            flavor = {"ephemeral": 20 if machine.local_disks else 0, "swap": 0}
            server = json.loads(read_fixture("openstack/server"))
            return server | {"volumes_attached": volumes, "flavor": flavor}
        if "volume show" in args:
            return {"id": name, "os-vol-host-attr:host": self.get_image(name).pool}
        location = f"ceph:ceph.conf:{FSID}:cinder:"
        return [
            {"Name": p, "Capabilities": {"storage_protocol": "ceph", "location_info": location + p}}
            for p in (*SLOW_POOLS, *FAST_POOLS, "ecall")
        ]

    def run_child(self, argv, stdin, deadline):
        program, *arguments = argv
        args = " ".join(w for w in arguments if not w.startswith(("--con", "--format", "--os-")))
        output = json.dumps(getattr(self, f"answer_{program}")(args)).encode()
        fault = self.get_fault(f"{program} {args}")
        if fault == "not installed":
            raise FileNotFoundError(2, "No such file or directory")
        outputs = {"truncated": output[:-1], "empty": b"", "other document": b"{}"}
        return ProcessResult({"exit": 1, "timeout": None}.get(fault, 0), outputs.get(fault, output), b"")

    def connect(self, host):
        mounts = {"/data": getattr(self.layout, host.name).mount}
        if host.name == "etcd":
            mounts["/wal"] = self.layout.wal_mount
        output = ""
        for path, mount in mounts.items():
            lines = MOUNTS[mount].splitlines(keepends=True)
            if self.get_fault(f"lsblk {host.name} {path}"):
                lines = lines[:1]
            if self.get_fault(f"findmnt {host.name} {path}"):
                lines = []
            output += "".join((f"path={path}\n", *lines))
        fault = self.get_fault(f"ssh {host.name}")
        output += "" if fault and fault != "exit" else "end=mounts\n"
        result = Completed(int(fault == "exit"), output.encode(), b"", 0.0)
        return SimpleNamespace(run=lambda argv, deadline_s: result, close=lambda: None)

    def copy_with_throttling_allowance(self):
        return self

    def list_storage_classes(self, deadline_s):
        if self.get_fault("kube storageclasses"):
            raise KubeError("forbidden")
        parameters = {"clusterID": FSID, "pool": self.layout.class_pool}
        return [SimpleNamespace(name="c", provisioner="rbd.csi.ceph.com", parameters=parameters)]

    def list_free_volumes(self, deadline_s):
        if self.get_fault("kube persistentvolumes"):
            raise KubeError("forbidden")
        if self.layout.free_volume is None:
            return []
        attributes = {"clusterID": FSID, "pool": self.layout.free_volume.pool, "imageName": "free"}
        fields = {"storage_class": "c", "driver": "rbd.csi.ceph.com", "handle": "h"}
        return [SimpleNamespace(attributes=attributes, **fields)]

    def evaluate(self):
        """Return the result of a run with --accept-unknown-storage."""
        hosts = tuple(
            Host(
                name,
                (),
                frozenset({role}),
                etcd_data_dir="/data" if role is Role.BYSTANDER else None,
                ceph_pools=machine.declared,
                openstack_server=machine.volumes and name,
                openstack_cloud="cloud",
            )
            for name, role, machine in (
                ("load", Role.WORKER, self.layout.load),
                ("etcd", Role.BYSTANDER, self.layout.etcd),
            )
        )
        location = StorageLocation("load", "/data", self.layout.class_pool and "c")
        with pytest.MonkeyPatch.context() as patch:
            patch.setattr("stressor.safety.storage.clients.build_supervised_argv", tuple)
            patch.setattr("stressor.safety.storage.clients.run_child", self.run_child)
            patch.setattr(cluster_collector, "connect_with_fallback", self.connect)
            patch.setattr(cluster_collector, "open_cluster", lambda inventory: self)
            inventory = Inventory("c", hosts, ceph_conf_path="ceph.conf")
            return cluster_collector.query_storage_isolation((location,), inventory, "a standing reason")


def is_disjoint(result):
    return all(pair.isolation is Isolation.DISJOINT for pair in result.pairs)


def is_shared(result):
    return any(pair.isolation is Isolation.SHARED for pair in result.pairs)


def draw_faults(data, queries):
    names, faults = st.sampled_from(sorted(queries)), st.sampled_from(FAULTS)
    return data.draw(st.dictionaries(names, faults, min_size=1, max_size=4))


def assert_no_more_permissive(result, truth):
    assert not any(pair.query_failed for pair in truth.pairs)
    assert is_disjoint(truth) or not is_disjoint(result)
    assert result.decision.refusals or not truth.decision.refusals


@settings(max_examples=100)
@given(layouts(), st.data())
def test_i11_no_failed_query_gives_a_more_permissive_verdict(layout, data):
    healthy = FakeStorage(layout, {})
    truth = healthy.evaluate()
    for _ in range(3):
        assert_no_more_permissive(FakeStorage(layout, draw_faults(data, healthy.queries)).evaluate(), truth)


IN_BENCH, IN_RANCHER = Machine(("bench",), None), Machine(("rancher",), None)
HIDDEN_SHARING = {
    "outdated inventory": Layout(Machine(("bench",), (Image("vms"),)), IN_RANCHER),
    "data pool": Layout(Machine(("bench",), (Image("bench", "slowdata"),)), IN_RANCHER),
    "class": Layout(IN_BENCH, IN_RANCHER, class_pool="vms", free_volume=Image("bench", "ecall")),
    "WAL on NFS": Layout(Machine(("bench",), None, mount="nfs"), IN_RANCHER, wal_mount="nfs"),
}


@pytest.mark.parametrize("name", HIDDEN_SHARING)
def test_i11_no_single_failure_hides_a_sharing(name):
    """The inventory alone would make each of these layouts disjoint."""
    healthy = FakeStorage(HIDDEN_SHARING[name], {})
    assert is_shared(healthy.evaluate())
    for query, fault in product(sorted(healthy.queries), ("exit", "other document")):
        assert FakeStorage(healthy.layout, {query: fault}).evaluate().decision.refusals, (query, fault)


@settings(max_examples=60)
@given(st.lists(st.sampled_from(SLOW_POOLS), min_size=2, max_size=2), st.booleans(), st.data())
def test_i11_sharing_stays_proven_by_the_answers_that_arrived(pools, declared, data):
    """Both volumes are clones on the same OSDs. Only the queries that show this must succeed."""
    layout = Layout(*(Machine((pool,) * declared, (Image(pool, parent_pool="templates"),)) for pool in pools))
    healthy = FakeStorage(layout, {})
    assert is_shared(healthy.evaluate())
    needed = ["ssh", "findmnt", "lsblk"]
    if pools[0] != pools[1]:
        needed += ["ceph osd pool ls", "ceph pg dump"]
    if not declared:
        needed += ["openstack", "ceph fsid"]
    optional = {query for query in healthy.queries if not query.startswith(tuple(needed))}
    assert is_shared(FakeStorage(layout, draw_faults(data, optional)).evaluate())


@pytest.mark.parametrize(
    ("load", "etcd", "expected"),
    [
        ("rancher templates", "rancher templates", Isolation.SHARED),
        ("templates vms", "rancher templates", Isolation.SHARED),
        ("bench templates", "rancher templates", Isolation.UNKNOWN),
        ("bench vms", "rancher", Isolation.UNKNOWN),
    ],
)
def test_i11_a_parent_pool_in_a_plain_list_does_not_hide_a_sharing(load, etcd, expected):
    layout = Layout(*(Machine(tuple(pools.split()), None) for pools in (load, etcd)))
    result = FakeStorage(layout, {}).evaluate()
    (pair,) = result.pairs
    assert (pair.isolation, "`parents`" in pair.reason) == (expected, True)
    assert bool(result.decision.refusals) == (expected is Isolation.SHARED)


def test_a_plain_list_is_compared_with_the_parents_that_rbd_reports():
    clone = Machine((), (Image("rancher", parent_pool="templates"),))
    assert is_shared(FakeStorage(Layout(Machine(("vms", "templates"), None), clone), {}).evaluate())


def test_volumes_that_cinder_reports_remain_alternatives():
    machine = Machine((), (Image("vms"), Image("bench")))
    (pair,) = FakeStorage(Layout(machine, machine), {}).evaluate().pairs
    assert pair.isolation is Isolation.UNKNOWN
