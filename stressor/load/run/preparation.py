"""Prepare a run: load the suite, run preflight, verify the cluster and build the plan. No load is started."""

import os
import secrets
from collections.abc import Mapping
from dataclasses import dataclass, replace
from pathlib import Path

from stressor.access.kube.client import connect_cluster as connect_kube
from stressor.access.kube.kubeconfig import build_login
from stressor.access.kube.model import Kube, NodeFacts
from stressor.access.kube.nodes import map_node_boot_ids
from stressor.access.state.lifeline import Lifeline, check_file_permissions, get_lifeline_path, get_state_dir
from stressor.access.state.lookup import find_journal
from stressor.access.state.protection import refuse_protected
from stressor.base.common.log import Logger
from stressor.base.common.phase_change import PhaseChange
from stressor.base.common.process import print_stderr
from stressor.base.common.run_options import RunOptions
from stressor.base.common.text import format_name_list, format_row, qualify_command
from stressor.base.common.workers_only import ETCD_NOT_WATCHED
from stressor.base.errors import ConfigError, Refused
from stressor.base.model.hosts import ExcludedNode, Inventory
from stressor.base.model.plans import AcceptedFailure, Plan, Suite
from stressor.engine.controller.dependencies import ResumedRun
from stressor.engine.controller.election_timeout import compute_slow_fsync_s
from stressor.engine.journal.reader import read_journal
from stressor.engine.signals.health_reader import HealthReader, build_health_reader
from stressor.load.plan.advised_options import FixableRefusal, render_advised_command
from stressor.load.plan.level_service import refuse_unresolved_levels
from stressor.load.plan.level_summary import render_level_rows
from stressor.load.plan.need import has_need_phase
from stressor.load.plan.obstacles import find_missing_ceiling
from stressor.load.plan.overview import describe_total, render_phase_table, render_risks, render_unmeasured
from stressor.load.plan.part_rows import render_stages
from stressor.load.plan.plan_file import is_plan_file
from stressor.load.plan.render import describe_deferred_phases, describe_recovery_policy, describe_soak_levels
from stressor.load.plan.resume import resume_run, resume_soak
from stressor.load.plan.service import (
    PlanSource,
    build_plan_options,
    enforce_max_duration,
    list_storage_kinds,
    load_plan_source,
    make_plan,
    refuse_cluster_drift,
    refuse_unmet_requirements,
)
from stressor.load.plan.soak_runs import inherit_options, list_inherited_exclusions
from stressor.load.plan.usual_duration import add_follow_up_time
from stressor.load.plan.verdict_warnings import list_verdict_warnings, list_warning_changes
from stressor.load.plan.workers_only import UNWATCHED_ETCD_CHECK
from stressor.load.preflight import assess, cluster_collector, health_checks
from stressor.load.preflight.checks.etcd import DB_SIZE_CHECK
from stressor.load.preflight.cluster_collector import IsolationResult
from stressor.load.preflight.cluster_facts import build_cluster_facts
from stressor.load.preflight.etcd_access import require_etcdctls, require_gateways
from stressor.load.preflight.fit_service import fetch_unavailable_workers
from stressor.load.preflight.host_discovery import DiscoverySession
from stressor.load.preflight.next_step import Invocation
from stressor.load.preflight.readings import ClusterReadings
from stressor.load.preflight.service import (
    ALL_CHECK_NAMES,
    CHECKED_BY_RUN,
    PreflightRequest,
    parse_accept_options,
)
from stressor.load.run import follow_up
from stressor.load.run.context import RunContext
from stressor.load.run.factory import ApiConnection, RunRequest
from stressor.load.run.fitted_suite import fit_suite, require_runnable_plan
from stressor.load.run.progress import NonBlockingStream
from stressor.load.run.refusal import list_phases_with_unmet_requirements, record_other_phases
from stressor.load.run.soak_resume import (
    StoppedSoak,
    build_soak_inputs,
    clean_up_stopped_runs,
    find_stopped_soak,
)
from stressor.measure.probe import planning
from stressor.measure.report.model import Requirements
from stressor.measure.report.runs import read_requirements
from stressor.measure.workloads.network import collector as network_collector
from stressor.safety.cluster.api_servers import ApiServers
from stressor.safety.cluster.config_collector import ConfigCollector
from stressor.safety.cluster.connect import fetch_hostname_labels, load_inventory_kubeconfig
from stressor.safety.cluster.identity import verify_cluster_identity
from stressor.safety.cluster.lifeline_update import publish_inventory
from stressor.safety.cluster.lock import verify_hosts_unlocked
from stressor.safety.cluster.pull_secret import load_pull_secret, override_pull_secret
from stressor.safety.cluster.reservation import derive_follow_up_name
from stressor.safety.storage import isolation

