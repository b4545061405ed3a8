"""Run all preflight checks, for `stressor preflight` and before every `stressor run`.

Hosts and the API are queried concurrently. Host findings are yielded as they arrive, and cluster findings last.
"""

import os
import time
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import closing
from dataclasses import dataclass, field, replace
from functools import partial
from pathlib import Path

from stressor.access.config.load_image import select_load_image
from stressor.access.config.settings import ELECTION_TIMEOUT_S, load_settings
from stressor.access.inventory.loader import open_inventory
from stressor.access.inventory.resolution import DEFAULT_RESOLVE_OPTIONS, ResolveOptions
from stressor.access.kube.model import THROTTLED_REMEDY, KubeThrottled
from stressor.access.kube.scheduling import SCHEDULING_CHECK
from stressor.access.ssh.query import run_on_hosts
from stressor.access.state.known_clusters import read_stored_uid
from stressor.access.state.lifeline import Lifeline, compute_access_digest, get_state_dir
from stressor.access.state.protection import refuse_protected
from stressor.base.common.checks import Check, CheckFinding, CheckLevel, sort_by_host
from stressor.base.common.excluded_nodes import describe_excluded_nodes
from stressor.base.common.run_options import RunOptions
from stressor.base.common.text import format_next_step
from stressor.base.common.workers_only import ETCD_NOT_WATCHED
from stressor.base.errors import ConfigError, KubeError, RemoteError
from stressor.base.model.hosts import ExcludedNode, Host, Inventory, Role, Transport
from stressor.base.model.plans import AcceptedFailure, Plan, Suite
from stressor.base.model.signals import TRIP_LIMITS, TripLimit
from stressor.engine.controller.election_timeout import compute_slow_fsync_s, resolve_slow_fsync_s
from stressor.engine.controller.quorum import list_etcd_hosts
from stressor.engine.controller.schedule import resolve_trip_limits
from stressor.engine.signals.sampler import build_etcd_scraper
from stressor.load.plan.advised_options import FixableRefusal
from stressor.load.plan.excluded_nodes import exclude_nodes, is_plain_worker, list_unused_workers
from stressor.load.plan.fitting import NOTHING_TO_MEASURE, NOTHING_TO_MEASURE_CODE, FittedSuite
from stressor.load.plan.render import describe_recovery_policy
from stressor.load.plan.service import (
    API_DEADLINE_S,
    PlanSource,
    has_soak_phase,
    list_storage_kinds,
    load_plan_source,
)
from stressor.load.preflight import cluster_collector, etcd_access, health_checks, host_identity, profile_access
from stressor.load.preflight.api_credentials import check_api_credentials
from stressor.load.preflight.checks import (
    admission,
    api_endpoint,
    capacity,
    certificates,
    cold_abort,
    credentials,
    etcd,
    etcd_flags,
    etcd_metrics,
    etcd_snapshot,
    free_disk,
    guard,
    routes,
    scan,
    selinux,
    ssh,
    storage,
    workers_only,
)
from stressor.load.preflight.checks.registry import HOST_CHECKS
from stressor.load.preflight.cluster_collector import (
    ClusterChecker,
    compare_worker_mounts,
    list_load_locations,
    list_possible_load_locations,
    query_storage_isolation,
)
from stressor.load.preflight.etcd_baseline import BaselineSampler
from stressor.load.preflight.fit_service import fetch_unavailable_workers, fit_to_cluster
from stressor.load.preflight.host_collector import (
    EtcdMetricsCheck,
    HostInspector,
    count_hosts_behind_jumps,
    read_free_bytes,
    read_local_machine,
)
from stressor.load.preflight.host_discovery import DiscoverySession
from stressor.load.preflight.image_collector import RuntimeInspector
from stressor.load.preflight.login_collector import LoginCollector
from stressor.load.preflight.next_step import Invocation, list_refused_phases
from stressor.load.preflight.readings import ClusterReadings
from stressor.load.preflight.render import PreflightResult, format_host_line, render_refusal, render_run_notice
from stressor.load.preflight.summary import Topic
from stressor.load.preflight.unused_workers import downgrade_failures
from stressor.measure.registry import WORKLOADS
from stressor.safety.abort.manual_commands import list_manual_abort_commands
from stressor.safety.cluster import api_checks, checks, config_snapshot, stored_routes
from stressor.safety.cluster.api_checks import ReadyzResult
from stressor.safety.cluster.api_servers import ApiServers
from stressor.safety.cluster.config_collector import ConfigCollector
from stressor.safety.cluster.config_snapshot import ConfigTopic
from stressor.safety.cluster.connect import load_inventory_kubeconfig, open_cluster
from stressor.safety.cluster.host_merge import list_logins
from stressor.safety.cluster.identity import WrongCluster, store_cluster_uid
from stressor.safety.cluster.lifeline_update import list_findings, publish_inventory, update_lifeline
from stressor.safety.discovery.model import EtcdStatus
from stressor.safety.drill.records import list_expected_backstops
from stressor.safety.etcd.maintenance.snapshot import find_latest_snapshot_time, get_snapshot_dir
from stressor.safety.etcd.model.readings import MemberCounters, get_db_usage
from stressor.safety.etcd.probes import api as probes_api
from stressor.safety.kubelet import audit
from stressor.safety.kubelet.audit import KubeletConfig
from stressor.safety.kubelet.collector import NodeConfigCheck, SettingsRecorder, fetch_kubelet_configs
from stressor.safety.storage.isolation import touches_storage

