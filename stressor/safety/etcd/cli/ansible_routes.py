"""Gives Ansible the routes that are pinned in lifeline files, for hosts that it would otherwise not find.

Ansible knows neither `stressor_jumps` nor `stressor_ssh_config`. A host with one of them gets a generated ssh_config,
unless the inventory gives it ssh arguments. All other hosts keep Ansible's connection settings.
"""

import json
import shlex
from collections.abc import Iterator, Mapping
from pathlib import Path

from stressor.access.ssh.agent_choice import AgentSelector
from stressor.access.ssh.base import SshError
from stressor.access.ssh.openssh_config import format_standalone_config
from stressor.access.ssh.openssh_master import write_route_files
from stressor.access.state.lifeline import get_lifeline_path, get_state_dir, list_known_clusters, read_lifeline
from stressor.base.errors import ConfigError
from stressor.base.model.hosts import Host, Route

_CONDITION = (
    "(stressor_jumps is defined or stressor_ssh_config is defined) and ansible_ssh_args is undefined"
    " and ansible_ssh_common_args is undefined and ansible_ssh_extra_args is undefined"
)


def write_route_inventory(env: Mapping[str, str], folder: Path) -> Path | None:
    """Write an inventory source into `folder`, to be read after the operator's. None if no route is pinned."""
    agents = AgentSelector(env)
    arguments: dict[str, dict[str, str]] = {}
    for number, (cluster, host) in enumerate(_list_pinned_hosts(get_state_dir(env))):
        try:
            config = _write_config(host.routes[0], folder / f"route-{number}", agents)
        except SshError:
            continue  # Ansible's settings may still reach the host, and it reports the host if they do not.
        arguments.setdefault(cluster, {})[host.name] = shlex.join(("-F", str(config)))
    if not arguments:
        return None
    # The plugin sets no variable for a host where the expression is undefined.
    expression = (
        f"{json.dumps(arguments, indent=1)}[stressor_cluster][inventory_hostname] if {_CONDITION} else no_route"
    )
    source = {
        "plugin": "ansible.builtin.constructed",
        "strict": False,
        "use_vars_plugins": True,
        "compose": {"ansible_ssh_common_args": expression},
    }
    path = folder / "routes.yml"
    path.write_text(json.dumps(source))
    return path


def _list_pinned_hosts(state: Path) -> Iterator[tuple[str, Host]]:
    for cluster in list_known_clusters(state):
        try:
            hosts = read_lifeline(get_lifeline_path(state, cluster)).hosts
        except ConfigError:
            continue  # `--via ansible` must work without a lifeline file.
        yield from ((cluster, host) for host in hosts if host.routes)


def _write_config(route: Route, folder: Path, agents: AgentSelector) -> Path:
    folder.mkdir()
    path = write_route_files(route, folder)
    path.write_text(format_standalone_config(path.read_text(), route, lambda hop: agents.list_command_sockets(hop)[0]))
    return path