API_DEADLINE_S, ACCESS_REVIEW_DEADLINE_S = 10.0, 5.0
_PREFLIGHT_CHECKS = frozenset(ALL_CHECK_NAMES) - CHECKED_BY_RUN


@dataclass(frozen=True, slots=True)
class _LoadedSuite:
    """The phases that remain to be run. Unlike that of `source`, `inventory` has --pull-secret applied."""

    source: PlanSource
    inventory: Inventory
    plan_options: RunOptions
    soak: StoppedSoak | None
    resumed_from: ResumedRun | None
    inherited_exclusions: tuple[ExcludedNode, ...] = ()


@dataclass(frozen=True, slots=True)
class _PassedPreflight:
    """What the run takes over from preflight. `source` is fitted to the cluster."""

    source: PlanSource
    request: PreflightRequest
    config_collector: ConfigCollector
    api_servers: ApiServers
    accepted_failures: tuple[AcceptedFailure, ...]
    storage: IsolationResult


@dataclass(frozen=True, slots=True)
class _VerifiedCluster:
    """`api` is for the run, and `kube` for the requests before it. `hostnames` has each host's hostname label."""

    api: ApiConnection
    kube: Kube
    hostnames: Mapping[str, str]
    nodes: tuple[NodeFacts, ...]
    uid: str


def prepare_request(context: RunContext, screen: NonBlockingStream, log: Logger) -> tuple[RunRequest, PlanSource]:
    """Load, check and plan, without starting anything. Raises ConfigError, Refused or LockHeld."""
    reasons = parse_accept_options(context.options.accept)
    loaded = _load_suite(context, log)
    requirements = _choose_requirements(context, loaded)
    lifeline = _prepare_cluster(loaded.inventory, loaded.soak, log)
    discovery = DiscoverySession()
    loaded = _reload_if_hosts_changed(context, loaded, discovery)
    loaded, dropped_checks = _drop_health_checks_if_accepted(loaded, reasons)
    # A follow-up is part of a run that has given this answer already.
    answers_early = requirements is not None and not context.follows
    fsyncs = assess.start_fsync_watch(loaded.inventory, discovery.connect) if answers_early else None
    preflight = _run_preflight(context, loaded, lifeline, discovery, reasons, log)
    loaded = replace(loaded, source=preflight.source)
    cluster = _verify_cluster(loaded, preflight.api_servers, log)
    plan = _build_plan(context, loaded, preflight, cluster.kube, reasons).add_accepted_failures(dropped_checks)
    request = _build_request(context, loaded, preflight, cluster, plan, screen)
    log.info("plan built", run=plan.run, steps=len(plan.steps), image=plan.image, deadline_s=plan.deadline_s)
    print_plan(plan, loaded.source, loaded.resumed_from, preflight.request.invocation)
    request = _add_cluster_facts(request, cluster, preflight)
    if fsyncs is not None and requirements is not None and request.cluster_facts is not None:
        assessment = assess.assess_facts(
            loaded.inventory, request.cluster_facts, fsyncs.result(), requirements, context.options
        )
        print_stderr("\n".join(assess.render_early_answer(assessment)))
    request = _add_continuation(request, loaded.source)
    return replace(request, requirements=requirements), loaded.source


