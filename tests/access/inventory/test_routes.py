"""Tests for the inventory's fallback routes, jump hosts, fence, hypervisor and storage variables."""

from pathlib import Path

import pytest

from stressor.base.errors import ConfigError
from stressor.base.model.hosts import Host, Route
from tests.support.inventories import load_inventory

KEY = "ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIIJ3yLQ8p5T8y5v3m0r0bq4e2Vd4r7vI8m3d2b1c0a9Z"
HEAD = """\
all:
  vars: {stressor_cluster: c}
  children:
    control_plane:
      hosts:
        node1:
          ansible_host: 10.0.0.1
          ansible_port: 2201
          ansible_user: ops
          ansible_ssh_private_key_file: /keys/id
          stressor_known_hosts: /keys/known
          stressor_host_key: KEY
"""


def load_host(folder: Path, *lines: str) -> Host:
    path = folder / "inv.yaml"
    body = "".join(f"          {line}\n" for line in lines)
    path.write_text(HEAD.replace("KEY", KEY) + body)
    return load_inventory(path).hosts[0]


PRIMARY = Route("10.0.0.1", 2201, "ops", "/keys/id", KEY, "/keys/known")


def test_default_is_one_route_and_no_fence(tmp_path: Path) -> None:
    host = load_host(tmp_path)
    assert host.routes == (PRIMARY,)
    assert (host.fence, host.hypervisor) == ((), None)


def test_fallback_routes_follow_and_inherit_omitted_fields(tmp_path: Path) -> None:
    host = load_host(
        tmp_path,
        "stressor_routes:",
        "  - {address: 192.0.2.1}",
        f"  - {{address: 'fd00::1', port: 23, user: rescue, key: k2, host_key: {KEY}, jumps: []}}",
    )
    assert host.routes == (
        PRIMARY,
        Route("192.0.2.1", 22, "ops", "/keys/id", None, "/keys/known"),
        Route("fd00::1", 23, "rescue", str(tmp_path / "k2"), KEY, "/keys/known"),
    )


@pytest.mark.parametrize(
    "line",
    [
        "stressor_jumps: ['gate@192.0.2.9:2222', {address: 'fd00::9', user: ops}]",
        "stressor_jumps: ['gate@192.0.2.9:2222', 'ops@[fd00::9]']",
        "ansible_ssh_common_args: '-o ProxyJump=gate@192.0.2.9:2222,ops@[fd00::9]'",
        "ansible_ssh_common_args: '-J gate@192.0.2.9:2222,[fd00::9]'",
        "ansible_ssh_common_args: -Jgate@192.0.2.9:2222,ops@[fd00::9]",
        "ansible_ssh_common_args: -J ssh://gate@192.0.2.9:2222,ops@[fd00::9]",
        "ansible_ssh_extra_args: -oProxyJump=gate@192.0.2.9:2222,ops@[fd00::9]",
        "ansible_ssh_extra_args: \"-o 'ProxyJump gate@192.0.2.9:2222,ops@[fd00::9]'\"",
        "ansible_ssh_common_args: '-o ProxyJump=\"gate@192.0.2.9:2222,ops@[fd00::9]\"'",
        "ansible_ssh_extra_args: -o proxyjump=gate@192.0.2.9:2222,ops@[fd00::9]",
    ],
)
def test_host_jumps_apply_to_every_route_without_jumps(tmp_path: Path, line: str) -> None:
    host = load_host(tmp_path, line, "stressor_routes: [{address: 192.0.2.1}, {address: 192.0.2.2, jumps: []}]")
    jumps = (
        Route("192.0.2.9", 2222, "gate", "/keys/id", None, "/keys/known"),
        Route("fd00::9", 22, "ops", "/keys/id", None, "/keys/known"),
    )
    assert [route.jumps for route in host.routes] == [jumps, jumps, ()]


