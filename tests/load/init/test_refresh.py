"""`stressor init --refresh` follows the cluster's nodes and keeps the operator's edits. API and hosts are imitated."""

import json

import pytest

from stressor.base.errors import ConfigError
from stressor.base.model.hosts import Role
from stressor.load.init.yaml_edit import comment_out_entries
from tests.load.init.test_bystanders import INVENTORY, hosts, run_init  # noqa: F401 - `hosts` is a fixture
from tests.load.init.test_cli import OTHER_UID, UID
from tests.load.init.test_survey import MEMBER, site  # noqa: F401 - `site` is a fixture
from tests.support.fake_kube import ApiFault
from tests.support.inventories import load_inventory

EDITED = f"""\
# Staging, second floor
all:
  vars:
    stressor_cluster: staging
    stressor_cluster_uid: {UID}
    stressor_known_hosts: .ssh/known_hosts
    join_token: !vault abc
  children:
    control_plane:
      hosts:
        cp1: {{ansible_host: 192.0.2.1, apiserver_url: "https://192.0.2.1:7443"}}
    workers:
      vars: {{ansible_user: ops}}
      hosts:
        # The one with the GPU
        w1:
          ansible_host: 192.0.2.2
          stressor_fence: [power, "off", w1]  # ask first
    # Our playbooks need this group
    gpu:
      hosts: {{w1: {{}}, cp1: {{}}}}
"""


@pytest.fixture(autouse=True)
def cluster(hosts, monkeypatch):  # noqa: F811
    monkeypatch.setenv("STRESSOR_STATE", str(hosts.workspace.path / "state"))
    hosts.write_ssh_files("", "192.0.2.1", "192.0.2.2", "192.0.2.3")
    INVENTORY.write_text(EDITED)
    return hosts


def add_node(cluster, name, address, *, control_plane=False):
    cluster.workspace.kube.api.add_node(name, control_plane=control_plane)
    cluster.get_node(name)["status"]["addresses"] = [{"type": "InternalIP", "address": address}]


def delete_node(cluster, name):
    del cluster.workspace.kube.api.objects[f"/api/v1/nodes/{name}"]


def refresh(*options):
    return run_init("--refresh", "--inventory", str(INVENTORY), *options)


def list_host_names():
    return sorted(host.name for host in load_inventory(INVENTORY).hosts)


def test_joined_worker_is_added_and_departed_one_is_commented_out_of_every_group(cluster):
    add_node(cluster, "w2", "192.0.2.3")
    delete_node(cluster, "w1")
    result = refresh()
    assert INVENTORY.read_text() == EDITED.partition("        # The one")[0] + (
        "        w2:\n"
        "          ansible_host: 192.0.2.3\n"
        "          ansible_become: true\n"
        "        # The one with the GPU\n"
        "        # departed: w1:\n"
        "        # departed:   ansible_host: 192.0.2.2\n"
        '        # departed:   stressor_fence: [power, "off", w1]  # ask first\n'
        "    # Our playbooks need this group\n"
        "    gpu:\n"
        "      # departed: w1: {}\n"
        "      hosts: {cp1: {}}\n"
    )
    assert {"+        w2:", "-        w1:", "ADDED     w2", "DEPARTED  w1"} <= set(result.stdout.splitlines())
    assert "w2: no load runs there before an abort drill" in result.output
    assert set(cluster.logins) == {"192.0.2.3"}
    assert "no host to add" in refresh().output


@pytest.mark.slow
def test_inventory_that_init_wrote_is_found_through_the_settings(cluster):
    INVENTORY.unlink()
    run_init("--user", "root")
    add_node(cluster, "w2", "192.0.2.3")
    assert run_init("--refresh").stdout.endswith("NEXT      stressor preflight --prepare\n")
    assert load_inventory(INVENTORY).get_host("w2").scratch_dir == "/var/lib/stressor-scratch"


def test_dry_run_reports_the_changes_and_writes_nothing(cluster):
    add_node(cluster, "w2", "192.0.2.3")
    document = json.loads(refresh("--dry-run", "-o", "json").stdout)
    assert (document["added"], document["departed"], document["written"]) == (["w2"], [], [])
    assert "+        w2:\n" in document["diff"]
    assert INVENTORY.read_text() == EDITED


def test_new_host_without_a_trusted_key_gets_no_login_and_no_key(cluster):
    add_node(cluster, "w3", "192.0.2.4")
    assert "no trusted host key for w3" in refresh().output
    assert (cluster.logins, load_inventory(INVENTORY).get_host("w3").routes[0].host_key) == ([], None)


def test_new_control_plane_node_gets_its_etcd_and_the_port_of_the_others_but_no_load(cluster):
    add_node(cluster, "cp2", "192.0.2.3", control_plane=True)
    cluster.discoveries["cp2"] = MEMBER
    refresh()
    host = load_inventory(INVENTORY).get_host("cp2")
    assert (host.roles, host.etcd_metrics_url) == ({Role.CONTROL_PLANE}, MEMBER.metrics_url)
    assert host.apiserver_url == "https://192.0.2.3:7443"


