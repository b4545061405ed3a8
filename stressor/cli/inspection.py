"""Run all preflight checks, for `stressor preflight` and before every `stressor run`.

Hosts and the API are queried concurrently. Host findings are yielded as they arrive, and cluster findings last.
"""

import os
import time
from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from concurrent.futures import Future, ThreadPoolExecutor
from dataclasses import dataclass
from functools import partial

from stressor.checks import (
    CHECKS,
    api_credentials,
    baseline,
    blast_radius,
    cluster,
    drill,
    etcd_metrics,
    etcd_room,
    free_disk,
    guard_trip,
    isolation,
    journal_room,
    login,
    memory_room,
    node_config,
    pin,
    probe_pace,
    routes,
    snapshot,
    sshd,
    stored_routes,
)
from stressor.checks.base import Finding, Level, by_host, unknown
from stressor.cli import cluster_asks, demand, hosted
from stressor.cli.cluster_asks import ClusterAsks
from stressor.cli.clusters import kubeconfig_for, login_for, open_cluster
from stressor.cli.isolation import ask, possible_load, storage_load
from stressor.cli.lifeline_update import list_findings, update_lifeline
from stressor.cli.planning import soaks, storage_kinds
from stressor.cli.readers import scrape_of
from stressor.cli.setups import Notebook
from stressor.config.credentials import credential_ends
from stressor.core.node_config import Kubelet
from stressor.core.placement import touches_storage
from stressor.core.quorum import etcd_hosts
from stressor.core.room import Room, room_of
from stressor.core.schedule import trip_limits
from stressor.core.setups import Topic
from stressor.engine.baseline import Baseline
from stressor.engine.drill_dates import expected
from stressor.engine.etcd_discovery import EtcdMetricsCheck
from stressor.engine.keys import lives
from stressor.engine.node_config import NodeCheck, Note, live_kubelets
from stressor.engine.orchestrator import free_bytes, own
from stressor.engine.preflight import Inspector
from stressor.engine.snapshot_notes import folder_of, newest_unix_s
from stressor.errors import ConfigError, KubeError, Refused, RemoteError
from stressor.known_clusters import first_uid
from stressor.kube.readyz import Credentials, credentials, readyz
from stressor.lifeline import Lifeline, access_of, state_dir
from stressor.model import TRIP_LIMITS, Host, Inventory, Plan, Role, Suite, Transport, TripLimit
from stressor.probes import counters, setups
from stressor.remote.connect import connect_any as connect
from stressor.report.lines import row
from stressor.report.preflight import finding_lines

API_DEADLINE_S = 5.0
AT_ONCE = 16
OF_HOSTS = (
    *(check.NAME for check in CHECKS),
    etcd_metrics.NAME,
    guard_trip.NAME,
    login.NAME,
    memory_room.NAME,
    node_config.NAME,
    sshd.NAME,
)
OF_CLUSTER = (
    routes.NAME,
    blast_radius.NAME,
    journal_room.NAME,
    drill.NAME,
    cluster.BYSTANDERS,
    isolation.NAME,
    baseline.NAME,
    probe_pace.NAME,
    etcd_room.NAME,
    hosted.NAME,
    cluster.API,
    api_credentials.NAME,
    stored_routes.NAME,
    *cluster_asks.NAMES,
)
NAMES = (*OF_HOSTS, *OF_CLUSTER)
ASKED_BY_RUN = frozenset({baseline.NAME, hosted.NAME, isolation.NAME})
"""Checks that `run` always performs itself: storage and etcdctl before starting, etcd during its baseline."""

Ask = Callable[[], tuple[Finding, ...]]


@dataclass(frozen=True, slots=True)
class Inspection:
    """What to check. Without a plan, only checks that apply to any load are run.

    `only` selects checks (empty: all). `notebook` records the cluster's configuration. With `updates_lifeline`, changed
    routes that work are saved to the lifeline file afterwards.
    """

    inventory: Inventory
    lifeline: Lifeline
    slow_fsync_s: float
    only: frozenset[str] = frozenset()
    suite: Suite | None = None
    plan: Plan | None = None
    notebook: Notebook | None = None
    updates_lifeline: bool = False

    @property
    def note(self) -> Note | None:
        """The callback that records configuration, if any."""
        return None if self.notebook is None else self.notebook.note

    def wants(self, name: str) -> bool:
        return not self.only or name in self.only

    def limits(self) -> tuple[TripLimit, ...]:
        """Return the plan's guard limits, or the defaults."""
        if self.plan is not None:
            return self.plan.limits
        return trip_limits(TRIP_LIMITS, self.slow_fsync_s)


