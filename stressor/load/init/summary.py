"""Describe what `stressor init` found: a few summary rows, and notes on hosts that need attention. No I/O."""

from collections import Counter
from collections.abc import Iterable, Iterator, Sequence

from stressor.access.inventory.route_settings import DEFAULT_SSH_CONFIG, NO_SSH_CONFIG
from stressor.access.kube.model import NodeFacts
from stressor.access.kube.nodes import detect_provider
from stressor.access.ssh.base import list_hops
from stressor.base.common.text import format_count, format_name_list
from stressor.base.model.hosts import Role
from stressor.load.init.discovery import ApiDiscovery
from stressor.load.init.distros import ETCD_DEFAULTS, detect_unsupported_distro
from stressor.load.init.matching import DraftHost, is_trusted
from stressor.load.init.providers import COMMANDS_WITHOUT_LOAD
from stressor.load.init.render import InventoryDraft
from stressor.load.init.survey import SurveyedHost
from stressor.safety.discovery.model import EtcdStatus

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
        platforms = dict.fromkeys(host.unsupported_platform for host in draft.hosts)
        reasons = " and ".join(f"{platform.name} {platform.limitation}" for platform in platforms if platform)
        yield "SSH", f"none: {reasons}, so stressor cannot guard or run load here"
        yield "WORKS", ", ".join(COMMANDS_WITHOUT_LOAD)
        return
    yield "SSH", _describe_ssh(draft, hosts)
    members = [h for h in hosts if h.login and h.login.discovery and h.login.discovery.metrics_url]
    if draft.workers_only:
        yield "ETCD", "not watched: the inventory has no control-plane host, and stressor_workers_only is set"
    elif members:
        yield "ETCD", f"metrics found on {format_name_list(member.host.name for member in members)}"
    unsupported = detect_unsupported_distro(api.nodes or ())
    if unsupported is not None:
        yield "SUPPORT", unsupported.describe_limitation()
        yield "WORKS", ", ".join(COMMANDS_WITHOUT_LOAD)


def list_host_notes(hosts: Sequence[SurveyedHost]) -> Iterator[str]:
    """Yield one note for each problem, with the hosts that have it."""
    names_by_problem: dict[str, list[str]] = {}
    for surveyed in hosts:
        if problem := _describe_problem(surveyed):
            names_by_problem.setdefault(problem, []).append(surveyed.host.name)
    for problem, names in names_by_problem.items():
        yield f"{format_name_list(names)}: {problem}"
    routes = [surveyed.host.route for surveyed in hosts if surveyed.host.route is not None]
    if any(hop.agent_socket for route in routes for hop in list_hops(route)):
        yield "logins may use your SSH agent, and then so does abort: for unattended runs, use a dedicated key"


def list_host_key_notes(hosts: Iterable[DraftHost]) -> Iterator[str]:
    """Yield how to trust the keys of the hosts that have a route but no trusted key."""
    untrusted = []
    for host in hosts:
        # A machine that is gone has no console to read a key from.
        if host.route is not None and not is_trusted(host) and not _is_unready_worker(host):
            untrusted.append(host.name)
    if untrusted:
        yield f"no trusted host key for {format_name_list(untrusted)}: read each fingerprint at the host's console:"
        yield "  ssh-keygen -lf /etc/ssh/ssh_host_ed25519_key.pub; then accept it in ssh, or set stressor_host_key"


def _is_unready_worker(host: DraftHost) -> bool:
    """Return whether a run would pass over the host because its node is not Ready."""
    is_plain_worker = host.roles == {Role.WORKER} and "etcd_metrics_url" not in host.variables
    return is_plain_worker and host.node is not None and host.node.ready is not True


def _describe_unready_worker(surveyed: SurveyedHost) -> str:
    """Advice on the VPN or on keys would mislead: most likely the machine is broken or gone."""
    if surveyed.login is not None:
        access = f"the login failed ({surveyed.login.problem})"
    elif not is_trusted(surveyed.host):
        access = "no host key is trusted"
    else:
        access = "no login was tried"
    return (
        f"NotReady, and {access}. Runs pass over such a worker, but `stressor abort` without a run ID exits 4 if it"
        " cannot log in there. If the machine is gone, delete its Node and run `stressor init --refresh`"
    )


def _describe_problem(surveyed: SurveyedHost) -> str | None:
    host, login = surveyed.host, surveyed.login
    if platform := host.unsupported_platform:
        return f"{platform.name} {platform.limitation}, so preflight will fail for it"
    if _is_unready_worker(host) and not surveyed.is_reached and not surveyed.resolution_error:
        return _describe_unready_worker(surveyed)
    if login is None:
        return surveyed.resolution_error and f"no SSH route: {surveyed.resolution_error}"
    if login.problem:
        return f"login failed: {login.problem}: {login.remedy}"
    discovery = login.discovery
    if discovery is not None and discovery.problem:
        return f"etcd's settings are incomplete: {discovery.problem}: see `stressor preflight`"
    if discovery is not None and discovery.etcd is EtcdStatus.ABSENT and Role.WORKER not in host.roles:
        return "no etcd runs there: if it runs on other hosts, list them with --hosts FILE"
    return None


def _describe_cluster(draft: InventoryDraft, api: ApiDiscovery) -> str:
    product = _describe_product(draft, api.nodes or ())
    versions = Counter(node.kubelet_version for node in api.nodes or ())
    version = versions.most_common(1)[0][0] if versions else ""
    access = "through Rancher" if api.is_rancher_proxy else ""
    description = ", ".join(filter(None, (product, version, access)))
    counts = {noun: len(draft.filter_by_role(role)) for role, noun in _ROLE_NOUNS.items()}
    hosts = ", ".join(format_count(count, noun) for noun, count in counts.items() if count)
    return f"{draft.cluster}{description and f' ({description})'}: {hosts}"


def _describe_product(draft: InventoryDraft, nodes: Sequence[NodeFacts]) -> str:
    if unsupported := detect_unsupported_distro(nodes):
        return unsupported.name
    if not draft.workers_only:
        return ETCD_DEFAULTS[draft.distro].name if draft.distro else ""
    provider = detect_provider(nodes)
    return f"managed cluster, probably {provider}" if provider else "workers only, as declared"


def _describe_ssh(draft: InventoryDraft, hosts: Sequence[SurveyedHost]) -> str:
    logins = format_name_list(dict.fromkeys(_describe_logins(draft, draft.hosts)), _MAX_LOGIN_VARIANTS)
    source = {None: "", NO_SSH_CONFIG: "", DEFAULT_SSH_CONFIG: "~/.ssh/config"}.get(draft.ssh_config, draft.ssh_config)
    reached = sum(host.is_reached for host in hosts)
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