def _load_suite(context: RunContext, log: Logger) -> _LoadedSuite:
    soak = find_stopped_soak(context.options.resume)
    plan_options = context.options
    inherited_exclusions: tuple[ExcludedNode, ...] = ()
    if soak is not None and not is_plan_file(context.phasefile):
        plan_options = inherit_options(plan_options, soak.latest.inputs)
        inherited_exclusions = list_inherited_exclusions(soak.latest.inputs)
    requirements = context.requirements
    if requirements is None and context.options.resume is not None:
        path = find_journal(context.options.resume) if soak is None else soak.latest.path
        requirements = read_requirements(read_journal(path))
    state_dir = get_state_dir(os.environ)
    source = load_plan_source(
        context.phasefile,
        plan_options,
        os.environ,
        lambda inventory: _warn_about_lifeline_mode(get_lifeline_path(state_dir, inventory.cluster)),
        unavailable_nodes=inherited_exclusions,
        requirements=requirements,
    )
    source, resumed_from = _select_remaining_phases(
        context, replace(source, requirements=requirements or source.requirements), soak
    )
    inventory, suite = override_pull_secret(source.inventory, context.options.pull_secret), source.suite
    log.info("suite loaded", suite=suite.name, cluster=inventory.cluster, phases=[phase.name for phase in suite.phases])
    return _LoadedSuite(source, inventory, plan_options, soak, resumed_from, inherited_exclusions)


def _warn_about_lifeline_mode(path: Path) -> None:
    """Warn before the run rewrites the file and resets its mode: entries that others added may be kept."""
    warning = check_file_permissions(path)
    if warning is not None:
        print_stderr(f"WARNING  {path} {warning}")


def _select_remaining_phases(
    context: RunContext, source: PlanSource, soak: StoppedSoak | None
) -> tuple[PlanSource, ResumedRun | None]:
    """Apply --resume, then raise Refused if the plan can exceed --max-duration."""
    resume = context.options.resume if soak is None else str(soak.latest.path)
    if resume is not None and source.suite.follow_up:
        resume = follow_up.select_run_to_resume(resume, source)
    source, resumed_from = resume_run(resume, source) if soak is None else resume_soak(soak.latest, source)
    enforce_max_duration(source)
    follow_up.enforce_chain_duration(source)
    return source, resumed_from


def _choose_requirements(context: RunContext, loaded: _LoadedSuite) -> Requirements | None:
    """Return those of the option, else those of the resumed run, else the suite's. None: the run is not assessed."""
    requirements = loaded.source.requirements
    if context.follows and context.options.resume is None:
        # The rerun of `stressor nightly` repeats a few phases, which cannot say whether the cluster is ready.
        return None
    if requirements is None:
        return Requirements() if has_need_phase(loaded.source.suite) else None
    declared = [check.name for check in loaded.inventory.health_checks]
    if missing := [name for name in requirements.health_checks if name not in declared]:
        problem = f"the requirements name health checks that the inventory lacks: {', '.join(missing)}"
        raise ConfigError((f"{problem}. Add them to stressor_health_checks, or remove the requirement.",))
    return requirements


def _prepare_cluster(inventory: Inventory, soak: StoppedSoak | None, log: Logger) -> Lifeline:
    """Store the abort routes, refuse a protected cluster, and clean up after the stopped parts of a soak."""
    # From now on `stressor abort` works on this machine, even against another operator's run.
    lifeline = publish_inventory(get_state_dir(os.environ), inventory).lifeline
    refuse_protected(inventory.cluster, inventory.hosts)
    if soak is not None:
        clean_up_stopped_runs(soak, inventory, log)
    return lifeline


def _reload_if_hosts_changed(context: RunContext, loaded: _LoadedSuite, discovery: DiscoverySession) -> _LoadedSuite:
    """Discover the hosts and read the nodes' state. If anything is new, plan the suite again with it."""
    soak = loaded.soak
    discovered = discovery.refresh(loaded.inventory, get_state_dir(os.environ))
    # A saved plan and a soak that has begun keep their nodes. If one of those is unavailable, preflight refuses it.
    has_fixed_nodes = loaded.source.is_saved_plan or (soak is not None and bool(soak.latest.inputs.phases))
    unavailable = () if has_fixed_nodes else fetch_unavailable_workers(discovered)
    # A follow-up is reserved only on the hosts that the run before it chose, and is refused on any other (I3).
    unavailable += context.previously_excluded
    if discovered == loaded.inventory and not unavailable:
        return loaded
    unavailable_nodes = (*loaded.inherited_exclusions, *unavailable)
    source = load_plan_source(
        context.phasefile,
        loaded.plan_options,
        os.environ,
        unavailable_nodes=unavailable_nodes,
        requirements=loaded.source.requirements,
    )
    source, resumed_from = _select_remaining_phases(context, source, soak)
    inventory = override_pull_secret(source.inventory, context.options.pull_secret)
    return replace(loaded, source=source, inventory=inventory, resumed_from=resumed_from)


