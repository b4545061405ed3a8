from dataclasses import dataclass
from ipaddress import ip_address

LIST_LISTENERS_ARGV = ("grep", "-hs", " 0A ", "/proc/net/tcp", "/proc/net/tcp6")
"""Prints all listening sockets (proc(5), /proc/net/tcp). On a host reached over SSH, sshd is among them."""
_WORD_BYTES = 4


@dataclass(frozen=True, slots=True)
class PortOwner:
    """The bound address of a listening socket, and the uid that owns it."""

    address: str
    uid: int


def find_port_owner(rows: str, port: int) -> PortOwner | None:
    """Return the listener on `port`, or None if there is none."""
    for row in rows.splitlines():
        columns = row.split()
        try:
            address, _, number = columns[1].partition(":")
            if int(number, 16) == port:
                return PortOwner(_parse_hex_address(address), int(columns[7]))
        except (IndexError, ValueError):
            continue
    return None


def _parse_hex_address(digits: str) -> str:
    """The kernel prints 32-bit words in host byte order: little-endian on all Kubernetes platforms but s390x."""
    raw = bytes.fromhex(digits)
    return str(
        ip_address(b"".join(raw[offset : offset + _WORD_BYTES][::-1] for offset in range(0, len(raw), _WORD_BYTES)))
    )
