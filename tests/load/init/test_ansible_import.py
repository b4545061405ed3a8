"""Importing another tool's Ansible inventory drops nothing silently."""

from pathlib import Path

import pytest

from stressor.access.config.yaml_loader import parse_yaml
from stressor.access.inventory.parse import read_groups
from stressor.base.errors import ConfigError
from stressor.base.model.hosts import Role
from stressor.load.init.adoption import GroupOverrides, ImportedInventory, import_ansible_inventory
from stressor.load.init.hosts import HostEntry

CP, WORKER = Role.CONTROL_PLANE, Role.WORKER

KUBESPRAY = """\
all:
  vars: {ansible_user: ops, ansible_become: "yes", ansible_become_pass: sesame}
  hosts:
    node1: {ansible_host: 10.0.0.1, ip: 10.0.0.1, ansible_ssh_private_key_file: keys/id}
    node2: {ansible_host: 10.0.0.2, ansible_become_pass: sesame}
    node3: {ansible_host: node3.example}
    bastion: {ansible_host: 10.0.0.9}
  children:
    kube_control_plane: {hosts: {node1: , node2: }}
    kube_node: {hosts: {node2: , node3: }}
    etcd: {hosts: {node1: }}
    k8s_cluster: {children: {kube_control_plane: , kube_node: }}
"""


def import_text(text: str, overrides: GroupOverrides | None = None) -> ImportedInventory:
    groups = read_groups(parse_yaml("t", text))
    return import_ansible_inventory(Path("/site/hosts.yaml"), groups, overrides or GroupOverrides())


def index_by_name(imported: ImportedInventory) -> dict[str, HostEntry]:
    return {host.name: host for host in imported.hosts}


def test_kubespray_inventory_gives_roles_variables_and_jumps() -> None:
    imported = import_text(KUBESPRAY)
    hosts = index_by_name(imported)
    assert {name: host.roles for name, host in hosts.items()} == {
        "node1": {CP},
        "node2": {CP, WORKER},
        "node3": {WORKER},
    }
    assert [name for name, host in hosts.items() if host.etcd] == ["node1"]
    assert hosts["node1"].variables == {
        "ansible_user": "ops",
        "ansible_become": True,
        "ansible_ssh_private_key_file": "/site/keys/id",
        "stressor_jumps": [{"address": "10.0.0.9", "user": "ops"}],
    }
    assert hosts["node1"].origin == "/site/hosts.yaml:4"
    assert (hosts["node3"].address, hosts["node3"].raw_address) == (None, "node3.example")


def test_notes_report_the_group_mapping() -> None:
    assert import_text(KUBESPRAY).notes[:3] == (
        "control plane: group kube_control_plane of /site/hosts.yaml",
        "worker: group kube_node of /site/hosts.yaml",
        "etcd: group etcd of /site/hosts.yaml",
    )


def test_a_secret_is_named_once_and_never_shown() -> None:
    imported = import_text(KUBESPRAY)
    (note,) = [line for line in imported.notes if "ansible_become_pass" in line]
    assert note.startswith("left out: `ansible_become_pass` of node1, node2, node3 and 1 more: ")
    assert "sesame" not in repr(imported)


@pytest.mark.parametrize(
    ("control_plane", "worker"),
    [
        ("control_plane", "workers"),
        ("kube-master", "kube-node"),
        ("masters", "workers"),
        ("rke2_servers", "rke2_agents"),
        ("server", "agent"),
        ("master", "node"),
    ],
)
def test_group_names_of_common_playbooks_are_recognised(control_plane: str, worker: str) -> None:
    text = f"{control_plane}: {{hosts: {{10.0.0.1: }}}}\n{worker}: {{hosts: {{10.0.0.2: }}}}\n"
    hosts = index_by_name(import_text(text))
    assert [hosts["10.0.0.1"].roles, hosts["10.0.0.2"].roles] == [{CP}, {WORKER}]
    assert hosts["10.0.0.1"].address == "10.0.0.1"


def test_masters_of_openshift_are_in_nodes_and_carry_no_load() -> None:
    text = "masters: {hosts: {10.0.0.1: }}\nnodes: {hosts: {10.0.0.1: , 10.0.0.2: }}\n"
    hosts = index_by_name(import_text(text))
    assert [hosts["10.0.0.1"].roles, hosts["10.0.0.2"].roles] == [{CP}, {WORKER}]
    both = index_by_name(import_text(text, GroupOverrides(workers=("nodes",))))
    assert both["10.0.0.1"].roles == {CP, WORKER}


def test_explicit_groups_replace_the_well_known_names() -> None:
    text = "masters: {hosts: {10.0.0.1: }}\ncore: {hosts: {10.0.0.2: }}\nws: {hosts: {10.0.0.3: }}\n"
    hosts = index_by_name(import_text(text, GroupOverrides(("core",), ("ws",))))
    assert [host.roles for host in hosts.values()] == [frozenset(), {CP}, {WORKER}]


def test_unknown_explicit_group_is_an_error() -> None:
    with pytest.raises(ConfigError) as error:
        import_text(KUBESPRAY, GroupOverrides(("kube_control_plan",), ("x",)))
    assert error.value.problems == (
        "--control-plane-group: /site/hosts.yaml has no group `kube_control_plan` (did you mean `kube_control_plane`?)",
        "--worker-group: /site/hosts.yaml has no group `x`",
    )


def test_what_cannot_be_carried_over_is_named_with_the_reason() -> None:
    text = """\
masters:
  hosts:
    10.0.0.1:
      ansible_connection: winrm
      ansible_ssh_extra_args: -A
      ansible_ssh_common_args: -o StrictHostKeyChecking=no
      ansible_port: x
      stressor_fense: [a]
"""
    imported = import_text(text)
    assert imported.hosts[0].variables == {}
    named = {line.split("`")[1] for line in imported.notes if line.startswith("left out")}
    assert named == {
        "ansible_connection",
        "ansible_ssh_extra_args",
        "ansible_ssh_common_args",
        "ansible_port",
        "stressor_fense",
    }


def test_lists_stay_as_they_were_written_but_for_relative_paths() -> None:
    text = """\
masters:
  hosts:
    10.0.0.1:
      ansible_ssh_common_args: -o ProxyJump=ops@10.0.0.9
      stressor_routes: [{address: 10.0.1.1, key: k/x, jumps: [{address: 10.0.1.2, key: ~/y}]}]
      stressor_fence: [cut, it]
      stressor_ceph_pools: {data: [vms], parents: [images]}
"""
    assert import_text(text).hosts[0].variables == {
        "ansible_ssh_common_args": "-o ProxyJump=ops@10.0.0.9",
        "stressor_routes": [
            {"address": "10.0.1.1", "key": "/site/k/x", "jumps": [{"address": "10.0.1.2", "key": "~/y"}]}
        ],
        "stressor_fence": ["cut", "it"],
        "stressor_ceph_pools": {"data": ["vms"], "parents": ["images"]},
    }


def test_cluster_variables_are_imported() -> None:
    text = """\
all: {vars: {stressor_cluster: lab, stressor_kubeconfig: kc, disposable: true}}
control_plane: {hosts: {10.0.0.1: }}
"""
    assert import_text(text).cluster == {
        "stressor_cluster": "lab",
        "stressor_kubeconfig": "/site/kc",
        "disposable": True,
    }


def test_structural_errors_are_reported_with_their_lines() -> None:
    with pytest.raises(ConfigError, match=r"^/site/hosts.yaml:1: "):
        import_text("masters: {hosts: {a: , a: }}\n")
