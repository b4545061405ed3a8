"""Every input that takes USER@HOST:PORT reads it in the same way."""

import pytest

from stressor.access.inventory.routes import parse_jumps
from stressor.access.inventory.ssh_arguments import parse_destination
from stressor.access.ssh.options import SshOptions, build_hosts_from_options
from stressor.base.errors import ConfigError
from stressor.load.init.hosts import parse_hosts

ACCEPTED = {
    "192.0.2.1": ("root", "192.0.2.1", 22),
    "192.0.2.1:2222": ("root", "192.0.2.1", 2222),
    "ops@gate.example:2222": ("ops", "gate.example", 2222),
    "fd00::1": ("root", "fd00::1", 22),
    "ops@fd00::1": ("ops", "fd00::1", 22),
    "ops@fd00::1:2222": ("ops", "fd00::1:2222", 22),
    "ops@[fd00::1]": ("ops", "fd00::1", 22),
    "ops@[fd00::1]:2222": ("ops", "fd00::1", 2222),
    "[192.0.2.1]:2222": ("root", "192.0.2.1", 2222),
    "a@corp@192.0.2.1": ("a@corp", "192.0.2.1", 22),
    "CORP\\a@192.0.2.1": ("CORP\\a", "192.0.2.1", 22),
    "ssh://gate": ("root", "gate", 22),
    "ssh://ops@192.0.2.1:22": ("ops", "192.0.2.1", 22),
    "ssh://a@corp@[fd00::1]:2222/": ("a@corp", "fd00::1", 2222),
}
REJECTED = [
    *("ops@", ":22", "ssh://", "ssh://@gate", "https://ops@gate"),
    *("gate:", "gate:x", "gate:-1", "[fd00::1", "[fd00::1]22", "[]"),
    *("one two", "a@one,b@two", "a@one;b@two"),
]


def read_host_list(text):
    (host,) = parse_hosts("hosts.txt", f"name '{text}'")
    address = host.address or host.raw_address
    return host.variables.get("ansible_user", "root"), address, host.variables.get("ansible_port", 22)


def apply_defaults(jump):
    return jump.get("user", "root"), jump["address"], jump.get("port", 22)


def read_inventory_jump(text):
    return apply_defaults(parse_jumps([text])[0])


def read_proxy_jump(text):
    return apply_defaults(parse_destination(text))


def read_jump_option(text):
    # The second hop may have a name, because the first resolves it.
    options = SshOptions(("192.0.2.9",), key="/k", host_keys=("SHA256:" + "A" * 43,), jumps=("192.0.2.8", text))
    (host,) = build_hosts_from_options(options, {})
    jump = host.routes[0].jumps[1]
    return jump.user, jump.address, jump.port


READERS = [read_host_list, read_inventory_jump, read_proxy_jump, read_jump_option]


@pytest.mark.parametrize("read", READERS)
@pytest.mark.parametrize("text", ACCEPTED)
def test_destination_gives_user_address_and_port(read, text):
    assert read(text) == ACCEPTED[text]


@pytest.mark.parametrize("read", READERS)
@pytest.mark.parametrize("text", REJECTED)
def test_malformed_destination_is_rejected(read, text):
    with pytest.raises((ConfigError, ValueError)):
        read(text)


@pytest.mark.parametrize("read", [read_host_list, read_inventory_jump, read_jump_option])
@pytest.mark.parametrize("port", [0, 65536])
def test_port_out_of_range_is_named(read, port):
    with pytest.raises((ConfigError, ValueError), match=f"`{port}` is not a valid port"):
        read(f"gate:{port}")


def test_user_may_contain_a_space_only_where_it_was_quoted():
    assert read_host_list("a b@gate") == read_jump_option("a b@gate") == ("a b", "gate", 22)
    with pytest.raises(ValueError, match="contains a space"):
        read_inventory_jump("ssh ops@gate")


def test_jump_option_with_empty_user_takes_the_default():
    assert read_jump_option("@gate") == ("root", "gate", 22)
