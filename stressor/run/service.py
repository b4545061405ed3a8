"""Load the suite, run preflight, build the plan, execute it and print the verdict."""

import contextlib
import os
import sys
from dataclasses import dataclass, field, replace
from pathlib import Path

import click

from stressor.cluster.api_servers import ApiServers
from stressor.cluster.config_collector import ConfigCollector
from stressor.cluster.connect import fetch_hostname_labels, load_inventory_kubeconfig
from stressor.cluster.identity import verify_cluster_identity
from stressor.cluster.lifeline_update import publish_inventory
from stressor.cluster.lock import verify_hosts_unlocked
from stressor.cluster.pull_secret import load_pull_secret, override_pull_secret
from stressor.cluster.reservation import derive_follow_up_name
from stressor.common.log import Logger, TextStream
from stressor.common.process import print_stderr
from stressor.common.results import PhaseResult
from stressor.common.text import escape_to_ascii, format_name_list, format_row
from stressor.common.workers_only import ETCD_NOT_WATCHED
from stressor.config.cli import get_global_flags, start_logging
from stressor.config.settings import resolve_settings
from stressor.controller.dependencies import ResumedRun
from stressor.controller.effects import Finish
from stressor.controller.election_timeout import compute_slow_fsync_s
from stressor.errors import NOT_STARTED_CODES, LockHeld, Refused, StressorError
from stressor.kube.client import connect_cluster as connect_kube
from stressor.kube.kubeconfig import build_login
from stressor.kube.model import Kube, NodeFacts
from stressor.kube.nodes import map_node_boot_ids
from stressor.model import ExcludedNode, Inventory, Plan, Suite
from stressor.plan.advised_options import FixableRefusal, render_advised_command
from stressor.plan.level_service import refuse_unresolved_levels
from stressor.plan.level_summary import render_level_rows
from stressor.plan.obstacles import FitOptions
from stressor.plan.overview import describe_total, render_phase_table, render_risks, render_unmeasured
from stressor.plan.plan_file import is_plan_file
from stressor.plan.render import describe_deferred_phases, describe_soak_levels
from stressor.plan.resume import build_resume_command, resume_run, resume_soak
from stressor.plan.service import (
    PlanOptions,
    PlanSource,
    build_plan_args,
    enforce_max_duration,
    load_plan_source,
    make_plan,
    refuse_cluster_drift,
    refuse_unmet_requirements,
)
from stressor.plan.soak_runs import inherit_options
from stressor.plan.suites import format_phase_file_argument, list_builtin_suites
from stressor.plan.verdict_warnings import list_verdict_warnings, list_warning_changes
from stressor.preflight.etcd_access import require_etcdctls, require_gateways
from stressor.preflight.fit_service import fetch_unavailable_workers
from stressor.preflight.host_discovery import DiscoverySession
from stressor.preflight.next_step import Invocation
from stressor.preflight.service import (
    ALL_CHECK_NAMES,
    CHECKED_BY_RUN,
    PreflightRequest,
    parse_accept_options,
)
from stressor.report.headline import build_headline
from stressor.report.json import render_json_report
from stressor.report.model import Headline, RecoveryFact, RunReport
from stressor.report.recovery import describe_recovery_policy
from stressor.report.scorecard import list_all_phases
from stressor.report.text import render_run_summary
from stressor.run import factory, follow_up
from stressor.run.evaluation import evaluate_run, fetch_json_report, fetch_stop_headline, record_verdict
from stressor.run.fitted_suite import NothingToMeasure, fit_suite, print_nothing_to_measure, require_runnable_plan
from stressor.run.notifier import RunNotifier, open_notifier
from stressor.run.probe_plan import adapt_probe
from stressor.run.progress import NonBlockingStream
from stressor.run.refusal import add_next_commands, list_phases_with_unmet_requirements, record_other_phases
from stressor.run.soak_resume import (
    StoppedSoak,
    build_soak_inputs,
    build_soak_resume_command,
    clean_up_stopped_runs,
    find_stopped_soak,
)
from stressor.run.storage_check import check_storage_isolation
from stressor.run.tui import open_live_screen
from stressor.run.watch.terminal import is_colour_terminal, is_interactive_terminal
from stressor.ssh.standby import keep_standby_connections
from stressor.state.lifeline import Lifeline, check_file_permissions, get_journal_path, get_lifeline_path, get_state_dir
from stressor.state.protection import refuse_protected
from stressor.storage import isolation as storage_isolation
from stressor.workloads.network import collector as network_collector

