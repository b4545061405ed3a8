"""The files and choices that make the `stock` lab, checked without starting it."""

import pytest
import yaml

from stressor.config.inventory import load_inventory
from stressor.lab import cgroups, faults, inventory, keys, kubeadm
from stressor.lab import places as p
from stressor.lab.down import take_down
from stressor.lab.errors import LabRefused
from stressor.lab.faults import Bench, Fault
from stressor.lab.flavours import layout
from stressor.lab.ledger import Ledger, Record
from stressor.lab.profiles import profile
from stressor.model import Role

RECORD = Record(boot_id="b", phase="up", nodes=3, flavour="kubeadm", profile="stock")
CONTROL_PLANE, WORKERS = ["cp-a", "cp-b", "cp-c"], ["worker-a", "worker-b"]


@pytest.fixture
def places(tmp_path):
    return p.places({"STRESSOR_STATE": str(tmp_path), "STRESSOR_CACHE": str(tmp_path)})


def test_only_control_plane_nodes_join_the_control_plane_and_keep_the_default_taint():
    for host in RECORD.hosts:
        config = yaml.safe_load(kubeadm.join_config(host, layout("kubeadm"), profile("stock")))
        assert ("controlPlane" in config) == (host.name in CONTROL_PLANE)
        assert "taints" not in config["nodeRegistration"]


def test_workers_have_neither_etcd_nor_an_api_server_in_the_inventory(places):
    keys.make(places, RECORD.hosts)
    places.inventory.write_text(inventory.text(places, RECORD.hosts, "i:1", layout("kubeadm")))
    loaded = load_inventory(places.inventory)
    assert [host.name for host in loaded.list_hosts_with_role(Role.WORKER)] == WORKERS
    assert [host.name for host in loaded.hosts if host.etcd_metrics_url] == CONTROL_PLANE
    assert [host.name for host in loaded.hosts if host.apiserver_url] == CONTROL_PLANE
    assert loaded.bystanders_none_reason


def test_etcd_faults_apply_to_control_plane_nodes_only(places):
    bench = Bench(Ledger(places.ledger, RECORD), places)
    assert [host.name for host in faults.targets(bench, Fault.ETCD, "all")] == CONTROL_PLANE
    assert len(faults.targets(bench, Fault.KUBELET, "all")) == 5
    with pytest.raises(LabRefused, match="needs a control-plane node"):
        faults.targets(bench, Fault.ETCD, "worker-a")


def test_down_removes_the_empty_cgroups_of_the_build_without_a_lab(places, tmp_path, monkeypatch):
    mount = tmp_path / "cgroup"
    for name in ("payload/in-use", "supervisor", "other"):
        (mount / name).mkdir(parents=True)
    monkeypatch.setattr(cgroups, "hierarchies", lambda: (cgroups.Hierarchy("", mount, mount),))
    take_down(places, print)
    assert sorted(path.name for path in mount.iterdir()) == ["other", "payload"]
    (mount / "payload" / "in-use").rmdir()
    take_down(places, print)
    assert [path.name for path in mount.iterdir()] == ["other"]