def inspect(inspection: Inspection) -> Iterator[tuple[str, tuple[Finding, ...]]]:
    """Yield each host's name and findings as they arrive, then the cluster's under an empty name."""
    machine = own(state_dir(os.environ), os.environ)
    if inspection.notebook is not None:
        inspection.notebook.ask_api_servers(inspection.inventory)
    with ThreadPoolExecutor(max_workers=AT_ONCE, thread_name_prefix="cluster") as pool:
        wanted = inspection.wants(node_config.NAME)
        kubelets = pool.submit(_kubelets, inspection.inventory, inspection.note, wanted=wanted)
        room = memory_room.MemoryRoom(demand.held_bytes(inspection.plan))
        inspector = Inspector(
            lambda host, route: connect(host, route=route),
            _select_host_checks(inspection),
            machine,
            inspection.inventory.disposable,
            inspection.limits(),
            (
                NodeCheck(partial(_own_word, kubelets), inspection.note),
                room,
                EtcdMetricsCheck(inspection.inventory),
            ),
        )
        asked = [pool.submit(ask) for name, ask in _asks(inspection).items() if inspection.wants(name)]
        if any(map(inspection.wants, cluster_asks.NAMES)):
            site = inspection.inventory
            known = first_uid(state_dir(os.environ), site)
            asks = ClusterAsks(site, inspection.plan, inspection.wants, inspection.notebook, known)
            asked.append(pool.submit(asks.findings))
        on_hosts = list[Finding]()
        for host, findings in inspector.inspect(inspection.inventory.hosts):
            on_hosts += findings
            yield host.name, findings
        on_cluster = (*_answers(asked), *_snapshot(inspection, on_hosts))
        if inspection.updates_lifeline and not _is_other_cluster(on_cluster):
            update = update_lifeline(state_dir(os.environ), inspection.inventory, inspector.failed_logins)
            passed = (stored_routes.PASSED,) if inspection.wants(stored_routes.NAME) else ()
            on_cluster = (*on_cluster, *(list_findings(update) or passed))
        yield "", on_cluster


def _is_other_cluster(findings: Iterable[Finding]) -> bool:
    """Return whether the inventory points at another cluster of the same name. Its routes must not be stored."""
    return any(f.check == pin.NAME and f.level is Level.FAIL and not f.unknown for f in findings)


def _select_host_checks(inspection: Inspection) -> frozenset[str]:
    """`--only bystanders` includes the host check that verifies `stressor_etcd_none`."""
    if cluster.BYSTANDERS in inspection.only and inspection.inventory.with_role(Role.BYSTANDER):
        return inspection.only | {etcd_metrics.NAME}
    return inspection.only


def _answers(asked: Iterable[Future[tuple[Finding, ...]]]) -> Iterator[Finding]:
    for future in asked:
        yield from future.result()


def _kubelets(hosts: Inventory, note: Note | None, *, wanted: bool) -> Mapping[str, Kubelet]:
    """Read live kubelet configurations. If that fails, the check uses the files on the hosts."""
    try:
        return live_kubelets(open_cluster(hosts), hosts, API_DEADLINE_S, note) if wanted else {}
    except (ConfigError, KubeError):
        return {}


def _own_word(kubelets: Future[Mapping[str, Kubelet]], host: str) -> Kubelet | None:
    """Return the host's live kubelet configuration, without waiting long for a hung API."""
    try:
        return kubelets.result(2 * API_DEADLINE_S).get(host)
    except TimeoutError:
        return None


ACCEPTABLE = (
    free_disk.NAME,
    blast_radius.NAME,
    snapshot.NAME,
    etcd_room.NAME,
    journal_room.NAME,
    probe_pace.NAME,
    api_credentials.NAME,
)
"""Checks whose failure can be accepted with a reason. Abort and guards depend on all the others."""


def accepted(options: Sequence[str]) -> Mapping[str, str]:
    """Parse `--accept CHECK=REASON` options. Raises ConfigError."""
    found = dict(option.partition("=")[::2] for option in options)
    for name, reason in found.items():
        if name not in ACCEPTABLE:
            can = ", ".join(ACCEPTABLE)
            raise ConfigError((f"--accept {name}: this check cannot be accepted; choose from: {can}",))
        if not reason.strip():
            raise ConfigError((f"--accept {name}: give a reason: --accept '{name}=REASON'",))
    return found