def test_fence_and_hypervisor_are_kept_as_written(tmp_path: Path) -> None:
    host = load_host(tmp_path, "stressor_fence: [openstack, server, stop, 'node 1']", "stressor_hypervisor: r1")
    assert host.fence == ("openstack", "server", "stop", "node 1")
    assert host.hypervisor == "r1"


def test_fence_check_is_kept_and_must_differ_from_the_fence(tmp_path: Path) -> None:
    fence = "stressor_fence: [ipmitool, power, 'off']"
    host = load_host(tmp_path, fence, "stressor_fence_check: [ipmitool, power, status]")
    assert host.fence_check == ("ipmitool", "power", "status")
    with pytest.raises(ConfigError, match="equals the fence command"):
        load_host(tmp_path, fence, "stressor_fence_check: [ipmitool, power, 'off']")


@pytest.mark.parametrize(
    ("line", "expected"),
    [
        ("stressor_fence: openstack server stop node1", "list of arguments"),
        ("stressor_fence: []", "is empty"),
        ("stressor_routes: {address: 10.0.0.2}", "must be a list"),
        ("stressor_routes: [10.0.0.2]", "must be a mapping"),
        ("stressor_routes: [{user: x}]", "needs an `address`"),
        ("stressor_routes: [{address: 'node;1'}]", "must be an IP address"),
        ("stressor_routes: [{address: 10.0.0.2, prot: 1}]", "unknown key `prot`"),
        ("stressor_jumps: [10.0.0.256]", "must be an IP address"),
        ("stressor_jumps: ['a b']", "not a jump host"),
        ("stressor_jumps: ['x@10.0.0.2:99999']", "is not a valid port"),
        ("ansible_ssh_common_args: '-o ProxyJump=-gate'", "must be an IP address"),
        ("ansible_ssh_common_args: '-J 10.0.0.9 -o X=y'", "only -J, -F, ProxyJump and ProxyCommand are read"),
        ("ansible_ssh_common_args: '-J 10.0.0.9 -o X=y'", "`-o X=y` is not supported"),
        ("ansible_ssh_extra_args: '-J 10.0.0.9 -l x'", "`-l x` is not supported"),
        ("ansible_ssh_extra_args: -o User=x", "`-o User=x` is not supported"),
        ("ansible_ssh_extra_args: '-J 10.0.0.9 -J 10.0.0.8'", "names jump hosts 2 times"),
        ('ansible_ssh_extra_args: "-J \'10.0.0.9"', "No closing quotation"),
        ("ansible_ssh_extra_args: -J", "`-J` is not supported"),
        ("ansible_ssh_common_args: -J ssh://gate$example:22", "must be an IP address"),
        ("ansible_ssh_args: '-J 10.0.0.9'", "is not supported"),
        ("stressor_routes: [{address: 10.0.0.2, prot: 1}]", "did you mean `port`"),
        ("stressor_fence: [ipmitool, chassis, power, off]", "argument 4: `False` must be text"),
        ('stressor_fence: "it\'s off"', "list of arguments"),
    ],
)
def test_unsupported_value_is_reported_with_its_line(tmp_path: Path, line: str, expected: str) -> None:
    with pytest.raises(ConfigError) as caught:
        load_host(tmp_path, line)
    assert expected in str(caught.value)
    assert "inv.yaml:13: " in str(caught.value)


def test_all_route_and_jump_errors_are_reported_together(tmp_path: Path) -> None:
    with pytest.raises(ConfigError) as caught:
        load_host(
            tmp_path,
            "stressor_routes:",
            "  - {address: node/9, port: 0, usr: x}",
            "  - 10.0.0.2",
            "  - {address: 10.0.0.3, jumps: [gate/1, 'x@10.0.0.9']}",
            "stressor_jumps: [{user: x}, 'ops@10.0.0.8:x']",
        )
    messages = [line.partition("inv.yaml:")[2] for line in str(caught.value).splitlines()]
    assert [line.split(": ", 2)[:2] for line in messages] == [["13", "`stressor_routes`"]] * 5 + [
        ["17", "`stressor_jumps`"]
    ] * 2
    for part in (
        "route 1: address: `node/9` must be an IP",
        "route 1: port: `0` is not a valid port",
        "route 1: unknown key `usr` (did you mean `user`?)",
        "route 2: each route must be a mapping",
        "route 3: jump 1: address: `gate/1` must be an IP",
        "jump 1: a route or jump needs an `address`",
        "jump 2: `ops@10.0.0.8:x` is not a jump host",
    ):
        assert any(part in line for line in messages), part