API_DEADLINE_S = 10.0
_PREFLIGHT_CHECKS = frozenset(ALL_CHECK_NAMES) - CHECKED_BY_RUN


@dataclass(frozen=True, slots=True)
class RunOptions:
    phasefile: Path
    inventory: str | None
    image: str | None
    reason: str
    accept_unknown_storage: str | None
    accept: tuple[str, ...]
    election_timeout: float | None
    phases: str | None
    max_duration: str | None
    levels_from: tuple[str, ...]
    resume: str | None
    plain: bool
    output: str
    debug_hang_after: float | None
    pull_secret: str | None = None
    soak_for: str | None = None
    overrides: tuple[str, ...] = ()
    exclude_nodes: tuple[str, ...] = ()
    notify: str | None = None
    notifier: RunNotifier = field(default_factory=RunNotifier)
    """Loaded from `notify`, and shared with the follow-up runs."""
    follows: str | None = None
    """The run that reserved this one as its follow-up."""
    previously_excluded: tuple[ExcludedNode, ...] = ()
    """The nodes that that run passed over."""


@dataclass(frozen=True, slots=True)
class RunOutcome:
    """A finished and evaluated run. `phases` includes those of the runs that it followed automatically."""

    request: factory.RunRequest
    source: PlanSource
    finish: Finish
    recovery: RecoveryFact | None
    phases: tuple[PhaseResult, ...]
    headline: Headline | None


def run_suite(options: RunOptions) -> int:
    """Run the suite, with its follow-up runs, and return one exit code.

    Raises ConfigError, Refused or LockHeld before anything is started.
    """
    screen = NonBlockingStream(sys.stderr)
    with open_notifier(options.notify, screen) as notifier:
        return _run_and_print_verdict(replace(options, notifier=notifier), screen)


def _run_and_print_verdict(options: RunOptions, screen: NonBlockingStream) -> int:
    try:
        outcome = _run_once(replace(options, follows=os.environ.get(follow_up.FOLLOWS_VARIABLE)), screen)
    except follow_up.ChainComplete as complete:
        return _print_completed_chain(complete.report, options)
    except NothingToMeasure as nothing:
        return print_nothing_to_measure(nothing, as_json=options.output == "json")
    except FixableRefusal as refusal:
        raise add_next_commands(refusal, _build_invocation(options)) from refusal
    outcome = _run_follow_ups(outcome, options, screen)
    request, finish = outcome.request, outcome.finish
    name, length_s = request.plan.run, request.plan.deadline_s
    options.notifier.send_result(name, finish, outcome.phases, outcome.recovery)
    if options.output == "json":
        with contextlib.suppress(OSError):
            click.echo(fetch_json_report(name, finish, length_s=length_s), nl=False)
    screen.write(
        "\n".join(
            [
                *render_run_summary(
                    name,
                    finish,
                    outcome.recovery,
                    outcome.phases,
                    build_resume_command(name, outcome.source, options.notify),
                    soak_resume_command=build_soak_resume_command(request.plan, finish.exit_code, sys.argv),
                    workers_only=request.plan.workers_only,
                    excluded_nodes=request.plan.excluded_nodes,
                    headline=outcome.headline or fetch_stop_headline(name, finish),
                    live_misses=() if outcome.headline else options.notifier.describe_missed_requests(),
                    colour=not options.plain and is_colour_terminal(sys.stderr, os.environ),
                ),
                "",
            ]
        )
    )
    screen.drain()
    # This logs in to every host, so it follows the verdict.
    if not follow_up.is_reservation_kept(finish.exit_code, was_stop_requested=request.was_stop_requested()):
        follow_up.release_reservation(request.reservation)
    return finish.exit_code