def refuse_unfit(inspection: Inspection, reasons: Mapping[str, str], say: Callable[[str], None]) -> tuple[str, ...]:
    """Run preflight, print a summary, and return the accepted failures for the report.

    Raises Refused if any failure was not accepted.
    """
    findings = [finding for _, found in inspect(inspection) for finding in found]
    counts = Counter(finding.level for finding in findings)
    told = ", ".join(f"{counts[level]} {level}" for level in Level)
    say("\n".join(row("preflight", f"{told}; run stressor preflight for details")))
    failed = by_host((f for f in findings if f.level is Level.FAIL), ())
    bad = [finding for finding in failed if finding.check not in reasons]
    if bad:
        lines = [line for finding in bad for line in finding_lines(finding)]
        head = "REFUSED: preflight failed. No load was started."
        raise Refused("\n".join((head, *lines, *row("NEXT", "stressor preflight"))))
    return tuple(f"{f.host or 'cluster'}: {f.check}: {f.text}; accepted: {reasons[f.check]}" for f in failed)


def _asks(inspection: Inspection) -> Mapping[str, Ask]:
    hosts, state = inspection.inventory, state_dir(os.environ)
    return {
        routes.NAME: lambda: _routes(inspection),
        blast_radius.NAME: lambda: _orchestrator(hosts),
        journal_room.NAME: lambda: journal_room.judge(inspection.plan, free_bytes(state)),
        drill.NAME: lambda: _drill(inspection),
        cluster.BYSTANDERS: lambda: cluster.judge_bystanders(hosts, needed=soaks(inspection.suite)),
        isolation.NAME: lambda: _storage(inspection),
        baseline.NAME: lambda: _baseline(inspection),
        probe_pace.NAME: lambda: _pace(inspection),
        etcd_room.NAME: lambda: _room(hosts, inspection.note),
        hosted.NAME: lambda: hosted.findings(inspection.plan, hosts),
        cluster.API: lambda: cluster.judge_endpoints(_endpoints(hosts)),
        api_credentials.NAME: lambda: _check_api_credentials(inspection),
    }


def _check_api_credentials(inspection: Inspection) -> tuple[Finding, ...]:
    try:
        kubeconfig = kubeconfig_for(inspection.inventory)
    except ConfigError as error:
        remedy = "check stressor_kubeconfig and stressor_context"
        return (unknown(api_credentials.NAME, "", Level.WARN, str(error), remedy, code="kubeconfig-unusable"),)
    ends = credential_ends(kubeconfig)
    is_final = len(ends) == 1 and not kubeconfig.user.token_path
    run_s = 0.0 if inspection.plan is None else inspection.plan.deadline_s
    findings = tuple(
        api_credentials.check_expiry(end.kind, end.at_s, now_unix_s=time.time(), run_s=run_s, is_final=is_final)
        for end in ends
    )
    skipped = Finding(api_credentials.NAME, "", Level.SKIP, "the kubeconfig sends no credential")
    return findings or (skipped,)


def _routes(inspection: Inspection) -> tuple[Finding, ...]:
    """Check that SSH routes stay valid for a day after the load ends or, without a plan, from now."""
    hosts = [h for h in inspection.inventory.hosts if h.transport is not Transport.LOCAL]
    load_s = 0.0 if inspection.plan is None else inspection.plan.deadline_s
    now_unix_s = time.time()
    found = [
        finding
        for host in hosts
        for finding in routes.judge_lifetimes(
            host.name,
            lives(host),
            worst_case_end_unix_s=now_unix_s + load_s,
            now_unix_s=now_unix_s,
        )
    ]
    return (*routes.judge_shared(hosts), *found)


def _orchestrator(hosts: Inventory) -> tuple[Finding, ...]:
    machine = own(state_dir(os.environ), os.environ)
    return (*blast_radius.judge_own(machine), *blast_radius.judge_jumps(hosts.hosts))


