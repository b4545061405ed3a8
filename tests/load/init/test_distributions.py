"""`stressor init` on clusters that are not plain kubeadm, and without DNS. The API and the hosts are imitated."""

import pytest

from stressor.access.inventory import ssh_client
from stressor.base.errors import ConfigError
from stressor.base.model.hosts import Role
from stressor.load.init.matching import derive_cluster_name
from tests.load.init.test_cli import OTHER_UID, UID
from tests.load.init.test_survey import read_variables, site  # noqa: F401 - `site` is a fixture
from tests.support.inventories import load_inventory

INSTANCE_ID = "i-0aaaa1111bbbb0002"


@pytest.fixture
def cluster(site):  # noqa: F811
    return site


def load_draft(cluster, files):
    path = cluster.workspace.path / "draft.yaml"
    path.write_text(files.inventory)
    return load_inventory(path)


def hide_control_plane(cluster, version="v1.34.4", labels=None):
    del cluster.workspace.kube.api.objects["/api/v1/nodes/cp1"]
    cluster.get_node("w1")["status"]["nodeInfo"]["kubeletVersion"] = version
    cluster.get_node("w1")["metadata"]["labels"] |= labels or {}


def test_microk8s_control_plane_is_recognised_and_gets_no_etcd_defaults(cluster):
    cluster.discoveries.clear()
    labels = {"microk8s.io/cluster": "true", "node.kubernetes.io/microk8s-controlplane": "microk8s-controlplane"}
    cluster.get_node("cp1")["metadata"]["labels"] = labels
    cluster.workspace.kubeconfig.write_text(cluster.workspace.kubeconfig.read_text().replace("192.0.2.1", "192.0.2.9"))
    files = cluster.generate()
    inventory = load_draft(cluster, files)
    host = inventory.get_host("cp1")
    assert (inventory.workers_only, host.roles, host.etcd_data_dir) == (False, {Role.CONTROL_PLANE}, None)
    assert host.apiserver_url == "https://192.0.2.1:16443"
    summary = dict(files.summary)
    assert "(MicroK8s," in summary["CLUSTER"]
    assert "does not support MicroK8s" in summary["SUPPORT"]
    assert "stressor metrics" in summary["WORKS"]


@pytest.mark.parametrize(
    ("version", "labels", "message"),
    [
        ("v1.34.4", {}, "nothing shows that a provider runs etcd"),
        ("v1.34.4+k3s1", {}, "--hosts FILE"),
        ("v1.34.4", {"kubernetes.azure.com/managed": "false"}, "--workers-only"),
        ("v1.34.4", {"microk8s.io/cluster": "true"}, "does not support MicroK8s"),
        ("v1.34.4+k0s", {}, "(?s)does not support k0s: its controllers are missing.*still work: stressor psi"),
        ("v1.34.4+k0s", {"eks.amazonaws.com/nodegroup": "a"}, "does not support k0s"),
    ],
)
def test_i11_only_workers_without_a_provider_do_not_turn_off_the_etcd_gates(cluster, version, labels, message):
    hide_control_plane(cluster, version, labels)
    with pytest.raises(ConfigError, match=message):
        cluster.generate()


@pytest.mark.parametrize(
    ("version", "labels", "provider"),
    [("v1.34.4-eks-1a2b3c", {}, "EKS"), ("v1.34.4", {"kubernetes.azure.com/cluster": "MC_a"}, "AKS")],
)
def test_mark_of_a_provider_selects_workers_only_mode(cluster, version, labels, provider):
    hide_control_plane(cluster, version, labels)
    files = cluster.generate()
    assert load_draft(cluster, files).workers_only
    assert f"managed cluster, probably {provider}" in dict(files.summary)["CLUSTER"]


