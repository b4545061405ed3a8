"""Check the routes to hosts and to the API: key lifetimes, single points of failure, and dependencies on the cluster
under test."""

from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from urllib.parse import SplitResult, urlsplit

from stressor.base.common.addresses import is_ip_address
from stressor.base.common.checks import Check, CheckFinding, CheckLevel, HostReading, build_script_argv
from stressor.base.model.hosts import Host, Role, Route
from stressor.base.model.plans import Plan
from stressor.engine.controller.schedule import compute_run_deadline_s

ROUTES_CHECK = "routes"
_ROUTES = Check(ROUTES_CHECK)
RESERVE_S = 24 * 3600.0
"""How long a route should stay valid after a run's worst-case end, to allow recovery the next day."""
PREPARATION_S = 600.0
"""The time allowed for `--prepare`, and for the operator to start a shorter run."""


@dataclass(frozen=True, slots=True)
class RouteValidity:
    """The period in which all keys on a route are valid; None means unbounded.

    `known` is false if a key could not be read. `needs_touch` (hardware key) and `locked` (passphrase) make the route
    unusable in unattended runs.
    """

    route: Route
    ends_unix_s: float | None = None
    needs_touch: bool = False
    known: bool = True
    begins_unix_s: float | None = None
    locked: bool = False


def check_route_validity(
    host: str,
    validities: Sequence[RouteValidity],
    *,
    worst_case_end_unix_s: float,
    now_unix_s: float | None = None,
    plan: Plan | None = None,
) -> tuple[CheckFinding, ...]:
    """FAIL if no route works unattended from `now_unix_s` (None: not checked) until the run's worst-case end.

    WARN if only some routes fall short, if a certificate expires within a day of that, or if validity is unknown.
    If a certificate works now but is too short for `plan`, the remedy names the phases that fit.
    """
    until_unix_s = worst_case_end_unix_s
    problems = [(validity, _find_validity_problem(validity, until_unix_s, now_unix_s)) for validity in validities]
    unusable = [(validity, text) for validity, text in problems if text is not None]
    if not validities:
        return (_report_missing_route(host),)
    if len(unusable) == len(problems):
        failures = tuple(_report_unusable_route(host, CheckLevel.FAIL, validity, text) for validity, text in unusable)
        remaining_s = 0.0 if now_unix_s is None else _compute_remaining_validity_s(validities, now_unix_s)
        if plan is None or remaining_s < PREPARATION_S:
            return failures
        # The run stays refused, because a cold abort must be able to log in until its deadline.
        remedy = _advise_shorter_run(plan, remaining_s)
        return tuple(replace(failure, remedy=remedy, allows_preparation=True) for failure in failures)
    if not any(validity.known for validity, text in problems if text is None):
        return (_report_unknown_validity(host, "a route's key"),)
    findings = tuple(_report_unusable_route(host, CheckLevel.WARN, validity, text) for validity, text in unusable)
    findings += tuple(
        _report_short_reserve(host, validity.route, validity.ends_unix_s - until_unix_s)
        for validity, text in problems
        if text is None and validity.ends_unix_s is not None and validity.ends_unix_s < until_unix_s + RESERVE_S
    )
    unknown_count = len([validity for validity in validities if not validity.known])
    if unknown_count:
        findings = (*findings, _report_unknown_validity(host, f"{unknown_count} of {len(validities)} routes"))
    text = f"all {len(validities)} routes outlast the run by a day"
    return findings or (_ROUTES.ok(text, host),)


def _find_validity_problem(validity: RouteValidity, until_unix_s: float, now_unix_s: float | None) -> str | None:
    """Return why the route is not usable for the whole period, or None."""
    if validity.locked:
        return "the key has a passphrase"
    if validity.needs_touch:
        return "the key needs a touch"
    if validity.ends_unix_s is not None and validity.ends_unix_s < until_unix_s:
        return f"the certificate expires {(until_unix_s - validity.ends_unix_s) / 3600:.1f} h too early"
    if now_unix_s is not None and (validity.begins_unix_s or 0.0) > now_unix_s:
        return f"the certificate only becomes valid in {((validity.begins_unix_s or 0.0) - now_unix_s) / 3600:.1f} h"
    return None


def _compute_remaining_validity_s(validities: Sequence[RouteValidity], now_unix_s: float) -> float:
    """Return how long the longest certificate that works now stays valid, or 0 if there is none."""
    remaining_s = 0.0
    for validity in validities:
        if validity.ends_unix_s is not None and _find_validity_problem(validity, now_unix_s, now_unix_s) is None:
            remaining_s = max(remaining_s, validity.ends_unix_s - now_unix_s)
    return remaining_s


