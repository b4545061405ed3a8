"""Update the text of an inventory to the nodes that the API lists now, for `stressor init --refresh`.

Entries are inserted or commented out, so the operator's edits stay. Nothing is written here, nor stored as trusted:
preflight still demands a known host key and a drill of each new host.
"""

import difflib
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from pathlib import Path
from urllib.parse import urlsplit

from stressor.access.config.yaml_loader import parse_yaml
from stressor.access.inventory.health_checks import mask_queries
from stressor.access.inventory.loader import open_inventory
from stressor.access.inventory.parse import read_groups
from stressor.access.inventory.schema import ROLES, build_inventory
from stressor.access.inventory.workers_only import WORKERS_ONLY
from stressor.access.kube.model import NodeFacts
from stressor.access.kube.nodes import match_nodes
from stressor.access.state.known_clusters import read_stored_uid
from stressor.access.state.lifeline import get_state_dir
from stressor.base.common.checks import CheckLevel
from stressor.base.common.text import escape_unprintable, format_name_list
from stressor.base.errors import ConfigError
from stressor.base.model.hosts import Inventory, Role
from stressor.load.init.discovery import ApiDiscovery, InitOptions, OpenApi, query_inventory_api
from stressor.load.init.distros import API_PORT
from stressor.load.init.inventory_file import read_editable_inventory
from stressor.load.init.inventory_text import add_hosts, build_group_resolver, list_group_locations
from stressor.load.init.key_directory import add_keys
from stressor.load.init.login import Connect
from stressor.load.init.matching import DraftHost, add_default_variables, draft_node_hosts
from stressor.load.init.node_changes import DEPARTED_MARK, compare_nodes
from stressor.load.init.render import guess_apiserver_url
from stressor.load.init.service import parse_new_host_login
from stressor.load.init.summary import list_host_key_notes, list_host_notes
from stressor.load.init.survey import HostSurvey, SurveyedHost
from stressor.load.init.yaml_edit import comment_out_entries
from stressor.safety.cluster.checks import PIN_REMEDY, check_cluster_uid

_EDIT_BY_HAND = "edit its hosts yourself; stressor preflight names the nodes that differ"


@dataclass(frozen=True, slots=True)
class RefreshedInventory:
    """The inventory's text before and after, the names of the hosts that changed, and notes for the operator."""

    path: Path
    old_text: str
    new_text: str
    added: tuple[str, ...]
    departed: tuple[str, ...]
    notes: tuple[str, ...]

    def format_diff(self) -> str:
        """Return a unified diff, which is empty if nothing changed."""
        old_lines, new_lines = self.old_text.splitlines(), self.new_text.splitlines()
        lines = difflib.unified_diff(old_lines, new_lines, str(self.path), str(self.path), lineterm="")
        return "".join(f"{mask_queries(line)}\n" for line in lines)


def refresh_inventory(
    path: Path, options: InitOptions, env: Mapping[str, str], open_api: OpenApi, connect: Connect
) -> RefreshedInventory:
    """Compare the inventory at `path` with its cluster, and log in to the new nodes. Raises ConfigError."""
    login = parse_new_host_login(options, env)
    old_text = read_editable_inventory(path, _EDIT_BY_HAND)
    inventory = open_inventory(path)
    api = query_inventory_api(inventory, options, env, open_api)
    nodes = _require_nodes_of_cluster(inventory, api, get_state_dir(env))
    changes = compare_nodes(inventory.hosts, nodes, old_text)

    new_hosts, key_notes = add_keys(_draft_new_hosts(changes.joined, inventory), options.key_dir)
    text = old_text
    surveyed_hosts: list[SurveyedHost] = []
    # Hosts with the same roles inherit the same variables.
    for roles in dict.fromkeys(host.roles for host in new_hosts):
        group_names = [name for name, role in ROLES.items() if role in roles]
        groups = read_groups(parse_yaml(str(path), text))
        resolver = build_group_resolver(path, groups, group_names, env, uses_dns=True)
        own_login = {name: value for name, value in login.items() if resolver.login.get(name) != value}
        hosts = [add_default_variables(host, own_login) for host in new_hosts if host.roles == roles]
        surveyed = HostSurvey(resolver, connect).survey_hosts(hosts)
        entries = {item.host.name: _list_variables(item.host, resolver.login, inventory) for item in surveyed}
        text = add_hosts(path, text, group_names[0], entries)
        for name in group_names[1:]:
            text = add_hosts(path, text, name, {host_name: {} for host_name in entries})
        surveyed_hosts += surveyed
    text = _comment_out_hosts(path, text, changes.departed)

    # Errors have the line numbers of the new text, so the path says so.
    draft_path = path.with_name(f"{path.name} (refreshed, not written)")
    build_inventory(draft_path, read_groups(parse_yaml(str(draft_path), text)))
    added = tuple(host.name for host in new_hosts)
    notes = (
        *changes.notes,
        *list_host_notes(surveyed_hosts),
        *key_notes,
        *list_host_key_notes(item.host for item in surveyed_hosts),
        *_describe_consequences(added, changes.departed),
    )
    return RefreshedInventory(path, old_text, text, added, changes.departed, tuple(map(escape_unprintable, notes)))


