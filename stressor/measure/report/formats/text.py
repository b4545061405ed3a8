"""The full text report of `--verbose`. It ends with the summary, which so stays on screen."""

import shlex
from collections.abc import Iterator, Sequence

from stressor.base.common.request_results import MissPeriod, ObjectiveWindow, ServerRequests
from stressor.base.common.results import Measurement, PhaseResult
from stressor.base.common.soak_results import SoakSegment
from stressor.base.common.text import (
    RULE,
    WIDTH,
    NextStep,
    format_command,
    format_compact,
    format_item,
    format_next_step,
    format_row,
    format_sample_count,
    format_seconds,
    format_timestamp,
)
from stressor.base.common.units import format_duration
from stressor.base.common.workers_only import describe_unwatched_etcd
from stressor.base.model.outcomes import Verdict
from stressor.base.model.plans import Objective
from stressor.base.objective.render import describe_misses, describe_objective, format_time
from stressor.measure.report.formats.headline_text import render_headline
from stressor.measure.report.formats.scorecard import describe_exclusions, describe_measured, render_scorecard
from stressor.measure.report.formats.screen import render_screen_report
from stressor.measure.report.model import BreachFact, GuardFact, ProofFact, RunReport, StepFact, StopFact
from stressor.measure.report.results.cluster_text import list_cluster_lines
from stressor.measure.report.results.headline import build_headline
from stressor.measure.report.results.headline_requests import describe_event
from stressor.measure.report.results.run_end import render_recovery_details
from stressor.measure.report.results.search.text import describe_trial


def render_text_report(
    report: RunReport, width: float = WIDTH, run_argument: str = "", *, is_running: bool = False
) -> str:
    """Render the full report. `width` applies to its table."""
    details = render_run_details(report, width, is_running=is_running)
    return details + render_screen_report(report, run_argument, is_running=is_running)


def render_run_details(
    report: RunReport, width: float, requirements_file: str = "", *, is_running: bool = False
) -> str:
    return "\n".join(_render_report_lines(report, width, requirements_file, is_running=is_running)) + "\n"


def _render_report_lines(report: RunReport, width: float, requirements_file: str, *, is_running: bool) -> Iterator[str]:
    yield from render_headline(build_headline(report, is_running=is_running))
    yield RULE
    yield from _render_header(report)
    for index, line in enumerate(list_cluster_lines(report.cluster_facts)):
        yield from format_row("" if index else "CLUSTER", line)
    yield from _render_steps(report)
    yield from _render_phase_details(report)
    for phase in report.all_phases:
        yield from _render_trials(phase)
        yield from _render_request_details(phase)
    yield from _render_stop(report.stop)
    yield from _render_hosts(report)
    yield from _render_signals(report)
    if report.recovery is not None:
        yield ""
        yield from render_recovery_details(report.recovery)
    yield from _render_manual_abort(report)
    yield from render_scorecard(report, width, requirements_file)
    yield RULE


def _render_header(report: RunReport) -> Iterator[str]:
    yield from format_row("RUN", f"{report.run or '?'}  cluster {report.cluster or '?'}  suite {report.suite or '?'}")
    yield from format_row(
        "started", f"{format_timestamp(report.started_unix_s)} by {report.user or '?'} on {report.host or '?'}"
    )
    if report.reason:
        yield from format_row("reason", report.reason)
    if report.continued is not None:
        yield from format_row("resumes", f"run {report.continued.run}")
    if report.argv:
        yield from format_next_step(NextStep(shlex.join(report.argv)), "command")
    if report.summary:
        yield from format_row("summary", report.summary)
    if report.plan is None:
        yield from format_row("plan", "none in the journal")
        return
    if report.plan.workers_only:
        yield from format_row("ETCD", describe_unwatched_etcd(report.plan.omitted_gates))
    if exclusions := describe_exclusions(report):
        yield from format_row("EXCLUDED", exclusions)
    if report.plan.probe_note:
        yield from format_row("PROBE", report.plan.probe_note)
    for note in report.plan.storage_notes:
        yield from format_row("STORAGE", note)
    for note in report.plan.accepted:
        yield from format_row("ACCEPTED", note)
    plan = report.plan
    guarded = f"steps {plan.steps}, guarded hosts {len(plan.guarded)}"
    yield from format_row("plan", f"{guarded}, load deadline {format_seconds(plan.deadline_s)}")