MAX_CONCURRENT_CHECKS = 16
HOST_CHECK_NAMES = (
    *(check.NAME for check in HOST_CHECKS),
    etcd_metrics.NAME,
    etcd_flags.NAME,
    guard.GUARD_CHECK,
    scan.NAME,
    ssh.LOGIN_CHECK,
    capacity.MEMORY_CHECK,
    selinux.NAME,
    audit.NODE_CONFIG_CHECK,
    ssh.NAME,
)
CLUSTER_CHECK_NAMES = (
    routes.ROUTES_CHECK,
    cold_abort.NAME,
    cold_abort.AGENT_CHECK,
    routes.ORCHESTRATOR_CHECK,
    capacity.JOURNAL_CHECK,
    guard.DRILL_CHECK,
    checks.BYSTANDERS_CHECK,
    workers_only.NAME,
    storage.ISOLATION_CHECK,
    etcd.BASELINE_CHECK,
    etcd.PROBE_RATE_CHECK,
    etcd.DB_SIZE_CHECK,
    etcd_access.ETCDCTL_CHECK,
    api_checks.API_CHECK,
    certificates.NAME,
    credentials.NAME,
    profile_access.NAME,
    health_checks.NAME,
    stored_routes.LIFELINE_CHECK,
    *cluster_collector.API_CHECK_NAMES,
    host_identity.NAME,
)
ALL_CHECK_NAMES = (*HOST_CHECK_NAMES, *CLUSTER_CHECK_NAMES)
CHECKED_BY_RUN = frozenset({etcd.BASELINE_CHECK, etcd_access.ETCDCTL_CHECK, storage.ISOLATION_CHECK})
"""Checks that `run` always performs itself: storage and etcdctl before starting, etcd during its baseline."""
NEEDS_DISCOVERY = frozenset(
    {
        *(etcd_metrics.NAME, etcd.BASELINE_CHECK, etcd.PROBE_RATE_CHECK, etcd.DB_SIZE_CHECK, etcd_snapshot.NAME),
        *(guard.GUARD_CHECK, checks.BYSTANDERS_CHECK, storage.ISOLATION_CHECK, free_disk.NAME),
        *(storage.FAILURE_DOMAIN_CHECK, certificates.NAME),
    }
)
"""Checks that use the hosts' etcd settings."""
NEEDS_LEVELS = frozenset({capacity.MEMORY_CHECK, capacity.QUOTA_CHECK})
"""Checks that compare the size of the load with the nodes."""

ClusterCheck = Callable[[], tuple[CheckFinding, ...]]
EtcdMembers = Mapping[str, MemberCounters | None]
"""The metrics of each member with a metrics URL. None: they could not be read."""


@dataclass(frozen=True, slots=True)
class PreflightRequest:
    """What to check. Without a plan, only checks that apply to any load are run.

    `only` selects checks (empty: all). `config_collector` records the cluster's configuration. With
    `updates_lifeline`, changed routes that work are saved to the lifeline file afterwards.
    """

    inventory: Inventory
    lifeline: Lifeline
    slow_fsync_s: float
    only: frozenset[str] = frozenset()
    suite: Suite | None = None
    plan: Plan | None = None
    config_collector: ConfigCollector | None = None
    updates_lifeline: bool = False
    election_timeout_s: float = ELECTION_TIMEOUT_S
    invocation: Invocation = field(default_factory=Invocation)
    api_servers: ApiServers | None = None
    """The connections of the run that follows, so that it uses the access that was checked."""
    discovery: DiscoverySession = field(default_factory=DiscoverySession)
    name_conflict: CheckFinding | None = None
    """Set if the cluster's name belongs to another cluster. Nothing else is then checked or stored."""
    fitted: FittedSuite | None = None
    """How `suite` was fitted to the cluster, for `stressor preflight`."""
    fit_failures: tuple[CheckFinding, ...] = ()
    """Found while the suite was fitted, and reported with the cluster's findings."""
    readings: ClusterReadings = field(default_factory=ClusterReadings)

    @property
    def record_settings(self) -> SettingsRecorder | None:
        """The callback that records configuration, if any."""
        return None if self.config_collector is None else self.config_collector.record_settings

    @property
    def unused_workers(self) -> frozenset[str]:
        """The workers whose failures are only warnings."""
        return list_unused_workers(self.inventory, self.plan, self.suite)

    def is_selected(self, name: str) -> bool:
        return not self.only or name in self.only

    def get_guard_limits(self) -> tuple[TripLimit, ...]:
        """Return the plan's guard limits, or the defaults."""
        if self.plan is not None:
            return self.plan.limits
        return resolve_trip_limits(TRIP_LIMITS, self.slow_fsync_s)


