"""Two clusters with one name never share a lifeline file. The API is an imitation."""

import json
import time
from dataclasses import replace

import pytest
import yaml

from stressor.access.state.known_clusters import read_stored_uid, write_known_uid
from stressor.access.state.lifeline import DrillEntry, RunEntry, read_or_create_lifeline, record_drills, record_run
from stressor.base.errors import KubeError, Refused
from stressor.base.model.hosts import Host, Inventory, Role, Route
from stressor.lab.paths import SUBNET
from stressor.lab.up import forget_previous_lab
from stressor.load.init.matching import derive_cluster_name
from stressor.load.preflight.cluster_replacement import replace_stored_cluster
from stressor.main import main
from stressor.safety.cluster.identity import WrongCluster, identify_cluster, verify_cluster_identity
from stressor.safety.cluster.lifeline_update import publish_inventory, publish_lifeline, update_lifeline
from tests.support.fake_kube import FakeKube

UID_A, UID_B = (f"{digit * 8}-1111-4222-8333-444444444444" for digit in "ab")
HOST_A = Host("cp1", (Route("127.0.0.2", 1),), frozenset({Role.CONTROL_PLANE}))
HOST_B = replace(HOST_A, routes=(Route("127.0.0.3", 1),))
A = Inventory("c", (HOST_A,), cluster_uid=UID_A)
B = Inventory("c", (HOST_B,), cluster_uid=UID_B)


class SwitchableKube(FakeKube):
    """Down until `uid` is set."""

    uid = None

    def get_cluster_uid(self, *, deadline_s):
        if self.uid is None:
            raise KubeError("connection refused")
        return self.uid


@pytest.fixture(autouse=True)
def kube(monkeypatch):
    kube = SwitchableKube()
    kube.api.add_node("cp1")
    monkeypatch.setattr("stressor.safety.cluster.identity.open_cluster", lambda _: kube)
    return kube


@pytest.fixture
def state(tmp_path):
    return tmp_path / "state"


@pytest.fixture
def call_with_b(tmp_path, state, monkeypatch):
    host = {"ansible_host": "127.0.0.3", "ansible_port": 1, "etcd_metrics_url": "http://127.0.0.1:1/metrics"}
    host["apiserver_url"] = "https://127.0.0.1:1"
    variables = {"stressor_cluster": "c", "stressor_cluster_uid": UID_B, "stressor_kubeconfig": "/nowhere"}
    groups = {"control_plane": {"hosts": {"cp1": host}}, "workers": {"hosts": {"cp1": {}}}}
    (tmp_path / "b.yaml").write_text(yaml.safe_dump({"all": {"vars": variables, "children": groups}}))
    monkeypatch.setenv("STRESSOR_STATE", str(state))
    monkeypatch.setenv("STRESSOR_INVENTORY", str(tmp_path / "b.yaml"))

    def call(command):
        with pytest.raises(SystemExit) as ended:
            main(command.split())
        return ended.value.code

    return call


def unpin(inventory, **changes):
    return replace(inventory, cluster_uid=None, **changes)


def read_files(state):
    paths = [path for path in state.rglob("*") if path.is_file() and path.suffix != ".lock"]
    return {str(path.relative_to(state)): path.read_bytes() for path in paths}


def store_drilled(state, inventory):
    publish_inventory(state, inventory)
    record_drills(state, inventory.cluster, (DrillEntry("cp1", 1.0, ("guard",), "digest"),))


def assert_refused(state, inventory, code):
    before = read_files(state)
    for write in (publish_inventory, update_lifeline):
        with pytest.raises(WrongCluster) as refusal:
            write(state, inventory)
        assert refusal.value.code == code
    assert read_files(state) == before


@pytest.mark.parametrize(
    "command", ["drill", "preflight --ssh-config none", "preflight --prepare", "run cpu", "image load"]
)
def test_i12_no_command_writes_for_another_cluster_of_the_same_name(state, call_with_b, command, capsys):
    store_drilled(state, A)
    before = read_files(state)
    assert call_with_b(command) == 3
    assert "--replace-cluster" in "".join(capsys.readouterr())
    assert read_files(state) == before


def test_preflight_reports_a_wrong_pin_as_a_finding(state, call_with_b, kube, capsys):
    store_drilled(state, A)
    kube.uid = UID_A
    assert call_with_b("preflight -o json") == 3
    (finding,) = json.loads(capsys.readouterr().out)["findings"]
    assert (finding["check"], finding["code"]) == ("pin", "cluster-uid-mismatch")


def test_same_uid_may_have_entirely_new_hosts(state):
    store_drilled(state, A)
    lifeline = publish_inventory(state, replace(A, hosts=(replace(HOST_B, name="new"),))).lifeline
    assert (lifeline.cluster_uid, lifeline.hosts[0].name) == (UID_A, "new")