def _render_steps(report: RunReport) -> Iterator[str]:
    for step in report.steps:
        yield ""
        is_ended_early = step.ended_early and step.verdict is not Verdict.FAIL
        state = f"ended early: {step.ended_early}" if is_ended_early else step.verdict.upper()
        yield from format_row("STEP", f"{step.index} {step.phase}: {state}")
        yield from format_item(f"{step.kind} on {', '.join(step.nodes)}{_format_params(step)}")
        yield from format_item(f"ordered {format_seconds(step.ordered_s)}, created {format_seconds(step.created_s)}")
        if step.dropped is not None:
            created = "an unknown number of" if step.created is None else step.created
            yield from format_item(f"start dropped, {created} Jobs created: {step.dropped}")
        if not is_ended_early:
            yield from _render_load_results(step)
        for breach in step.breaches:
            yield from format_item(f"{breach.action or 'gate'}: {_format_breach(breach)}")


def _render_phase_details(report: RunReport) -> Iterator[str]:
    """Render the measurements behind the scorecard."""
    for phase in report.phases:
        if not (phase.measurements or phase.reasons or phase.findings):
            continue
        yield ""
        yield from format_row("PHASE", f"{phase.phase}: {phase.verdict.upper()}  {describe_measured(phase)}")
        for measurement in phase.measurements:
            yield from format_item(_format_measurement(measurement))
        for reason in phase.reasons:
            yield from format_item(f"invalid: {reason}")
        for finding in phase.findings:
            yield from format_item(finding.text)


def _format_measurement(measurement: Measurement) -> str:
    count = "" if measurement.n is None else f", n {format_sample_count(measurement.n, measurement.expected)}"
    ends = (measurement.low, measurement.high)
    interval = "" if None in ends else f" ({format_compact(measurement.low)} to {format_compact(measurement.high)})"
    return f"{measurement.name} {format_compact(measurement.value)}{interval}{count}, from {measurement.source}"


def _format_params(step: StepFact) -> str:
    text = ", ".join(f"{key}={value}" for key, value in step.params.items())
    return f" with {text}" if text else ""


def _render_load_results(step: StepFact) -> Iterator[str]:
    for result in step.results:
        yield from format_item(f"{result.node}: {result.verdict.upper()}")
        for name, value in result.metrics.items():
            yield from format_item(f"{name} {format_compact(value)}", 4)
        label = "note" if result.verdict is Verdict.PASS else "problem"
        for problem in result.problems:
            yield from format_item(f"{label}: {problem}", 4)
    missing = sorted(set(step.nodes) - {result.node for result in step.results})
    if missing:
        yield from format_item(f"no result from {', '.join(missing)}")


def _format_breach(breach: BreachFact) -> str:
    limit = f"{breach.comparison} {format_compact(breach.limit)}"
    value = "stale" if breach.stale else format_compact(breach.value)
    since = f"since {format_seconds(breach.since_s)}"
    return f"{breach.signal} on {breach.source} {value}, limit {limit}, {since}"


def _render_stop(stop: StopFact | None) -> Iterator[str]:
    if stop is None:
        return
    yield ""
    yield from format_row("STOPPED", f"{stop.reason}: {stop.detail}")
    if stop.breach is not None:
        yield from format_item(_format_breach(stop.breach))
    yield from format_item(f"sample arrived  {format_seconds(stop.sample_s)}")
    after = None if stop.sample_s is None else stop.ordered_s - stop.sample_s
    delay = "" if after is None else f"  (+{after:.3f} s after the sample)"
    yield from format_item(f"order sent      {format_seconds(stop.ordered_s)}{delay}")
    for host in stop.hosts:
        acked, proven = _format_delay(host.acknowledged_s, stop), _format_delay(host.proven_s, stop)
        yield from format_item(f"{host.host}: acknowledged {acked}, proven {proven}", 4)
    yield from format_item(f"last host proven {_format_delay(stop.last_proven_s, stop)}")


def _format_delay(at_s: float | None, stop: StopFact) -> str:
    return "never" if at_s is None else f"+{at_s - stop.ordered_s:.3f} s"


def _render_hosts(report: RunReport) -> Iterator[str]:
    yield ""
    if not report.proofs:
        yield from format_row("HOSTS", "no load was started")
    for index, proof in enumerate(report.proofs):
        yield from format_row("" if index else "HOSTS", _format_proof(proof))
        for survivor in proof.survivors:
            yield from format_item(survivor, 12)
    for guard in report.guards:
        for line in _describe_guard(guard):
            yield from format_row("guard", f"{guard.host} {line}")
    if report.cleanup is not None:
        outcome = "done" if report.cleanup.ok else "NOT DONE"
        yield from format_row("cleanup", f"{outcome} {report.cleanup.detail}")