def _run_once(options: RunOptions, screen: NonBlockingStream) -> RunOutcome:
    with contextlib.ExitStack() as preparation_log:
        request, source = _prepare_request(options, screen, preparation_log.enter_context(_start_logging(sys.stderr)))
        if options.follows:
            # From here on the guards check: they refuse to arm, or trip, on the tombstone that an abort writes.
            follow_up.load_reservation(options.follows, request.plan.guarded).verify()
        if request.reservation is not None:
            request.reservation.create()
        try:
            finish, recovery = _execute_with_display(request, screen, preparation_log, plain=options.plain)
        except LockHeld:
            follow_up.release_reservation(request.reservation)
            raise
    finish, phases, headline = evaluate_run(
        request.plan.run, finish, request.run_child, length_s=request.plan.deadline_s
    )
    journal = get_journal_path(get_state_dir(os.environ), request.plan.run)
    if not record_verdict(journal, finish):
        screen.write(f"WARNING  could not write the verdict to {journal}; check its disk\n")
    return RunOutcome(request, source, finish, recovery, phases, headline)


def _run_follow_ups(outcome: RunOutcome, options: RunOptions, screen: NonBlockingStream) -> RunOutcome:
    """Start each follow-up that is due. Return the outcome of the last run that started."""
    while follow_up.is_follow_up_due(outcome.request.plan, outcome.source, outcome.finish.exit_code, outcome.phases):
        later = _try_follow_up(outcome, options, screen)
        if isinstance(later, str):
            # Also under `nightly`: after an abort or a refusal, no rerun may start either.
            follow_up.release_reservation(outcome.request.reservation)
            outcome = replace(outcome, request=replace(outcome.request, reservation=None))
            summary = f"{outcome.finish.summary}; the follow-up run was not started: {later}"
            return replace(outcome, finish=replace(outcome.finish, summary=summary))
        outcome = replace(later, phases=follow_up.merge_phase_results(outcome.phases, later.phases))
    return outcome


def _try_follow_up(previous: RunOutcome, options: RunOptions, screen: NonBlockingStream) -> RunOutcome | str:
    """Run the deferred phases. Return the reason instead if no load was started."""
    name = previous.request.plan.run
    follow_up.restore_default_signals()
    if previous.request.was_stop_requested():
        return "a stop was requested while the first run was ending"
    deferred = ", ".join(phase.name for phase in previous.source.plan.deferred)
    screen.write(f"FOLLOW-UP run {name} has ended; starting {deferred} as a new run\n")
    screen.drain()
    excluded = previous.request.plan.excluded_nodes
    try:
        later = _run_once(replace(options, resume=name, follows=name, previously_excluded=excluded), screen)
    except StressorError as error:
        if error.exit_code not in NOT_STARTED_CODES and not isinstance(error, NothingToMeasure):
            raise
        print_stderr("\n".join(map(escape_to_ascii, str(error).splitlines())))
        return str(error).partition("\n")[0].removeprefix("REFUSED: ")
    if later.finish.exit_code not in NOT_STARTED_CODES:
        return later
    follow_up.release_reservation(later.request.reservation)
    return later.finish.summary


def _print_completed_chain(report: RunReport, options: RunOptions) -> int:
    """Print the result again, for a script that resumes a suite whose follow-up has already run."""
    assert report.exit_code is not None
    finish = Finish(report.exit_code, report.summary)
    print_stderr(f"NOTE  nothing to resume: run {report.run} completed the suite. Nothing was started.")
    if options.output == "json":
        click.echo(render_json_report(report), nl=False)
    print_stderr(
        "\n".join(
            render_run_summary(report.run, finish, None, list_all_phases(report), headline=build_headline(report))
        )
    )
    return finish.exit_code


