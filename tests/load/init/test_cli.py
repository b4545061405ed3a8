"""Tests for the content that `stressor init` generates and the notes that it prints."""

import json
import os
import sys
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

from stressor.access.kube.model import Kube, KubeLogin
from stressor.access.state.lifeline import get_state_dir
from stressor.base.errors import ConfigError, KubeError
from stressor.base.model.hosts import Inventory, Role
from stressor.lab import inventory as lab_inventory
from stressor.lab import paths as lab_paths
from stressor.lab.presets import get_layout
from stressor.load.init.discovery import InitOptions, read_host_source
from stressor.load.init.service import GeneratedFiles, generate_files
from tests.support.child_process import run_isolated
from tests.support.fake_kube import ApiFault, FakeKube
from tests.support.inventories import load_inventory

UID = "3f2a9c1e-0000-4000-8000-000000000001"
OTHER_UID = "00000000-0000-4000-8000-000000000002"
KEY = "ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIA=="
HOSTS = """\
cp1 192.0.2.1 ops
w1  192.0.2.2 ops 2222 group=workers
"""


def write_kubeconfig(path: Path, server: str = "https://192.0.2.1:6443", name: str = "staging") -> Path:
    user = {"token": "sesame"}
    document = {
        "current-context": "ctx",
        "contexts": [
            {"name": "ctx", "context": {"cluster": name, "user": "u"}},
            {"name": "other", "context": {"cluster": name, "user": "u"}},
        ],
        "clusters": [{"name": name, "cluster": {"server": server}}],
        "users": [{"name": "u", "user": user}],
    }
    path.write_text(json.dumps(document))
    return path


def make_cluster(version: str = "v1.34.4") -> FakeKube:
    kube = FakeKube()
    for number, name in enumerate(("cp1", "w1"), start=1):
        kube.api.add_node(name, control_plane=name == "cp1")
        node = kube.api.objects[f"/api/v1/nodes/{name}"]
        node["status"]["nodeInfo"] = {"kubeletVersion": version}
        node["status"]["addresses"] = [
            {"type": "ExternalIP", "address": f"203.0.113.{number}"},
            {"type": "InternalIP", "address": f"192.0.2.{number}"},
            {"type": "Hostname", "address": name},
        ]
    kube.api.objects["/api/v1/nodes/cp1"]["spec"] = {
        "taints": [{"key": "node-role.kubernetes.io/control-plane", "effect": "NoSchedule"}]
    }
    kube.api.objects["/api/v1/namespaces/kube-system"]["metadata"]["uid"] = UID
    return kube


class InitWorkspace:
    """A directory with a kubeconfig and a host list."""

    def __init__(self, path: Path) -> None:
        self.path = path
        self.kube = make_cluster()
        self.logins: list[KubeLogin] = []
        self.kubeconfig = write_kubeconfig(path / "kubeconfig")
        self.hosts = path / "hosts.txt"
        self.hosts.write_text(HOSTS)
        self.env = {"HOME": str(path), "KUBECONFIG": str(self.kubeconfig)}

    def open_api(self, login: KubeLogin) -> Kube:
        self.logins.append(login)
        return self.kube

    def generate(self, **options: Any) -> GeneratedFiles:
        base_options = InitOptions(out=self.path / "out")
        return generate_files(replace(base_options, **options), self.env, self.open_api, None)

    def load_generated(self, **options: Any) -> Inventory:
        """Generate the inventory and load it with the real loader."""
        path = self.path / "read.yaml"
        path.write_text(self.generate(**options).inventory)
        return load_inventory(path)

    def write_known_hosts(self, text: str) -> None:
        (self.path / ".ssh").mkdir()
        (self.path / ".ssh" / "known_hosts").write_text(text)

    def silence_api(self) -> None:
        self.kube.api.inject_fault(ApiFault("GET", "/", times=99))


@pytest.fixture
def workspace(tmp_path: Path) -> InitWorkspace:
    return InitWorkspace(tmp_path)