def _format_proof(proof: ProofFact) -> str:
    killed = f", {proof.stopped} processes killed" if proof.stopped else ""
    route = ", over a new SSH connection" if proof.via_new_connection else ""
    detail = f": {proof.detail}" if proof.detail else ""
    return f"{proof.host} {proof.state}{killed}{route}{detail}"


def _describe_guard(guard: GuardFact) -> Iterator[str]:
    if guard.facts:
        yield f"armed with {', '.join(guard.facts)}"
    if guard.armed_s is None:
        yield "was never armed"
    if guard.has_rebooted:
        yield "rebooted after the run began"
    for label, reason in (("refused", guard.refused), ("lost", guard.lost), ("tripped", guard.tripped)):
        if reason is not None:
            yield f"{label}: {reason}"


def _render_signals(report: RunReport) -> Iterator[str]:
    if report.signals:
        yield ""
        yield f"{'SIGNAL':<31} {'source':<14} {'count':>5} {'unknown':>7} {'min':>9} {'max':>9}"
    for signal in report.signals:
        counts = (
            f"{signal.count:>5} {signal.unknown:>7} {format_compact(signal.low):>9} {format_compact(signal.high):>9}"
        )
        yield f"{_fit_to_width(signal.signal, 31)} {_fit_to_width(signal.source, 14)} {counts}"


def _fit_to_width(text: str, width: int) -> str:
    plain = format_item(text, 0)[0] if text.strip() else "?"
    return f"{plain[: width - 1]}~" if len(plain) > width else f"{plain:<{width}}"


def _render_manual_abort(report: RunReport) -> Iterator[str]:
    if report.manual_abort_commands:
        yield ""
        yield from format_row("MANUAL", "to abort from any machine, with only the SSH key:")
    for line in report.manual_abort_commands:
        yield format_command(line)


def _render_trials(phase: PhaseResult) -> Iterator[str]:
    capacity = phase.capacity
    if capacity is not None and capacity.search is not None:
        trials = [describe_trial(trial, capacity.unit) for trial in capacity.search.trials]
        yield from _render_list("TRIALS", phase.phase, trials)


def _render_request_details(phase: PhaseResult) -> Iterator[str]:
    if (requests := phase.requests) is not None:
        title = f"{phase.phase}: {describe_objective(requests)}"
        yield from _render_list("REQUESTS", title, [_describe_server(server) for server in requests.servers])
        yield from _render_list("MISSES", phase.phase, _describe_periods(requests.periods, requests.objective))
        expected = _describe_periods(requests.expected_periods, requests.objective)
        yield from _render_list("EXPECTED", f"{phase.phase}: misses under the trials' load", expected)
        yield from _render_list("WINDOWS", phase.phase, [_describe_window(window) for window in requests.windows])
    if phase.soak is not None:
        yield from _render_list("PARTS", phase.phase, [_describe_part(part) for part in phase.soak.segments])
    yield from _render_list("EVENTS", phase.phase, [describe_event(event) for event in phase.events])


def _describe_periods(periods: Sequence[MissPeriod], objective: Objective) -> list[str]:
    sentences = []
    for period in periods:
        sentences.extend(describe_misses((period,), objective, 1))
    return sentences


def _render_list(label: str, title: str, items: Sequence[str]) -> Iterator[str]:
    if items:
        yield ""
        yield from format_row(label, title)
    for item in items:
        yield from format_item(item)


def _describe_server(server: ServerRequests) -> str:
    p99 = "unknown" if server.p99_s is None else format_duration(server.p99_s)
    counts = f"{server.sent:,} sent, {server.failed:,} failed, {server.slow:,} slow, {server.unknown:,} unknown"
    return f"{server.server}: {counts}; p99 {p99}"


def _describe_window(window: ObjectiveWindow) -> str:
    clauses = [f"{format_time(window.from_unix_s)} to {format_time(window.to_unix_s)} {window.verdict.upper()}"]
    for server in window.servers:
        if server.missed or server.unknown:
            clauses.append(f"{server.server}: {server.missed:,} of {server.sent:,} missed, {server.unknown:,} unknown")
    return "; ".join(clauses)


def _describe_part(part: SoakSegment) -> str:
    return f"run {part.run}, {format_time(part.from_unix_s)} to {format_time(part.to_unix_s)}: {part.end_text}"