def _drill(inspection: Inspection) -> tuple[Finding, ...]:
    now = tuple(drill.Now(host.name, access_of(host), expected(host)) for host in inspection.inventory.hosts)
    known = tuple(
        drill.Drilled(
            one.host,
            one.at_unix_s,
            one.ways,
            one.access,
            tuple(drill.Rehearsed(r.way, r.at_unix_s, r.access) for r in one.rehearsed),
        )
        for one in inspection.lifeline.drills
    )
    now_unix_s = time.time()
    backstops = drill.judge_backstops(now, known, now_unix_s=now_unix_s)
    return (*drill.judge(now, known, now_unix_s=now_unix_s), *backstops)


def _storage(inspection: Inspection) -> tuple[Finding, ...]:
    suite, hosts = inspection.suite, inspection.inventory
    load = possible_load(hosts) if suite is None else storage_load(suite)
    needed = suite is not None and bool(load)
    found = ask(load, hosts, None)
    return isolation.judge(found.pairs, hosts, needed=needed, unknown_reason=None)


def _at_rest(inspection: Inspection) -> Mapping[str, probe_pace.Windows]:
    """Sample every etcd with a metrics URL, including bystanders."""
    members = [host for host in inspection.inventory.hosts if host.etcd_metrics_url]
    look = Baseline(inspection.slow_fsync_s)
    return look.read({host.name: scrape_of(host) for host in members})


def _pace(inspection: Inspection) -> tuple[Finding, ...]:
    rates = demand.probe_rates_per_s(inspection.plan)
    members = _at_rest(inspection) if rates else {}
    return probe_pace.judge(rates, members, disposable=inspection.inventory.disposable)


def _baseline(inspection: Inspection) -> tuple[Finding, ...]:
    read = _at_rest(inspection)
    found = (f for name, windows in read.items() for f in baseline.judge(name, windows))
    why = "no host has an etcd_metrics_url"
    remedy = "set etcd_metrics_url: http://127.0.0.1:2381/metrics"
    return tuple(found) or (unknown(baseline.NAME, "", Level.FAIL, why, remedy, code="etcd-metrics-url-missing"),)


def _room(hosts: Inventory, note: Note | None) -> tuple[Finding, ...]:
    """Check the database size of all members that have a metrics URL, concurrently."""
    members = [host for host in etcd_hosts(hosts.hosts) if host.etcd_metrics_url]
    if not members:
        return (Finding(etcd_room.NAME, "", Level.SKIP, "no host has an etcd_metrics_url"),)
    with ThreadPoolExecutor(max_workers=AT_ONCE) as pool:
        return tuple(pool.map(lambda one: etcd_room.judge(one.name, _room_of(one, note)), members))


def _room_of(host: Host, note: Note | None) -> Room | None:
    try:
        page = scrape_of(host)(API_DEADLINE_S)
    except RemoteError:
        return None
    if note is not None:
        note(Topic.ETCD, host.name, setups.of_etcd(page))
    return room_of(counters.parse(page, at_s=0.0))


def _snapshot(inspection: Inspection, on_hosts: Iterable[Finding]) -> tuple[Finding, ...]:
    """Require a snapshot for storage load, which can endanger etcd's data, unless the cluster is disposable."""
    if not inspection.wants(snapshot.NAME):
        return ()
    suite, hosts = inspection.suite, inspection.inventory
    writes = suite is not None and touches_storage(suite, storage_kinds())
    needed = writes and not hosts.disposable
    taken_unix_s = newest_unix_s(folder_of(state_dir(os.environ), hosts.cluster))
    return snapshot.judge_cluster(on_hosts, taken_unix_s, time.time(), needed=needed)


def _endpoints(hosts: Inventory) -> tuple[cluster.Endpoint, ...]:
    """Probe all API servers concurrently."""
    urls = {host.name: host.apiserver_url for host in hosts.hosts if host.apiserver_url}
    try:
        login = credentials(login_for(hosts))
    except (ConfigError, KubeError) as error:
        return tuple(cluster.Endpoint(name, None, problem=str(error)) for name in urls)
    with ThreadPoolExecutor(max_workers=AT_ONCE) as pool:
        return tuple(pool.map(lambda name: _endpoint(name, urls[name], login), urls))


def _endpoint(name: str, url: str, login: Credentials) -> cluster.Endpoint:
    try:
        answer = readyz(url, login, API_DEADLINE_S)
    except KubeError as error:
        return cluster.Endpoint(name, None, problem=str(error))
    return cluster.Endpoint(name, answer.status, answer.took_s)