def test_old_file_adopts_the_remembered_uid(state):
    publish_lifeline(state, "c", A.hosts, 1.0)
    write_known_uid(state, "c", UID_A)
    assert_refused(state, B, "cluster-uid-changed")
    publish_inventory(state, unpin(A))
    assert read_or_create_lifeline(state, "c").cluster_uid == UID_A


def test_pin_that_the_api_contradicts_is_not_stored(state, kube):
    store_drilled(state, unpin(A))
    kube.uid = UID_A
    assert publish_inventory(state, replace(A, cluster_uid=UID_B)).lifeline.cluster_uid is None
    assert publish_inventory(state, A).lifeline.cluster_uid == UID_A


@pytest.mark.parametrize(("first", "second"), [(A, unpin(B)), (unpin(A), B), (unpin(A), unpin(B))])
def test_i11_without_both_uids_the_inventory_must_share_a_host(state, first, second):
    store_drilled(state, first)
    bystander = replace(HOST_A, name="neighbour", roles=frozenset({Role.BYSTANDER}))
    assert_refused(state, replace(second, hosts=(HOST_B, bystander)), "cluster-hosts-changed")
    grown = unpin(A, hosts=(HOST_A, replace(HOST_B, name="cp2")))
    assert publish_inventory(state, grown).lifeline.hosts == grown.hosts


def test_same_address_behind_another_jump_host_is_another_host(state):
    def route_through(address):
        return unpin(A, hosts=(replace(HOST_A, routes=(Route("127.0.0.2", 1, jumps=(Route(address, 1),)),)),))

    store_drilled(state, route_through("127.0.0.8"))
    assert_refused(state, route_through("127.0.0.9"), "cluster-hosts-changed")


def test_api_identifies_an_unpinned_inventory_only_by_its_own_context(state, kube):
    store_drilled(state, A)
    kube.uid = UID_B
    assert_refused(state, unpin(B, context="b"), "cluster-uid-changed")
    kube.uid = UID_A
    assert_refused(state, unpin(B), "cluster-hosts-changed")
    assert publish_inventory(state, unpin(B, context="a")).lifeline.cluster_uid == UID_A


def test_name_that_was_claimed_meanwhile_is_refused(state):
    identity = identify_cluster(state, B)
    publish_inventory(state, A)
    with pytest.raises(WrongCluster):
        publish_lifeline(state, "c", B.hosts, 1.0, identity=identity)


def test_replacement_archives_every_file_and_can_be_repeated(state, call_with_b):
    store_drilled(state, A)
    write_known_uid(state, "c", UID_A)
    (state / "snapshots/c").mkdir(parents=True)
    (state / "snapshots/c/1.json").write_text("{}")
    before = read_files(state)
    for _ in range(2):
        call_with_b("preflight --replace-cluster --only lifeline")
    (archive,) = (state / "replaced").iterdir()
    assert read_files(archive) == before
    lifeline = read_or_create_lifeline(state, "c")
    assert (lifeline.cluster_uid, lifeline.drills, lifeline.hosts[0].routes[0].address) == (UID_B, (), "127.0.0.3")


def test_unpinned_cluster_rebuilt_on_the_same_hosts_can_be_replaced(state, kube):
    store_drilled(state, A)
    kube.uid = UID_B
    with pytest.raises(WrongCluster):
        verify_cluster_identity(state, unpin(A), kube)
    assert replace_stored_cluster(state, unpin(A), time.time())
    verify_cluster_identity(state, unpin(A), kube)
    assert read_stored_uid(state, A) == UID_B


def test_replacement_is_refused_for_a_wrong_pin_and_during_a_run(state, kube):
    store_drilled(state, A)
    record_run(state, "c", RunEntry("r1", 0.0, 60.0, "/j", "ns", None, ("cp1",)))
    kube.uid = UID_A
    with pytest.raises(Refused, match="the inventory pins"):
        replace_stored_cluster(state, B, 1e6)
    kube.uid = UID_B
    with pytest.raises(Refused, match="run r1 may have load"):
        replace_stored_cluster(state, B, 30.0)
    assert replace_stored_cluster(state, B, 1e6)


@pytest.mark.parametrize(("address", "uid"), [(f"{SUBNET}.11", None), ("127.0.0.2", UID_A)])
def test_new_lab_forgets_only_the_uid_of_a_lab(state, address, uid):
    inventory = replace(A, cluster="lab", hosts=(replace(HOST_A, routes=(Route(address),)),))
    store_drilled(state, inventory)
    write_known_uid(state, "lab", UID_A)
    forget_previous_lab(state)
    assert read_stored_uid(state, inventory) == uid
    assert read_or_create_lifeline(state, "lab").drills


def test_default_name_of_kubespray_gets_a_uid_suffix():
    assert derive_cluster_name("cluster.local", UID_A)[0] == "cluster.local-aaaaaaaa"