def _advise_shorter_run(plan: Plan, remaining_s: float) -> str:
    """A renewal alone may not help: many certificate authorities issue a fixed lifetime."""
    times = f"the certificate lasts {remaining_s / 3600:.1f} h more, and the run up to {plan.deadline_s / 3600:.1f} h"
    phases = _list_fitting_phases(plan, remaining_s - PREPARATION_S)
    if not phases:
        return f"{times}: get a longer certificate, or shorten the phases (a soak: with --for)"
    return f"{times}: get a longer certificate, or use --phases {','.join(phases)} and renew it before the other phases"


def _list_fitting_phases(plan: Plan, limit_s: float) -> list[str]:
    """Return phases, in the plan's order and with their prerequisites, whose run ends within `limit_s`."""
    fitting: list[str] = []
    left_out: set[str] = set()
    for phase in dict.fromkeys(step.phase for step in plan.steps):
        steps = [step for step in plan.steps if step.phase in (*fitting, phase)]
        has_prerequisites = left_out.isdisjoint(plan.needs.get(phase, ()))
        if has_prerequisites and compute_run_deadline_s(plan.baseline_s, steps, plan.ramps) <= limit_s:
            fitting.append(phase)
        else:
            left_out.add(phase)
    return fitting


def _report_short_reserve(host: str, route: Route, reserve_s: float) -> CheckFinding:
    text = f"{route.user}@{route.address}: the certificate expires {reserve_s / 3600:.1f} h after the run ends"
    return _ROUTES.warn(text, "renew it if you need abort or recover after that", host, code="certificate-expires-soon")


def _report_missing_route(host: str) -> CheckFinding:
    return _ROUTES.fail("no route is configured", "set ansible_host in the inventory", host, code="route-missing")


def _report_unknown_validity(host: str, subject: str) -> CheckFinding:
    reason, remedy = f"the validity period of {subject}", "ssh-keygen -L -f KEY-cert.pub"
    return _ROUTES.warn_unknown(reason, remedy, host, code="key-validity-unknown")


def _report_unusable_route(host: str, level: CheckLevel, validity: RouteValidity, text: str) -> CheckFinding:
    destination = f"{validity.route.user}@{validity.route.address}"[:32]
    remedy = "renew the certificate, load the key with ssh-add, or add a route whose key needs no touch or passphrase"
    return _ROUTES.report(level, f"{destination}: {text}", remedy, host, code="key-unusable")


def check_shared_dependencies(hosts: Sequence[Host]) -> tuple[CheckFinding, ...]:
    """Check for single points of failure in SSH access.

    WARN for a key, user or jump host shared by all routes of the cluster, or of a host with several routes. FAIL for a
    host that is reachable only through nodes under test, because the load could cut off its own abort.
    """
    routes = tuple(route for host in hosts for route in host.routes)
    if not routes:
        return (_report_missing_route(""),)
    cluster_wide = tuple(_find_shared_dependencies(routes))
    findings = (
        *(_ROUTES.warn(text, remedy, code="shared-route-dependency") for text, remedy in cluster_wide),
        *_check_per_host_dependencies(hosts, cluster_wide),
    )
    text = "no key, user or jump host is shared by all routes"
    return (
        *(findings or (_ROUTES.ok(text),)),
        *check_routes_through_cluster(hosts),
    )


def _check_per_host_dependencies(hosts: Sequence[Host], reported: Sequence[tuple[str, str]]) -> Iterator[CheckFinding]:
    """Report dependencies shared by all routes of a host, grouped, except those already reported cluster-wide."""
    hosts_by_dependency: dict[tuple[str, str], list[str]] = {}
    for host in hosts:
        if len(host.routes) > 1:
            for dependency in _find_shared_dependencies(host.routes):
                if dependency not in reported:
                    hosts_by_dependency.setdefault(dependency, []).append(host.name)
    for (text, remedy), names in hosts_by_dependency.items():
        more = f" and {len(names) - 1} more" if len(names) > 1 else ""
        yield _ROUTES.warn(f"{names[0][:16]}{more}: {text}", remedy, code="shared-route-dependency")


SshEndpoint = tuple[str, int]
"""Address and port."""


