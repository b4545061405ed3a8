"""Tests for host list parsing and its error messages."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from stressor.base.errors import ConfigError
from stressor.base.model.hosts import Role
from stressor.load.init.hosts import HostEntry, parse_hosts, validate_host_name

PUBLIC = "ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIA=="


def parse_line(line: str) -> HostEntry:
    (host,) = parse_hosts("h", line)
    return host


def collect_errors(text: str) -> tuple[str, ...]:
    with pytest.raises(ConfigError) as error:
        parse_hosts("hosts.txt", text)
    return error.value.problems


@pytest.mark.parametrize(
    ("line", "name", "address", "variables"),
    [
        ("cp1 192.0.2.1", "cp1", "192.0.2.1", {}),
        ("cp1\t192.0.2.1  ops", "cp1", "192.0.2.1", {"ansible_user": "ops"}),
        ("cp1 192.0.2.1 2222", "cp1", "192.0.2.1", {"ansible_port": 2222}),
        ("cp1 192.0.2.1 ops 2222 # the first", "cp1", "192.0.2.1", {"ansible_user": "ops", "ansible_port": 2222}),
        ("ops@192.0.2.1:2222", "192.0.2.1", "192.0.2.1", {"ansible_user": "ops", "ansible_port": 2222}),
        ("cp1 ops@192.0.2.1", "cp1", "192.0.2.1", {"ansible_user": "ops"}),
        ("192.0.2.1", "192.0.2.1", "192.0.2.1", {}),
        ("cp1 2001:DB8:0::1", "cp1", "2001:db8::1", {}),
        ("2001:db8::22", "2001:db8::22", "2001:db8::22", {}),
        ("cp1 [2001:db8::1]:22", "cp1", "2001:db8::1", {"ansible_port": 22}),
        ("ops@2001:db8::1", "2001:db8::1", "2001:db8::1", {"ansible_user": "ops"}),
        (
            "no 192.0.2.1 ansible_become=yes scratch_dir='/a b#c'",
            "no",
            "192.0.2.1",
            {"ansible_become": True, "scratch_dir": "/a b#c"},
        ),
        (f'a#b 192.0.2.1 stressor_host_key="{PUBLIC} a comment"', "a#b", "192.0.2.1", {"stressor_host_key": PUBLIC}),
    ],
)
def test_line_gives_name_address_and_variables(
    line: str, name: str, address: str, variables: dict[str, object]
) -> None:
    host = parse_line(line)
    assert (host.name, host.address, dict(host.variables)) == (name, address, variables)
    assert (host.roles, host.origin) == (frozenset(), "h:1")


@pytest.mark.parametrize(
    ("line", "destination", "variables"),
    [
        ("cp1", "cp1", {}),
        ("cp1 2222", "cp1", {"ansible_port": 2222}),
        ("ops@cp1:2222", "cp1", {"ansible_user": "ops", "ansible_port": 2222}),
        ("cp1 cp1.example ops", "cp1.example", {"ansible_user": "ops"}),
    ],
)
def test_line_may_have_a_name_as_its_address(line: str, destination: str, variables: dict[str, object]) -> None:
    host = parse_line(line)
    assert (host.name, host.address, host.raw_address, dict(host.variables)) == ("cp1", None, destination, variables)


def test_comments_blank_lines_and_crlf_are_ignored() -> None:
    text = "# the cluster\r\n\r\n  \r\ncp1 192.0.2.1\r\n   # end\r\n"
    assert [host.name for host in parse_hosts("h", text)] == ["cp1"]


def test_a_group_is_a_role() -> None:
    assert parse_line("a 192.0.2.1 group=control_plane,workers").roles == {Role.CONTROL_PLANE, Role.WORKER}
    assert parse_line("a 192.0.2.1 group=bystanders").roles == {Role.BYSTANDER}


def test_all_errors_of_all_lines_are_reported_together() -> None:
    text = """\
