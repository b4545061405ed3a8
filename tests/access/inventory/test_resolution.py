"""Opening an inventory: when ssh_config applies, and what happens if resolution fails."""

from dataclasses import replace
from pathlib import Path

import pytest

from stressor.access.inventory.loader import open_inventory
from stressor.access.inventory.resolution import ResolveOptions
from stressor.base.errors import ConfigError
from stressor.base.model.hosts import Host, Route
from stressor.load.plan.drift import PlanInputs, detect_drift
from stressor.safety.cluster.host_merge import RunHosts, list_logins, merge_hosts
from stressor.safety.cluster.lifeline_update import publish_lifeline
from tests.support.ssh_home import SshHome


def describe_routes(path: Path, ssh_config: str | None = None) -> list[str]:
    routes = (route for host in open_inventory(path, ResolveOptions(ssh_config)).hosts for route in host.routes)
    return [" ".join(f"{hop.user}@{hop.address}:{hop.port}" for hop in (*route.jumps, route)) for route in routes]


def pin_routes(home: SshHome, path: Path) -> None:
    publish_lifeline(home.path / "state", "c", open_inventory(path).hosts, 0.0)


def test_ssh_config_applies_to_ip_addresses_only_on_request(home: SshHome) -> None:
    home.write_config("Host node\n HostName 10.0.0.2\nHost *\n User ops\n Port 2200\n")
    hosts = {"old": {"ansible_host": "10.0.0.1"}, "node": None}
    path = home.write_inventory(hosts)
    assert open_inventory(path).hosts[0].routes == (Route("10.0.0.1"),)
    assert describe_routes(path) == ["root@10.0.0.1:22", "ops@10.0.0.2:2200"]
    path = home.write_inventory(hosts, stressor_ssh_config="default", ansible_user="admin")
    assert describe_routes(path) == ["admin@10.0.0.1:2200", "admin@10.0.0.2:2200"]


def test_ssh_config_option_stays_in_effect_until_it_is_undone(home: SshHome, capsys: pytest.CaptureFixture) -> None:
    other = str(home.write_config("User ops\n", "other"))
    path = home.write_inventory({"10.0.0.1": None})
    assert describe_routes(path, other) == describe_routes(path) == ["ops@10.0.0.1:22"]
    assert f"using --ssh-config {other}" in capsys.readouterr().err
    with pytest.raises(ConfigError, match=r"--ssh-config: .*absent: No such file"):
        describe_routes(path, str(home.path / "absent"))
    assert describe_routes(path) == ["ops@10.0.0.1:22"]
    assert describe_routes(path, "inventory") == describe_routes(path) == ["root@10.0.0.1:22"]
    describe_routes(path, other)
    home.write_config("User new\n", "new")
    assert describe_routes(home.write_inventory({"10.0.0.1": None}, stressor_ssh_config=".ssh/new")) == [
        "new@10.0.0.1:22"
    ]


@pytest.mark.parametrize(
    ("variables", "jump"),
    [
        ({"stressor_jumps": ["gate"]}, "g@192.0.2.1:22"),
        ({"stressor_jumps": ["plain"]}, "ops@192.0.2.2:22"),
        ({"ansible_ssh_common_args": "-o ProxyJump=gate -o StrictHostKeyChecking=no"}, "g@192.0.2.1:22"),
        ({"ansible_ssh_common_args": '-o ProxyCommand="ssh -W %h:%p -q -p 2 %r@gate"'}, "ops@192.0.2.1:2"),
        ({"ansible_ssh_common_args": "-F .ssh/other"}, "o@192.0.2.3:22"),
    ],
)
def test_named_jump_host_serves_every_route(home: SshHome, variables: dict[str, object], jump: str) -> None:
    home.dns["plain"] = ("192.0.2.2",)
    home.write_config("Host gate\n HostName 192.0.2.1\n User g\n")
    home.write_config("Host 10.* *.oob\n ProxyJump o@192.0.2.3\n", "other")
    host = {"stressor_routes": [{"address": "n.oob"}, {"address": "10.0.1.1"}], **variables}
    path = home.write_inventory({"10.0.0.1": host}, ansible_user="ops")
    assert describe_routes(path) == [f"{jump} ops@{address}:22" for address in ("10.0.0.1", "n.oob", "10.0.1.1")]