def summarize_hosts(inventory: Inventory) -> dict[str, tuple[str, int, str, set[str]]]:
    return {
        host.name: (
            host.routes[0].address,
            host.routes[0].port,
            host.routes[0].user,
            {str(role) for role in host.roles},
        )
        for host in inventory.hosts
    }


def test_hosts_come_from_the_api_without_another_source(workspace: InitWorkspace) -> None:
    inventory = workspace.load_generated()
    assert summarize_hosts(inventory) == {
        "cp1": ("192.0.2.1", 22, "root", {"control_plane"}),
        "w1": ("192.0.2.2", 22, "root", {"worker"}),
    }
    assert (inventory.cluster, inventory.context, inventory.cluster_uid) == ("staging", "ctx", UID)
    assert inventory.kubeconfig_path == str(workspace.kubeconfig)
    assert inventory.get_host("cp1").apiserver_url == "https://192.0.2.1:6443"
    assert inventory.get_host("cp1").etcd_data_dir == "/var/lib/etcd"
    assert {request.method for request in workspace.kube.api.requests} == {"GET"}


def test_host_list_gets_roles_from_the_api(workspace: InitWorkspace) -> None:
    assert summarize_hosts(workspace.load_generated(hosts=workspace.hosts)) == {
        "cp1": ("192.0.2.1", 22, "ops", {"control_plane"}),
        "w1": ("192.0.2.2", 2222, "ops", {"worker"}),
    }


def test_login_options_apply_only_to_hosts_without_a_value(workspace: InitWorkspace) -> None:
    key = workspace.path / "id"
    key.write_text("")
    workspace.hosts.write_text("cp1 192.0.2.1\nw1 192.0.2.2 other\n")
    base_options = {"user": "ops", "key": str(key), "become": True, "cluster": "mine"}
    inventory = workspace.load_generated(hosts=workspace.hosts, **base_options)
    assert inventory.cluster == "mine"
    assert [host.routes[0].user for host in inventory.hosts] == ["ops", "other"]
    assert {(host.routes[0].key_path, host.become) for host in inventory.hosts} == {(str(key), True)}


def test_chosen_context_is_written_to_the_inventory(workspace: InitWorkspace) -> None:
    assert workspace.load_generated(context="other").context == "other"
    assert workspace.logins[0].description == f"context other of {workspace.kubeconfig}"


def test_distro_is_detected_from_kubelets_or_set_by_option(workspace: InitWorkspace) -> None:
    workspace.kube = make_cluster("v1.34.4+rke2r1")
    label = {"node-role.kubernetes.io/etcd": "true"}
    workspace.kube.api.objects["/api/v1/nodes/cp1"]["metadata"]["labels"] |= label
    assert workspace.load_generated().get_host("cp1").etcd_data_dir == "/var/lib/rancher/rke2/server/db/etcd"
    assert workspace.load_generated(distro="kubeadm").get_host("cp1").etcd_data_dir == "/var/lib/etcd"


def test_a_k3s_without_the_label_carries_no_etcd(workspace: InitWorkspace) -> None:
    workspace.kube = make_cluster("v1.34.4+k3s1")
    assert workspace.load_generated().get_host("cp1").etcd_data_dir is None


def test_i4_unknown_kubelet_suffix_is_not_treated_as_kubeadm(workspace: InitWorkspace) -> None:
    workspace.kube = make_cluster("v1.34.4-eks-1a2b3c")
    assert workspace.load_generated().get_host("cp1").etcd_data_dir is None
    assert any("v1.34.4-eks-1a2b3c" in note for note in workspace.generate().notes)


def test_i4_unreachable_api_leaves_uid_unpinned_with_a_note(workspace: InitWorkspace) -> None:
    workspace.silence_api()
    workspace.hosts.write_text("cp1 192.0.2.1 group=control_plane\n")
    generated = workspace.generate(hosts=workspace.hosts)
    assert "not pinned: the API request failed" in " ".join(generated.inventory.split())
    assert "# example: stressor_cluster_uid: " in generated.inventory
    assert any(note.startswith("cluster UID not pinned: the API request failed") for note in generated.notes)
    assert workspace.load_generated(hosts=workspace.hosts).cluster_uid is None


