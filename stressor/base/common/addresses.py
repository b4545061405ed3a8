"""Parse SSH destinations and tell IP addresses from host names, without DNS."""

import ipaddress
import re
from dataclasses import dataclass

_SSH_SCHEME = "ssh://"


@dataclass(frozen=True, slots=True)
class SshDestination:
    """The parts of `USER@HOST:PORT`. An omitted part is None."""

    address: str
    user: str | None = None
    port: int | None = None


def is_ip_address(text: str) -> bool:
    try:
        ipaddress.ip_address(text)
    except ValueError:
        return False
    return True


def parse_ssh_destination(text: str, *, allow_spaces_in_user: bool = False) -> SshDestination:
    """Parse `[ssh://][USER@]HOST[:PORT]`. The user may contain `@`. An IPv6 address with a port needs brackets.

    Raises ValueError for bad syntax. The caller validates the address and the port's range, as it does when they are
    given separately. Set `allow_spaces_in_user` only where a space had to be quoted, and so is intended.
    """
    if text.startswith(_SSH_SCHEME):
        text = text.removeprefix(_SSH_SCHEME).removesuffix("/")
    if "://" in text:
        raise ValueError(f"the only supported scheme is {_SSH_SCHEME}")
    user, at_sign, endpoint = text.rpartition("@")
    if at_sign and not user:
        raise ValueError("the user before `@` is empty")
    # Otherwise a list such as `a@one,b@two` would be read as one login on its last host.
    if "," in text or ";" in text:
        raise ValueError("it is a list, not one host")
    if re.search(r"\s", endpoint if allow_spaces_in_user else text):
        raise ValueError("it contains a space")
    address, port = _split_address_and_port(endpoint)
    if not address:
        raise ValueError("the host is empty")
    if port is not None and not port.isdecimal():
        raise ValueError(f"`{port}` is not a valid port")
    return SshDestination(address, user or None, None if port is None else int(port))


def _split_address_and_port(endpoint: str) -> tuple[str, str | None]:
    if bracketed := re.fullmatch(r"\[([^\[\]]*)\](?::(.*))?", endpoint):
        return bracketed[1], bracketed[2]
    if "[" in endpoint or "]" in endpoint:
        raise ValueError("brackets must enclose the whole address")
    # With more colons it is an IPv6 address, whose last group is not a port.
    if endpoint.count(":") == 1:
        address, _, port = endpoint.partition(":")
        return address, port
    return endpoint, None