def test_new_untainted_control_plane_node_is_a_worker_if_the_others_are(cluster):
    INVENTORY.write_text(EDITED.replace("        # The one", "        cp1:\n        # The one"))
    add_node(cluster, "cp2", "192.0.2.3", control_plane=True)
    refresh()
    assert load_inventory(INVENTORY).get_host("cp2").roles == {Role.CONTROL_PLANE, Role.WORKER}


@pytest.mark.parametrize(
    ("node", "old", "new", "reason"),
    [
        ("cp1", "", "", "it may still run etcd"),
        ("w1", "stressor_fence: [power, ", "etcd_data_dir: /var/lib/etcd  # ", "it may still run etcd"),
        ("w1", "192.0.2.2", "w1.example", "its name cannot be resolved"),
    ],
)
def test_i11_host_without_a_node_stays_if_it_may_run_etcd_or_has_no_address(cluster, node, old, new, reason):
    text = EDITED.replace(old, new)
    INVENTORY.write_text(text)
    delete_node(cluster, node)
    assert f"{node} matches no node, but stays: {reason}" in refresh().output
    assert INVENTORY.read_text() == text


def test_renamed_host_and_edited_address_are_kept(cluster):
    text = EDITED.replace("w1", "big").replace("ansible_host: 192.0.2.1", "ansible_host: 198.51.100.1")
    INVENTORY.write_text(text)
    assert "cp1 is reached at 198.51.100.1, but its node has" in refresh().output
    assert INVENTORY.read_text() == text


def test_commented_out_and_windows_workers_stay_out(cluster):
    INVENTORY.write_text(EDITED + "#   w2: {ansible_host: 192.0.2.3}\n")
    add_node(cluster, "w2", "192.0.2.3")
    add_node(cluster, "win1", "192.0.2.4")
    cluster.get_node("win1")["metadata"]["labels"]["kubernetes.io/os"] = "windows"
    output = refresh().output
    assert ("node w2 stays out" in output, "is on Windows" in output) == (True, True)
    assert list_host_names() == ["cp1", "w1"]


def test_worker_that_returns_is_added_again(cluster):
    delete_node(cluster, "w1")
    refresh()
    assert list_host_names() == ["cp1"]
    add_node(cluster, "w1", "192.0.2.3")
    assert "w1 is back" in refresh().output
    assert load_inventory(INVENTORY).get_host("w1").routes[0].address == "192.0.2.3"


@pytest.mark.parametrize("path", ["/nodes", "/namespaces/kube-system"])
def test_i11_failed_request_changes_nothing(cluster, path):
    delete_node(cluster, "w1")
    cluster.workspace.kube.api.inject_fault(ApiFault("GET", path, status=403))
    with pytest.raises(ConfigError, match=r"not refreshed: .*the API request failed"):
        refresh()
    assert INVENTORY.read_text() == EDITED


@pytest.mark.parametrize(
    ("pin", "message"), [(f"stressor_cluster_uid: {OTHER_UID}", "wrong cluster"), ("", "has none of these hosts")]
)
def test_i12_nodes_of_another_cluster_change_nothing(cluster, pin, message):
    text = EDITED.replace(f"stressor_cluster_uid: {UID}", pin)
    INVENTORY.write_text(text)
    delete_node(cluster, "cp1")
    delete_node(cluster, "w1")
    add_node(cluster, "other", "192.0.2.3", control_plane=True)
    with pytest.raises(ConfigError, match=message):
        refresh()
    assert INVENTORY.read_text() == text


@pytest.mark.parametrize("options", [("--offline",), ("--context", "other"), ("--no-bystanders", "own disks")])
def test_option_that_a_refresh_would_ignore_is_rejected(options):
    with pytest.raises(ConfigError, match=f"{options[0]} .*leave it out"):
        refresh(*options)


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ("h:\n  a:\n  b:", "h:\n  # x a:\n  # x b:"),
        (
            "h:\r\n  a:\r\n    l:\r\n    - 1\r\n\r\n  b: 2\r\nz: 1",
            "h:\r\n  # x a:\r\n  # x   l:\r\n  # x   - 1\r\n\r\n  # x b: 2\r\nz: 1",
        ),
        (
            "h:\n  a:\n    t: |\n      text\n  b: 2\n  c: 3\n",
            "h:\n  # x a:\n  # x   t: |\n  # x     text\n  # x b: 2\n  c: 3\n",
        ),
        ("h: {a: 1, c: 3, b: {k: 2}}\n", "# x a: 1\n# x b: {k: 2}\nh: {c: 3, }\n"),
    ],
)
def test_entries_become_comments_in_any_style(text, expected):
    assert comment_out_entries(text, [("h", "a"), ("h", "b")], "x") == expected


def test_layout_that_would_change_other_values_is_not_commented_out():
    assert comment_out_entries('h: {c: "two\n  lines", a: 1}\n', [("h", "a")], "x") is None
