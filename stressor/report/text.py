"""Terminal output for a run: the full report of `--verbose`, and the final summary.

Both start with the headline. The verdict and next command come last, so that they stay on screen.
"""

from collections.abc import Iterator, Sequence
from dataclasses import replace

from stressor.common.excluded_nodes import describe_excluded_nodes
from stressor.common.results import Measurement, PhaseResult
from stressor.common.text import (
    RULE,
    WIDTH,
    NextStep,
    escape_to_ascii,
    format_compact,
    format_item,
    format_name_list,
    format_next_step,
    format_row,
    format_sample_count,
    format_seconds,
    format_timestamp,
    wrap_command,
)
from stressor.common.verdict import exit_code_to_verdict, format_verdict, get_verdict_tone
from stressor.common.workers_only import ETCD_NOT_WATCHED, describe_unwatched_etcd
from stressor.controller.effects import Finish
from stressor.errors import ExitCode
from stressor.model import ExcludedNode, Verdict
from stressor.report.excluded_nodes import describe_exclusions
from stressor.report.headline import build_headline, get_headline_tone
from stressor.report.headline_requests import describe_phase_misses
from stressor.report.headline_text import render_cluster_limit, render_headline, render_rows
from stressor.report.model import (
    BreachFact,
    GuardFact,
    Headline,
    ProofFact,
    RecoveryFact,
    RunReport,
    StepFact,
    StopFact,
)
from stressor.report.operator_stop import format_run_verdict
from stressor.report.phase_progress import is_phase_pending
from stressor.report.recovery import render_recovery_details, render_recovery_outcome
from stressor.report.request_details import render_request_details, render_trials
from stressor.report.scorecard import list_all_phases, render_phase_lines, render_scorecard, render_short_scorecard
from stressor.report.status import UNFINISHED_NOTE


def render_text_report(report: RunReport, width: float = WIDTH) -> str:
    """Render the full report. `width` applies to its table."""
    return "\n".join(_render_report_lines(report, width)) + "\n"


def _render_report_lines(report: RunReport, width: float) -> Iterator[str]:
    yield from render_headline(build_headline(report))
    yield RULE
    yield from _render_header(report)
    yield from _render_steps(report)
    yield from _render_phase_details(report)
    for phase in list_all_phases(report):
        yield from render_trials(phase)
        yield from render_request_details(phase)
    yield from _render_stop(report.stop)
    yield from _render_hosts(report)
    yield from _render_signals(report)
    if report.recovery is not None:
        yield ""
        yield from render_recovery_details(report.recovery)
    yield from _render_manual_abort(report)
    yield from render_scorecard(report, width)
    yield RULE
    yield from _render_report_end(report)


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
        yield from format_row("command", " ".join(report.argv))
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
        yield from format_row("PHASE", f"{phase.phase}: {phase.verdict.upper()}  {phase.measured}")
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
        yield from wrap_command(line)


def render_journal_notes(report: RunReport) -> Iterator[str]:
    """Say what the journal lacks, or has that could not be read."""
    if report.unknown_kinds:
        yield from format_row("note", f"records of unknown kinds: {format_name_list(report.unknown_kinds)}")
    if report.is_truncated:
        yield from format_row("note", "the journal's last line is incomplete and was ignored")
    if report.exit_code is None:
        yield from format_row("CUT OFF", f"{UNFINISHED_NOTE} (stage {report.stage})")


def _render_report_end(report: RunReport) -> Iterator[str]:
    yield from render_journal_notes(report)
    for proof in report.proofs:
        if not proof.proven:
            yield from format_row("UNPROVEN", f"{proof.host}: load may still be running ({proof.state})")
    if len(report.phases) > 1:  # The findings have scrolled the table off screen.
        yield from render_phase_lines(report.phases)
    if report.summary:
        yield from format_row("summary", report.summary)
    if report.plan is not None and report.plan.workers_only:
        yield from format_row("ETCD", ETCD_NOT_WATCHED)
    if report.recovery is not None:
        yield from render_recovery_outcome(report.recovery)
    yield from render_verdict(report)
    yield from render_next_step(report)


def is_summary_needed(headline: Headline, verdict: Verdict) -> bool:
    """The controller's summary adds nothing to a capacity run that passed."""
    return not headline.is_capacity or verdict is not Verdict.PASS


def render_verdict(report: RunReport) -> list[str]:
    code = "none" if report.exit_code is None else str(report.exit_code)
    return format_row("VERDICT", f"{format_run_verdict(report)}  exit code {code}")


def render_next_step(report: RunReport) -> list[str]:
    return format_next_step(NextStep(_suggest_command_after_report(report)))


