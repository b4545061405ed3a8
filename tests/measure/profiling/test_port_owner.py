"""Parsing /proc/net/tcp: recorded rows, and this machine's."""

import socket
import subprocess

import pytest

from stressor.measure.profiling.model import LIST_LISTENERS_ARGV, PortOwner, find_port_owner

ROWS = """\
   0: 0100007F:2811 00000000:0000 0A 00000000:00000000 00:00000000 00000000     0        0 3180 1
   1: 0B4DCB0A:094B 00000000:0000 0A 00000000:00000000 00:00000000 00000000  1000        0 3181 1
   0: 00000000000000000000000000000000:2813 00000000000000000000000000000000:0000 0A 0:0 0:0 0 65534
   1: 00000000000000000000000001000000:1538 00000000000000000000000000000000:0000 0A 0:0 0:0 0 0 0
cut: 010
"""


@pytest.mark.parametrize(
    ("port", "expected"),
    [
        (10257, PortOwner("127.0.0.1", 0)),
        (2379, PortOwner("10.203.77.11", 1000)),
        (10259, PortOwner("::", 65534)),
        (5432, PortOwner("::1", 0)),
        (10250, None),
    ],
)
def test_listener_is_parsed_with_address_and_uid(port: int, expected: PortOwner | None) -> None:
    assert find_port_owner(ROWS, port) == expected


def test_a_listener_of_this_machine_is_found() -> None:
    with socket.create_server(("127.0.0.1", 0)) as listener:
        rows = subprocess.run(LIST_LISTENERS_ARGV, capture_output=True, text=True, check=False).stdout
        port_owner = find_port_owner(rows, listener.getsockname()[1])
    assert port_owner is not None
    assert port_owner.address == "127.0.0.1"
