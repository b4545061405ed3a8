"""`stressor run`: load the suite, run preflight, build the plan and execute it."""

import contextlib
import os
import sys
import time
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any

import click

from stressor.cli import isolation, logs, wiring
from stressor.cli.clusters import kubeconfig_for
from stressor.cli.hosted import require_etcdctls, require_gateways
from stressor.cli.identity import refuse_stranger
from stressor.cli.inspection import (
    ALL_CHECK_NAMES,
    CHECKED_BY_RUN,
    PreflightRequest,
    parse_accept_options,
    require_preflight,
)
from stressor.cli.judging import judged, record_verdict, reported
from stressor.cli.live.detach import run_detached
from stressor.cli.live.relay import relayed
from stressor.cli.live.terminal import takes_frames
from stressor.cli.narrate import Unwaited
from stressor.cli.output import output_option
from stressor.cli.phase_file_argument import PHASE_FILE
from stressor.cli.plan_source import (
    PlanOptions,
    PlanSource,
    enforce_max_duration,
    load_plan_source,
    refuse_cluster_drift,
)
from stressor.cli.planning import list_storage_kinds, make_plan
from stressor.cli.protection import refuse_protected
from stressor.cli.resuming import build_resume_command, resume_run
from stressor.cli.setups import Notebook
from stressor.config.layers import ELECTION_TIMEOUT_S
from stressor.config.login import build_login
from stressor.config.settings import resolve
from stressor.core import placement
from stressor.core.effects import Finish
from stressor.core.needs import Continued
from stressor.engine import openstack
from stressor.engine.lifeline_update import publish_lifeline
from stressor.engine.lock import refuse_held_hosts
from stressor.errors import Refused
from stressor.kube.base import Kube, NodeFacts
from stressor.kube.client import connect_cluster as connect_kube
from stressor.lifeline import check_file_permissions, get_journal_path, get_lifeline_path, get_state_dir
from stressor.model import Inventory, Plan, Suite
from stressor.remote.connect import connect_with_fallback as connect
from stressor.report.ending import ending
from stressor.report.facts import RecoveryFact
from stressor.report.later import describe_deferred_phases, describe_soak_levels
from stressor.report.lines import row
from stressor.report.quorum import rule
from stressor.workloads.gates import compute_slow_fsync_s

API_DEADLINE_S = 10.0


@dataclass(frozen=True, slots=True)
class Options:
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


@click.command()
@click.argument("phasefile", type=PHASE_FILE)
@click.option("--inventory", help="Ansible inventory file (YAML). Default: $STRESSOR_INVENTORY.")
@click.option("--image", help="Load image. Default: the inventory's stressor_load_image.")
@click.option("--reason", default="", help="Reason for the run, recorded in the journal.")
@click.option(
    "--accept-unknown-storage",
    metavar="REASON",
    help="Allow disk load although storage isolation from etcd is unverified. State why it is safe.",
)
@click.option(
    "--accept",
    multiple=True,
    metavar="CHECK=REASON",
    help="Start although this preflight check fails. Repeatable.",
)
@click.option(
    "--election-timeout", type=float, help=f"etcd election timeout in seconds. Default: {ELECTION_TIMEOUT_S:g}."
)
@click.option("--phases", metavar="NAME,NAME", help="Run only these phases, in file order.")
@click.option("--max-duration", metavar="2h", help="Refuse to start if the worst-case duration is longer.")
@click.option(
    "--levels-from", multiple=True, metavar="RUN", help="Set the soak load from the results of RUN. Repeatable."
)
@click.option("--resume", metavar="RUN", help="Continue after the last phase that RUN started.")
@click.option("-d", "--detach", is_flag=True, help="Run in the background; return once the guards are armed.")
@click.option("--plain", is_flag=True, help="Print progress lines instead of the live screen.")
@output_option
@click.option("--debug-hang-after", type=float, hidden=True)
def run(detach: bool, **words: Any) -> None:
    """Run a load test, and stop it over SSH if a limit is breached.

    PHASEFILE is a phase file, a saved plan, or the name of a built-in suite such as smoke or cpu. Guards
    are armed on the hosts before any Job starts. A saved plan is refused if its inputs have changed.

    To stop the load, press Ctrl-C or run `stressor abort` in any terminal.

    \b
    Example:
      stressor run cpu --reason "kernel upgrade"
    """
    if detach:
        sys.exit(run_detached(click.get_current_context(), as_json=words["output"] == "json"))
    options = Options(**words)
    screen = Unwaited(sys.stderr)
    request, source = _request(options, screen)
    name, length_s = request.plan.run, request.plan.deadline_s
    finish, recovery = _execute(request, screen, plain=options.plain)
    finish, found = judged(name, finish, length_s=length_s)
    journal = get_journal_path(get_state_dir(os.environ), name)
    if not record_verdict(journal, finish):
        screen.write(f"WARNING  could not write the verdict to {journal}; check its disk\n")
    if options.output == "json":
        with contextlib.suppress(OSError):
            click.echo(reported(name, finish, length_s=length_s), nl=False)
    screen.write("\n".join([*ending(name, finish, recovery, found, build_resume_command(name, source)), ""]))
    screen.drain()
    sys.exit(finish.exit_code)