def load_request(
    phasefile: Path | None,
    options: RunOptions,
    only: frozenset[str],
    echo: Callable[[str], None],
    *,
    will_prepare: bool = False,
    resolve: ResolveOptions = DEFAULT_RESOLVE_OPTIONS,
) -> PreflightRequest:
    """Load the inputs of `stressor preflight` and publish the lifeline file. Raises ConfigError or Refused."""
    _validate_check_names(only)
    source: PlanSource | None
    if phasefile is not None:
        source = load_plan_source(phasefile, options, os.environ, resolve=resolve)
        inventory, timeout_s, notes = source.inventory, source.election_timeout_s, source.notes
    elif options.phases is not None:
        raise ConfigError(("--phases needs a phase file: add PHASEFILE to the command",))
    elif options.has_overrides:
        raise ConfigError(
            ("--for, --stages, --churn, --set and --tolerate-silence need a phase file: add PHASEFILE, such as soak",)
        )
    else:
        flags = {"election_timeout": options.election_timeout_s, "image": options.image}
        source, settings = None, load_settings(os.environ, inventory_flag=options.inventory, flags=flags)
        timeout_s, notes = settings.election_timeout_s, settings.notes
        inventory = exclude_nodes(open_inventory(settings.inventory_path, resolve), options.exclude_nodes)
        inventory = replace(inventory, load_image=settings.image or inventory.load_image)
    # From here on `stressor abort` works for this cluster, whatever preflight finds. Stored routes are replaced only
    # after the checks.
    slow_fsync_s = compute_slow_fsync_s(timeout_s)
    try:
        lifeline = publish_inventory(get_state_dir(os.environ), inventory).lifeline
    except WrongCluster as refusal:
        no_lifeline = Lifeline(inventory.cluster, 0.0, ())
        return PreflightRequest(inventory, no_lifeline, slow_fsync_s, only, name_conflict=refusal.finding)
    if will_prepare:
        refuse_protected(inventory.cluster, inventory.hosts)
    discovery, stored = DiscoverySession(), inventory
    if not only or only & NEEDS_DISCOVERY:
        inventory = discovery.refresh(inventory, get_state_dir(os.environ))
    unavailable: tuple[ExcludedNode, ...] = ()
    if source is None or not source.is_saved_plan:
        unavailable = fetch_unavailable_workers(inventory)
        inventory = exclude_nodes(inventory, options.exclude_nodes, unavailable)
    if phasefile is not None and inventory != stored:
        source = load_plan_source(phasefile, options, os.environ, unavailable_nodes=unavailable, resolve=resolve)
        inventory, notes = source.inventory, source.notes
    suite, plan = (None, None) if source is None or not source.plan.steps else (source.suite, source.plan)
    request = PreflightRequest(
        inventory,
        lifeline,
        slow_fsync_s,
        only,
        suite,
        plan,
        updates_lifeline=True,
        election_timeout_s=timeout_s,
        discovery=discovery,
    )
    if source is not None and _needs_fitting(source, only):
        fitted = fit_to_cluster(source, options, discovery.connect)
        request, notes = _apply_fit(request, fitted), (*notes, *fitted.problems)
    for text in notes:
        echo(f"NOTE  {text}")
    return request


def _validate_check_names(only: frozenset[str]) -> None:
    if unknown_names := sorted(only.difference(ALL_CHECK_NAMES)):
        available = ", ".join(sorted(ALL_CHECK_NAMES))
        raise ConfigError((f"unknown check {', '.join(unknown_names)}; choose from: {available}",))


def _needs_fitting(source: PlanSource, only: frozenset[str]) -> bool:
    """Even a single check must not fail for a phase that a run would leave out."""
    return not only or bool(only & NEEDS_LEVELS) or any(phase.is_optional for phase in source.planned_phases)


def _apply_fit(request: PreflightRequest, fitted: FittedSuite) -> PreflightRequest:
    source = fitted.source
    if source.plan.steps:
        return replace(request, suite=source.suite, plan=source.plan, fitted=fitted, fit_failures=fitted.failures)
    remedy = "deal with the reason of a phase that is not measured"
    failure = Check(SCHEDULING_CHECK).fail(NOTHING_TO_MEASURE, remedy, code=NOTHING_TO_MEASURE_CODE)
    return replace(request, suite=None, plan=None, fitted=fitted, fit_failures=(failure,))


def refit_suite(request: PreflightRequest) -> PreflightRequest:
    """Fit the suite again, because a new image or scratch directory can change which of its phases run."""
    fitted = request.fitted
    if fitted is None or fitted.source.written_suite is None:
        return request
    return _apply_fit(request, fit_to_cluster(fitted.unfitted, fitted.options, request.discovery.connect))


def reload_lifeline(request: PreflightRequest) -> PreflightRequest:
    """Return the request with the current lifeline file, which a drill changes."""
    published = publish_inventory(get_state_dir(os.environ), request.inventory)
    return replace(request, lifeline=published.lifeline)


