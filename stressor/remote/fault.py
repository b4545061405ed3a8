import ipaddress
from collections.abc import Iterable

from stressor.errors import RemoteError
from stressor.model import Host, Route
from stressor.remote.base import Unreachable, UnreachableReason


class SshError(RemoteError):
    """A connection failure inside a backend. Callers receive it as Unreachable."""

    def __init__(self, reason: UnreachableReason, detail: str) -> None:
        super().__init__(f"{reason}: {detail}")
        self.reason = reason
        self.detail = detail

    def to_unreachable(self, host: Host) -> Unreachable:
        return Unreachable(host.name, self.reason, self.detail)


def list_hops(route: Route) -> tuple[Route, ...]:
    """Return the jump hosts and the target, in connection order."""
    return (*(hop for jump in route.jumps for hop in list_hops(jump)), route)


def require_ip_addresses(addresses: Iterable[str]) -> None:
    """Raise SshError unless every address is an IP literal: abort never uses DNS (I6)."""
    for address in addresses:
        try:
            ipaddress.ip_address(address)
        except ValueError:
            detail = f"address {address!r} is not an IP address; DNS names are not resolved here"
            raise SshError(UnreachableReason.PROTOCOL, detail) from None
