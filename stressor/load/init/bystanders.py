"""Add the answer about bystanders to the text of an inventory, after logging in to the hosts that it names.

New and existing inventories take the same path. The answer is inserted, so the operator's edits stay.
"""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from pathlib import Path

from stressor.access.config.yaml_loader import parse_yaml
from stressor.access.inventory.parse import InventoryGroups, read_groups
from stressor.access.inventory.schema import build_inventory
from stressor.access.inventory.ssh_client import ResolutionError
from stressor.access.kube.model import NodeFacts
from stressor.base.common.text import escape_unprintable
from stressor.base.errors import ConfigError
from stressor.base.model.hosts import Role
from stressor.load.init.answer import BystanderAnswer
from stressor.load.init.destinations import DestinationResolver
from stressor.load.init.hosts import HostEntry
from stressor.load.init.inventory_text import add_entries, add_hosts, build_group_resolver, select_host_variables
from stressor.load.init.login import Connect
from stressor.load.init.matching import DraftHost, is_trusted
from stressor.load.init.render import remove_bystander_question
from stressor.load.init.survey import HostSurvey, SurveyedHost

NONE_VARIABLE = "stressor_bystanders_none"
_GROUP = "bystanders"
_NOT_A_BYSTANDER = "name only hosts of other clusters"


@dataclass(frozen=True, slots=True)
class AnsweredInventory:
    """The inventory's text with the answer, and summary rows of a label and a text."""

    text: str
    summary: tuple[tuple[str, str], ...]


@dataclass(frozen=True, slots=True)
class BystanderRecorder:
    """Adds an answer to `text`, the inventory at `path`, without writing it.

    `nodes` are those that the API lists, if it answered. `login` holds the login options as inventory variables.
    `connect` is None to log in nowhere and to use no DNS.
    """

    path: Path
    text: str
    nodes: Sequence[NodeFacts]
    login: Mapping[str, object]
    env: Mapping[str, str]
    connect: Connect | None

    def add_answer(self, answer: BystanderAnswer) -> AnsweredInventory:
        """Raises ConfigError if the answer contradicts the inventory, or a bystander cannot be logged in to."""
        groups = read_groups(parse_yaml(str(self.path), self.text))
        inventory = build_inventory(self.path, groups)
        listed = [host.name for host in inventory.list_hosts_with_role(Role.BYSTANDER)]
        _require_no_conflict(answer, inventory.bystanders_none_reason, listed)
        text = remove_bystander_question(self.text)
        summary: list[tuple[str, str]] = []
        if answer.none_reason is not None:
            if inventory.bystanders_none_reason is None:
                text = add_entries(self.path, text, ("all", "vars"), {NONE_VARIABLE: answer.none_reason})
            summary.append(("BYSTANDER", f"none: {answer.none_reason}"))
        for surveyed in self._survey_bystanders(answer.hosts, groups):
            host = surveyed.host
            variables: dict[str, object] = {"ansible_host": host.destination, **host.variables}
            text = add_hosts(self.path, text, _GROUP, {host.name: variables})
            summary.append(("BYSTANDER", f"{host.name}: {_describe_bystander(surveyed)}"))
        build_inventory(self.path, read_groups(parse_yaml(str(self.path), text)))
        return AnsweredInventory(text, tuple(summary))

    def _survey_bystanders(self, entries: Sequence[HostEntry], groups: InventoryGroups) -> tuple[SurveyedHost, ...]:
        if not entries:
            return ()
        resolver = build_group_resolver(self.path, groups, (_GROUP,), self.env, uses_dns=self.connect is not None)
        names_by_endpoint = _map_endpoints(groups, replace(resolver, login={}))
        names = set(groups.host_lines)
        hosts: list[DraftHost] = []
        # Every host is checked before the first login.
        for entry in entries:
            self._require_no_node(entry, entry.address)
            if entry.name in names:
                raise _make_error(entry.name, f"the inventory already has a host of this name: {_NOT_A_BYSTANDER}")
            host = self._resolve_bystander(entry, resolver)
            self._require_no_node(entry, host.address)
            assert host.route is not None
            endpoint = (host.route.address, host.route.port)
            if endpoint in names_by_endpoint:
                problem = f"{host.address} is already in the inventory, as {names_by_endpoint[endpoint]}"
                raise _make_error(entry.name, f"{problem}: {_NOT_A_BYSTANDER}")
            names.add(host.name)
            names_by_endpoint[endpoint] = host.name
            hosts.append(host)
        surveyed_hosts = HostSurvey(resolver, self.connect).survey_hosts(hosts)
        for surveyed in surveyed_hosts:
            self._require_login(surveyed)
        return surveyed_hosts

    def _resolve_bystander(self, entry: HostEntry, resolver: DestinationResolver) -> DraftHost:
        variables = {name: value for name, value in self.login.items() if resolver.login.get(name) != value}
        variables.update(entry.variables)
        destination = entry.address or entry.raw_address
        host = DraftHost(entry.name, "", entry.roles, variables=variables, preferred_name=entry.raw_address)
        try:
            host = resolver.resolve(host, destination)
        except ResolutionError as error:
            raise _make_error(entry.name, str(error)) from error
        assert host.route is not None
        return replace(host, address=entry.address or host.route.address, candidates=(destination,))

    def _require_no_node(self, entry: HostEntry, address: str | None) -> None:
        """A node that passed for a bystander would lift the protection, while no other cluster is watched."""
        identifiers = {entry.name, entry.raw_address, address}
        for node in self.nodes:
            if not identifiers.isdisjoint((node.name, *node.addresses)):
                raise _make_error(entry.name, f"it is node {node.name} of this cluster: {_NOT_A_BYSTANDER}")

    def _require_login(self, surveyed: SurveyedHost) -> None:
        """A host that cannot be watched is not recorded: every run would fail until the operator edited the file."""
        host, login = surveyed.host, surveyed.login
        if surveyed.resolution_error:
            raise _make_error(host.name, surveyed.resolution_error)
        if login is not None and login.problem:
            raise _make_error(host.name, f"login failed: {login.problem}: {login.remedy}")
        if login is None and self.connect is not None:
            raise _make_error(
                host.name,
                f"no trusted host key for {host.destination}: read the fingerprint at its console with "
                "`ssh-keygen -lf /etc/ssh/ssh_host_ed25519_key.pub`, accept it in ssh, and try again",
            )