def _drop_health_checks_if_accepted(
    loaded: _LoadedSuite, reasons: Mapping[str, str]
) -> tuple[_LoadedSuite, tuple[AcceptedFailure, ...]]:
    """The report says that the services were not watched, whether or not they would have answered (I12)."""
    reason = reasons.get(health_checks.NAME)
    if reason is None or not loaded.inventory.health_checks:
        return loaded, ()
    names = ", ".join(check.name for check in loaded.inventory.health_checks)
    note = f"cluster: {health_checks.NAME}: {names} not watched; accepted: {reason}"
    inventory = replace(loaded.inventory, health_checks=())
    return replace(loaded, inventory=inventory), (AcceptedFailure(health_checks.NAME, reason, note),)


def _run_preflight(
    context: RunContext,
    loaded: _LoadedSuite,
    lifeline: Lifeline,
    discovery: DiscoverySession,
    reasons: Mapping[str, str],
    log: Logger,
) -> _PassedPreflight:
    """Fit the suite to the cluster, then check the hosts' locks, the hosts, the cluster and the storage."""
    readings = ClusterReadings()
    fitted = fit_suite(loaded.source, context.options, discovery, readings)
    source, inventory = fitted.source, loaded.inventory
    verify_hosts_unlocked(inventory.hosts, discovery.connect)
    config_collector, api_servers = ConfigCollector(), ApiServers(inventory)
    request = PreflightRequest(
        inventory,
        lifeline,
        compute_slow_fsync_s(source.election_timeout_s),
        _PREFLIGHT_CHECKS,
        source.suite,
        source.plan,
        config_collector,
        updates_lifeline=True,
        invocation=context.invocation,
        api_servers=api_servers,
        discovery=discovery,
        fit_failures=fitted.failures,
        readings=readings,
    )
    with record_other_phases(source):
        accepted_failures = require_runnable_plan(request, reasons, log)
        refuse_unresolved_levels(source, fitted.problems)
        storage = check_storage_isolation(source.suite, inventory, context.options.accept_unknown_storage)
    readings.storage_pairs += storage.pairs
    return _PassedPreflight(source, request, config_collector, api_servers, accepted_failures, storage)


def _verify_cluster(loaded: _LoadedSuite, api_servers: ApiServers, log: Logger) -> _VerifiedCluster:
    """Connect to the API, and refuse a cluster that does not fit the plan or the inventory."""
    inventory = loaded.inventory
    kubeconfig = load_inventory_kubeconfig(inventory)
    run_kube = connect_kube(build_login(kubeconfig), inventory.object_metadata)
    # Only the requests before the run get more time. The controller's limits assume the usual deadlines.
    kube = run_kube.copy_with_throttling_allowance()
    refuse_cluster_drift(loaded.source, kube, API_DEADLINE_S)
    hostnames, nodes = _check_load_nodes(loaded.source.suite, inventory, kube)
    uid = verify_cluster_identity(get_state_dir(os.environ), inventory, kube)
    log.info("cluster verified", context=kubeconfig.context.name, nodes=len(nodes))
    api = ApiConnection(run_kube, api_servers, os.pathsep.join(kubeconfig.paths), kubeconfig.context.name)
    return _VerifiedCluster(api, kube, hostnames, nodes, uid)


def _check_load_nodes(suite: Suite, inventory: Inventory, kube: Kube) -> tuple[dict[str, str], tuple[NodeFacts, ...]]:
    """Refuse load hosts that are not Ready nodes. Return each host's hostname label, and all nodes."""
    names = fetch_hostname_labels(inventory, kube, API_DEADLINE_S)
    load_hosts = {node for phase in suite.phases for node in phase.nodes}
    missing = sorted(load_hosts - names.keys())
    if missing:
        raise Refused(
            f"REFUSED: not nodes of the cluster: {', '.join(missing)}. Check the inventory.", code="node-not-found"
        )
    nodes = kube.list_nodes(deadline_s=API_DEADLINE_S)
    ready = {node.hostname: node.ready for node in nodes}
    unready = sorted(node for node in load_hosts if ready.get(names[node]) is not True)
    if unready:
        raise Refused(f"REFUSED: not ready: {', '.join(unready)}", code="node-not-ready")
    return names, nodes