cp1 192.0.2.1
cp1 192.0.2.2
cp2 192.0.2.1
cp3/a
cp4 192.0.2.300
node[1:3] 192.0.2.4
cp5 192.0.2.5 ops 2222 extra
cp6 192.0.2.6 99999 group=control-plane
cp7 192.0.2.7 ansible_usr=x ansible_password=x
cp8 192.0.2.8 "ops
group=workers
cp9 192.0.2.9 ops ansible_user=ops group=workers,bystanders
"""
    assert collect_errors(text) == (
        "hosts.txt:2: host `cp1` is already defined on line 1",
        "hosts.txt:3: 192.0.2.1 is already used on line 1",
        "hosts.txt:4: `cp3/a` is neither an IP address nor a host name",
        "hosts.txt:5: `192.0.2.300` is neither an IP address nor a host name",
        "hosts.txt:6: host name `node[1:3]` is a range: list one host per line",
        "hosts.txt:7: unexpected `extra`: the format is name, address, user, port, key=value",
        "hosts.txt:8: `ansible_port`: `99999` is not a valid port: use 1 to 65535",
        "hosts.txt:8: unknown group `control-plane` (did you mean `control_plane`?): "
        "use control_plane, workers, bystanders, etcd",
        "hosts.txt:9: `ansible_password` passwords are not supported: use an SSH key and passwordless sudo (`sudo -n`)",
        "hosts.txt:9: unknown key `ansible_usr` (did you mean `ansible_user`?)",
        "hosts.txt:10: a quote is not closed",
        "hosts.txt:11: begins with `group=workers`: write `name address` first",
        "hosts.txt:12: `ansible_user` is given twice",
        "hosts.txt:12: a bystander is not part of the cluster: choose one group",
    )


@pytest.mark.parametrize("line", ['"cp1 192.0.2.1', "cp1 192.0.2.1 o'ps", 'cp1 192.0.2.1 a="b" "'])
def test_unclosed_quote_is_an_error(line: str) -> None:
    assert collect_errors(line) == ("hosts.txt:1: a quote is not closed",)


def test_one_address_with_two_ports_is_two_hosts() -> None:
    assert len(parse_hosts("h", "a 192.0.2.1\nb 192.0.2.1:2222\n")) == 2
    assert collect_errors("a 192.0.2.1\nb 192.0.2.1:22\n")


def test_empty_list_is_an_error() -> None:
    assert collect_errors("# nothing\n") == ("hosts.txt:1: no hosts: add one `name address` line per host",)


def test_a_password_is_never_repeated_in_a_message() -> None:
    assert "sesame" not in "".join(collect_errors("a 192.0.2.1 ansible_password=sesame"))


@pytest.mark.parametrize("name", ["", " a", "n[1:3]", "a:22", "{{ x }}", "workers", "all", "<<", "a\nb", "a\x1b"])
def test_invalid_host_names_are_rejected(name: str) -> None:
    assert validate_host_name(name) is not None


@given(st.text())
def test_any_text_gives_hosts_or_errors_with_a_line(text: str) -> None:
    hosts, errors = parse_or_collect_errors(text)
    assert hosts or errors
    assert all(line.startswith("h:") for line in errors)
    assert [host.name for host in hosts if validate_host_name(host.name)] == []


def parse_or_collect_errors(text: str) -> tuple[tuple[HostEntry, ...], tuple[str, ...]]:
    try:
        return parse_hosts("h", text), ()
    except ConfigError as error:
        return (), error.problems


@pytest.mark.parametrize("line", ["{}", "{} ops", "pool {}", "ops@{}:22"])
@pytest.mark.parametrize("addresses", ["198.51.100.7-198.51.100.9", "198.51.100.7-9"])
def test_address_range_is_refused(line: str, addresses: str) -> None:
    assert collect_errors(line.format(addresses)) == (f"hosts.txt:1: `{addresses}` is a range: list one host per line",)


@pytest.mark.parametrize("line", ["192.0.2.7-a.example.com", "ip-192-0-2-7", "192.0.2.7-2222 192.0.2.7 2222"])
def test_name_that_contains_an_address_is_not_a_range(line: str) -> None:
    assert parse_line(line).name == line.partition(" ")[0]