def _execute(request: wiring.Request, screen: Unwaited, *, plain: bool) -> tuple[Finish, RecoveryFact | None]:
    with contextlib.ExitStack() as stack:
        stack.callback(screen.drain)
        if not plain and takes_frames(sys.stderr, os.environ):
            journal = get_journal_path(get_state_dir(os.environ), request.plan.run)
            screen = stack.enter_context(relayed(journal, screen))
        log = stack.enter_context(logs.start(resolve(os.environ, flags=logs.given()), screen))
        return wiring.execute(replace(request, screen=screen, log=log))


def _request(options: Options, screen: Unwaited) -> tuple[wiring.Request, PlanSource]:
    """Load, check and plan, without starting anything. Raises ConfigError, Refused or LockHeld."""
    reasons = parse_accept_options(options.accept)
    limits = (options.election_timeout, options.phases, options.max_duration)
    asked = PlanOptions(options.inventory, options.image, *limits, options.levels_from)
    state = get_state_dir(os.environ)
    source = load_plan_source(
        options.phasefile, asked, os.environ, lambda i: _warn_of_lifeline(get_lifeline_path(state, i.cluster))
    )
    source, continued = resume_run(options.resume, source)
    enforce_max_duration(source)
    for text in source.notes:
        _say(f"NOTE  {text}")
    hosts, suite = source.inventory, source.suite
    # From now on `stressor abort` works on this machine, even against another operator's run.
    lifeline = publish_lifeline(state, hosts.cluster, hosts.hosts, time.time()).lifeline
    refuse_protected(hosts.cluster, hosts.hosts)
    refuse_held_hosts(hosts.hosts, connect)
    slow_s = compute_slow_fsync_s(source.election_timeout_s)
    checks = frozenset(ALL_CHECK_NAMES) - CHECKED_BY_RUN
    notebook = Notebook()
    inspection = PreflightRequest(hosts, lifeline, slow_s, checks, suite, source.plan, notebook, updates_lifeline=True)
    kept = require_preflight(inspection, reasons, _say)
    storage = _storage(suite, hosts, options.accept_unknown_storage)
    kubeconfig = kubeconfig_for(hosts)
    login = build_login(kubeconfig)
    kube = connect_kube(login)
    refuse_cluster_drift(source, kube, API_DEADLINE_S)
    names, nodes = _nodes(suite, hosts, kube)
    refuse_stranger(state, hosts, kube)
    plan = make_plan(
        suite,
        hosts,
        run=wiring.new_run(),
        image=source.image,
        election_timeout_s=source.election_timeout_s,
        storage_notes=storage.decision.notes,
    )
    plan = replace(plan, accepted=kept, storage_apart=placement.collect_isolation_proofs(storage.pairs))
    etcdctls, gateways = require_etcdctls(plan, hosts), require_gateways(plan, hosts)
    _announce(plan, continued)
    api = wiring.Api(kube, login, os.pathsep.join(kubeconfig.paths), kubeconfig.context.name)
    request = wiring.Request(
        plan,
        hosts,
        api,
        names,
        slow_s,
        options.reason,
        screen,
        options.debug_hang_after,
        etcdctls=etcdctls,
        gateways=gateways,
        continued=continued,
        seats=openstack.query_hypervisors(plan, hosts.hosts, _say),
        versions={node.name: node.versions for node in nodes},
        setup=notebook.close(hosts, nodes),
        taints={node.hostname: node.taints for node in nodes},
    )
    return request, source


