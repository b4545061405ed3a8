"""Add hosts to the text of an existing inventory, and find the variables that they will inherit there."""

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import replace
from pathlib import Path

from stressor.access.config.yaml_loader import YamlDocument, parse_yaml
from stressor.access.inventory.host_routes import SSH_CONFIG_VARIABLE, resolve_config_path
from stressor.access.inventory.parse import InventoryGroup, InventoryGroups, InventoryVariable
from stressor.access.inventory.routes import ALL_HOST_VARIABLES
from stressor.base.errors import ConfigError
from stressor.load.init.destinations import DestinationResolver
from stressor.load.init.discovery import read_known_hosts_files
from stressor.load.init.yaml_edit import insert_entries, render_nested_entry


def add_entries(path: Path, text: str, parent: Sequence[str], entries: Mapping[str, object]) -> str:
    """Return `text`, the inventory at `path`, with `entries` below `parent`. Raises ConfigError."""
    edited = insert_entries(text, parent, entries)
    if edited is None:
        problem = f"{path}: its YAML layout does not let init add to it safely: add this yourself:"
        raise ConfigError((problem, *render_nested_entry(parent, entries)))
    return edited


def add_hosts(path: Path, text: str, group: str, variables_by_host: Mapping[str, object]) -> str:
    """Return `text` with the hosts in `group`, which is created if it is missing. Raises ConfigError."""
    if not variables_by_host:
        return text
    document = parse_yaml(str(path), text)
    locations = [location for location in list_group_locations(document) if location[-1] == group]
    # A group can be defined in one place, and only be named as a child in another.
    with_hosts = [location for location in locations if (*location, "hosts") in document.lines]
    location = (*with_hosts, *locations, (group,))[0]
    return add_entries(path, text, (*location, "hosts"), variables_by_host)


def list_group_locations(document: YamlDocument) -> list[tuple[str, ...]]:
    """List the keys that lead to each definition of a group, such as (all, children, workers)."""
    locations = []
    for location in document.lines:
        is_group = len(location) % 2 == 1 and all(key == "children" for key in location[1::2])
        if is_group:
            locations.append(tuple(map(str, location)))
    return locations


def build_group_resolver(
    path: Path, groups: InventoryGroups, group_names: Iterable[str], env: Mapping[str, str], *, uses_dns: bool
) -> DestinationResolver:
    """Resolve a new host of these groups with the variables that it will inherit, so that init tests the real login."""
    placeholder = ""
    with_placeholder = dict(groups.groups)
    for name in group_names:
        with_placeholder[name] = replace(groups.groups.get(name, InventoryGroup(name)), hosts={placeholder: None})
    inherited = replace(groups, groups=with_placeholder).merge_variables(placeholder)
    known_hosts = tuple(read_known_hosts_files(env))
    resolver = DestinationResolver(None, env, select_host_variables(inherited), known_hosts, path.parent, uses_dns)
    if SSH_CONFIG_VARIABLE not in groups.global_vars:
        return resolver
    config_path = resolve_config_path(groups.global_vars[SSH_CONFIG_VARIABLE].value, resolver.resolve_path)
    return replace(resolver, config_path=config_path)


def select_host_variables(variables: Mapping[str, InventoryVariable]) -> dict[str, object]:
    return {name: variable.value for name, variable in variables.items() if name in ALL_HOST_VARIABLES}