def collect_result(request: PreflightRequest, echo: Callable[[str], None]) -> PreflightResult:
    """Run the checks, and pass a line for each host to `echo` as it responds."""
    started_s, findings = time.monotonic(), list[CheckFinding]()
    for name, host_findings in run_preflight(request):
        findings += host_findings
        if host_findings:
            echo(format_host_line(name, host_findings, time.monotonic() - started_s))
    return _build_result(request, findings, time.monotonic() - started_s)


def _build_result(request: PreflightRequest, findings: Sequence[CheckFinding], took_s: float) -> PreflightResult:
    hosts, plan = request.inventory.hosts, request.plan
    notes = () if request.fitted is None else request.fitted.notes
    if excluded := request.inventory.excluded_nodes if plan is None else plan.excluded_nodes:
        notes = (describe_excluded_nodes(excluded), *notes)
    return PreflightResult(
        request.inventory.cluster,
        tuple(dict.fromkeys((*(host.name for host in hosts), *(f.host for f in findings if f.host)))),
        tuple(findings),
        took_s,
        request.invocation,
        manual_abort_commands={host.name: tuple(list_manual_abort_commands(host)) for host in hosts},
        recover="" if plan is None else describe_recovery_policy(plan.recover_s, workers_only=plan.workers_only),
        recovers_automatically=plan is not None and plan.recover_s is not None,
        topics=_list_topics(request.suite),
        jump_hosts={host.name: tuple(jump.name for jump in count_hosts_behind_jumps((host,))) for host in hosts},
        is_protected=any(host.protected for host in hosts),
        workers_only=request.inventory.workers_only,
        unmeasured=() if request.fitted is None else request.fitted.source.plan.unmeasured,
        notes=notes,
    )


def _list_topics(suite: Suite | None) -> frozenset[Topic]:
    kinds = set() if suite is None else {phase.kind for phase in suite.phases}
    memory_kinds = frozenset(workload.kind for workload in WORKLOADS if workload.planning.needs_node_memory)
    kinds_by_topic = {Topic.STORAGE: list_storage_kinds(), Topic.MEMORY: memory_kinds}
    return frozenset(topic for topic, topic_kinds in kinds_by_topic.items() if kinds & topic_kinds)


def run_preflight(request: PreflightRequest) -> Iterator[tuple[str, tuple[CheckFinding, ...]]]:
    """Yield each host's name and findings as they arrive, then the cluster's under an empty name.

    They are also kept in `request.readings`, in place of those of an earlier call.
    """
    unused_workers = request.unused_workers
    request.readings.findings.clear()
    for name, findings in _run_checks(request):
        downgraded = downgrade_failures(findings, unused_workers)
        advised = tuple(_advise_exclusion(finding, request.inventory) for finding in downgraded)
        request.readings.findings.extend(advised)
        yield name, advised


def _advise_exclusion(finding: CheckFinding, inventory: Inventory) -> CheckFinding:
    """A Ready worker without SSH is not passed over by itself, because the fault may be on the operator's side."""
    if finding.check != ssh.LOGIN_CHECK or finding.level is not CheckLevel.FAIL:
        return finding
    if not any(host.name == finding.host and is_plain_worker(host) for host in inventory.hosts):
        return finding
    return replace(finding, remedy=f"{finding.remedy}; to go on without this host, add --exclude-node {finding.host}")