def _warn_of_lifeline(path: Path) -> None:
    """Warn before the run rewrites the file and resets its mode: entries that others added may be kept."""
    warning = check_file_permissions(path)
    if warning is not None:
        _say(f"WARNING  {path} {warning}")


def _storage(suite: Suite, hosts: Inventory, unknown_reason: str | None) -> isolation.IsolationResult:
    """Raise Refused if the suite has storage load that may share a device with etcd."""
    kinds = list_storage_kinds()
    if not placement.touches_storage(suite, kinds):
        return isolation.IsolationResult((), placement.StorageLoadDecision((), ()))
    found = isolation.query_storage_isolation(isolation.list_load_locations(suite), hosts, unknown_reason)
    for note in found.decision.notes:
        _say("\n".join(row("STORAGE", note)))
    if found.decision.refusals:
        lines = "\n".join(f"  {refusal}" for refusal in found.decision.refusals)
        raise Refused(f"REFUSED: storage load may share a device with etcd. Nothing was started.\n{lines}")
    return found


def _nodes(suite: Suite, hosts: Inventory, kube: Kube) -> tuple[dict[str, str], tuple[NodeFacts, ...]]:
    """Refuse load hosts that are not Ready nodes. Return each host's hostname label, and all nodes."""
    names = wiring.hostnames(hosts, kube, API_DEADLINE_S)
    wanted = {node for phase in suite.phases for node in phase.nodes}
    missing = sorted(wanted - names.keys())
    if missing:
        raise Refused(f"REFUSED: not nodes of the cluster: {', '.join(missing)}. Check the inventory.")
    nodes = kube.list_nodes(deadline_s=API_DEADLINE_S)
    ready = {node.hostname: node.ready for node in nodes}
    unready = sorted(node for node in wanted if ready.get(names[node]) is not True)
    if unready:
        raise Refused(f"REFUSED: not ready: {', '.join(unready)}")
    return names, nodes


def _announce(plan: Plan, continued: Continued | None) -> None:
    _say(f"RUN {plan.run}  suite {plan.suite}  cluster {plan.cluster}")
    if continued is not None:
        _say(f"  continues run {continued.run}")
        for one in continued.skipped:
            _say(f"  skipped: phase {one.phase}: {one.why}")
    for step in plan.steps:
        _say(
            f"  step {step.index}: {step.phase} ({step.kind}) on {', '.join(step.nodes)}, "
            f"{step.hold_s:g} s, deadline {step.deadline_s:g} s, {len(step.gates)} gates"
        )
    for text in (*describe_soak_levels(plan), *describe_deferred_phases(plan)):
        _say(f"  {text}")
    _say(f"  guarded: {', '.join(plan.guarded)}; all load ends within {plan.deadline_s:.0f} s")
    if plan.recover_s is not None:
        _say("\n".join(row("  recover", rule(plan.recover_s))))
    _say(f"  abort from any terminal: stressor abort --run {plan.run}")


def _say(text: str) -> None:
    """Ignore a closed terminal, which must not affect the run or its exit code."""
    with contextlib.suppress(OSError):
        click.echo(text, err=True)
