"""An oversized inventory is refused before Ansible is started."""

import os

import pytest

from stressor.access.inventory import files as inventory_files
from stressor.access.inventory import outline
from stressor.access.inventory.loader import read_inventory
from stressor.access.inventory.outline import count_hosts, outline_inventory
from stressor.base.common import parse_limits
from stressor.base.errors import ConfigError
from stressor.load.init.hosts import parse_hosts
from tests.access.inventory.test_lint import format_yaml, write_files
from tests.base.common.test_userfile import nest_aliases

PLAIN = {"inv.yaml": format_yaml()}
BOMB, DEEP = nest_aliases(10), "a: " + "[" * 10_000 + "]" * 10_000
CHAIN = "".join(f"[g{n}:children]\ng{n + 1}\n" for n in range(2000))
OVERSIZED = {
    "aliases": ({"inv.yaml": BOMB}, "inv.yaml:6: .*limit is 500,000"),
    "no-suffix": ({"hosts": BOMB}, "hosts:6: .*limit is 500,000"),
    "depth": ({"inv.yaml": DEEP}, "inv.yaml:1: nested too deeply"),
    "group-vars": (PLAIN | {"group_vars/all/x.yml": BOMB}, "x.yml:6: .*limit is 500,000"),
    "host-vars": (PLAIN | {"host_vars/n1.example.org": DEEP}, "org:1: nested too deeply"),
    "sum": (PLAIN | {f"host_vars/{n}": nest_aliases(5) for n in "abcde"}, "more than 500,000"),
    "folder": ({"site/more/b.yml": BOMB}, "b.yml:6: .*limit is 500,000"),
    "yaml-range": ({"inv.yaml": format_yaml(name="h[0:99999999]")}, ":6: .*10,000 hosts"),
    "scalar-range": ({"inv.yaml": "all:\n  hosts: h[0:99999999]"}, ":2: .*10,000 hosts"),
    "ini-range": ({"inv.ini": "[a]\nh[0:999]-[a:z] x=1"}, "inv.ini:2: .*10,000 hosts"),
    "toml-range": ({"inv.toml": '[a.hosts]\n"h[0:99999]" = {}'}, "inv.toml: .*10,000 hosts"),
    "toml-key": ({"inv.toml": "\n" + "a." * 200 + "a = 1"}, "inv.toml:2: nested too deeply"),
    "toml-table": ({"inv.toml": "[" + '"a" . ' * 200 + "a]"}, "inv.toml:1: nested too deeply"),
    "toml-array": ({"inv.toml": "x = [" + "1," * 500_001 + "]"}, "more than 500,000 values"),
    "group-depth": ({"inv.ini": CHAIN}, "groups are nested too deeply"),
    "variables-by-hosts": (
        {"inv.ini": "h[1:1000]", "group_vars/all": "b: [" + "x," * 10_001 + "]"},
        "limit is 10,000,000: shorten those of group `all`",
    ),
}


def fail_if_started(*arguments):
    pytest.fail(f"Ansible was started: {arguments}")


@pytest.mark.parametrize("case", OVERSIZED)
def test_oversized_inventory_is_refused_before_ansible_starts(tmp_path, case):
    files, message = OVERSIZED[case]
    write_files(tmp_path, files)
    with pytest.raises(ConfigError, match=message):
        read_inventory(tmp_path / next(iter(files)).split("/")[0], fail_if_started, tmp_path)


@pytest.mark.parametrize("name", ["inv.yaml", "group_vars/all.yml"])
@pytest.mark.parametrize("kind", ["pipe", "device", "large"])
def test_pipe_device_and_large_file_are_refused(tmp_path, name, kind):
    write_files(tmp_path, PLAIN | {"group_vars/all.yml": ""})
    path = tmp_path / name
    if kind == "large":
        os.truncate(path, 2**24 + 1)
    else:
        path.unlink()
        os.mkfifo(path) if kind == "pipe" else path.symlink_to("/dev/zero")
    with pytest.raises(ConfigError, match=f"{name}:1: is (not a regular file|larger than 16 MiB)"):
        read_inventory(tmp_path / "inv.yaml", fail_if_started, tmp_path)