def check_routes_through_cluster(
    hosts: Sequence[Host], aliases: Mapping[SshEndpoint, Host] = frozendict()
) -> tuple[CheckFinding, ...]:
    """FAIL for each host that is reachable only through nodes under test.

    `aliases` maps jump hosts to the inventory hosts that they are under another address.
    """
    return tuple(_find_dependent_hosts(hosts, aliases))


def _find_dependent_hosts(hosts: Sequence[Host], aliases: Mapping[SshEndpoint, Host]) -> Iterator[CheckFinding]:
    for host in hosts:
        via_nodes = [_find_node_on_route(route, host, hosts, aliases) for route in host.routes]
        if via_nodes and None not in via_nodes:
            names = ", ".join(dict.fromkeys(node.name for node in via_nodes if node))[:24]
            text = f"every route goes through the cluster under test: {names}"
            remedy = "add a direct route: stressor_routes: [{address: IP, jumps: []}]"
            yield _ROUTES.fail(text, remedy, host.name, code="route-through-cluster")


def _find_node_on_route(
    route: Route, host: Host, hosts: Sequence[Host], aliases: Mapping[SshEndpoint, Host]
) -> Host | None:
    """Return the first node under test that the route to `host` goes through."""
    jump_hosts = (find_inventory_host(j, hosts) or aliases.get((j.address, j.port)) for j in route.jumps)
    nodes = (jump_host for jump_host in jump_hosts if jump_host is not None and Role.BYSTANDER not in jump_host.roles)
    return next((node for node in nodes if node.name != host.name), None)


def find_inventory_host(jump: Route, hosts: Sequence[Host]) -> Host | None:
    """Return the inventory host that is this jump host. If hosts share an address, the port decides."""
    matches = [host for host in hosts if any(route.address == jump.address for route in host.routes)]
    if len(matches) > 1:
        endpoint = (jump.address, jump.port)
        matches = [h for h in matches if any((route.address, route.port) == endpoint for route in h.routes)]
    return matches[0] if matches else None


def _find_shared_dependencies(routes: Sequence[Route]) -> Iterator[tuple[str, str]]:
    keys = {route.key_path for route in routes}
    if len(keys) == 1:
        name = (keys.pop() or ("the agent's" if routes[0].agent_socket else "the default key"))[-32:]
        yield f"one key for all routes: {name}", "add a second key to each host"
    users = {route.user for route in routes}
    if len(users) == 1:
        yield f"one user for all routes: {users.pop()[:24]}", "add a route with another user"
    jumps = [{jump.address for jump in route.jumps} for route in routes]
    for address in sorted(set.intersection(*jumps)):
        yield f"one jump host for all routes: {address[:24]}", "add a route that avoids it"


# The machine that runs stressor, and the jump hosts, must not depend on the cluster under test.

ORCHESTRATOR_CHECK = "orchestrator"
_ORCHESTRATOR = Check(ORCHESTRATOR_CHECK)
_BOOT_ID_SCRIPT = 'echo "boot=$(cat /proc/sys/kernel/random/boot_id 2>/dev/null </dev/null)"'
_RUN_ELSEWHERE_REMEDY = "run stressor on a machine outside the cluster under test"
_BYPASS_REMEDY = "add a route that avoids it, with stressor_routes"
_NETWORK_FILESYSTEMS = (
    *("nfs", "nfs4", "ceph", "cifs", "smb3", "glusterfs", "lustre", "afs", "gfs2", "ocfs2"),
    *("beegfs", "gpfs", "orangefs"),
)
_HYPERVISOR_FILESYSTEMS = ("9p", "virtiofs")
_NETWORK_FUSE_NAMES = ("sshfs", "gluster", "ceph", "s3fs", "rclone", "juicefs", "mfs", "seaweedfs", "davfs")
"""Name fragments of network filesystems mounted through FUSE (`fuse.NAME`)."""
_REMOTE_DISKS = {
    "/rbd": "a Ceph image",
    "/nbd": "a network block device",
    "/drbd": "a replicated device",
    "/session": "an iSCSI disk",
    "/rport-": "a Fibre Channel disk",
    "/nvme-fabrics": "an NVMe disk over a network",
}
"""Fragments of /sys/devices paths that identify remote disks."""


@dataclass(frozen=True, slots=True)
class LocalMachine:
    """Facts about the machine that runs stressor; None if unreadable.

    `boot_id` identifies the kernel across namespaces (random(4)). `filesystem`, `source` and `disks` (sysfs paths)
    describe the state directory.
    """

    boot_id: str | None
    filesystem: str | None
    source: str | None
    in_pod: bool = False
    disks: tuple[str, ...] = ()


