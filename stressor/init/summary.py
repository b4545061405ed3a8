"""Describe what `stressor init` found: a few summary rows, and notes on hosts that need attention. No I/O."""

from collections import Counter
from collections.abc import Iterable, Iterator, Sequence

from stressor.common.text import format_name_list
from stressor.discovery.model import EtcdStatus
from stressor.init.discovery import ApiDiscovery
from stressor.init.distros import ETCD_DEFAULTS
from stressor.init.matching import DraftHost
from stressor.init.providers import COMMANDS_WITHOUT_SSH, detect_provider
from stressor.init.render import InventoryDraft
from stressor.init.survey import SurveyedHost
from stressor.inventory.route_settings import DEFAULT_SSH_CONFIG, NO_SSH_CONFIG
from stressor.model import Role
from stressor.ssh.base import list_hops

_ROLE_NOUNS = {
    Role.CONTROL_PLANE: "control-plane node",
    Role.ETCD: "etcd host",
    Role.WORKER: "worker",
    Role.BYSTANDER: "bystander",
}
_MAX_LOGIN_VARIANTS = 3


def summarize_draft(
    draft: InventoryDraft, api: ApiDiscovery, hosts: Sequence[SurveyedHost]
) -> Iterator[tuple[str, str]]:
    """Yield a label and a text for the cluster, SSH and etcd."""
    yield "CLUSTER", _describe_cluster(draft, api)
    if not draft.has_ssh:
        platforms = " and ".join(dict.fromkeys(str(host.platform_without_ssh) for host in draft.hosts))
        yield "SSH", f"none: {platforms} offers no SSH to its nodes, so stressor cannot guard or run load here"
        yield "WORKS", ", ".join(COMMANDS_WITHOUT_SSH)
        return
    yield "SSH", _describe_ssh(draft, hosts)
    members = [h for h in hosts if h.login and h.login.discovery and h.login.discovery.metrics_url]
    if draft.workers_only:
        yield "ETCD", "not watched: the API lists no control-plane or etcd node, so stressor_workers_only is set"
    elif members:
        yield "ETCD", f"metrics found on {format_name_list(member.host.name for member in members)}"


def list_host_notes(draft: InventoryDraft, hosts: Sequence[SurveyedHost]) -> Iterator[str]:
    """Yield one note for each problem, with the hosts that have it."""
    names_by_problem: dict[str, list[str]] = {}
    for surveyed in hosts if draft.has_ssh else ():
        if problem := _describe_problem(surveyed):
            names_by_problem.setdefault(problem, []).append(surveyed.host.name)
    for problem, names in names_by_problem.items():
        yield f"{format_name_list(names)}: {problem}"
    if any(hop.agent_socket for host in draft.hosts if host.route for hop in list_hops(host.route)):
        yield "logins may use your SSH agent, and then so does abort: for unattended runs, use a dedicated key"


def _describe_problem(surveyed: SurveyedHost) -> str | None:
    host, login = surveyed.host, surveyed.login
    if host.platform_without_ssh:
        return f"{host.platform_without_ssh} offers no SSH, so preflight will fail for it"
    if login is None:
        return surveyed.resolution_error and f"no SSH route: {surveyed.resolution_error}"
    if login.problem:
        return f"login failed: {login.problem}: {login.remedy}"
    discovery = login.discovery
    if discovery is not None and discovery.problem:
        return f"etcd's settings are incomplete: {discovery.problem}: see stressor preflight"
    if discovery is not None and discovery.etcd is EtcdStatus.ABSENT and Role.WORKER not in host.roles:
        return "no etcd runs there: if it runs on other hosts, list them with --hosts FILE"
    return None


def _describe_cluster(draft: InventoryDraft, api: ApiDiscovery) -> str:
    product = detect_provider(api.nodes or ()) or (ETCD_DEFAULTS[draft.distro].name if draft.distro else "")
    if draft.workers_only:
        product = (
            f"managed cluster, {f'probably {product}' if detect_provider(api.nodes or ()) else 'provider unknown'}"
        )
    versions = Counter(node.kubelet_version for node in api.nodes or ())
    version = versions.most_common(1)[0][0] if versions else ""
    access = "through Rancher" if api.is_rancher_proxy else ""
    description = ", ".join(filter(None, (product, version, access)))
    counts = (_format_count(len(draft.filter_by_role(role)), noun) for role, noun in _ROLE_NOUNS.items())
    return f"{draft.cluster}{description and f' ({description})'}: {', '.join(filter(None, counts))}"


def _format_count(count: int, noun: str) -> str:
    return f"{count} {noun}{'s' * (count > 1)}" if count else ""


def _describe_ssh(draft: InventoryDraft, hosts: Sequence[SurveyedHost]) -> str:
    logins = format_name_list(dict.fromkeys(_describe_logins(draft, draft.hosts)), _MAX_LOGIN_VARIANTS)
    source = {None: "", NO_SSH_CONFIG: "", DEFAULT_SSH_CONFIG: "~/.ssh/config"}.get(draft.ssh_config, draft.ssh_config)
    reached = sum(host.login is not None and not host.login.problem for host in hosts)
    tried = any(host.login is not None for host in hosts)
    result = f"logged in to {reached} of {len(hosts)} hosts" if tried else "no login was tried"
    return "; ".join(filter(None, (logins, result, source and f"{source} applies")))


def _describe_logins(draft: InventoryDraft, hosts: Iterable[DraftHost]) -> Iterator[str]:
    for host in hosts:
        if (route := host.route) is None:
            continue
        jumps = " and ".join(jump.name or jump.address for jump in route.jumps)
        path = f" via {jumps}" if jumps else " via a proxy command" * bool(route.proxy_command)
        sudo = " with sudo" if {**draft.login, **host.variables}.get("ansible_become") else ""
        yield f"{route.user}{path}{sudo}"