def test_i4_unreachable_api_without_a_host_list_is_an_error(workspace: InitWorkspace) -> None:
    workspace.silence_api()
    with pytest.raises(ConfigError, match=r"no hosts: the API request failed .* --hosts FILE"):
        workspace.generate()


def test_malformed_uid_is_not_pinned(workspace: InitWorkspace) -> None:
    workspace.kube.api.objects["/api/v1/namespaces/kube-system"]["metadata"]["uid"] = "x: y"
    assert workspace.load_generated().cluster_uid is None


def test_a_login_that_may_not_read_the_namespace_still_sees_the_nodes(workspace: InitWorkspace) -> None:
    workspace.kube.api.inject_fault(ApiFault("GET", "/namespaces/kube-system", status=403))
    inventory = workspace.load_generated()
    assert (len(inventory.hosts), inventory.cluster_uid) == (2, None)


def test_connection_error_is_reported_in_the_notes(workspace: InitWorkspace) -> None:
    def refuse_connection(login: KubeLogin) -> Kube:
        raise KubeError(f"connect: {login.description} cannot be used")

    workspace.hosts.write_text("cp1 192.0.2.1 group=control_plane\n")
    generated = generate_files(
        InitOptions(hosts=workspace.hosts, out=workspace.path / "o"), workspace.env, refuse_connection, None
    )
    assert any("cannot be used" in note for note in generated.notes)


def test_offline_does_not_contact_the_api(workspace: InitWorkspace) -> None:
    workspace.hosts.write_text("cp1 192.0.2.1 group=control_plane\n")
    inventory = workspace.load_generated(hosts=workspace.hosts, offline=True)
    assert workspace.logins == []
    assert (inventory.context, inventory.cluster_uid) == ("ctx", None)
    with pytest.raises(ConfigError, match="or drop --offline"):
        workspace.generate(offline=True)


def test_without_kubeconfig_host_list_works_but_needs_a_cluster_name(workspace: InitWorkspace) -> None:
    workspace.kubeconfig.unlink()
    workspace.hosts.write_text("cp1 192.0.2.1 group=control_plane\n")
    assert workspace.load_generated(hosts=workspace.hosts, cluster="c").kubeconfig_path is None
    with pytest.raises(ConfigError, match="--cluster NAME"):
        workspace.generate(hosts=workspace.hosts)
    with pytest.raises(ConfigError, match="kubeconfig not found"):
        workspace.generate(hosts=workspace.hosts, kubeconfig="/no/such")


def test_multiple_kubeconfigs_leave_the_path_unset(workspace: InitWorkspace) -> None:
    second = write_kubeconfig(workspace.path / "second")
    workspace.env["KUBECONFIG"] = f"{workspace.kubeconfig}:{second}"
    assert workspace.load_generated().kubeconfig_path is None
    assert any("set stressor_kubeconfig to one file" in note for note in workspace.generate().notes)


def test_generic_cluster_name_gets_a_uid_suffix(workspace: InitWorkspace) -> None:
    write_kubeconfig(workspace.kubeconfig, name="kubernetes")
    assert workspace.load_generated().cluster == "kubernetes-3f2a9c1e"


def test_host_keys_come_from_known_hosts_and_from_nowhere_else(workspace: InitWorkspace) -> None:
    workspace.write_known_hosts(f"192.0.2.1 {KEY}\n")
    generated = workspace.generate()
    routes = {host.name: host.routes[0] for host in workspace.load_generated().hosts}
    assert os.path.basename(str(routes["cp1"].known_hosts_path)) == "known_hosts"
    assert (routes["w1"].known_hosts_path, routes["w1"].host_key) == (None, None)
    (note,) = [item for item in generated.notes if "no trusted host key" in item]
    assert "w1" in note
    assert "cp1" not in note
    assert "keyscan" not in generated.inventory + "".join(generated.notes)