@pytest.mark.parametrize(
    ("first", "second"),
    [
        ("stressor_jumps: [10.0.0.8]", "ansible_ssh_common_args: -J 10.0.0.9"),
        ("ansible_ssh_common_args: -J 10.0.0.8", "ansible_ssh_extra_args: -J 10.0.0.9"),
        ("stressor_jumps: [10.0.0.8]", "ansible_ssh_common_args: -J none"),
    ],
)
def test_two_variables_that_name_different_jumps_are_refused(tmp_path: Path, first: str, second: str) -> None:
    with pytest.raises(ConfigError) as caught:
        load_host(tmp_path, first, second)
    later, earlier = second.partition(":")[0], first.partition(":")[0]
    assert f"inv.yaml:14: `{later}` and `{earlier}` name different jump hosts" in str(caught.value)


def test_the_same_jumps_may_be_named_twice_and_none_means_none(tmp_path: Path) -> None:
    same = load_host(tmp_path, "stressor_jumps: [10.0.0.8]", "ansible_ssh_extra_args: -J 10.0.0.8")
    assert [jump.address for jump in same.routes[0].jumps] == ["10.0.0.8"]
    none = load_host(tmp_path, "ansible_ssh_common_args: -o ProxyJump=none")
    assert none.routes[0].jumps == ()


def test_ceph_pools_and_openstack_ids_are_loaded(tmp_path: Path) -> None:
    number = "0A1B2C3D-1111-4222-8333-444455556666"
    host = load_host(
        tmp_path,
        "stressor_ceph_pools: [vms, .images]",
        f"stressor_openstack_server: {number}",
        "stressor_openstack_cloud: staging",
    )
    assert host.ceph_pools == ("vms", ".images")
    assert (host.openstack_server, host.openstack_cloud) == (number.lower(), "staging")


@pytest.mark.parametrize(
    ("line", "expected"),
    [
        ("stressor_ceph_pools: vms", "must be a list"),
        ("stressor_ceph_pools: []", "is empty"),
        ("stressor_ceph_pools: {parents: [images]}", "needs `data`"),
        ("stressor_ceph_pools: {data: [vms], parent: [images]}", "unknown key `parent`"),
        ("stressor_ceph_pools: {data: [vms], parents: images}", "parents: must be a list"),
        ("stressor_ceph_pools: [vms, --admin-daemon]", "pool 2: `--admin-daemon` must be letters"),
        ("stressor_openstack_server: cp1", "`cp1` is not a server ID"),
        ("stressor_openstack_cloud: --debug", "must be letters"),
    ],
)
def test_invalid_or_option_like_storage_values_are_rejected(tmp_path: Path, line: str, expected: str) -> None:
    with pytest.raises(ConfigError, match=expected):
        load_host(tmp_path, line)


def test_pools_of_other_disks_are_not_data_pools(tmp_path: Path) -> None:
    host = load_host(tmp_path, "stressor_ceph_pools: {other: [vms], data: [bench]}")
    assert (host.ceph_pools, host.ceph_secondary_pools) == (("bench",), ("vms",))


def test_ceph_pools_may_be_declared_by_purpose(tmp_path: Path) -> None:
    host = load_host(tmp_path, "stressor_ceph_pools: {data: [ec], parents: [images], metadata: [vms]}")
    assert (host.ceph_pools, host.ceph_secondary_pools) == (("ec",), ("images", "vms"))