def build_boot_id_command(host: Host) -> tuple[str, ...]:
    return build_script_argv(ORCHESTRATOR_CHECK, _BOOT_ID_SCRIPT)


def check_separate_machine(
    reading: HostReading, roles: frozenset[Role], machine: LocalMachine, *, disposable: bool
) -> tuple[CheckFinding, ...]:
    """FAIL if stressor runs on this host, or might, because it would share the host's load and failures.

    WARN for a disposable cluster, which may run on the local machine as the lab does.
    """
    host_boot_id = reading.facts.get_last("boot")
    level = choose_same_machine_level(disposable=disposable)
    if host_boot_id is None or machine.boot_id is None:
        reason = "whether stressor is running on this host"
        remedy = "compare /proc/sys/kernel/random/boot_id on both machines"
        return (_ORCHESTRATOR.report_unknown(level, reason, remedy, reading.host, code="boot-id-unknown"),)
    if host_boot_id != machine.boot_id:
        return (_ORCHESTRATOR.ok("stressor runs on a different machine", reading.host),)
    text = f"stressor shares a kernel with {_describe_roles(roles)}"
    if disposable:
        text = f"{text}; allowed: disposable: true"
    return (_ORCHESTRATOR.report(level, text, _RUN_ELSEWHERE_REMEDY, reading.host, code="runs-on-target-host"),)


def choose_same_machine_level(*, disposable: bool) -> CheckLevel:
    """Return the level for a host that is, or may be, this machine."""
    return CheckLevel.WARN if disposable else CheckLevel.FAIL


def check_local_machine(machine: LocalMachine) -> tuple[CheckFinding, ...]:
    """Check that stressor is not in a pod and that its journal is on local storage."""
    findings = tuple(_find_local_problems(machine))
    text = f"the state directory is on {machine.filesystem} ({machine.source})"
    return findings or (_ORCHESTRATOR.ok(text),)


def _find_local_problems(machine: LocalMachine) -> Iterator[CheckFinding]:
    if machine.in_pod:
        text = "stressor runs in a pod: the load could evict or kill it"
        yield _ORCHESTRATOR.fail(text, _RUN_ELSEWHERE_REMEDY, code="runs-in-pod")
    if machine.filesystem is None:
        reason = "the filesystem of the state directory"
        yield _ORCHESTRATOR.fail_unknown(
            reason, "check it with findmnt -T, or set STRESSOR_STATE", code="state-filesystem-unknown"
        )
    elif is_network_filesystem(machine.filesystem):
        text = f"the journal is on network storage: {machine.filesystem} ({machine.source})"
        remedy = "set STRESSOR_STATE to a local directory: a blocked journal stops the run"
        yield _ORCHESTRATOR.fail(text, remedy, code="state-on-network-filesystem")
    elif machine.filesystem in _HYPERVISOR_FILESYSTEMS:
        text = f"the journal is on {machine.filesystem}, which is the hypervisor's storage"
        yield _ORCHESTRATOR.warn(text, "set STRESSOR_STATE to a local directory", code="state-on-hypervisor-share")
    remote_disks = dict.fromkeys(
        disk_kind for disk in machine.disks for part, disk_kind in _REMOTE_DISKS.items() if part in disk
    )
    for disk_kind in remote_disks:
        text = f"the journal is on {disk_kind}, which may use the storage under test"
        remedy = "set STRESSOR_STATE to a local directory: a blocked journal stops the run"
        yield _ORCHESTRATOR.warn(text, remedy, code="state-on-remote-disk")


def is_network_filesystem(filesystem: str) -> bool:
    daemon = filesystem.removeprefix("fuse.")
    mounted = daemon != filesystem and any(name in daemon for name in _NETWORK_FUSE_NAMES)
    return filesystem in _NETWORK_FILESYSTEMS or mounted


def check_jump_hosts(hosts: Sequence[Host]) -> tuple[CheckFinding, ...]:
    """WARN for each jump host that is also an inventory host, because load on it can cut off the hosts behind it."""
    behind: dict[Host, list[str]] = {}
    for host in hosts:
        for route in host.routes:
            for jump in route.jumps:
                jump_host = find_inventory_host(jump, hosts)
                if jump_host is not None and host.name not in behind.setdefault(jump_host, []):
                    behind[jump_host].append(host.name)
    return tuple(_report_jump_host(jump_host, names) for jump_host, names in behind.items())