BASTION = {"bastion": {"ansible_host": "192.0.2.1", "ansible_user": "gate"}}


def test_kubespray_bastion_becomes_the_default_jump_host(home: SshHome) -> None:
    path = home.write_inventory({"node": None, "10.0.0.2": {"stressor_jumps": []}}, BASTION, ansible_user="ops")
    assert describe_routes(path) == ["gate@192.0.2.1:22 ops@node:22", "ops@10.0.0.2:22"]


def test_ip_addresses_use_the_bastion_unless_they_have_their_own_jumps(home: SshHome) -> None:
    path = home.write_inventory({"10.0.0.1": None, "10.0.0.2": {"stressor_jumps": []}}, BASTION)
    assert describe_routes(path) == ["gate@192.0.2.1:22 root@10.0.0.1:22", "root@10.0.0.2:22"]


@pytest.mark.parametrize("fault", ["dns", "no-ssh", "syntax", "config-lost"])
def test_i11_failed_resolution_uses_the_pinned_routes(
    home: SshHome, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture, fault: str
) -> None:
    home.dns["node.example"] = ("10.0.0.1",)
    home.write_config("Host node\n HostName node.example\n User ops\n")
    path = home.write_inventory({"node": None})
    pin_routes(home, path)
    {
        "dns": home.dns.clear,
        "no-ssh": lambda: monkeypatch.setenv("PATH", str(home.path)),
        "syntax": lambda: home.write_config("Prot 1\n"),
        "config-lost": lambda: home.write_config(""),
    }[fault]()
    assert describe_routes(path) == ["ops@10.0.0.1:22"]
    assert "Using the routes pinned in the lifeline file" in capsys.readouterr().err


def test_pinned_address_is_kept_while_dns_still_lists_it(home: SshHome) -> None:
    home.dns["node"] = ("10.0.0.5",)
    path = home.write_inventory({"node": None}, ansible_user="ops")
    pin_routes(home, path)
    home.dns["node"] = ("10.0.0.1", "10.0.0.5")
    assert describe_routes(path) == ["ops@10.0.0.5:22"]
    home.dns["node"] = ("10.0.0.1",)
    assert describe_routes(path) == ["ops@10.0.0.1:22"]


def test_unresolved_name_can_be_planned_but_not_pinned(home: SshHome, capsys: pytest.CaptureFixture) -> None:
    path = home.write_inventory({"node": None}, ansible_user="ops")
    assert describe_routes(path) == ["ops@node:22"]
    assert "No route is pinned yet" in capsys.readouterr().err
    with pytest.raises(ConfigError, match="`node` has no known address"):
        pin_routes(home, path)


def test_two_names_of_one_machine_are_an_error(home: SshHome) -> None:
    home.dns.update(a=("10.0.0.1",), b=("10.0.0.1",))
    with pytest.raises(ConfigError, match="hosts `a` and `b` resolve to the same address"):
        open_inventory(home.write_inventory({"a": None, "b": None}))


def test_new_agent_socket_is_no_drift_and_no_conflict_with_an_open_run(home: SshHome) -> None:
    old, new = (Host("n", (Route("10.0.0.1", agent_socket=path),)) for path in ("/old", "/new"))
    inventory = open_inventory(home.write_inventory({"10.0.0.1": None}))
    plans = (PlanInputs("1", 1.0, "image", replace(inventory, hosts=(host,)), {}, None, ()) for host in (old, new))  # type: ignore[arg-type]
    assert detect_drift(*plans) == ()
    for working, expected in (((), old), (list_logins(new), new)):
        merged = merge_hosts((old,), (new,), RunHosts(active=frozenset({"n"})), working)
        assert (merged.hosts, merged.keep_reasons) == ((expected,), {})
