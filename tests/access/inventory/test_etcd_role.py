"""Dedicated etcd hosts: the inventory group, the draft, and the stored files."""

import json
from dataclasses import replace

import pytest

from stressor.access.kube.model import NodeFacts
from stressor.access.state import lifeline
from stressor.base.common.checks import CheckLevel
from stressor.base.errors import ConfigError
from stressor.base.model.hosts import Role
from stressor.engine.controller.quorum import list_etcd_hosts
from stressor.engine.controller.schedule import list_guarded_hosts
from stressor.load.init.discovery import InitOptions
from stressor.load.init.distros import detect_distro
from stressor.load.init.service import generate_files
from stressor.safety.cluster.checks import ClusterNode, check_bystanders, check_nodes
from stressor.safety.etcd.model.readings import Distro
from stressor.safety.etcd.recover import ansible
from stressor.safety.storage.isolation import check_bystanders_declared, list_etcd_locations
from stressor.track.psi import collector as psi_collector
from stressor.track.psi.reboot import service as reboot_service
from tests.support.inventories import load_inventory

KUBESPRAY = """\
all:
  vars: {stressor_cluster: c, etcd_data_dir: /srv/etcd}
  hosts:
    cp1: {ansible_host: 192.0.2.11}
    w1: {ansible_host: 192.0.2.21}
    e1: {ansible_host: 192.0.2.31, etcd_metrics_port: 2390}
    e2: {ansible_host: 192.0.2.32}
kube_control_plane: {hosts: {cp1: }}
kube_node: {hosts: {w1: }}
etcd: {hosts: {e1: , e2: }}
"""
NATIVE = KUBESPRAY.replace("kube_control_plane", "control_plane").replace("kube_node", "workers")
NODE = NodeFacts("n", "u", "n", True, False, True, kubelet_version="v1.33.5")


def load_inventory_text(tmp_path, text):
    path = tmp_path / "inventory.yaml"
    path.write_text(text)
    return load_inventory(path)


def draft_inventory(tmp_path, text, option="from_ansible", **options):
    source = tmp_path / "source.yaml"
    source.write_text(text)
    init_options = InitOptions(offline=True, cluster="c", out=tmp_path, **{option: source}, **options)
    drafted = generate_files(init_options, {"HOME": str(tmp_path)}, None, None)
    return load_inventory_text(tmp_path, drafted.inventory), drafted


def list_members(inventory):
    return [host.name for host in list_etcd_hosts(inventory.hosts)]


def test_init_drafts_external_etcd_as_guarded_members_and_not_as_bystanders(tmp_path):
    inventory, drafted = draft_inventory(tmp_path, KUBESPRAY)
    assert list_members(inventory) == ["e1", "e2"]
    assert list_guarded_hosts(inventory, ()) == ("cp1", "e1", "e2")
    assert [place.host for place in list_etcd_locations(inventory)] == ["e1", "e2"]
    assert {h.name: (h.etcd_data_dir, h.etcd_metrics_url) for h in inventory.hosts} == {
        "cp1": (None, None),
        "w1": (None, None),
        "e1": ("/srv/etcd", "http://127.0.0.1:2390/metrics"),
        "e2": ("/srv/etcd", None),
    }
    assert check_bystanders_declared(inventory)
    assert [finding.level for finding in check_bystanders(inventory)] == [CheckLevel.WARN]
    assert "election_timeout: 5s" in drafted.settings


@pytest.mark.parametrize(
    ("group", "members"), [("cp1: ", ["cp1"]), ("cp1: , e2: ", ["cp1", "e2"])], ids=["stacked", "mixed"]
)
def test_only_hosts_of_the_etcd_group_get_its_data_directory(tmp_path, group, members):
    inventory, _ = draft_inventory(tmp_path, KUBESPRAY.replace("e1: , e2: ", group))
    assert list_members(inventory) == members
    assert [host.name for host in inventory.hosts if host.etcd_data_dir] == members


def test_a_host_list_names_etcd_hosts_and_init_warns_of_an_unwatched_bystander(tmp_path):
    text = "cp1 192.0.2.1 group=control_plane\netcd 192.0.2.2 group=etcd\nm 192.0.2.3 group=bystanders"
    inventory, drafted = draft_inventory(tmp_path, text, "hosts", distro="kubeadm")
    assert list_members(inventory) == ["etcd"]
    assert any(note.startswith("no etcd metrics are known for m:") for note in drafted.notes)


def test_i11_the_drafted_example_bystander_is_watched(tmp_path):
    _, drafted = draft_inventory(tmp_path, KUBESPRAY)
    inventory = load_inventory_text(tmp_path, drafted.inventory.replace("# example: mgmt1:", "mgmt1:"))
    assert [finding.text for finding in check_bystanders(inventory)] == ["watched: mgmt1"]


