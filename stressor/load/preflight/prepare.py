"""`stressor preflight --prepare`: provide the drill, scratch directory and image where missing, then check again."""

import os
import signal
import time
from collections.abc import Callable, Collection, Sequence
from dataclasses import replace
from functools import partial

from stressor.access.config.load_image import select_load_image
from stressor.access.state.lifeline import get_state_dir
from stressor.access.state.protection import refuse_protected
from stressor.base.common.checks import Check, CheckFinding
from stressor.base.common.process import handle_signals
from stressor.base.common.text import format_name_list, format_row
from stressor.base.errors import ConfigError, ExitCode, LockHeld, StressorError
from stressor.base.model.hosts import Inventory
from stressor.base.model.plans import Plan
from stressor.load.image.service import deliver_image, list_hosts_missing_image
from stressor.load.plan.phase_file import load_suite
from stressor.load.plan.service import make_plan
from stressor.load.plan.suites import resolve_phase_file
from stressor.load.preflight.checks.guard import DRILL_CHECK
from stressor.load.preflight.checks.images import IMAGES_CHECK
from stressor.load.preflight.checks.selinux import map_host_paths
from stressor.load.preflight.checks.storage import ISOLATION_CHECK
from stressor.load.preflight.next_step import (
    lacks_image,
    list_preparation_blockers,
    list_unpreparable_workers,
    needs_drill,
)
from stressor.load.preflight.render import PreflightResult
from stressor.load.preflight.service import ACCEPTABLE_CHECKS, PreflightRequest, refit_suite, reload_lifeline
from stressor.load.preflight.unused_workers import downgrade_failures
from stressor.safety.drill.model import DrillVerdict, get_backstop_key
from stressor.safety.drill.service import TerminationSignal, drill_hosts, raise_termination
from stressor.safety.storage.scratch import (
    ScratchDirectory,
    create_scratch_directories,
    list_planned_directories,
    list_worker_directories,
)

_DRILL = Check(DRILL_CHECK)
_IMAGES = Check(IMAGES_CHECK)
_STORAGE = Check(ISOLATION_CHECK)
IMAGE_REPORT_POLLS = 12
IMAGE_REPORT_INTERVAL_S = 5.0
"""The kubelet lists its images every 30 s, and updates the Node's status every 10 s."""

Echo = Callable[[str], None]
RunChecks = Callable[[PreflightRequest], PreflightResult]


class PreparationInterrupted(Exception):
    """A signal ended the drill or the image import, which have cleaned up."""

    def __init__(self, exit_code: ExitCode) -> None:
        super().__init__(exit_code.name)
        self.exit_code = exit_code


def prepare_cluster(
    request: PreflightRequest, run_checks: RunChecks, echo: Echo, *, for_builtin_suites: bool = False
) -> PreflightResult:
    """Return the result of the checks after preparation.

    `for_builtin_suites` adds the image on the nodes of the suite smoke, and the scratch directory on every worker.
    Raises Refused for a protected cluster, LockHeld or Refused if a run holds a host, and PreparationInterrupted.
    """
    refuse_protected(request.inventory.cluster, request.inventory.hosts)
    before = run_checks(request)
    if blockers := list_preparation_blockers(before.findings):
        checks = format_name_list(dict.fromkeys(finding.check for finding in blockers))
        _announce(echo, f"nothing was done, because these checks must pass first: {checks}")
        if all(finding.check in ACCEPTABLE_CHECKS for finding in blockers):
            _announce(
                echo, "to go on with `run --accept` instead, first run `stressor drill` and `stressor image load`"
            )
        return before
    excluded = request.unused_workers & {node.name for node in request.inventory.excluded_nodes}
    skipped = excluded | list_unpreparable_workers(before.findings)
    undrilled = _list_undrilled_hosts(before.findings, skipped)
    failures = _run_drill(request.inventory, undrilled, skipped, echo) if undrilled else ()
    lacked_scratch, scratch_failures = _create_scratch(request, skipped, echo, for_builtin_suites=for_builtin_suites)
    failures += scratch_failures
    try:
        has_loaded = _load_image(request, skipped, echo, for_builtin_suites=for_builtin_suites)
    except LockHeld:
        raise
    except StressorError as error:
        remedy = "fix the cause; nodes that have the image will be skipped"
        failures += (
            _IMAGES.fail(
                " ".join(str(error).removeprefix("REFUSED:").split()), remedy, code="image-preparation-failed"
            ),
        )
    else:
        if has_loaded or any(map(lacks_image, before.findings)):
            _wait_until_image_is_reported(request, run_checks, echo)
        elif not undrilled and not lacked_scratch:
            _announce(echo, "nothing is missing")
            return before
    prepared = refit_suite(reload_lifeline(request))
    after = run_checks(prepared)
    return replace(after, findings=(*after.findings, *downgrade_failures(failures, prepared.unused_workers)))


