"""Selects the cluster of an emergency command: from a lifeline file if possible, or else from the inventory."""

import os
import shlex
import time
from collections.abc import Mapping
from dataclasses import dataclass, replace
from pathlib import Path

from stressor.access.state.cluster_comparison import ClusterMatch, compare_clusters
from stressor.access.state.known_clusters import find_known_uid
from stressor.access.state.lifeline import Lifeline, get_state_dir, list_known_clusters
from stressor.access.state.lookup import SeveralClustersMatch, select_lifeline
from stressor.base.errors import ConfigError
from stressor.base.model.hosts import Host, Route, Transport
from stressor.safety.abort.inventory_client import InventoryHosts, read_inventory_hosts


@dataclass(frozen=True, slots=True)
class ClusterSelection:
    """The hosts and runs of the selected cluster.

    `path` is None if no lifeline file was used. `inventory` is set if it selected the cluster, and `lifeline` then
    includes its hosts.
    """

    lifeline: Lifeline
    path: Path | None
    inventory: InventoryHosts | None = None


def select_cluster(cluster: str | None, run: str | None, inventory_path: str | None, command: str) -> ClusterSelection:
    """Select the cluster for `stressor COMMAND`. Raises ConfigError.

    The configured inventory is read only if no lifeline file is selected, so it cannot delay a kill that needs none.
    """
    state = get_state_dir(os.environ)
    problems: tuple[str, ...] = ()
    if inventory_path is None:
        try:
            selected = select_lifeline(state, cluster, run, time.time(), command)
            return ClusterSelection(_add_known_uid(state, selected.lifeline), selected.path)
        except SeveralClustersMatch:
            # A default must not choose between clusters that this machine may be loading.
            raise
        except ConfigError as error:
            problems = error.problems
        except OSError as error:
            problems = (f"{state}: cannot be read: {error.strerror}",)
        if not _has_lifeline_files(state):
            problems += _suggest_commands(command, run, os.environ)
    try:
        inventory = read_inventory_hosts(inventory_path)
    except ConfigError as error:
        raise ConfigError((*error.problems, *problems)) from error
    if inventory is None:
        raise ConfigError(problems)
    if cluster not in (None, inventory.lifeline.cluster):
        mismatch = f"{inventory.path} describes cluster {inventory.lifeline.cluster}, not {cluster}"
        raise ConfigError((mismatch, *problems))
    return _combine_with_lifeline(state, inventory)


def _add_known_uid(state: Path, lifeline: Lifeline) -> Lifeline:
    """Older releases stored the UID only in CLUSTER.uid."""
    if lifeline.cluster_uid is not None:
        return lifeline
    return replace(lifeline, cluster_uid=find_known_uid(state, lifeline.cluster))


def _has_lifeline_files(state: Path) -> bool:
    try:
        return bool(list_known_clusters(state))
    except OSError:
        return False


def _combine_with_lifeline(state: Path, inventory: InventoryHosts) -> ClusterSelection:
    """Prefer the cluster's lifeline file, if it has one, because its routes were tested (I11)."""
    inventory_only = ClusterSelection(inventory.lifeline, None, inventory)
    try:
        stored = select_lifeline(state, inventory.lifeline.cluster, None, time.time())
    except ConfigError:
        return inventory_only
    lifeline = _add_known_uid(state, stored.lifeline)
    if is_other_cluster(lifeline, inventory.lifeline):
        return inventory_only
    hosts = (*lifeline.hosts, *list_missing_hosts(lifeline, inventory.lifeline))
    return ClusterSelection(replace(lifeline, hosts=hosts), stored.path, inventory)


def _suggest_commands(command: str, run: str | None, env: Mapping[str, str]) -> tuple[str, ...]:
    prefix = f"stressor {command}" if run is None else f"stressor {command} --run {run}"
    lines = ["Name the hosts or a valid inventory:", f"  {prefix} --host IP", f"  {prefix} --inventory FILE"]
    sudo_note = describe_sudo_state(env)
    if sudo_note is not None:
        lines += [f"{sudo_note}. To use it:", f"  sudo -H -u {shlex.quote(env['SUDO_USER'])} {prefix}"]
    return tuple(lines)


def describe_sudo_state(env: Mapping[str, str]) -> str | None:
    """Name the state directory of the user who ran sudo, or return None without sudo.

    It is never read, because a lifeline file can contain commands, which would run as root. The `~USER` form avoids a
    passwd lookup, which could block on the network.
    """
    user = env.get("SUDO_USER")
    if not user or user == env.get("USER"):
        return None
    return f"under sudo, ~{user}/.local/state/stressor is not read"


def is_other_cluster(stored: Lifeline, configured: Lifeline) -> bool:
    """Return whether two clusters of one name must be kept apart, because nothing shows that they are the same.

    An inventory with DNS names matches its own lifeline file, which pins the addresses of those names.
    """
    return (
        compare_clusters(stored, configured.cluster_uid, configured.hosts, _is_same_endpoint) is not ClusterMatch.SAME
    )


def _is_same_endpoint(first: Route, second: Route) -> bool:
    """Unlike preflight, an emergency command tests no route, so it accepts no change of jump host or proxy."""
    return _get_endpoint(first) == _get_endpoint(second)


def list_missing_hosts(stored: Lifeline, configured: Lifeline) -> tuple[Host, ...]:
    """Return the inventory's hosts that the lifeline file does not reach, under names that it does not use.

    Hosts are compared by address, because different clusters often use the same host names.
    """
    stored_names = {host.name for host in stored.hosts}
    stored_endpoints = {endpoint for host in stored.hosts for endpoint in _list_endpoints(host)}
    is_same_uid = stored.cluster_uid is not None and stored.cluster_uid == configured.cluster_uid
    missing = []
    for host in configured.hosts:
        endpoints = _list_endpoints(host)
        if stored_endpoints.intersection(endpoints):
            continue
        if host.name not in stored_names:
            missing.append(host)
        elif endpoints or not is_same_uid:
            # Without an address, the name identifies a host only within the same cluster.
            missing.append(replace(host, name=f"{host.name}@inventory"))
    return tuple(missing)


def _list_endpoints(host: Host) -> list[object]:
    if host.transport is Transport.LOCAL:
        return [Transport.LOCAL]
    return [_get_endpoint(route) for route in host.routes]


def _get_endpoint(route: Route) -> object:
    """Include the jump hosts and proxy commands: behind another one, a private address is another machine."""
    return tuple((hop.address, hop.port, hop.proxy_command) for hop in (*route.jumps, route))