def _require_nodes_of_cluster(inventory: Inventory, api: ApiDiscovery, state_dir: Path) -> tuple[NodeFacts, ...]:
    """After a failed request, or with the nodes of another cluster, every worker would seem to have left (I11)."""
    if not api.nodes:
        raise _make_error(inventory, f"{api.problem or 'the API lists no nodes'}: {PIN_REMEDY}")
    remembered_uid = read_stored_uid(state_dir, inventory)
    (finding,) = check_cluster_uid(api.uid, inventory.cluster_uid, api.problem, remembered=remembered_uid)
    if finding.level is CheckLevel.FAIL:
        raise _make_error(inventory, f"{finding.text}: {finding.remedy}")
    is_identified = inventory.cluster_uid is not None or remembered_uid is not None
    if not is_identified and not match_nodes(inventory.hosts, api.nodes):
        raise _make_error(inventory, f"cluster {api.uid} is not pinned, and has none of these hosts: {PIN_REMEDY}")
    control_plane = [node.name for node in api.nodes if node.is_control_plane_or_etcd]
    if inventory.workers_only and control_plane:
        problem = f"{WORKERS_ONLY} is set, but the API lists the control-plane nodes {format_name_list(control_plane)}"
        raise _make_error(inventory, f"{problem}: remove it, and list them in the group control_plane")
    return api.nodes


def _draft_new_hosts(nodes: Sequence[NodeFacts], inventory: Inventory) -> list[DraftHost]:
    """A new control-plane node becomes a worker too only if the operator has left another one in `workers`."""
    is_control_plane_loaded = any(host.roles >= {Role.CONTROL_PLANE, Role.WORKER} for host in inventory.hosts)
    hosts = []
    for host in draft_node_hosts(nodes):
        if Role.CONTROL_PLANE in host.roles and not is_control_plane_loaded:
            hosts.append(replace(host, roles=frozenset({Role.CONTROL_PLANE})))
        else:
            hosts.append(host)
    return hosts


def _list_variables(host: DraftHost, inherited: Mapping[str, object], inventory: Inventory) -> dict[str, object]:
    """Return a new host's entry. etcd's settings are not guessed: preflight discovers those that the login did not."""
    variables: dict[str, object] = {"ansible_host": host.destination or host.address or host.name}
    for name, value in host.variables.items():
        if inherited.get(name) != value:
            variables[name] = value
    if host.apiserver and "apiserver_url" not in inherited:
        url = guess_apiserver_url(host, _find_apiserver_port(inventory))
        if url is not None:
            variables["apiserver_url"] = url
    return variables


def _find_apiserver_port(inventory: Inventory) -> int:
    for host in inventory.hosts:
        if host.apiserver_url is not None:
            try:
                return urlsplit(host.apiserver_url).port or 443
            except ValueError:
                continue  # Preflight reports the invalid port.
    return API_PORT


def _comment_out_hosts(path: Path, text: str, names: Sequence[str]) -> str:
    """Comment the hosts out of every group, also the operator's own."""
    if not names:
        return text
    document = parse_yaml(str(path), text)
    locations = []
    for group in list_group_locations(document):
        locations += [(*group, "hosts", name) for name in names if (*group, "hosts", name) in document.lines]
    edited = comment_out_entries(text, locations, DEPARTED_MARK)
    if edited is None:
        problem = f"{path}: its YAML layout does not let init take hosts out safely"
        raise ConfigError((escape_unprintable(f"{problem}: remove these yourself, and try again: {', '.join(names)}"),))
    return edited


def _describe_consequences(added: Sequence[str], departed: Sequence[str]) -> Iterator[str]:
    if added:
        yield f"{format_name_list(added)}: no load runs there before an abort drill, which preflight --prepare runs"
    if departed:
        # Absence from the API proves nothing about processes (I5).
        names = format_name_list(departed)
        yield f"{names}: not checked for load; `stressor abort` still covers the hosts of open runs"


def _make_error(inventory: Inventory, problem: str) -> ConfigError:
    return ConfigError((escape_unprintable(f"{inventory.source_path}: not refreshed: {problem}"),))