def _run_checks(request: PreflightRequest) -> Iterator[tuple[str, tuple[CheckFinding, ...]]]:
    if request.name_conflict is not None:
        yield "", (request.name_conflict,)
        return
    compares_boot_ids = request.is_selected(host_identity.NAME)
    machine = read_local_machine(get_state_dir(os.environ), os.environ)
    if request.config_collector is not None and request.api_servers is not None:
        request.config_collector.query_api_servers(request.api_servers)
    with ThreadPoolExecutor(max_workers=MAX_CONCURRENT_CHECKS, thread_name_prefix="cluster") as pool:
        node_config_check = _build_node_config_check(request, pool.submit(_read_live_kubelets, request))
        certificate_files, endpoints = certificates.CertificateCollector(), api_endpoint.EndpointCollector()
        inspector = HostInspector(
            request.discovery.connect,
            _select_host_checks(request),
            machine,
            request.inventory.disposable,
            request.get_guard_limits(),
            (
                certificate_files,
                endpoints,
                node_config_check,
                capacity.build_memory_check(request.plan),
                *selinux.build_checks(request.plan),
                EtcdMetricsCheck(request.inventory, request.discovery.hosts, 2 * request.slow_fsync_s),
                etcd_flags,
            ),
            explain_failure=LoginCollector(os.environ).explain_failure,
            probe=request.discovery.probes.probe,
            reads_route_boot_ids=compares_boot_ids,
        )
        probes = pool.submit(_probe_api_servers, request)
        cluster_checks = _build_cluster_checks(request, pool.submit(_read_etcd_members, request), probes)
        futures = [pool.submit(check) for name, check in cluster_checks.items() if request.is_selected(name)]
        if request.config_collector is not None:
            futures.append(pool.submit(_record_worker_mounts, request))
        if compares_boot_ids or any(map(request.is_selected, cluster_collector.API_CHECK_NAMES)):
            futures.append(pool.submit(_build_cluster_checker(request).run))
        host_findings = list[CheckFinding]()
        for host, findings in inspector.inspect_hosts(request.inventory.hosts):
            host_findings += findings
            yield host.name, findings
        cluster_findings = tuple(finding for future in futures for finding in future.result())
        cluster_findings += _check_snapshot(request, host_findings)
        cluster_findings += _check_certificates(request, certificate_files, probes.result())
        cluster_findings += _check_api_failure_domains(request, endpoints.addresses)
        cluster_findings += tuple(finding for finding in request.fit_failures if request.is_selected(finding.check))
        verified_uid = None
        if compares_boot_ids and not _list_failed_hosts(checks.PIN_CHECK, cluster_findings):
            identity_findings, verified_uid = _identify_hosts(request, inspector.route_boot_ids)
            cluster_findings = (*cluster_findings, *identity_findings)
        # A route that may lead to another machine must not replace one that leads to the node (I11).
        misidentified = _list_failed_hosts(host_identity.NAME, cluster_findings)
        has_wrong_routes = _is_other_cluster(cluster_findings) or not misidentified <= request.unused_workers
        if request.updates_lifeline and not has_wrong_routes:
            # The run goes on without such a worker, so the other hosts' routes are stored, and its own count as failed.
            failed_logins = set(inspector.failed_logins)
            for name in misidentified:
                failed_logins.update(list_logins(request.inventory.get_host(name)))
            update = update_lifeline(get_state_dir(os.environ), request.inventory, failed_logins)
            if verified_uid is not None:
                store_cluster_uid(get_state_dir(os.environ), request.inventory, verified_uid)
            passed = (stored_routes.LIFELINE_UP_TO_DATE,) if request.is_selected(stored_routes.LIFELINE_CHECK) else ()
            cluster_findings = (*cluster_findings, *(list_findings(update) or passed))
        yield "", cluster_findings


def _build_node_config_check(
    request: PreflightRequest, kubelets: Future[Mapping[str, KubeletConfig]]
) -> NodeConfigCheck:
    return NodeConfigCheck(
        partial(_get_live_kubelet, kubelets),
        request.record_settings,
        _get_image(request),
        request.inventory.workers_only,
        request.readings.node_configs,
        capacity.list_memory_loads(request.plan),
    )


def _build_cluster_checker(request: PreflightRequest) -> ClusterChecker:
    inventory, state_dir = request.inventory, get_state_dir(os.environ)
    return ClusterChecker(
        inventory,
        request.plan,
        request.is_selected,
        request.config_collector,
        read_stored_uid(state_dir, inventory),
        RuntimeInspector(inventory, state_dir, request.config_collector),
        () if request.fitted is None else request.fitted.standby_hosts,
        request.unused_workers,
        request.readings,
    )


def _get_image(request: PreflightRequest) -> str:
    return select_load_image(None, request.inventory) if request.plan is None else request.plan.image


def _identify_hosts(
    request: PreflightRequest, boot_ids: Mapping[str, host_identity.RouteBootIds]
) -> tuple[tuple[CheckFinding, ...], str | None]:
    """Compare the hosts with their nodes. Return the findings and, if all hosts match, the cluster's UID."""
    inventory = request.inventory
    try:
        kube = open_cluster(inventory).copy_with_throttling_allowance()
        findings = host_identity.check_boot_ids(inventory.hosts, boot_ids, kube, unused_workers=request.unused_workers)
        uid = kube.get_cluster_uid(deadline_s=API_DEADLINE_S)
    except (ConfigError, KubeError) as error:
        remedy = THROTTLED_REMEDY if isinstance(error, KubeThrottled) else checks.PIN_REMEDY
        return (Check(host_identity.NAME).fail_unknown(str(error), remedy, code="api-request-failed"),), None
    levels = {finding.level for finding in findings}
    return findings, uid if levels == {CheckLevel.PASS} else None


def _list_failed_hosts(check: str, findings: Iterable[CheckFinding]) -> set[str]:
    """A failure of the whole cluster has the host ""."""
    return {finding.host for finding in findings if finding.check == check and finding.level is CheckLevel.FAIL}


def _is_other_cluster(findings: Iterable[CheckFinding]) -> bool:
    """Return whether the inventory points at another cluster of the same name. Its routes must not be stored."""
    return any(f.check == checks.PIN_CHECK and f.level is CheckLevel.FAIL and not f.unknown for f in findings)


def _select_host_checks(request: PreflightRequest) -> frozenset[str]:
    """`--only bystanders` includes the host check that verifies `stressor_etcd_none`."""
    if checks.BYSTANDERS_CHECK in request.only and request.inventory.list_hosts_with_role(Role.BYSTANDER):
        return request.only | {etcd_metrics.NAME}
    return request.only


