"""The SSH settings that an inventory gives for a route, before ssh_config and DNS fill in the rest."""

from collections.abc import Sequence
from dataclasses import dataclass, replace

from stressor.base.common.addresses import is_ip_address
from stressor.base.model.hosts import Route

DEFAULT_SSH_CONFIG = "default"
"""Selects the user's own ssh_config and the system's, as `ssh` without `-F` does."""
NO_SSH_CONFIG = "none"
"""Selects no ssh_config, as `ssh -F none` does."""
SSH_CONFIG_WORDS = (DEFAULT_SSH_CONFIG, NO_SSH_CONFIG)


@dataclass(frozen=True, slots=True)
class RouteSettings:
    """Explicit settings for one SSH destination. None means not set.

    `destination` is an IP address, a DNS name or a `Host` entry of ssh_config. `proxy_command` still has its tokens.
    `config_path` and `options` are the `-F` and `-o` arguments of an ssh command line. With `inherits_user`, the user
    of the host's first route is the default.
    """

    destination: str
    port: int | None = None
    user: str | None = None
    key_path: str | None = None
    host_key: str | None = None
    known_hosts_path: str | None = None
    jumps: tuple[RouteSettings, ...] | None = None
    proxy_command: str | None = None
    config_path: str | None = None
    options: tuple[str, ...] = ()
    inherits_user: bool = True


def build_literal_hop(settings: RouteSettings, primary: Route | None) -> Route:
    """Build a hop without ssh_config, DNS or jump hosts.

    The user, keys and known_hosts files default to those of `primary`, the host's first route. The port and the host
    key are specific to a machine, so they are not inherited.
    """
    hop = replace(
        primary or Route(""),
        address=settings.destination,
        port=settings.port or 22,
        host_key=settings.host_key,
        jumps=(),
        name=None,
        host_key_alias=None,
        proxy_command=(),
    )
    if settings.key_path is not None:
        hop = replace(hop, key_path=settings.key_path, extra_key_paths=(), certificate_paths=(), agent_socket=None)
    if settings.known_hosts_path is not None:
        hop = replace(hop, known_hosts_path=settings.known_hosts_path, extra_known_hosts_paths=())
    return replace(hop, user=settings.user or hop.user)


def build_literal_routes(settings: Sequence[RouteSettings]) -> tuple[Route, ...]:
    """Build a host's routes without ssh_config or DNS. Names stay in `address`."""
    primary = build_literal_hop(settings[0], None)
    routes = list[Route]()
    for route in settings:
        jumps = settings[0].jumps if route.jumps is None else route.jumps
        hops = tuple(build_literal_hop(jump, primary) for jump in jumps or ())
        routes.append(replace(build_literal_hop(route, primary), jumps=hops))
    return tuple(routes)


def list_unresolved_names(routes: Sequence[Route]) -> tuple[str, ...]:
    """Return the names that this machine would have to look up in DNS to use the routes."""
    first_hops = ((*route.jumps, route)[0] for route in routes)
    return tuple(hop.address for hop in first_hops if not hop.proxy_command and not is_ip_address(hop.address))
