"""Convert the parsed connection variables of an inventory's hosts to route settings."""

from collections.abc import Mapping
from dataclasses import dataclass, replace

from stressor.access.inventory.route_settings import SSH_CONFIG_WORDS, RouteSettings
from stressor.access.inventory.routes import SSH_ARGUMENT_VARIABLES, Hop, PathResolver, ProxyArguments

BASTION = "bastion"
"""kubespray reaches all other hosts through the host, or the group, of this name."""
SSH_CONFIG_VARIABLE = "stressor_ssh_config"
_HOP_VARIABLES = {
    "address": "ansible_host",
    "port": "ansible_port",
    "user": "ansible_user",
    "key": "ansible_ssh_private_key_file",
    "host_key": "stressor_host_key",
    "known_hosts": "stressor_known_hosts",
}

HostRouteSettings = Mapping[str, tuple[RouteSettings, ...]]
"""By host name: the route from Ansible's variables, then the fallback routes in order."""


@dataclass(frozen=True, slots=True)
class InventorySshSettings:
    """What an inventory says about SSH.

    `config_path` is the value of `stressor_ssh_config`, if any. `bastions` names kubespray's bastions without a role.
    """

    routes: HostRouteSettings
    config_path: str | None = None
    bastions: tuple[str, ...] = ()


def resolve_config_path(value: object, resolve_path: PathResolver) -> str | None:
    return str(value) if value in SSH_CONFIG_WORDS else resolve_path(value)


def build_route_settings(
    name: str, variables: Mapping[str, object], resolve_path: PathResolver
) -> tuple[RouteSettings, ...]:
    """Return the settings of a host's routes. Without `ansible_host`, the host's name is the destination."""
    hop = {"address": name} | {key: variables[var] for key, var in _HOP_VARIABLES.items() if var in variables}
    primary = _build_settings(hop, resolve_path)
    for arguments in map(variables.get, SSH_ARGUMENT_VARIABLES):
        if isinstance(arguments, ProxyArguments):
            primary = _apply_arguments(primary, arguments, resolve_path)
    if "stressor_jumps" in variables:
        primary = replace(primary, jumps=_build_jumps(variables["stressor_jumps"], resolve_path))
    fallbacks = variables.get("stressor_routes", ())
    assert isinstance(fallbacks, tuple)
    return (
        primary,
        *(
            replace(_build_settings(spec.endpoint, resolve_path), jumps=_build_jumps(spec.jumps, resolve_path))
            for spec in fallbacks
        ),
    )


def _apply_arguments(settings: RouteSettings, arguments: ProxyArguments, resolve_path: PathResolver) -> RouteSettings:
    config_path = resolve_config_path(arguments.config_path, resolve_path) or settings.config_path
    jumps = _build_jumps(arguments.jumps, resolve_path)
    if jumps is not None:
        # As under Ansible, ssh_config or the local account decides the user of a jump host that it applies to.
        jumps = tuple(replace(jump, config_path=config_path, inherits_user=False) for jump in jumps)
    return replace(
        settings,
        config_path=config_path,
        jumps=settings.jumps if jumps is None else jumps,
        proxy_command=arguments.command or settings.proxy_command,
    )


def _build_jumps(hops: object, resolve_path: PathResolver) -> tuple[RouteSettings, ...] | None:
    return tuple(_build_settings(hop, resolve_path) for hop in hops) if isinstance(hops, tuple) else None


def _build_settings(hop: Hop, resolve_path: PathResolver) -> RouteSettings:
    port = hop.get("port")
    return RouteSettings(
        destination=str(hop["address"]),
        port=port if isinstance(port, int) else None,
        user=str(hop["user"]) if "user" in hop else None,
        key_path=resolve_path(hop.get("key")),
        host_key=str(hop["host_key"]) if "host_key" in hop else None,
        known_hosts_path=resolve_path(hop.get("known_hosts")),
    )