def _read_live_kubelets(request: PreflightRequest) -> Mapping[str, KubeletConfig]:
    """Read live kubelet configurations. If that fails, the check uses the files on the hosts."""
    if not request.is_selected(audit.NODE_CONFIG_CHECK):
        return {}
    try:
        kube = open_cluster(request.inventory)
        return fetch_kubelet_configs(kube, request.inventory, API_DEADLINE_S, request.record_settings)
    except ConfigError, KubeError:
        return {}


def _get_live_kubelet(kubelets: Future[Mapping[str, KubeletConfig]], host: str) -> KubeletConfig | None:
    """Return the host's live kubelet configuration, without waiting long for a hung API."""
    try:
        return kubelets.result(2 * API_DEADLINE_S).get(host)
    except TimeoutError:
        return None


ACCEPTABLE_CHECKS = (
    free_disk.NAME,
    routes.ORCHESTRATOR_CHECK,
    etcd_snapshot.NAME,
    etcd.DB_SIZE_CHECK,
    capacity.JOURNAL_CHECK,
    etcd.PROBE_RATE_CHECK,
    credentials.NAME,
    cold_abort.AGENT_CHECK,
    workers_only.NAME,
    health_checks.NAME,
    # Its dry runs use a substitute namespace. The run repeats them in its own, and no option skips that.
    admission.ADMISSION_CHECK,
)
"""Checks whose failure can be accepted with a reason. Abort and guards depend on all the others."""


def parse_accept_options(options: Sequence[str]) -> Mapping[str, str]:
    """Parse `--accept CHECK=REASON` options. Raises ConfigError."""
    reasons = dict(option.partition("=")[::2] for option in options)
    for name, reason in reasons.items():
        if name not in ACCEPTABLE_CHECKS:
            choices = ", ".join(ACCEPTABLE_CHECKS)
            raise ConfigError((f"--accept {name}: this check cannot be accepted; choose from: {choices}",))
        if not reason.strip():
            raise ConfigError((f"--accept {name}: give a reason: --accept '{name}=REASON'",))
    return reasons


def require_preflight(
    request: PreflightRequest, reasons: Mapping[str, str], echo: Callable[[str], None]
) -> tuple[AcceptedFailure, ...]:
    """Run preflight, print a summary, and return the accepted failures for the report.

    Raises Refused if any failure was not accepted.
    """
    findings = [finding for _, host_findings in run_preflight(request) for finding in host_findings]
    echo(render_run_notice(_build_result(request, findings, 0.0)))
    failed = sort_by_host((f for f in findings if f.level is CheckLevel.FAIL), ())
    unaccepted = [finding for finding in failed if finding.check not in reasons]
    if unaccepted:
        result = _build_result(request, unaccepted, 0.0)
        problem, next_step = render_refusal(result), result.next_step
        message = "\n".join((problem, *format_next_step(next_step)))
        fields: dict[str, object] = {"problem": problem, "next_command": next_step.command}
        phases = list_refused_phases(unaccepted, request.suite)
        raise FixableRefusal(message, (), code="preflight-failed", phases=phases, fields=fields)
    accepted = []
    for finding in failed:
        reason = reasons[finding.check]
        note = f"{finding.host or 'cluster'}: {finding.check}: {finding.text}; accepted: {reason}"
        accepted.append(AcceptedFailure(finding.check, reason, note))
    return tuple(accepted)


def _build_cluster_checks(
    request: PreflightRequest, members: Future[EtcdMembers], probes: Future[tuple[ReadyzResult, ...]]
) -> Mapping[str, ClusterCheck]:
    inventory, state = request.inventory, get_state_dir(os.environ)
    remote = [host for host in inventory.hosts if host.transport is not Transport.LOCAL]
    unused_workers = request.unused_workers
    used = [host for host in remote if host.name not in unused_workers]
    logins, is_nightly = LoginCollector(os.environ), cold_abort.NIGHTLY_VARIABLE in os.environ
    return {
        routes.ROUTES_CHECK: lambda: _check_routes(request, logins),
        cold_abort.NAME: lambda: cold_abort.describe_dependencies(
            [v for h in remote for v in logins.read_validities(h)]
        ),
        cold_abort.AGENT_CHECK: lambda: cold_abort.check_agent_use(used, is_nightly=is_nightly),
        routes.ORCHESTRATOR_CHECK: lambda: _check_orchestrator(inventory),
        capacity.JOURNAL_CHECK: lambda: capacity.check_journal_space(request.plan, read_free_bytes(state)),
        guard.DRILL_CHECK: lambda: _check_drills(request),
        checks.BYSTANDERS_CHECK: lambda: checks.check_bystanders(inventory, required=has_soak_phase(request.suite)),
        workers_only.NAME: lambda: workers_only.check_unwatched_etcd(inventory, request.suite),
        storage.ISOLATION_CHECK: lambda: _check_storage(request),
        etcd.BASELINE_CHECK: lambda: _check_baseline(request),
        etcd.PROBE_RATE_CHECK: lambda: _check_probe_rate(request),
        etcd.DB_SIZE_CHECK: lambda: _check_db_sizes(request, members.result()),
        storage.FAILURE_DOMAIN_CHECK: lambda: _check_quorum(request, members.result()),
        etcd_access.ETCDCTL_CHECK: lambda: etcd_access.check_etcd_access(request.plan, inventory),
        api_checks.API_CHECK: lambda: api_checks.check_api_servers(probes.result()),
        credentials.NAME: lambda: _check_api_credentials(request),
        profile_access.NAME: lambda: profile_access.check_profiles(request.plan, inventory, request.api_servers),
        health_checks.NAME: lambda: health_checks.check_services(inventory.health_checks, os.environ),
    }


