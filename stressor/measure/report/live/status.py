"""Render `stressor status` as text or JSON. It is used in emergencies, so it has no tables and does not load rich."""

import json
from collections.abc import Iterator, Sequence

from stressor.base.common.text import (
    RULE,
    SCHEMA_VERSION,
    NextStep,
    format_compact,
    format_item,
    format_next_step,
    format_row,
    format_seconds,
)
from stressor.engine.controller.state import Stage
from stressor.engine.journal.writer import encode_value
from stressor.measure.report.model import JOURNAL_SILENCE_S, GateFact, RunReport, SignalFact
from stressor.measure.report.results.run_end import (
    UNFINISHED_NOTE,
    describe_earlier_problems,
    format_run_verdict,
    render_recovery_outcome,
)


def render_status_text(report: RunReport, now_s: float, misses: Sequence[str] = ()) -> str:
    """Render the status at `now_s`, in seconds since the run's anchor on CLOCK_BOOTTIME."""
    return "\n".join(_render_status_lines(report, now_s, misses)) + "\n"


def _render_status_lines(report: RunReport, now_s: float, misses: Sequence[str]) -> Iterator[str]:
    yield from format_row("RUN", f"{report.run or '?'}  cluster {report.cluster or '?'}")
    is_other_boot = now_s < (report.last_s or 0.0) - JOURNAL_SILENCE_S
    elapsed_s = now_s if report.exit_code is None and not is_other_boot else report.last_s
    yield from format_row("stage", f"{report.stage}  elapsed {format_seconds(elapsed_s)}")
    unproven = [proof.host for proof in report.proofs if not proof.proven]
    if report.stage == Stage.CLEANING and unproven:
        yield from format_row("", f"load is not proven dead on {', '.join(unproven)}")
    # The clock starts again with each boot, so nothing tells how long ago such a record was written.
    clock_s = None if is_other_boot else now_s
    for text in report.search_status:
        yield from format_row("search", text)
    if report.steps:
        step = report.steps[-1]
        total = f" of {'at most ' if report.plan.spare_steps else ''}{report.plan.steps}" if report.plan else ""
        number = step.index + 1 - (report.plan.dropped_before if report.plan else 0)
        if report.search_status:
            total = ""  # Most of a search's planned steps are never needed.
        yield from format_row("step", f"{number}{total} {step.phase}, ordered {_format_age(step.ordered_s, clock_s)}")
    for text in misses:
        yield from format_row("MISSED", text)
    for gate in report.plan.gates if report.plan else ():
        yield from _render_gate_status(gate, report.signals, clock_s)
    for guard in report.guards:
        problem = guard.lost or guard.tripped or guard.refused
        yield from format_row(
            "guard", f"{guard.host} answered {_format_age(guard.last_ack_s, clock_s)} {problem or ''}"
        )
    yield from format_row("scope", "this run's journal only; hosts and other runs were not checked")
    yield RULE
    yield from _render_status_end(report, now_s, clock_s)


def _format_age(at_s: float | None, clock_s: float | None) -> str:
    if clock_s is None:
        return "in another boot"
    return f"{format_seconds(None if at_s is None else max(0.0, clock_s - at_s))} ago"


def _render_gate_status(gate: GateFact, signals: tuple[SignalFact, ...], clock_s: float | None) -> Iterator[str]:
    yield from format_row("gate", f"{gate.signal} {gate.action} {gate.comparison} {format_compact(gate.limit)}")
    matching = [signal for signal in signals if signal.signal == gate.signal]
    for signal in matching:
        age = "in another boot" if clock_s is None else f"{max(0.0, clock_s - signal.last_s):.1f} s ago"
        yield from format_item(f"{signal.source} {format_compact(signal.last)}, {age}", 10)
    if not matching:
        yield from format_item("no sample yet", 10)


def _render_status_end(report: RunReport, now_s: float, clock_s: float | None) -> Iterator[str]:
    if report.exit_code is not None:
        yield from format_row("ENDED", report.summary)
        if report.operator_stop is not None:
            for problem in describe_earlier_problems(report):
                yield from format_row("", problem)
        if report.recovery is not None:
            yield from render_recovery_outcome(report.recovery)
        yield from format_row("VERDICT", f"{format_run_verdict(report)}  exit code {report.exit_code}")
        yield from format_next_step(NextStep(report.next_command))
    elif report.is_silent(now_s):
        yield from format_row(
            "SILENT", f"the process is gone or stopped: last record {_format_age(report.last_s, clock_s)}"
        )
        yield from format_row("", UNFINISHED_NOTE)
        if report.summary:
            yield from format_row("", report.summary)
        yield from format_next_step(NextStep(report.next_command))
    else:
        yield from format_row("RUNNING", f"last record {_format_age(report.last_s or 0.0, clock_s)}")
        yield from format_row("NEXT", "stressor abort   (stops it; safe to repeat)")


def render_status_json(report: RunReport, now_s: float, *, has_anchor: bool = True, misses: Sequence[str] = ()) -> str:
    """Render the status at `now_s`, in seconds since the run's anchor.

    `state` is `running`, `silent` (the process is gone or stopped) or `ended`. `exit_code` is null until the run ends.
    `elapsed_s` and `silent_s` (since the last record) are null without an anchor, and for a run from an earlier boot.
    """
    state = _get_run_state(report, now_s)
    ago_s = None if report.last_s is None else now_s - report.last_s
    document: dict[str, object] = {
        "schema_version": SCHEMA_VERSION,
        "verdict": report.verdict.value,
        "exit_code": report.exit_code,
        "next_command": "stressor abort" if state == "running" else report.next_command,
        "state": state,
        "run": report.run or None,
        "cluster": report.cluster or None,
        "stage": report.stage,
        "summary": report.summary or None,
        "elapsed_s": _round_elapsed(now_s, has_anchor),
        "silent_s": None if ago_s is None else _round_elapsed(ago_s, has_anchor),
        "steps_planned": None if report.plan is None else report.plan.steps,
        "steps": [encode_value(step) for step in report.steps],
        "signals": [encode_value(signal) for signal in report.signals],
        "guards": [encode_value(guard) for guard in report.guards],
    }
    if report.search_status:
        document["search_status"] = list(report.search_status)
    if misses:
        document["missed_requests"] = list(misses)
    return json.dumps(document, indent=2, allow_nan=False) + "\n"


def _get_run_state(report: RunReport, now_s: float) -> str:
    if report.exit_code is not None:
        return "ended"
    return "silent" if report.is_silent(now_s) else "running"


def _round_elapsed(span_s: float, has_anchor: bool) -> float | None:
    return round(span_s, 3) if has_anchor and span_s >= 0 else None
