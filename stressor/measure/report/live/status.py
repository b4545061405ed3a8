"""Render `stressor status` as text or JSON. It is used in emergencies, so it has no tables and does not load rich."""

import json
import math
from collections import Counter
from collections.abc import Iterator, Sequence
from typing import NamedTuple

from stressor.base.common.text import (
    SCHEMA_VERSION,
    WIDTH,
    NextStep,
    format_count,
    format_elapsed,
    format_next_step,
    format_row,
    format_signal_value,
    format_timestamp,
    qualify_command,
)
from stressor.base.common.workers_only import ETCD_NOT_WATCHED
from stressor.base.model.signals import Gate, GateAction
from stressor.engine.controller.machine import SILENCE_LIMIT_S
from stressor.engine.controller.state import STOPPED_STAGES, Stage
from stressor.engine.controller.thresholds import GateMonitor, GateState, evaluate_gate
from stressor.engine.journal.writer import encode_value
from stressor.measure.report.live.status_reader import RunStatus
from stressor.measure.report.live.tui.state import is_near_limit
from stressor.measure.report.model import BreachFact, GuardFact, RunReport
from stressor.measure.report.replay.stages import CREATED
from stressor.measure.report.results.run_end import (
    describe_earlier_problems,
    describe_safety,
    format_run_verdict,
    render_recovery_outcome,
)

MAX_LINES = 24
_GATE_LABELS = ("FIRED", "STALE", "OVER", "UNKNOWN", "NEAR", "healthy")
"""The worst first."""


class _Section(NamedTuple):
    """Lines that always show, then as many items as fit, each of one or more lines. `command` shows the rest."""

    heading: list[str]
    items: list[list[str]]
    noun: str
    command: str


def render_status_text(status: RunStatus, now_s: float | None, run_argument: str) -> str:
    """Render one screen at `now_s`, in seconds since the run's anchor; None if the journal has no header."""
    state = _get_run_state(status.report, now_s)
    summary, sections = list(_render_summary(status, state, now_s)), list(_list_sections(status, state, run_argument))
    scope = format_row("scope", "this run's journal only; hosts and other runs were not checked")
    for max_item_lines in range(MAX_LINES, -1, -1):
        details = [line for section in sections for line in _render_section(section, max_item_lines)]
        lines = [*summary, *details, *scope]
        # A long command stays on one line so that it can be copied, and the terminal wraps it.
        if sum(math.ceil(len(line) / WIDTH) for line in lines) <= MAX_LINES:
            break
    return "\n".join(lines) + "\n"


def _render_section(section: _Section, max_item_lines: int) -> list[str]:
    lines: list[str] = []
    for count, item in enumerate(section.items):
        if len(lines) + len(item) > max_item_lines:
            rest = format_count(len(section.items) - count, f"more {section.noun}")
            return [*section.heading, *lines, *format_row("", f"{rest}: `{qualify_command(section.command)}`")]
        lines += item
    return [*section.heading, *lines]


def _render_summary(status: RunStatus, state: str, now_s: float | None) -> Iterator[str]:
    report, last_s = status.report, status.report.last_s or 0.0
    yield _describe_load(report, state)
    yield from format_row("run", f"{report.run or '?'}  cluster {report.cluster or '?'}  suite {report.suite or '?'}")
    step = f"{_describe_step(report)}: {report.stage}, {format_elapsed(last_s)} elapsed"
    if state == "running":
        remaining = "" if status.remaining_s is None else f", about {format_elapsed(status.remaining_s)} left"
        if remaining and status.has_follow_up:
            remaining += " with the follow-up run"
        yield from format_row("step", step + remaining)
        yield from format_row("NEXT", "stressor abort   (stops it; safe to repeat)")
        return
    yield from format_row("step", step)
    yield from format_next_step(NextStep(report.next_command))
    if state == "ended":
        yield from format_row("VERDICT", f"{format_run_verdict(report)}  exit code {report.exit_code}")
    elif now_s is not None and now_s >= last_s:
        yield from format_row("SILENT", f"the process is gone or stopped: last record {now_s - last_s:,.0f} s ago")
    elif report.started_unix_s is not None:
        written = format_timestamp(report.started_unix_s + last_s)
        yield from format_row("SILENT", f"the last record is ahead of this machine's clock: {written}")


def _describe_load(report: RunReport, state: str) -> str:
    if state == "running" and report.stage in (CREATED, Stage.ARMING, Stage.BASELINE, Stage.COOLING):
        return "RUN IS ACTIVE: no step has load now, but the next one may start"
    if state == "running" and report.stage not in STOPPED_STAGES:
        return "LOAD IS RUNNING"
    if report.has_unproven_load and report.verified_unix_s is None:
        progress = {"running": "is stopping", "silent": "has not finished", "ended": "has ended"}[state]
        return f"LOAD MAY BE ALIVE: the run {progress}, and its load is not proven dead"
    if state == "ended" and not report.has_started_load:
        return "NO LOAD: this run started none"
    if report.has_finished or report.verified_unix_s is not None:
        return "LOAD IS STOPPED: it is proven dead on every host that the run guarded"
    if state == "running":
        return "RUN IS ENDING: no host reports load, but the run has not confirmed that yet"
    # The next step, or a pod that was still pending, may have started after the journal's last line (I12).
    return "LOAD MAY BE ALIVE: none at the last record, but the run has not finished"


def _describe_step(report: RunReport) -> str:
    if not report.steps:
        return "none started"
    step, plan = report.steps[-1], report.plan
    number = step.index + 1 - (plan.dropped_before if plan else 0)
    if plan is None or report.search_status:
        return f"{number}, phase {step.phase}"  # Most of a search's planned steps are never needed.
    return f"{number} of {'at most ' if plan.spare_steps else ''}{plan.steps}, phase {step.phase}"