def _check_api_credentials(request: PreflightRequest) -> tuple[CheckFinding, ...]:
    try:
        kubeconfig = load_inventory_kubeconfig(request.inventory)
    except ConfigError as error:
        remedy = "check stressor_kubeconfig and stressor_context"
        return (Check(credentials.NAME).warn_unknown(str(error), remedy, code="kubeconfig-unusable"),)
    return check_api_credentials(kubeconfig, 0.0 if request.plan is None else request.plan.deadline_s)


def _check_routes(request: PreflightRequest, logins: LoginCollector) -> tuple[CheckFinding, ...]:
    """Check that SSH routes stay valid for a day after the load ends or, without a plan, from now."""
    hosts = [h for h in request.inventory.hosts if h.transport is not Transport.LOCAL]
    load_s = 0.0 if request.plan is None else request.plan.deadline_s
    now_unix_s = time.time()
    findings = [
        finding
        for host in hosts
        for finding in routes.check_route_validity(
            host.name,
            logins.read_validities(host),
            worst_case_end_unix_s=now_unix_s + load_s,
            now_unix_s=now_unix_s,
            plan=request.plan,
        )
    ]
    return (*routes.check_shared_dependencies(hosts), *findings)


def _check_orchestrator(inventory: Inventory) -> tuple[CheckFinding, ...]:
    machine = read_local_machine(get_state_dir(os.environ), os.environ)
    return (*routes.check_local_machine(machine), *routes.check_jump_hosts(inventory.hosts))


def _check_drills(request: PreflightRequest) -> tuple[CheckFinding, ...]:
    current = tuple(
        guard.CurrentAccess(host.name, compute_access_digest(host), list_expected_backstops(host))
        for host in request.inventory.hosts
    )
    last_drills = tuple(
        guard.LastDrill(
            record.host,
            record.at_unix_s,
            record.mechanisms,
            record.access,
            tuple(guard.DrilledBackstop(r.mechanism, r.at_unix_s, r.access) for r in record.verified),
        )
        for record in request.lifeline.drills
    )
    now_unix_s = time.time()
    backstops = guard.check_backstop_drills(current, last_drills, now_unix_s=now_unix_s)
    return (*guard.check_drills(current, last_drills, now_unix_s=now_unix_s), *backstops)


def _check_storage(request: PreflightRequest) -> tuple[CheckFinding, ...]:
    suite, inventory = request.suite, request.inventory
    load = list_possible_load_locations(inventory) if suite is None else list_load_locations(suite)
    needed = suite is not None and bool(load)
    result = query_storage_isolation(load, inventory, None, request.discovery.connect)
    pairs = list(result.pairs)
    if suite is None:
        # Ordinary pods run on workers. A control-plane node's own disk says nothing about the storage that they use.
        workers = {host.name for host in inventory.list_hosts_with_role(Role.WORKER)} - request.unused_workers
        pairs = [pair for pair in pairs if pair.load_host in workers]
    request.readings.storage_pairs += pairs
    return storage.check_storage_isolation(result.pairs, inventory, needed=needed, unknown_reason=None)


def _record_worker_mounts(request: PreflightRequest) -> tuple[CheckFinding, ...]:
    """This is only for the run's record. Storage load has its own check, which may refuse it."""
    connect = request.discovery.connect
    request.readings.mount_pairs = compare_worker_mounts(request.inventory, request.unused_workers, connect)
    return ()


def _sample_idle_etcd(request: PreflightRequest) -> Mapping[str, etcd.SampleWindows]:
    """Sample every etcd with a metrics URL, including bystanders."""
    members = [host for host in request.inventory.hosts if host.etcd_metrics_url]
    sampler = BaselineSampler(request.slow_fsync_s)
    slow_above_s = {host.name: resolve_slow_fsync_s(host, request.slow_fsync_s) for host in members}
    scrapes = {host.name: build_etcd_scraper(host, request.discovery.connect) for host in members}
    return sampler.read(scrapes, slow_above_s)


def _check_probe_rate(request: PreflightRequest) -> tuple[CheckFinding, ...]:
    rates = capacity.get_probe_rates_per_s(request.plan)
    members = _sample_idle_etcd(request) if rates else {}
    return etcd.check_probe_rate(rates, members, disposable=request.inventory.disposable)