def _start_logging(screen: TextStream) -> contextlib.AbstractContextManager[Logger]:
    return start_logging(resolve_settings(os.environ, flags=get_global_flags()), screen)


def _execute_with_display(
    request: factory.RunRequest, screen: NonBlockingStream, preparation_log: contextlib.ExitStack, *, plain: bool
) -> tuple[Finish, RecoveryFact | None]:
    with contextlib.ExitStack() as stack:
        stack.callback(screen.drain)
        if not plain and is_interactive_terminal(sys.stderr, os.environ):
            journal = get_journal_path(get_state_dir(os.environ), request.plan.run)
            screen = stack.enter_context(open_live_screen(journal, screen))
        log = stack.enter_context(_start_logging(screen))
        # Not earlier: if the log file is a named pipe, its reader exits when the last writer closes.
        preparation_log.close()
        guarded = (host for host in request.inventory.hosts if host.name in request.plan.guarded)
        stack.enter_context(keep_standby_connections(guarded, log.warning))
        return factory.execute_run(replace(request, screen=screen, log=log.bind(run=request.plan.run)))


def _prepare_request(
    options: RunOptions, screen: NonBlockingStream, log: Logger
) -> tuple[factory.RunRequest, PlanSource]:
    """Load, check and plan, without starting anything. Raises ConfigError, Refused or LockHeld."""
    reasons = parse_accept_options(options.accept)
    soak = find_stopped_soak(options.resume)
    plan_options = _build_plan_options(options, soak)
    state_dir = get_state_dir(os.environ)
    source = load_plan_source(
        options.phasefile,
        plan_options,
        os.environ,
        lambda inventory: _warn_about_lifeline_mode(get_lifeline_path(state_dir, inventory.cluster)),
    )
    source, resumed_from = _select_remaining_phases(options, source, soak)
    inventory, suite = override_pull_secret(source.inventory, options.pull_secret), source.suite
    log.info("suite loaded", suite=suite.name, cluster=inventory.cluster, phases=[phase.name for phase in suite.phases])
    lifeline = _prepare_cluster(state_dir, inventory, soak, log)
    discovery = DiscoverySession()
    if reloaded := _reload_if_hosts_changed(options, plan_options, source, soak, discovery):
        source, resumed_from = _select_remaining_phases(options, reloaded, soak)
        inventory = override_pull_secret(source.inventory, options.pull_secret)
    fitted = fit_suite(
        source, FitOptions(options.inventory, options.accept_unknown_storage, reasons, options.pull_secret), discovery
    )
    source, suite = fitted.source, fitted.source.suite
    verify_hosts_unlocked(inventory.hosts, discovery.connect)
    collector, api_servers = ConfigCollector(), ApiServers(inventory)
    preflight = PreflightRequest(
        inventory,
        lifeline,
        compute_slow_fsync_s(source.election_timeout_s),
        _PREFLIGHT_CHECKS,
        suite,
        source.plan,
        collector,
        updates_lifeline=True,
        invocation=_build_invocation(options),
        api_servers=api_servers,
        discovery=discovery,
        fit_failures=fitted.failures,
    )
    with record_other_phases(source):
        accepted_failures = require_runnable_plan(preflight, reasons, log)
        refuse_unresolved_levels(source, fitted.problems)
        storage = check_storage_isolation(suite, inventory, options.accept_unknown_storage)
    kubeconfig = load_inventory_kubeconfig(inventory)
    run_kube = connect_kube(build_login(kubeconfig), inventory.object_metadata)
    # Only the requests before the run get more time. The controller's limits assume the usual deadlines.
    kube = run_kube.copy_with_throttling_allowance()
    names, nodes = _verify_cluster(source, inventory, kube, state_dir)
    log.info("cluster verified", context=kubeconfig.context.name, nodes=len(nodes))
    plan = make_plan(
        suite,
        inventory,
        run=derive_follow_up_name(options.follows) if options.follows else factory.generate_run_name(),
        image=source.image,
        election_timeout_s=source.election_timeout_s,
        storage_notes=storage.decision.notes,
        usable=source.inputs.usable,
    )
    plan = adapt_probe(
        replace(
            plan, accepted=accepted_failures, storage_apart=storage_isolation.collect_isolation_proofs(storage.pairs)
        ),
        inventory,
        kube,
        reasons,
    )
    with record_other_phases(source):
        refuse_unmet_requirements(plan, inventory, list_phases_with_unmet_requirements(source))
        etcdctls, gateways = require_etcdctls(plan, inventory), require_gateways(plan, inventory)
    soak_inputs = build_soak_inputs(source, plan.run, plan_options.phases, kube, soak, resumed_from)
    log.info("plan built", run=plan.run, steps=len(plan.steps), image=plan.image, deadline_s=plan.deadline_s)
    _print_plan(plan, source, resumed_from, preflight.invocation)
    api = factory.ApiConnection(run_kube, api_servers, os.pathsep.join(kubeconfig.paths), kubeconfig.context.name)
    request = factory.RunRequest(
        plan,
        inventory,
        api,
        names,
        preflight.slow_fsync_s,
        options.reason,
        screen,
        options.debug_hang_after,
        etcdctls=etcdctls,
        gateways=gateways,
        resumed_from=resumed_from,
        soak_inputs=soak_inputs,
        hypervisors=network_collector.query_hypervisors(plan, inventory.hosts, print_stderr),
        versions={node.name: node.versions for node in nodes},
        config_snapshot=collector.close(inventory, nodes),
        taints={node.hostname: node.taints for node in nodes},
        boot_ids=map_node_boot_ids(inventory.hosts, nodes),
        pull_secret=load_pull_secret(inventory, plan.image, kube),
        notifier=options.notifier,
        reservation=follow_up.plan_reservation(plan.run, source),
        saved_plan_args=(source.phasefile, *build_plan_args(source)) if source.is_saved_plan else (),
    )
    return request, source