def test_a_data_directory_for_all_hosts_does_not_make_api_servers_members(tmp_path):
    assert list_members(load_inventory_text(tmp_path, NATIVE)) == ["e1", "e2"]
    hosts = {"cp1": {"etcd_data_dir": "/d"}, "e1": {"etcd_data_dir": "/d", "etcd_role": "etcd"}}
    answers = json.dumps({"schema_version": 1, "hosts": {}, "members": hosts})
    assert [member.host for member in ansible.parse_playbook_members(answers, {})] == ["e1"]


def test_stacked_members_and_bystanders_get_no_role_from_the_etcd_group(tmp_path):
    text = NATIVE.replace("e1: , e2: ", "cp1: , e1: ") + "bystanders: {hosts: {e1: }}\netcd1: {}\n"
    inventory = load_inventory_text(tmp_path, text)
    assert inventory.list_hosts_with_role(Role.ETCD) == ()
    assert list_members(inventory) == ["cp1"]


def test_an_etcd_host_cannot_be_declared_to_have_no_etcd(tmp_path):
    with pytest.raises(ConfigError, match="`e1` has `stressor_etcd_none` and is in group `etcd`"):
        load_inventory_text(tmp_path, NATIVE.replace("etcd_metrics_port: 2390", "stressor_etcd_none: none"))


def test_the_lifeline_file_keeps_the_role_and_reads_its_earlier_form(tmp_path):
    hosts = load_inventory_text(tmp_path, NATIVE).hosts
    path = lifeline.write_lifeline(tmp_path, lifeline.Lifeline("c", 1.0, hosts))
    assert lifeline.read_lifeline(path).hosts == hosts
    stored = json.loads(path.read_text())
    for host in stored["hosts"]:
        if "etcd" in host["roles"]:
            host["roles"].remove("etcd")
            host["etcd_role"] = True
    path.write_text(json.dumps(stored | {"schema": 1}))
    assert "etcd_role" in path.read_text()
    assert lifeline.read_lifeline(path).hosts == hosts


def test_an_etcd_only_node_that_is_not_in_the_inventory_fails(tmp_path):
    node = replace(NODE, name="etcd-node", control_plane=False, roles=("etcd",))
    members = [ClusterNode(name, (), name == "cp1", True) for name in ("cp1", "w1")]
    members.append(ClusterNode(node.name, (), node.is_control_plane_or_etcd, True))
    (finding,) = check_nodes(load_inventory_text(tmp_path, NATIVE), members)
    assert (finding.level, finding.remedy) == (CheckLevel.FAIL, "add etcd-node to the group control_plane")


@pytest.mark.parametrize(
    ("changes", "distro"),
    [
        ({"os_image": "Red Hat Enterprise Linux CoreOS 9.6.20251013-1 (Plow)"}, Distro.OPENSHIFT),
        ({"labels": {"node.openshift.io/os_id": "fedora"}}, Distro.OPENSHIFT),
        ({"os_image": "Talos (v1.11.2)"}, Distro.TALOS),
        ({"os_image": "Fedora CoreOS 42"}, Distro.KUBEADM),
        ({"os_image": "Red Hat Enterprise Linux 9.6 (Plow)"}, Distro.KUBEADM),
    ],
)
def test_the_node_os_decides_where_the_kubelet_version_has_no_suffix(changes, distro):
    assert detect_distro(None, (NODE, replace(NODE, **changes)))[0] is distro


def test_an_openshift_draft_has_its_real_metrics_url(tmp_path):
    inventory, _ = draft_inventory(tmp_path, "m 192.0.2.1 group=control_plane", "hosts", distro="openshift")
    assert inventory.get_host("m").etcd_metrics_url == "https://127.0.0.1:9978/metrics"


def test_psi_commands_leave_out_etcd_hosts_unless_they_are_named(tmp_path, monkeypatch):
    inventory = load_inventory_text(tmp_path, NATIVE)
    monkeypatch.setattr(psi_collector, "open_pinned_cluster", lambda _: "no API")
    monkeypatch.setattr(psi_collector, "collect_psi_statuses", lambda hosts, *_: [host.name for host in hosts])
    assert psi_collector.collect_inventory_statuses(str(tmp_path / "inventory.yaml"), 1.0) == ["cp1", "w1"]
    for names, selected in (((), ["cp1", "w1"]), (("e1",), ["e1"])):
        hosts = reboot_service.select_hosts(inventory, names, frozenset({Role.BYSTANDER}))
        assert [host.name for host in hosts] == selected