def _suggest_command_after_report(report: RunReport) -> str:
    """If the run needs no action, the next step is the report with charts, not this one again."""
    if report.next_command != f"stressor report {report.run}":
        return report.next_command
    return f"{report.next_command} -o html > stressor-{report.run}.html"


# The final summary does not read the journal, so that a hung disk cannot delay the verdict.


_MAX_HEADLINE_LINES = 34
"""With the rows around it, the summary of a capacity run then has about 40 lines."""
_ANSI_COLOURS = {Verdict.PASS: 32, Verdict.FAIL: 31, Verdict.UNKNOWN: 33}


def _paint(line: str, tone: Verdict) -> str:
    return f"\x1b[1;{_ANSI_COLOURS[tone]}m{line}\x1b[0m"


def render_run_summary(
    run: str,
    finish: Finish,
    recovery: RecoveryFact | None = None,
    phases: Sequence[PhaseResult] = (),
    resume_command: str = "",
    *,
    soak_resume_command: str = "",
    workers_only: bool = False,
    excluded_nodes: Sequence[ExcludedNode] = (),
    headline: Headline | None = None,
    live_misses: Sequence[str] = (),
    colour: bool = False,
) -> Iterator[str]:
    """Render the headline, the phases, any etcd recovery, the verdict and the next command.

    A capacity run has its verdict first, and its resources in place of the phases.
    `resume_command` runs the phases that the plan deferred, and `soak_resume_command` the rest of a stopped soak.
    `live_misses` were counted during the run. They are shown unless the headline has those of the report (I12).
    """
    # After a stop, `phases` has only those of the run that this one followed.
    misses = (*describe_phase_misses(phases), *live_misses)
    verdict = exit_code_to_verdict(finish.exit_code)
    verdict_line = _render_final_verdict(finish, headline, colour=colour)
    is_capacity = headline is not None and headline.is_capacity
    yield RULE
    if headline is not None and is_capacity:
        yield verdict_line
        yield from render_cluster_limit(headline)
        headline = replace(headline, bottleneck="")
    if headline is None:
        yield from render_rows("MISSED", misses)
    else:
        title, *details = render_headline(replace(headline, misses=headline.misses or misses), _MAX_HEADLINE_LINES)
        yield _paint(title, get_headline_tone(headline, finish.exit_code)) if colour else title
        yield from details
        if finish.exit_code in (ExitCode.BREACH, ExitCode.INTERRUPTED, ExitCode.TERMINATED):
            yield from format_row("scope", "only this run's load, on the hosts that it guarded")
        yield RULE
    if phases and not is_capacity:
        # A headline already has the worst findings.
        yield from render_short_scorecard(phases) if headline is None else render_phase_lines(phases)
        yield RULE
    if headline is None or is_summary_needed(headline, verdict):
        yield from format_row("summary", finish.summary)
    if workers_only:
        yield from format_row("ETCD", ETCD_NOT_WATCHED)
    if excluded_nodes:
        yield from format_row("EXCLUDED", describe_excluded_nodes(excluded_nodes))
    if recovery is not None:
        yield from render_recovery_outcome(recovery)
    if soak_resume_command:
        yield escape_to_ascii(f"{'RESUME':<9} {soak_resume_command}")
    if not is_capacity:
        yield verdict_line
    has_waiting_phases = any(is_phase_pending(phase) for phase in phases)
    next_command = _choose_next_command(run, finish, headline, recovery, resume_command if has_waiting_phases else "")
    # Not wrapped, so that it can be copied.
    yield escape_to_ascii(f"{'NEXT':<9} {next_command}")


def _render_final_verdict(finish: Finish, headline: Headline | None, *, colour: bool) -> str:
    verdict = exit_code_to_verdict(finish.exit_code)
    operator_stop = None if headline is None else headline.operator_stop
    (line,) = format_row("VERDICT", f"{format_verdict(verdict, operator_stop)}  exit code {finish.exit_code}")
    tone = Verdict.FAIL if finish.exit_code == ExitCode.NOT_PROVEN_DEAD else get_verdict_tone(verdict, operator_stop)
    return _paint(line, tone) if colour else line


def _choose_next_command(
    run: str, finish: Finish, headline: Headline | None, recovery: RecoveryFact | None, resume_command: str
) -> str:
    is_unproven = finish.exit_code == ExitCode.NOT_PROVEN_DEAD
    if recovery is not None and recovery.next_command and not is_unproven:
        return recovery.next_command
    if resume_command:
        return resume_command
    if headline is not None and headline.next_command and finish.exit_code in (ExitCode.FAILED, ExitCode.INCONCLUSIVE):
        return headline.next_command
    return f"stressor {'abort --run' if is_unproven else 'report'} {run}"