def _prepare_cluster(state_dir: Path, inventory: Inventory, soak: StoppedSoak | None, log: Logger) -> Lifeline:
    """Store the abort routes, refuse a protected cluster, and clean up after the stopped parts of a soak."""
    # From now on `stressor abort` works on this machine, even against another operator's run.
    lifeline = publish_inventory(state_dir, inventory).lifeline
    refuse_protected(inventory.cluster, inventory.hosts)
    if soak is not None:
        clean_up_stopped_runs(soak, inventory, log)
    return lifeline


def _reload_if_hosts_changed(
    options: RunOptions,
    plan_options: PlanOptions,
    source: PlanSource,
    soak: StoppedSoak | None,
    discovery: DiscoverySession,
) -> PlanSource | None:
    """Discover the hosts and read the nodes' state. Return the suite planned with them, or None if nothing is new."""
    inventory = override_pull_secret(source.inventory, options.pull_secret)
    discovered = discovery.refresh(inventory, get_state_dir(os.environ))
    # A saved plan and a soak that has begun keep their nodes. If one of those is unavailable, preflight refuses it.
    has_fixed_nodes = source.is_saved_plan or (soak is not None and bool(soak.latest.inputs.phases))
    unavailable = () if has_fixed_nodes else fetch_unavailable_workers(discovered)
    # A follow-up is reserved only on the hosts that the run before it chose, and is refused on any other (I3).
    unavailable += options.previously_excluded
    if discovered == inventory and not unavailable:
        return None
    plan_options = replace(plan_options, unavailable_nodes=(*plan_options.unavailable_nodes, *unavailable))
    return load_plan_source(options.phasefile, plan_options, os.environ)