def _list_sections(status: RunStatus, state: str, run_argument: str) -> Iterator[_Section]:
    report, details = status.report, f"stressor report {run_argument} -v"
    texts = [report.summary or (report.stop.detail if report.stop else "")]
    if report.operator_stop is not None:
        texts += describe_earlier_problems(report)
    outcome = [line for text in texts if text for line in format_row("summary", text)]
    recovery = [] if report.recovery is None else list(render_recovery_outcome(report.recovery))
    for lines in (outcome, recovery):
        yield _Section(lines[:1], [[line] for line in lines[1:]], "line", details)
    if state == "running" and report.stage not in STOPPED_STAGES:
        yield _build_guard_section(status, f"stressor status {run_argument} -o json")
    elif safety := describe_safety(report):
        proofs = [proof for proof in report.proofs if not proof.proven and report.verified_unix_s is None]
        rows = [format_row("UNPROVEN", f"{proof.host} {proof.state.upper()} {proof.detail}") for proof in proofs]
        # It is longer only if it repeats the summary.
        yield _Section(format_row("hosts", safety)[:3], rows, "unproven host", details)
    yield _build_gate_section(status, f"stressor watch {run_argument} --once -o wide")
    warnings = {(breach.signal, breach.source): breach for breach in report.warnings}.values()
    rows = [format_row("WARNED", _describe_gate(breach, breach.source, breach.value)) for breach in warnings]
    yield _Section([], rows, "warning", details)
    yield _Section([], [format_row("MISSED", text) for text in status.misses], "missed-request note", details)
    yield _Section([], [format_row("search", text) for text in reversed(report.search_status)], "search row", details)


def _build_guard_section(status: RunStatus, command: str) -> _Section:
    guards = {guard.host: guard for guard in status.report.guards}
    hosts, rows = status.report.plan.guarded if status.report.plan else tuple(guards), []
    for host in hosts:
        guard = guards.get(host, GuardFact(host))
        silent_s = status.observed_s - (guard.last_ack_s or guard.armed_s or 0.0)
        if problem := guard.lost or guard.tripped or guard.refused:
            rows.append(format_row("GUARD", f"{host}: {problem}"))
        elif guard.armed_s is None:
            rows.append(format_row("GUARD", f"{host}: not armed"))
        elif silent_s > SILENCE_LIMIT_S:
            rows.append(format_row("GUARD", f"{host}: no answer for {silent_s:.1f} s (limit {SILENCE_LIMIT_S:g} s)"))
    heading = format_row("hosts", f"{len(hosts) - len(rows)} of {len(hosts)} guards are ready")
    return _Section(heading, rows, "guard", command)


def _build_gate_section(status: RunStatus, command: str) -> _Section:
    report, cause = status.report, status.report.breach
    gates = [] if cause is None else [("FIRED", _describe_gate(cause, cause.source, cause.value))]
    for monitor in sorted(status.gates, key=lambda monitor: monitor.gate.action is GateAction.WARN):
        if cause is None or (*monitor.series, monitor.gate.limit) != (cause.signal, cause.source, cause.limit):
            label = _classify_gate(monitor, status.observed_s)
            value = None if label == "STALE" else monitor.value
            gates.append((label, _describe_gate(monitor.gate, monitor.source, value)))
    gates.sort(key=lambda gate: _GATE_LABELS.index(gate[0]))
    counts = ", ".join(f"{count} {label}" for label, count in Counter(label for label, _ in gates).items())
    moment = "when the last step ended" if report.stage in STOPPED_STAGES else "at the last record"
    heading = format_row("gates", f"{counts} {moment}" if gates else "none watched")
    if report.plan is not None and report.plan.workers_only:
        heading += format_row("", ETCD_NOT_WATCHED)
    return _Section(heading, [format_row(label, text) for label, text in gates if label != "healthy"], "gate", command)


def _classify_gate(monitor: GateMonitor, at_s: float) -> str:
    state, gate = evaluate_gate(monitor, at_s), monitor.gate
    if state is not GateState.INACTIVE:
        return "STALE" if state is GateState.STALE else "OVER"
    if monitor.value is None:
        return "UNKNOWN"
    return "NEAR" if is_near_limit(gate, monitor.value) else "healthy"


def _describe_gate(gate: Gate | BreachFact, source: str, value: float | None) -> str:
    reading = "no value" if value is None else format_signal_value(gate.signal, value)
    limit = format_signal_value(gate.signal, gate.limit)
    return f"{gate.signal} on {source}: {reading}, {gate.action}s {gate.comparison} {limit}"


def render_status_json(report: RunReport, now_s: float | None, misses: Sequence[str] = ()) -> str:
    """Render the status at `now_s`, in seconds since the run's anchor.

    `state` is `running`, `silent` (the process is gone or stopped) or `ended`. `exit_code` is null until the run ends.
    `elapsed_s` and `silent_s` (since the last record) are null without an anchor, or if they would be negative.
    """
    state = _get_run_state(report, now_s)
    ago_s = None if now_s is None or report.last_s is None else now_s - report.last_s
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
        "elapsed_s": _round_elapsed(now_s),
        "silent_s": _round_elapsed(ago_s),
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


def _get_run_state(report: RunReport, now_s: float | None) -> str:
    if report.exit_code is not None:
        return "ended"
    return "silent" if now_s is None or report.is_silent(now_s) else "running"


def _round_elapsed(span_s: float | None) -> float | None:
    return None if span_s is None or span_s < 0 else round(span_s, 3)