def test_conflicting_host_source_options_are_rejected(workspace: InitWorkspace) -> None:
    with pytest.raises(ConfigError, match="--hosts and --from-lab: choose one"):
        workspace.generate(hosts=workspace.hosts, from_lab=True)
    with pytest.raises(ConfigError, match="need --from-ansible"):
        workspace.generate(hosts=workspace.hosts, worker_group=("w",))


def test_every_host_list_error_is_reported_with_its_line(workspace: InitWorkspace) -> None:
    workspace.hosts.write_text("cp1 192.0.2.300\nw1 192.0.2.2 group=wrokers\n")
    with pytest.raises(ConfigError) as error:
        workspace.generate(hosts=workspace.hosts)
    assert [item.split(" ")[0] for item in error.value.problems] == [f"{workspace.hosts}:1:", f"{workspace.hosts}:2:"]
    with pytest.raises(ConfigError, match="cannot be read"):
        workspace.generate(hosts=workspace.path / "missing")


def test_missing_key_file_is_an_error(workspace: InitWorkspace) -> None:
    with pytest.raises(ConfigError, match=r"--key ~/\.ssh/none: no such file"):
        workspace.generate(key="~/.ssh/none")
    (workspace.path / "id").write_text("")
    assert "ansible_ssh_private_key_file: ~/id\n" in workspace.generate(key="~/id").inventory


@pytest.mark.slow
def test_kubespray_inventory_is_imported_without_secrets(workspace: InitWorkspace) -> None:
    source = workspace.path / "hosts.yaml"
    source.write_text(
        """\
kube_control_plane: {hosts: {cp1: {ansible_host: cp1.example, ansible_user: core}}}
kube_node: {hosts: {w1: {ansible_host: 192.0.2.2, ansible_become_pass: sesame}}}
lb: {hosts: {lb1: {ansible_host: lb.example}}}
"""
    )
    generated = workspace.generate(from_ansible=source)
    assert summarize_hosts(workspace.load_generated(from_ansible=source)) == {
        "cp1": ("192.0.2.1", 22, "core", {"control_plane"}),
        "w1": ("192.0.2.2", 22, "root", {"worker"}),
    }
    assert "sesame" not in generated.inventory + generated.settings + "".join(generated.notes)
    for omitted in ("lb1", "ansible_become_pass"):
        assert any(omitted in note for note in generated.notes)
        assert omitted in generated.inventory


def test_what_only_ansible_can_read_needs_ansible(workspace: InitWorkspace) -> None:
    source = workspace.path / "hosts.ini"
    source.write_text("[masters]\ncp1\n")
    with pytest.raises(ConfigError, match=r"this requires Ansible, .* ansible-core"):
        workspace.generate(from_ansible=source)


def test_pinned_uid_is_kept_and_must_match_the_api(workspace: InitWorkspace) -> None:
    source = workspace.path / "own.yaml"
    text = f"all: {{vars: {{stressor_cluster: c, stressor_cluster_uid: {UID}}}}}\n"
    group = "control_plane: {hosts: {cp1: {ansible_host: 192.0.2.1}}}\n"
    source.write_text(text + group)
    assert workspace.load_generated(from_ansible=source, offline=True).cluster_uid == UID
    assert workspace.load_generated(from_ansible=source).cluster_uid == UID
    source.write_text(text.replace(UID, OTHER_UID) + group)
    with pytest.raises(ConfigError, match="select the cluster with --kubeconfig or --context"):
        workspace.generate(from_ansible=source)