def _build_plan(
    context: RunContext, loaded: _LoadedSuite, preflight: _PassedPreflight, kube: Kube, reasons: Mapping[str, str]
) -> Plan:
    """Build the plan that will run, with its name, preflight's results and the probe that the cluster allows."""
    source = loaded.source
    plan = make_plan(
        source.suite,
        loaded.inventory,
        run=derive_follow_up_name(context.follows) if context.follows else _generate_run_name(),
        image=source.image,
        election_timeout_s=source.election_timeout_s,
        storage_notes=preflight.storage.decision.notes,
        usable=source.inputs.usable,
    )
    isolation_proofs = isolation.collect_isolation_proofs(preflight.storage.pairs)
    plan = replace(plan, storage_apart=isolation_proofs, storage_overrides=preflight.storage.decision.overrides)
    plan = plan.add_accepted_failures(preflight.accepted_failures)
    return adapt_probe(add_follow_up_time(plan, source), loaded.inventory, kube, reasons)


def _generate_run_name() -> str:
    """Return a random name that is short enough to type on a phone."""
    return f"r{secrets.token_hex(3)}"


def _build_request(
    context: RunContext,
    loaded: _LoadedSuite,
    preflight: _PassedPreflight,
    cluster: _VerifiedCluster,
    plan: Plan,
    screen: NonBlockingStream,
) -> RunRequest:
    """Raises Refused if the inventory lacks something that the plan needs, such as access to etcd."""
    source, inventory = loaded.source, loaded.inventory
    with record_other_phases(source):
        refuse_unmet_requirements(plan, inventory, list_phases_with_unmet_requirements(source))
        etcdctls = require_etcdctls(plan, inventory)
        gateways = require_gateways(plan, inventory)
    soak_inputs = build_soak_inputs(
        source, plan.run, loaded.plan_options.phases, cluster.kube, loaded.soak, loaded.resumed_from
    )
    return RunRequest(
        plan,
        inventory,
        cluster.api,
        cluster.hostnames,
        preflight.request.slow_fsync_s,
        context.options.reason,
        screen,
        context.options.debug_hang_after,
        etcdctls=etcdctls,
        gateways=gateways,
        resumed_from=loaded.resumed_from,
        soak_inputs=soak_inputs,
        notifier=context.notifier,
        verbose=context.options.is_verbose,
        health_readers=_build_health_readers(inventory),
    )


def _build_health_readers(inventory: Inventory) -> tuple[HealthReader, ...]:
    """Raises ConfigError if a file has changed since preflight read it."""
    readers = []
    for check in inventory.health_checks:
        try:
            readers.append(build_health_reader(check, os.environ))
        except ValueError as error:
            raise ConfigError((f"health check {check.name}: {error}",)) from error
    return tuple(readers)


def _add_cluster_facts(request: RunRequest, cluster: _VerifiedCluster, preflight: _PassedPreflight) -> RunRequest:
    """Add what the journal, the guards and the Jobs need from the cluster."""
    plan, inventory, nodes = request.plan, request.inventory, cluster.nodes
    snapshot = preflight.config_collector.close(inventory, nodes)
    return replace(
        request,
        hypervisors=network_collector.query_hypervisors(plan, inventory.hosts, print_stderr),
        versions={node.name: node.versions for node in nodes},
        config_snapshot=snapshot,
        cluster_facts=build_cluster_facts(preflight.request.readings, inventory, cluster.uid, nodes, snapshot),
        taints={node.hostname: node.taints for node in nodes},
        boot_ids=map_node_boot_ids(inventory.hosts, nodes),
        pull_secret=load_pull_secret(inventory, plan.image, cluster.kube),
    )


def _add_continuation(request: RunRequest, source: PlanSource) -> RunRequest:
    """Add what a later run needs to continue this one: the follow-up's reservation, and a saved plan's arguments."""
    return replace(
        request,
        reservation=follow_up.plan_reservation(request.plan.run, source),
        saved_plan_args=build_plan_options(source).list_arguments("plan") if source.is_saved_plan else (),
    )