def _check_baseline(request: PreflightRequest) -> tuple[CheckFinding, ...]:
    samples = _sample_idle_etcd(request)
    findings = (f for name, windows in samples.items() for f in etcd.check_etcd_baseline(name, windows))
    if request.inventory.workers_only:
        return (Check(etcd.BASELINE_CHECK).skip(ETCD_NOT_WATCHED), *findings)
    reason = "no host has an etcd_metrics_url"
    remedy = "set etcd_metrics_url: http://127.0.0.1:2381/metrics"
    return tuple(findings) or (
        Check(etcd.BASELINE_CHECK).fail_unknown(reason, remedy, code="etcd-metrics-url-missing"),
    )


def _read_etcd_members(request: PreflightRequest) -> EtcdMembers:
    """Scrape all members once, concurrently, for the two checks that need it."""
    if not request.is_selected(etcd.DB_SIZE_CHECK) and not request.is_selected(storage.FAILURE_DOMAIN_CHECK):
        return {}
    members = [host for host in list_etcd_hosts(request.inventory.hosts) if host.etcd_metrics_url]
    return run_on_hosts(lambda host: _read_etcd_member(host, request), members, MAX_CONCURRENT_CHECKS)


def _read_etcd_member(host: Host, request: PreflightRequest) -> MemberCounters | None:
    try:
        metrics = build_etcd_scraper(host, request.discovery.connect)(API_DEADLINE_S)
    except RemoteError:
        return None
    if request.record_settings is not None:
        request.record_settings(ConfigTopic.ETCD, host.name, config_snapshot.parse_etcd_settings(metrics))
    return probes_api.parse_counters(metrics, at_s=0.0)


def _check_db_sizes(request: PreflightRequest, members: EtcdMembers) -> tuple[CheckFinding, ...]:
    if not members:
        reason = ETCD_NOT_WATCHED if request.inventory.workers_only else "no host has an etcd_metrics_url"
        return (Check(etcd.DB_SIZE_CHECK).skip(reason),)
    return tuple(etcd.check_etcd_db_size(name, get_db_usage(counters)) for name, counters in members.items())


def _check_quorum(request: PreflightRequest, members: EtcdMembers) -> tuple[CheckFinding, ...]:
    """A host counts as a voter unless it is known to run a learner, or no etcd at all (I11)."""
    if request.inventory.workers_only:
        return ()
    voters, unread = [], []
    for host in list_etcd_hosts(request.inventory.hosts):
        counters, discovered = members.get(host.name), request.discovery.hosts.get(host.name)
        is_learner = None if counters is None else counters.is_learner
        is_absent = host.no_etcd_reason or (discovered is not None and discovered.etcd is EtcdStatus.ABSENT)
        if is_learner or (is_absent and not host.etcd_metrics_url):
            continue
        voters.append(host)
        if is_learner is None:
            unread.append(host.name)
    finding = storage.check_hypervisors(voters, unread)
    request.readings.etcd_voters, request.readings.quorum = tuple(host.name for host in voters), finding
    return (finding,)


def _check_snapshot(request: PreflightRequest, host_findings: Iterable[CheckFinding]) -> tuple[CheckFinding, ...]:
    """Require a snapshot for storage load, which can endanger etcd's data, unless the cluster is disposable."""
    if not request.is_selected(etcd_snapshot.NAME):
        return ()
    suite, inventory = request.suite, request.inventory
    if inventory.workers_only:
        return (Check(etcd_snapshot.NAME).skip(ETCD_NOT_WATCHED),)
    writes = suite is not None and touches_storage(suite, list_storage_kinds())
    needed = writes and not inventory.disposable
    taken_unix_s = find_latest_snapshot_time(get_snapshot_dir(get_state_dir(os.environ), inventory.cluster))
    return etcd_snapshot.check_cluster_snapshot(host_findings, taken_unix_s, time.time(), needed=needed)


def _probe_api_servers(request: PreflightRequest) -> tuple[ReadyzResult, ...]:
    """Probe each server once, for the two checks that need it."""
    if not request.is_selected(api_checks.API_CHECK) and not request.is_selected(certificates.NAME):
        return ()
    if request.api_servers is not None:
        return request.api_servers.probe_all()
    with closing(ApiServers(request.inventory, connect=request.discovery.connect)) as servers:
        return servers.probe_all()


def _check_certificates(
    request: PreflightRequest, collector: certificates.CertificateCollector, probes: Sequence[ReadyzResult]
) -> tuple[CheckFinding, ...]:
    if not request.is_selected(certificates.NAME):
        return ()
    if request.inventory.workers_only:
        return (Check(certificates.NAME).skip("the provider renews the control plane's certificates"),)
    return certificates.check_certificates(collector, probes, time.time())


def _check_api_failure_domains(request: PreflightRequest, endpoints: Mapping[str, str]) -> tuple[CheckFinding, ...]:
    if not request.is_selected(storage.FAILURE_DOMAIN_CHECK):
        return ()
    readings = request.readings
    return api_endpoint.check_api_failure_domains(request.inventory, readings.nodes, endpoints, readings.etcd_voters)