def test_from_lab_reproduces_the_lab_inventory(workspace: InitWorkspace) -> None:
    workspace.env["STRESSOR_STATE"] = str(workspace.path / "state")
    paths = lab_paths.resolve_lab_paths(workspace.env)
    assert paths.inventory == get_state_dir(workspace.env) / "lab" / "inventory.yaml"
    with pytest.raises(ConfigError, match="stressor lab up"):
        workspace.generate(from_lab=True)
    hosts = lab_paths.list_default_hosts(2)
    paths.keys.mkdir(parents=True)
    for host in hosts:
        (paths.keys / f"{host.name}_ed25519.pub").write_text(f"{KEY} {host.name}\n")
    write_kubeconfig(paths.kubeconfig)
    paths.inventory.write_text(lab_inventory.render_lab_inventory(paths, hosts, "image:1", get_layout("kubeadm")))
    original, regenerated = load_inventory(paths.inventory), workspace.load_generated(from_lab=True, offline=True)
    assert regenerated == replace(original, source_path=regenerated.source_path, context="ctx")
    assert {len(regenerated.list_hosts_with_role(role)) for role in (Role.CONTROL_PLANE, Role.WORKER)} == {2}


def test_existing_group_vars_directory_is_noted(workspace: InitWorkspace) -> None:
    (workspace.path / "out" / "group_vars").mkdir(parents=True)
    assert any("group_vars will be read with the inventory" in n for n in workspace.generate().notes)


def test_escape_sequences_from_the_api_are_removed(workspace: InitWorkspace) -> None:
    workspace.kube = make_cluster("v1\x1b[2J")
    assert not any("\x1b" in note for note in workspace.generate().notes)
    assert "\x1b" not in workspace.generate().inventory


def test_invalid_draft_is_reported_and_not_written(workspace: InitWorkspace) -> None:
    source = workspace.path / "hosts.yaml"
    both = "{a: {ansible_host: 192.0.2.1}, b: {ansible_host: 192.0.2.1}}"
    source.write_text(f"masters: {{hosts: {both}}}\n")
    with pytest.raises(ConfigError, match=r"\(draft, not written\):\d+: hosts `a` and `b`"):
        workspace.generate(from_ansible=source, offline=True)


def test_nodes_with_the_same_address_are_an_error(workspace: InitWorkspace) -> None:
    status = workspace.kube.api.objects["/api/v1/nodes/w1"]["status"]
    status["addresses"] = [{"type": "InternalIP", "address": "192.0.2.1"}]
    with pytest.raises(ConfigError, match="correct one of the two"):
        workspace.generate()


@pytest.mark.parametrize(
    ("server", "url"),
    [
        ("https://192.0.2.1:7443", "https://192.0.2.1:7443"),
        ("https://192.0.2.1", "https://192.0.2.1:443"),
        ("https://192.0.2.99:7443", "https://192.0.2.1:6443"),
        ("https://api.example:8443/k8s", "https://192.0.2.1:6443"),
    ],
)
def test_apiserver_port_comes_from_kubeconfig_if_it_names_the_host(
    workspace: InitWorkspace, server: str, url: str
) -> None:
    write_kubeconfig(workspace.kubeconfig, server)
    assert workspace.load_generated().get_host("cp1").apiserver_url == url


def test_a_source_that_is_missing_is_named(workspace: InitWorkspace) -> None:
    with pytest.raises(ConfigError, match=r"none\.yaml:1: cannot be read"):
        read_host_source(InitOptions(from_ansible=workspace.path / "none.yaml"), workspace.env, None)


@pytest.mark.slow
def test_json_output_lists_written_files(tmp_path: Path) -> None:
    hosts = tmp_path / "hosts.txt"
    hosts.write_text("cp1 192.0.2.1 group=control_plane\n")
    argv = (sys.executable, "-m", "stressor", "init", "--offline", "--hosts", str(hosts))
    result = run_isolated(*argv, "--cluster", "c", "--out", str(tmp_path / "o"), "-o", "json", state=tmp_path)
    document = json.loads(result.stdout)
    assert (document["verdict"], document["exit_code"], result.returncode) == ("pass", 0, 0)
    assert [Path(item).name for item in document["written"]] == ["inventory.yaml", "stressor.yaml"]
    assert document["next_command"].startswith("stressor preflight --prepare --inventory ")