def test_hosts_are_counted_before_the_file_is_composed(tmp_path, monkeypatch):
    monkeypatch.setattr(outline, "MAX_HOSTS", 2)
    monkeypatch.setattr(parse_limits, "compose_yaml", fail_if_started)
    text = "all:\n  vars: {hosts: {x: 1, y: 2, z: 3}}\n  children:\n    a:\n      hosts:\n"
    text += "".join(f"        h{n}: {{k: [1, 2, 3], l: m}}\n" for n in range(3))
    write_files(tmp_path, {"inv.yaml": text})
    with pytest.raises(ConfigError, match=r"inv\.yaml:8: with `h2` the inventory has more than 2"):
        outline_inventory(tmp_path / "inv.yaml", ())


def test_link_to_a_parent_folder_is_refused(tmp_path):
    write_files(tmp_path, PLAIN | {"group_vars/all/a.yml": ""})
    (tmp_path / "group_vars/all/loop").symlink_to("..")
    with pytest.raises(ConfigError, match="loop: links to a folder above it"):
        read_inventory(tmp_path / "inv.yaml", fail_if_started, tmp_path)


@pytest.mark.parametrize("limit", ["MAX_FILES", "MAX_TOTAL_BYTES"])
def test_limits_on_all_files_together(tmp_path, monkeypatch, limit):
    write_files(tmp_path, PLAIN | {"group_vars/a": "", "group_vars/b": ""})
    monkeypatch.setattr(inventory_files, limit, 2)
    with pytest.raises(ConfigError, match=r"more than 2 files|MiB together"):
        read_inventory(tmp_path / "inv.yaml", fail_if_started, tmp_path)


def test_anchors_slices_and_large_programs_are_within_the_limits(tmp_path):
    text = "all:\n  vars: &v {s: '{{ x[0:99999999] }}'}\n  hosts:\n    h[01:20]: {<<: *v}\n"
    write_files(tmp_path, {"site/a.yml": text, "site/dynamic": "\x7fELF"})
    os.truncate(tmp_path / "site/dynamic", 2**25)
    (tmp_path / "site/dynamic").chmod(0o700)
    assert outline_inventory(tmp_path / "site", ()).hosts == {"h[01:20]": 20}


@pytest.mark.parametrize(
    ("pattern", "count"), [("n1", 1), ("n[:9]", 10), ("n[01:10:3]", 4), ("r[a:c]n[1:5]", 15), ("[2001:db8::1]:22", 1)]
)
def test_ranges_are_counted_without_expansion(pattern, count):
    assert count_hosts(pattern) == count


def test_groups_that_share_children_are_visited_once(tmp_path):
    """There are 2**40 paths from `workers` to the host."""
    levels = "".join(f"{side}{n}: {{children: {{a{n + 1}: , b{n + 1}: }}}}\n" for n in range(40) for side in "ab")
    text = format_yaml() + levels + "workers: {children: {a0: }}\na40: {hosts: {n1: }}\n"
    write_files(tmp_path, {"inv.yaml": text})
    assert len(read_inventory(tmp_path / "inv.yaml", None, tmp_path).hosts[0].roles) == 2


def test_host_list_with_an_overlong_line_is_refused():
    with pytest.raises(ConfigError, match="hosts:2: the list exceeds a limit"):
        parse_hosts("hosts", "n1 192.0.2.1\n" + "x " * 10_000)


def test_lines_of_an_encrypted_inventory_are_not_counted_as_hosts(tmp_path):
    lines = "".join(f"{n:080x}\n" for n in range(outline.MAX_HOSTS + 1))
    write_files(tmp_path, {"inv.yaml": "$ANSIBLE_VAULT;1.1;AES256\n" + lines})
    assert outline_inventory(tmp_path / "inv.yaml", ()).hosts == {}


def test_counting_ranges_stops_above_the_limit():
    assert count_hosts("h" + "[0:9]" * 1000) == 100_000


def test_dots_in_toml_values_are_no_nesting(tmp_path):
    addresses = ", ".join(f'"192.0.2.{n}"' for n in range(200))
    write_files(tmp_path, {"inv.toml": f"[all.hosts.n1]\npeers = [{addresses}]\n"})
    assert outline_inventory(tmp_path / "inv.toml", ()).hosts == {"n1": 1}
