"""The inventory variable `stressor_workers_only`."""

import pytest

from stressor.base.errors import ConfigError
from tests.support.inventories import load_inventory

MANAGED = """\
all:
  vars:
    stressor_cluster: managed
    stressor_workers_only: true
workers:
  hosts:
    w1: {ansible_host: 192.0.2.21}
"""


def load_text(tmp_path, text):
    path = tmp_path / "inventory.yaml"
    path.write_text(text)
    return load_inventory(path)


def test_workers_only_inventory_needs_no_control_plane(tmp_path):
    assert load_text(tmp_path, MANAGED).workers_only


def test_bystanders_keep_their_etcd_and_api_server(tmp_path):
    other = "{ansible_host: 192.0.2.9, etcd_metrics_url: 'http://127.0.0.1:2381', apiserver_url: 'https://192.0.2.9'}"
    inventory = load_text(tmp_path, f"{MANAGED}bystanders: {{hosts: {{b1: {other}}}}}\n")
    assert inventory.get_host("b1").etcd_metrics_url


@pytest.mark.parametrize("line", ["", "    stressor_workers_only: false\n"])
def test_workers_only_is_never_a_fallback(tmp_path, line):
    with pytest.raises(ConfigError, match=r"no host is in group `control_plane`.*stressor_workers_only: true"):
        load_text(tmp_path, MANAGED.replace("    stressor_workers_only: true\n", line))


@pytest.mark.parametrize(
    ("text", "message"),
    [
        (
            MANAGED + "control_plane: {hosts: {c1: {ansible_host: 192.0.2.11}}}",
            ":8: .*`c1` is in group `control_plane`",
        ),
        (MANAGED + "etcd: {hosts: {e1: {ansible_host: 192.0.2.31}}}", ":8: .*`e1` is in group `etcd`"),
        (MANAGED.replace("21}", "21, apiserver_url: 'https://192.0.2.21'}"), ":7: .*`w1` has `apiserver_url`"),
        (MANAGED.replace("workers:", "bystanders:"), ":4: .*no host is in group `workers`"),
    ],
    ids=["control-plane", "etcd", "apiserver-url", "no-workers"],
)
def test_contradiction_is_an_error_with_its_line(tmp_path, text, message):
    with pytest.raises(ConfigError, match=message):
        load_text(tmp_path, text)