def _list_undrilled_hosts(findings: Sequence[CheckFinding], skipped: Collection[str]) -> tuple[str, ...]:
    """Unused workers are drilled too, because another suite, or this one after a node has left, will load them."""
    hosts = []
    for finding in findings:
        is_undrilled_worker = finding.is_on_unused_worker and finding.check == DRILL_CHECK
        if needs_drill(finding) or (is_undrilled_worker and finding.host not in skipped):
            hosts.append(finding.host)
    return tuple(dict.fromkeys(hosts))


def _get_widest_plan(request: PreflightRequest) -> Plan | None:
    """Prepare also for the phases that are left out now, and for every node that a run may choose."""
    return request.plan if request.fitted is None else request.fitted.widest_plan


def _list_required_directories(request: PreflightRequest) -> tuple[ScratchDirectory, ...]:
    """Return the directories of the phases that are not optional. An optional phase is left out without its own."""
    if request.suite is None or request.plan is None:
        return ()
    optional = {phase.name for phase in request.suite.phases if phase.is_optional}
    steps = tuple(step for step in request.plan.steps if step.phase not in optional)
    return list_planned_directories(request.inventory, map_host_paths(replace(request.plan, steps=steps)))


def _announce(echo: Echo, text: str) -> None:
    echo("\n".join(format_row("PREPARE", text)))


def _run_drill(
    inventory: Inventory, names: Sequence[str], skipped: Collection[str], echo: Echo
) -> tuple[CheckFinding, ...]:
    """Drill the hosts called `names`, and return a finding for each test that failed."""
    _announce(echo, f"no current abort drill on {format_name_list(names)}: killing a harmless test process on each")
    hosts = tuple(map(inventory.get_host, names))
    outcome = drill_hosts(inventory, hosts, get_state_dir(os.environ), lambda _line: None, skipped=skipped)
    if outcome.is_interrupted:
        raise PreparationInterrupted(outcome.exit_code)
    errors = [(kill.host, str(kill.method), kill.detail) for kill in outcome.kills if not kill.proven]
    errors += [(r.host, get_backstop_key(r), r.detail) for r in outcome.backstops if r.verdict is DrillVerdict.FAILED]
    passed = len(names) - len({host for host, _, _ in errors})
    _announce(echo, f"the abort drill passed on {passed} of {len(names)} hosts")
    return tuple(
        _DRILL.fail(
            f"the {test} test failed: {detail}",
            f"to see every test: `stressor drill --host {host}`",
            host,
            code="drill-failed",
        )
        for host, test, detail in errors
    )