def print_plan(plan: Plan, source: PlanSource, resumed_from: ResumedRun | None, invocation: Invocation) -> None:
    print_stderr(f"RUN {plan.run}  suite {plan.suite}  cluster {plan.cluster}")
    if resumed_from is not None:
        print_stderr(f"  continues run {resumed_from.run}")
        for skip in resumed_from.skipped:
            print_stderr(f"  skipped: phase {skip.phase}: {skip.reason}")
    level_rows = (*render_stages(plan), *render_level_rows(source.planned_phases, source.inputs.usable))
    print_stderr("\n".join((*render_phase_table(plan), *level_rows, *render_risks(plan, source.inventory))))
    for line in render_unmeasured(plan.unmeasured):
        print_stderr(line)
    for text in (*describe_soak_levels(plan), *describe_deferred_phases(plan, has_follow_up=source.has_follow_up)):
        _print_row("NOTE", text)
    for text in list_verdict_warnings(source.planned_phases, source.inputs.usable, plan):
        _print_row("WARN", text)
    if command := invocation.format_changed(list_warning_changes(source.planned_phases, source.inputs.usable, plan)):
        print_stderr("\n".join(render_advised_command(command)))
    _print_row("guarded", format_name_list(plan.guarded))
    if plan.workers_only:
        _print_row("ETCD", ETCD_NOT_WATCHED)
    if plan.recover_s is not None:
        _print_row("RECOVER", describe_recovery_policy(plan.recover_s))
    _print_row("TOTAL", describe_total(plan))
    print_stderr(f"STOP      Ctrl-C, or from any terminal: {qualify_command(f'stressor abort --run {plan.run}')}")


def _print_row(label: str, text: str) -> None:
    print_stderr("\n".join(format_row(label, text)))


def adapt_probe(plan: Plan, inventory: Inventory, kube: Kube, reasons: Mapping[str, str]) -> Plan:
    """Turn the probe off without its permissions, and let it write only where an `api` phase may.

    `reasons` are those of --accept, by check. Accepting etcd's lack of space lets the run start, but the probe then
    adds no writes.
    """
    if not plan.probe_rate_per_s:
        return plan
    permissions = planning.list_needed_permissions(plan.namespace, inventory)
    reviews = kube.review_access(permissions, deadline_s=ACCESS_REVIEW_DEADLINE_S)
    if reason := planning.describe_missing_permission(reviews):
        return planning.remove_probe(plan, f"{reason}; {planning.RBAC_REMEDY}")
    read_only_reason = planning.find_read_only_reason(
        inventory,
        accepts_unwatched_etcd=UNWATCHED_ETCD_CHECK in reasons,
        lacks_etcd_space=DB_SIZE_CHECK in reasons,
    )
    plan = planning.select_write_phases(plan, list_storage_kinds(), read_only_reason)
    if plan.workers_only and plan.probe_write_phases:
        reason = reasons[UNWATCHED_ETCD_CHECK]
        note = f"cluster: {UNWATCHED_ETCD_CHECK}: the latency probe writes; accepted: {reason}"
        return plan.add_accepted_failures((AcceptedFailure(UNWATCHED_ETCD_CHECK, reason, note),))
    return plan


def check_storage_isolation(
    suite: Suite, inventory: Inventory, unknown_reason: str | None
) -> cluster_collector.IsolationResult:
    """Raise Refused if the suite has storage load that may share a device with etcd."""
    if not isolation.touches_storage(suite, list_storage_kinds()):
        return cluster_collector.IsolationResult((), isolation.StorageLoadDecision((), ()))
    result = cluster_collector.query_storage_isolation(
        cluster_collector.list_load_locations(suite), inventory, unknown_reason
    )
    for note in result.decision.notes:
        print_stderr("\n".join(format_row("STORAGE", note)))
    if result.decision.refusals:
        lines = "\n".join(f"  {refusal}" for refusal in result.decision.refusals)
        raise FixableRefusal(
            f"REFUSED: storage load may share a device with etcd. Nothing was started.\n{lines}",
            (),
            code="storage-not-isolated",
            phases=(phase.name for phase in suite.phases if phase.kind in list_storage_kinds()),
        )
    # The proof that kept a search in the suite must hold in this answer too, which is the one that is journaled.
    for phase in suite.phases:
        pairs = [pair for pair in result.pairs if pair.load_host in phase.nodes]
        if obstacle := find_missing_ceiling(phase, pairs):
            settings = tuple(setting.removeprefix(f"{phase.name}.") for setting in obstacle.settings)
            message = f"REFUSED: phase {phase.name}: {obstacle.reason}. Nothing was started."
            changes = (PhaseChange(phase.name, settings),)
            raise FixableRefusal(message, changes, code=obstacle.refusal_code, phases=(phase.name,))
    return result