def _require_no_conflict(answer: BystanderAnswer, existing_reason: str | None, listed: Sequence[str]) -> None:
    """An earlier answer is the operator's, so init never replaces it."""
    if existing_reason is not None and answer.none_reason != existing_reason:
        problem = f"the inventory already declares that there are no bystanders ({existing_reason!r})"
        raise ConfigError((escape_unprintable(f"{problem}: to change that, first remove its {NONE_VARIABLE}"),))
    if listed and answer.none_reason is not None:
        problem = f"the inventory already lists bystanders ({', '.join(listed)})"
        raise ConfigError((escape_unprintable(f"{problem}: to declare that there are none, first remove them"),))


def _map_endpoints(groups: InventoryGroups, resolver: DestinationResolver) -> dict[tuple[str, int], str]:
    """Map the SSH address and port of each host in the inventory to its name."""
    names_by_endpoint: dict[tuple[str, int], str] = {}
    for name in groups.host_lines:
        variables = select_host_variables(groups.merge_variables(name))
        destination = str(variables.pop("ansible_host", name))
        try:
            route = resolver.resolve(DraftHost(name, "", frozenset(), variables=variables), destination).route
        except ResolutionError:
            continue  # Preflight reports this host, and also two hosts with one address.
        assert route is not None
        names_by_endpoint[route.address, route.port] = name
    return names_by_endpoint


def _describe_bystander(surveyed: SurveyedHost) -> str:
    host, login = surveyed.host, surveyed.login
    if login is None:
        key_problem = "" if is_trusted(host) else ", and it has no trusted host key"
        return f"no login was tried{key_problem}; preflight will look for its etcd"
    if "etcd_metrics_url" in host.variables:
        return f"logged in; its etcd will be watched at {host.variables['etcd_metrics_url']}"
    if "stressor_etcd_none" in host.variables:
        return "logged in, but no etcd runs there; name that cluster's etcd hosts too, so that they are watched"
    problem = login.discovery.problem if login.discovery is not None else ""
    cause = f" ({problem})" if problem else ""
    return f"logged in, but its etcd's metrics were not found{cause}; if preflight finds none, set etcd_metrics_url"


def _make_error(name: str, problem: str) -> ConfigError:
    return ConfigError((escape_unprintable(f"bystander {name}: {problem}"),))