def _create_scratch(
    request: PreflightRequest, skipped: Collection[str], echo: Echo, *, for_builtin_suites: bool
) -> tuple[bool, tuple[CheckFinding, ...]]:
    """Create the scratch directories. Return whether any was missing, and a failure for each that the plan lacks."""
    planned = list_planned_directories(request.inventory, map_host_paths(_get_widest_plan(request)))
    required = _list_required_directories(request)
    directories = list(planned)
    if for_builtin_suites:
        directories += [
            directory for directory in list_worker_directories(request.inventory) if directory not in planned
        ]
    directories = [directory for directory in directories if directory.host.name not in skipped]
    hosts_by_outcome: dict[tuple[str, str], list[str]] = {}
    failures: list[CheckFinding] = []
    for result in create_scratch_directories(directories, request.discovery.connect):
        host, path = result.directory.host.name, result.directory.path
        if result.is_created or result.problem:
            hosts_by_outcome.setdefault((path, result.problem), []).append(host)
        # A directory that the plan does not use must not block it, as on nodes with a read-only /var/lib.
        if result.problem and result.directory in required:
            text = f"the scratch directory {path} was not created: {result.problem}"
            remedy = "fix the cause, or create the directory yourself for user 65534"
            failures.append(_STORAGE.fail(text, remedy, host, code="scratch-directory-not-created"))
    for (path, problem), hosts in hosts_by_outcome.items():
        location = f"the scratch directory {path} on {format_name_list(hosts)}"
        if problem:
            _announce(echo, f"did not create {location}: {problem}; fix that before you run a disk phase there")
        else:
            _announce(echo, f"created {location}")
    return bool(hosts_by_outcome), tuple(failures)


def _load_image(request: PreflightRequest, skipped: Collection[str], echo: Echo, *, for_builtin_suites: bool) -> bool:
    """Deliver the image to the load nodes that lack it, and return whether any did."""
    inventory, plan = request.inventory, _get_widest_plan(request)
    image = select_load_image(None, inventory) if plan is None else plan.image
    # Without a plan, the load nodes are the workers.
    plans = (plan, *_plan_smoke_suite(request, plan)) if for_builtin_suites and plan is not None else (plan,)
    missing = tuple(
        dict.fromkeys(host for scope in plans for host in list_hosts_missing_image(inventory, image, scope))
    )
    missing = tuple(host for host in missing if host not in skipped)
    if not missing:
        return False
    _announce(echo, f"image {image} is missing on {format_name_list(missing)}: loading it, one node at a time")
    try:
        with handle_signals(dict.fromkeys((signal.SIGTERM, signal.SIGHUP), raise_termination)):
            deliver_image(
                inventory,
                image,
                missing,
                state_dir=get_state_dir(os.environ),
                election_timeout_s=request.election_timeout_s,
                echo=partial(_announce, echo),
            )
    except KeyboardInterrupt as interrupt:
        is_terminated = isinstance(interrupt, TerminationSignal)
        raise PreparationInterrupted(ExitCode.TERMINATED if is_terminated else ExitCode.INTERRUPTED) from interrupt
    return True


def _plan_smoke_suite(request: PreflightRequest, plan: Plan) -> tuple[Plan, ...]:
    """Return its plan, or nothing if the cluster is too small. It loads only a few workers, however many there are."""
    try:
        suite = load_suite(resolve_phase_file("smoke"), inventory=request.inventory)
        timeout_s = request.election_timeout_s
        return (make_plan(suite, request.inventory, run=plan.run, image=plan.image, election_timeout_s=timeout_s),)
    except ConfigError:
        return ()


def _wait_until_image_is_reported(request: PreflightRequest, run_checks: RunChecks, echo: Echo) -> None:
    """Wait for about a minute at most. If a node still does not report the image, the final checks say so."""
    image_request = replace(request, only=frozenset({IMAGES_CHECK}), updates_lifeline=False)
    for poll in range(IMAGE_REPORT_POLLS):
        if not any(map(lacks_image, run_checks(image_request).findings)):
            return
        if poll == 0:
            _announce(echo, "waiting for the kubelets to report the image")
        time.sleep(IMAGE_REPORT_INTERVAL_S)