def _build_plan_options(options: RunOptions, soak: StoppedSoak | None) -> PlanOptions:
    limits = (options.election_timeout, options.phases, options.max_duration)
    plan_options = PlanOptions(
        options.inventory,
        options.image,
        *limits,
        options.levels_from,
        soak_for=options.soak_for,
        overrides=options.overrides,
        exclude_nodes=options.exclude_nodes,
    )
    if soak is not None and not is_plan_file(options.phasefile):
        plan_options = inherit_options(plan_options, soak.latest.inputs)
    return plan_options


def _verify_cluster(
    source: PlanSource, inventory: Inventory, kube: Kube, state_dir: Path
) -> tuple[dict[str, str], tuple[NodeFacts, ...]]:
    """Refuse a cluster that does not fit the plan or the inventory. Return the hostname labels and all nodes."""
    refuse_cluster_drift(source, kube, API_DEADLINE_S)
    names, nodes = _check_load_nodes(source.suite, inventory, kube)
    verify_cluster_identity(state_dir, inventory, kube)
    return names, nodes


def _select_remaining_phases(
    options: RunOptions, source: PlanSource, soak: StoppedSoak | None = None
) -> tuple[PlanSource, ResumedRun | None]:
    """Apply --resume, then raise Refused if the plan can exceed --max-duration."""
    resume = options.resume if soak is None else str(soak.latest.path)
    if resume is not None and source.suite.follow_up:
        resume = follow_up.select_run_to_resume(resume, source)
    source, resumed_from = resume_run(resume, source) if soak is None else resume_soak(soak.latest, source)
    enforce_max_duration(source)
    follow_up.enforce_chain_duration(source)
    return source, resumed_from


def _build_invocation(options: RunOptions) -> Invocation:
    """Collect the arguments that the next command must repeat if preflight refuses the run."""
    shared = PlanOptions(
        image=options.image,
        election_timeout_s=options.election_timeout,
        phases=options.phases,
        soak_for=options.soak_for,
        overrides=options.overrides,
        exclude_nodes=options.exclude_nodes,
    )
    given = {
        "--reason": options.reason,
        "--accept-unknown-storage": options.accept_unknown_storage,
        "--resume": options.resume,
        "--notify": options.notify,
    }
    pairs = (*given.items(), *(("--accept", text) for text in options.accept))
    run_options = (
        *PlanOptions(max_duration=options.max_duration, levels_from=options.levels_from).to_args(),
        *(arg for name, value in pairs if value for arg in (name, value)),
    )
    argument = format_phase_file_argument(options.phasefile)
    secret = ("--pull-secret", options.pull_secret) if options.pull_secret else ()
    invocation = Invocation(argument, (*shared.to_args(), *secret), options.inventory, run_options=run_options)
    return replace(invocation, accepts_overrides=options.resume is None and argument in list_builtin_suites())


def _warn_about_lifeline_mode(path: Path) -> None:
    """Warn before the run rewrites the file and resets its mode: entries that others added may be kept."""
    warning = check_file_permissions(path)
    if warning is not None:
        print_stderr(f"WARNING  {path} {warning}")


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


def _print_plan(plan: Plan, source: PlanSource, resumed_from: ResumedRun | None, invocation: Invocation) -> None:
    print_stderr(f"RUN {plan.run}  suite {plan.suite}  cluster {plan.cluster}")
    if resumed_from is not None:
        print_stderr(f"  continues run {resumed_from.run}")
        for skip in resumed_from.skipped:
            print_stderr(f"  skipped: phase {skip.phase}: {skip.reason}")
    level_rows = render_level_rows(source.planned_phases, source.inputs.usable)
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
    _print_row("STOP", f"Ctrl-C, or from any terminal: stressor abort --run {plan.run}")


def _print_row(label: str, text: str) -> None:
    print_stderr("\n".join(format_row(label, text)))
