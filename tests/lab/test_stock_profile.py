"""The files and choices that make the `stock` lab, checked without starting it."""

import tomllib
from collections import defaultdict
from pathlib import Path

import pytest
import yaml

from stressor.base.model.hosts import Role
from stressor.lab import cgroups, faults, host_files, inventory, kubeadm
from stressor.lab import host as lab_host
from stressor.lab import paths as lab_paths
from stressor.lab.build import LabArtifacts
from stressor.lab.down import take_down
from stressor.lab.errors import LabRefused
from stressor.lab.fault_names import LabFault
from stressor.lab.faults import RunningLab
from stressor.lab.presets import Flavour, get_layout, get_profile
from stressor.lab.state import LabRecord, LabState
from stressor.lab.versions import DEFAULT_RELEASES
from tests.support.inventories import load_inventory

RECORD = LabRecord(boot_id="b", phase="up", nodes=3, flavour="kubeadm", profile="stock")
CONTROL_PLANE, WORKERS = ["cp-a", "cp-b", "cp-c"], ["worker-a", "worker-b"]


@pytest.fixture
def paths(tmp_path):
    return lab_paths.resolve_lab_paths({"STRESSOR_STATE": str(tmp_path), "STRESSOR_CACHE": str(tmp_path)})


def test_only_control_plane_nodes_join_the_control_plane_and_keep_the_default_taint():
    for host in RECORD.hosts:
        config = yaml.safe_load(kubeadm.render_join_config(host, get_layout("kubeadm"), get_profile("stock")))
        assert ("controlPlane" in config) == (host.name in CONTROL_PLANE)
        assert "taints" not in config["nodeRegistration"]


@pytest.mark.parametrize("flavour", Flavour)
def test_a_joining_worker_gets_the_ca_where_its_kubelet_reads_it(flavour):
    hosts, layout, profile = RECORD.hosts, get_layout(flavour), get_profile("stock")
    init = kubeadm.render_init_config(hosts[0], hosts, kubeadm.MachineCapacity(8 << 30, 2), layout, profile)
    documents = {document["kind"]: document for document in yaml.safe_load_all(init)}
    join = yaml.safe_load(kubeadm.render_join_config(hosts[-1], layout, profile))
    assert join["caCertPath"] == documents["ClusterConfiguration"]["certificatesDir"] + "/ca.crt"


def render_worker_files(profile):
    identity = host_files.SshIdentity("private", "public")
    files = host_files.list_host_files(RECORD.hosts[-1], RECORD.hosts, identity, get_layout("kubeadm"), profile)
    return {file.path: file.text for file in files}


@pytest.mark.parametrize(("name", "driver"), [("stock", "systemd"), ("bastion", "systemd"), ("plain", "cgroupfs")])
def test_kubelet_and_containerd_use_the_same_cgroup_driver(name, driver):
    hosts, profile = RECORD.hosts, get_profile(name)
    capacity = kubeadm.MachineCapacity(8 << 30, 2)
    *_, kubelet = yaml.safe_load_all(
        kubeadm.render_init_config(hosts[0], hosts, capacity, get_layout("kubeadm"), profile)
    )
    assert kubelet["cgroupDriver"] == driver
    containerd = tomllib.loads(render_worker_files(profile)["etc/containerd/config.toml"])
    runc = containerd["plugins"]["io.containerd.grpc.v1.cri"]["containerd"]["runtimes"]["runc"]
    assert runc == {"runtime_type": "io.containerd.runc.v2", "options": {"SystemdCgroup": driver == "systemd"}}


@pytest.mark.parametrize(
    ("name", "is_cgroup_v1", "unified"),
    [("stock", True, None), ("stock", False, "1"), ("plain", True, "0"), ("plain", False, "1")],
)
def test_with_the_systemd_driver_the_v2_hierarchy_is_mounted_only_at_boot(paths, name, is_cgroup_v1, unified):
    profile = get_profile(name)
    artifacts = LabArtifacts(DEFAULT_RELEASES, defaultdict(Path), Path(), Path(), (), "")
    _, env = lab_host.build_nspawn_command(
        paths, RECORD.hosts[-1], artifacts, is_cgroup_v1, get_layout("kubeadm"), profile.cgroup_driver
    )
    assert env.get("SYSTEMD_NSPAWN_UNIFIED_HIERARCHY") == unified
    prepare = render_worker_files(profile)["usr/local/lib/stressor-lab/prepare"]
    assert ("mount -t cgroup2" in prepare) == (name == "plain")


def test_workers_have_neither_etcd_nor_an_api_server_in_the_inventory(paths):
    lab_host.ensure_ssh_keys(paths, RECORD.hosts)
    paths.inventory.write_text(inventory.render_lab_inventory(paths, RECORD.hosts, "i:1", get_layout("kubeadm")))
    loaded = load_inventory(paths.inventory)
    assert [host.name for host in loaded.list_hosts_with_role(Role.WORKER)] == WORKERS
    assert [host.name for host in loaded.hosts if host.etcd_metrics_url] == CONTROL_PLANE
    assert [host.name for host in loaded.hosts if host.apiserver_url] == CONTROL_PLANE
    assert loaded.bystanders_none_reason


def test_etcd_faults_apply_to_control_plane_nodes_only(paths):
    running_lab = RunningLab(LabState(paths.state_file, RECORD), paths)
    assert [host.name for host in faults.select_fault_targets(running_lab, LabFault.ETCD, "all")] == CONTROL_PLANE
    assert len(faults.select_fault_targets(running_lab, LabFault.KUBELET, "all")) == 5
    with pytest.raises(LabRefused, match="needs a control-plane node"):
        faults.select_fault_targets(running_lab, LabFault.ETCD, "worker-a")


def test_down_removes_the_empty_cgroups_of_the_build_without_a_lab(paths, tmp_path, monkeypatch):
    mount = tmp_path / "cgroup"
    for name in ("payload/in-use", "supervisor", "other"):
        (mount / name).mkdir(parents=True)
    monkeypatch.setattr(cgroups, "read_hierarchies", lambda: (cgroups.CgroupHierarchy("", mount, mount),))
    take_down(paths, print)
    assert sorted(path.name for path in mount.iterdir()) == ["other", "payload"]
    (mount / "payload" / "in-use").rmdir()
    take_down(paths, print)
    assert [path.name for path in mount.iterdir()] == ["other"]
