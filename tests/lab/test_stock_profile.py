"""The files and choices that make the `stock` lab, checked without starting it."""

import tomllib
from collections import defaultdict
from dataclasses import replace
from pathlib import Path

import pytest
import yaml

from stressor.base.model.hosts import Role
from stressor.lab import cgroups, coredns, faults, host_files, inventory, kubeadm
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
    profile, kubelet = get_profile(name), render_init_documents(name)["KubeletConfiguration"]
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


def render_init_documents(profile):
    hosts, capacity = RECORD.hosts, kubeadm.MachineCapacity(8 << 30, 2)
    text = kubeadm.render_init_config(hosts[0], hosts, capacity, get_layout("kubeadm"), get_profile(profile))
    return {document["kind"]: document for document in yaml.safe_load_all(text)}


def test_only_stock_has_kube_proxy_and_it_leaves_the_conntrack_table_alone():
    stock, plain = render_init_documents("stock"), render_init_documents("plain")
    assert "addon" not in stock["InitConfiguration"]["skipPhases"]
    assert stock["KubeProxyConfiguration"]["conntrack"]["maxPerCore"] == 0
    assert "addon" in plain["InitConfiguration"]["skipPhases"]
    assert "KubeProxyConfiguration" not in plain


@pytest.mark.parametrize("options", ["", " {\n       max_concurrent 1000\n    }"])
def test_coredns_forwards_nothing_and_keeps_its_other_plugins(options):
    corefile = f".:53 {{\n    errors\n    forward . /etc/resolv.conf{options}\n    cache 30 {{\n    }}\n}}\n"
    (adapted,) = coredns.adapt_coredns_manifests(yaml.safe_dump({"kind": "ConfigMap", "data": {"Corefile": corefile}}))
    assert adapted["data"]["Corefile"] == ".:53 {\n    errors\n    cache 30 {\n    }\n}\n"


@pytest.mark.parametrize(
    ("profile", "fault", "name", "peer"),
    [
        ("plain", "dns", None, None),
        ("stock", "dns", "worker-a", None),
        ("stock", "podcut", "worker-a", None),
        ("stock", "podcut", "worker-a", "worker-a"),
        ("stock", "podmtu", "worker-a", "all"),
        ("plain", "podmtu", "node1", "bystander"),
        ("stock", "cut", "worker-a", "worker-b"),
    ],
)
def test_network_fault_with_wrong_hosts_is_refused_and_not_recorded(paths, profile, fault, name, peer):
    running_lab = RunningLab(LabState(paths.state_file, replace(RECORD, profile=profile)), paths)
    with pytest.raises(LabRefused):
        faults.inject_fault(running_lab, LabFault(fault), name, None, peer=peer)
    assert not paths.faults_file.exists()
