"""Shared output of `ssh -G` equals that of a call for each destination."""

import os

import pytest

from stressor.access.inventory import ssh_client
from stressor.access.inventory.route_settings import DEFAULT_SSH_CONFIG, RouteSettings
from stressor.access.inventory.ssh_config import SshQueryCache
from tests.support.ssh_home import SshHome

pytestmark = pytest.mark.slow

DESTINATIONS = ("web1", "web2", "web3", "db1", "db2", "Web4", "192.0.2.1", "192.0.2.2", "192.0.2.30", "2001:DB8::01")
CONFIGS = {
    "patterns": "Host web* !web2\n Port 1\nHost db? 192.0.2.?\n User ops\n",
    "spelling": 'hOsT="db"2\n Port 1\n\tHost\tweb3 # note\n Port 2\nHost W*\n Port 3\n',
    "match": "Match host DB*,!db2\n User ops\nMatch user ops\n Port 1\nMatch originalhost web3\n Port 2\n",
    "final": "Host db*\n HostName web1\nMatch final host web*\n Port 1\n",
    "exec": 'Match exec "test %h = web2"\n Port 1\n',
    "exec-without-token": "Match !exec true\n Port 1\n",
    "same-host-name": "Host web*\n HostName web1\n",
    "host-name-token": "Host web*\n HostName %h.example\nMatch host web2.example\n Port 1\n",
    "path-token": "UserKnownHostsFile /keys/%h\nIdentityAgent /agents/%C\n",
    "raw-tokens": "IdentityFile /keys/%h\nCertificateFile /certs/%h\nHost web*\n ProxyCommand nc %h %p\n"
    "Host db*\n ProxyJump %r@gate\n",
    "include-in-block": "Host db*\n Include extra\n",
}


def read_options(query_options):
    """Return the options of each destination, without two that stressor ignores."""
    outputs = [query_options(RouteSettings(destination)) for destination in DESTINATIONS]
    return [{name: list(output[name]) for name in output.keys() - {"host", "controlpath"}} for output in outputs]


@pytest.fixture
def calls(monkeypatch):
    """The destinations for which ssh was started."""
    destinations, query_ssh_options = [], ssh_client.query_ssh_options

    def record(query, *arguments):
        destinations.append(query.destination)
        return query_ssh_options(query, *arguments)

    monkeypatch.setattr(ssh_client, "query_ssh_options", record)
    return destinations


@pytest.mark.parametrize("name", CONFIGS)
def test_each_destination_gets_the_options_that_ssh_prints_for_it(home: SshHome, name: str) -> None:
    extra = home.write_config("Host db2\n Port 1\n", "extra")
    home.write_config(CONFIGS[name].replace("extra", str(extra)))
    cache = SshQueryCache(os.environ)
    expected = read_options(lambda query: ssh_client.query_ssh_options(query, DEFAULT_SSH_CONFIG, os.environ, 10.0))
    assert read_options(lambda query: cache.query_options(query, DEFAULT_SSH_CONFIG, 10.0)) == expected


def test_destinations_that_match_the_same_patterns_share_one_call(home: SshHome, calls: list[str]) -> None:
    home.write_config("# 100% sure\nHost web*\n User ops\nMatch final all\n ControlPath ~/.ssh/%C\n")
    cache = SshQueryCache(os.environ)
    read_options(lambda query: cache.query_options(query, DEFAULT_SSH_CONFIG, 10.0))
    assert calls == ["web1", "db1", "Web4", "2001:DB8::01"]


def test_token_in_a_command_line_option_is_expanded_for_each_destination(home: SshHome) -> None:
    cache = SshQueryCache(os.environ)
    for name in ("web1", "web2"):
        query = RouteSettings(name, options=("UserKnownHostsFile=/keys/%h",))
        assert cache.query_options(query, DEFAULT_SSH_CONFIG, 10.0)["userknownhostsfile"] == [f"/keys/{name}"]


@pytest.mark.parametrize("problem", ["unreadable", "dns"])
def test_nothing_is_shared_with_an_unreadable_file_or_dns(
    home: SshHome, calls: list[str], monkeypatch, problem
) -> None:
    def refuse(*_, **__):
        raise PermissionError

    home.write_config("")
    if problem == "unreadable":
        monkeypatch.setattr("stressor.base.common.userfile.read_bytes", refuse)
    # ssh looks up no address, so this asks no name server.
    options = ("CanonicalizeHostname=yes",) if problem == "dns" else ()
    cache = SshQueryCache(os.environ)
    for address in ("192.0.2.1", "192.0.2.2"):
        cache.query_options(RouteSettings(address, options=options), DEFAULT_SSH_CONFIG, 10.0)
    assert calls == ["192.0.2.1", "192.0.2.2"]