def report_jump_host_alias(jump_host: str, host: Host) -> CheckFinding:
    """WARN for a jump host that has the same boot ID as an inventory host with another address."""
    text = f"the same machine as {host.name}, {_describe_roles(host.roles)}"
    return _ORCHESTRATOR.warn(text, _BYPASS_REMEDY, jump_host, code="jump-host-in-inventory")


def _describe_roles(roles: frozenset[Role]) -> str:
    return "a bystander" if Role.BYSTANDER in roles else "a node of the cluster under test"


def _report_jump_host(host: Host, names: Iterable[str]) -> CheckFinding:
    text = f"jump host {host.name} is {_describe_roles(host.roles)}: the route to {', '.join(names)} goes through it"
    return _ORCHESTRATOR.warn(text, _BYPASS_REMEDY, host.name, code="jump-host-in-inventory")


@dataclass(frozen=True, slots=True)
class MountEntry:
    """A mountinfo entry (proc(5)). `device` is MAJOR:MINOR."""

    filesystem: str
    source: str
    device: str


def find_mount(path: str, mountinfo: str) -> MountEntry | None:
    """Return the mount that contains `path`, or None."""
    best: tuple[int, MountEntry] | None = None
    for line in mountinfo.splitlines():
        head, _, tail = line.partition(" - ")
        fields, kinds = head.split(), tail.split()
        if len(fields) < 5 or len(kinds) < 2:
            continue
        point = _unescape_path(fields[4])
        inside = point == "/" or path == point or path.startswith(f"{point}/")
        # A later mount hides an earlier one on the same mount point.
        if inside and (best is None or len(point) >= best[0]):
            best = (len(point), MountEntry(kinds[0], _unescape_path(kinds[1]), fields[2]))
    return None if best is None else best[1]


_ESCAPES: Mapping[str, str] = {"\\040": " ", "\\011": "\t", "\\012": "\n", "\\134": "\\"}


def _unescape_path(text: str) -> str:
    for escape, character in _ESCAPES.items():
        text = text.replace(escape, character)
    return text


# Abort does not use the API, but starting load, reading results and cleanup do. A management proxy (Rancher:
# /k8s/clusters/ID) makes them depend on another cluster.

ACCESS_PATH_CHECK = "access-path"
_ACCESS_PATH = Check(ACCESS_PATH_CHECK)
_RANCHER_PATH = "/k8s/clusters/"
_DIRECT_CONTEXT_REMEDY = "set stressor_context to a context that points directly at a control-plane node"


def check_api_access_path(server_url: str) -> tuple[CheckFinding, ...]:
    """WARN if the server URL has a path, which implies a proxy, or a name, which needs DNS."""
    try:
        server = urlsplit(server_url)
        host, port = server.hostname, server.port
    except ValueError:
        host, port = None, None
    if not host:
        reason = "the server's address in the kubeconfig"
        remedy = "`kubectl config view --minify --output jsonpath={.clusters[0].cluster.server}`"
        return (_ACCESS_PATH.fail_unknown(reason, remedy, code="api-server-url-invalid"),)
    findings = (*_check_for_proxy(server), *_check_for_dns_name(host))
    address = f"{host}:{port}" if port else host
    return findings or (_ACCESS_PATH.ok(f"direct connection to the API server at {address}"),)


def _check_for_proxy(server: SplitResult) -> Iterator[CheckFinding]:
    path = server.path.rstrip("/")
    if _RANCHER_PATH in f"{path}/":
        text = (
            f"{server.hostname} is a management proxy ({path}): start, results and clean-up depend "
            f"on the cluster that it runs in; abort does not"
        )
        yield _ACCESS_PATH.warn(text, _DIRECT_CONTEXT_REMEDY, code="api-behind-management-proxy")
    elif path:
        text = (
            f"the server has a path ({path}), so a proxy answers at {server.hostname}: clean-up "
            f"depends on it; abort does not"
        )
        yield _ACCESS_PATH.warn(text, _DIRECT_CONTEXT_REMEDY, code="api-behind-proxy")


def _check_for_dns_name(host: str) -> Iterator[CheckFinding]:
    if not is_ip_address(host):
        text = f"{host} is a DNS name: start, results and clean-up need DNS; abort does not"
        remedy = f"add {host} to /etc/hosts, or use an IP address that is in the certificate"
        yield _ACCESS_PATH.warn(text, remedy, code="api-needs-dns")