def test_declared_workers_only_mode_needs_a_cluster_without_control_plane_nodes(cluster):
    with pytest.raises(ConfigError, match="this one runs on cp1"):
        cluster.generate(workers_only=True, hosts=cluster.write_hosts("w1 192.0.2.2"))
    hide_control_plane(cluster)
    files = cluster.generate(workers_only=True)
    assert load_draft(cluster, files).workers_only
    assert "workers only, as declared" in dict(files.summary)["CLUSTER"]


@pytest.mark.parametrize("host_list", [None, "cp1 192.0.2.1\nw1 192.0.2.2 group=workers\n"])
def test_windows_worker_is_left_out_with_the_reason(cluster, host_list):
    cluster.get_node("w1")["metadata"]["labels"]["kubernetes.io/os"] = "windows"
    files = cluster.generate(hosts=host_list and cluster.write_hosts(host_list))
    assert [host.name for host in load_draft(cluster, files).hosts] == ["cp1"]
    assert any(note.startswith("node w1 (192.0.2.2) is on Windows, which can run neither") for note in files.notes)
    assert "192.0.2.2" not in cluster.logins


def test_windows_worker_in_kubectl_output_is_left_out(cluster):
    table = (
        "NAME STATUS ROLES AGE VERSION INTERNAL-IP EXTERNAL-IP OS-IMAGE KERNEL-VERSION\n"
        "cp1 Ready control-plane 4d v1.33.2 192.0.2.1 <none> Ubuntu 24.04 LTS 6.8.0\n"
        "win1 Ready <none> 4d v1.33.2 192.0.2.3 <none> Windows Server 2022 Datacenter 10.0.20348.2700\n"
    )
    files = cluster.generate(hosts=cluster.write_hosts(table), offline=True)
    assert [host.name for host in load_draft(cluster, files).hosts] == ["cp1"]
    assert any("left out win1, because Windows" in note for note in files.notes)


@pytest.mark.parametrize("is_trusted", [True, False])
def test_instance_id_is_the_destination_if_only_it_has_a_proxy_command(cluster, is_trusted):
    cluster.get_node("w1")["spec"]["providerID"] = f"aws:///eu-north-1a/{INSTANCE_ID}"
    cluster.write_ssh_files("Host i-*\n  ProxyCommand /bin/false %h\n", *([INSTANCE_ID] if is_trusted else []))
    assert read_variables(cluster.generate(), "w1")["ansible_host"] == INSTANCE_ID
    assert (INSTANCE_ID in cluster.logins) == is_trusted


def test_instance_id_that_ssh_does_not_know_is_not_used(cluster):
    cluster.get_node("w1")["spec"]["providerID"] = f"aws:///eu-north-1a/{INSTANCE_ID}"
    cluster.write_ssh_files("")
    assert read_variables(cluster.generate(), "w1")["ansible_host"] == "192.0.2.2"


@pytest.mark.parametrize(
    "name",
    ["cluster.local", "microk8s-cluster", "arn:aws:eks:eu-north-1:123456789012:cluster/staging-payments-eu-blue"],
)
def test_default_or_shortened_name_differs_between_clusters(name):
    first, second = derive_cluster_name(name, UID)[0], derive_cluster_name(name, OTHER_UID)[0]
    assert first != second
    assert len(first) <= 63


def test_offline_looks_up_no_name_and_keeps_it_for_preflight(cluster, monkeypatch):
    looked_up = []
    monkeypatch.setattr(ssh_client, "look_up_addresses", lambda name, _: looked_up.append(name) or ("192.0.2.99",))
    cluster.write_ssh_files("", "w2")
    hosts = cluster.write_hosts("cp1.example group=control_plane\nw2 192.0.2.3 group=workers\n")
    files = cluster.generate(hosts=hosts, offline=True)
    assert looked_up == []
    assert read_variables(files, "cp1.example")["ansible_host"] == "cp1.example"
    assert read_variables(files, "w2")["ansible_host"] == "192.0.2.3"
    assert "no IP address is known for cp1.example: set apiserver_url for each" in files.notes
