"""Render a comparison of two runs as text and JSON."""

from collections.abc import Iterator
from math import isfinite
from typing import Any

from stressor.base import wire
from stressor.base.common.table import render_table
from stressor.base.common.text import WIDTH, format_item, format_row, format_timestamp, render_json_document
from stressor.base.common.verdict import format_verdict
from stressor.base.model.outcomes import Verdict
from stressor.base.stats.changepoint import WorseDirection
from stressor.measure.profiling.shares import GrowthStatus
from stressor.safety.cluster import config_snapshot
from stressor.track.history.model import NOT_MEASURED
from stressor.track.history.render import format_stored_value, format_version_change, render_workers_only_notes
from stressor.track.history.run_diff import diff_runs
from stressor.track.regression.compare import MeasurementPair, RunComparison
from stressor.track.regression.judge import Outcome
from stressor.track.regression.metric_view import judgement_to_dict
from stressor.track.regression.render import PLANS_DIFFER
from stressor.track.regression.series import MetricKey, PhaseRun
from stressor.track.regression.verdict_render import describe_gaps, describe_worse, list_scope_rows

_WARNINGS = {
    "cluster": "the runs used different clusters",
    "suite": "the runs used different suites",
    "plan": PLANS_DIFFER,
    "judged_by": "different stressor versions evaluated the runs: import both again",
}
_HEADLINES = {
    Verdict.FAIL: "B is worse than A",
    Verdict.UNKNOWN: "cannot tell whether B is worse than A",
    Verdict.PASS: "B is not worse than A, within the bounds below",
}
_GROWTH_STATUSES = {Outcome.WORSE: GrowthStatus.GREW, Outcome.NOT_WORSE: GrowthStatus.NONE}


def render_comparison(comparison: RunComparison, width: float = WIDTH, *, verbose: bool = False) -> Iterator[str]:
    """`verbose` adds the settings that differ, and each measurement."""
    before, after = comparison.before, comparison.after
    diff = diff_runs(before, after)
    yield from format_row("VERDICT", _HEADLINES[comparison.verdict])
    for change in diff.version_changes:
        yield from format_row("CHANGED", format_version_change(change))
    for phase in comparison.phases:
        for judgement in phase.select(Outcome.WORSE):
            for text in describe_worse(phase.run, phase.format_name(judgement), judgement):
                yield from format_row("WORSE", text)
    for label, text in (*(("UNKNOWN", gap) for gap in comparison.gaps), *list_scope_rows(comparison.phases)):
        yield from format_row(label, text)
    for name, run in (("A", before), ("B", after)):
        identity = f"{run.run}  {format_timestamp(run.started_unix_s)}  {run.cluster}  {run.suite}"
        yield from format_row(name, f"{identity}  {format_verdict(run.verdict, run.operator_stop)}")
    yield from render_workers_only_notes((before, after))
    before_values, after_values = wire.to_shallow_dict(before), wire.to_shallow_dict(after)
    notes = [*comparison.notes, *(text for key, text in _WARNINGS.items() if before_values[key] != after_values[key])]
    if unknown := [name for name, run in (("A", before), ("B", after)) if not run.versions]:
        notes.append(f"node versions are unknown for {' and '.join(unknown)}")
    if verbose:
        notes += config_snapshot.format_unrecorded_topics(diff.config_changes)
    else:
        notes.append(
            f"-v shows each measurement{', and the settings that differ' if diff.config_changes.changed else ''}"
        )
    for note in notes:
        yield from format_row("NOTE", note)
    if verbose:
        for line in config_snapshot.format_config_changes(diff.config_changes):
            yield from format_row("CHANGED", line)
        yield from _render_measurements(comparison, width)


def _render_measurements(comparison: RunComparison, width: float) -> Iterator[str]:
    rows, reasons = [], dict[str, None]()
    for pair in comparison.pairs:
        cells = []
        for name, run in (("A", pair.before), ("B", pair.after)):
            value, reason = _get_side(run, pair.key)
            cells.append(format_stored_value(value, reason))
            if reason:
                reasons[f"unknown: {pair.phase} of {name}: {reason}"] = None
        ratio, change = _compute_ratio(pair), _classify_change(pair)
        difference = "unknown" if change == "unknown" else "" if ratio is None else f"{ratio:+.1%}"
        mark = "worse" if _is_worse(pair) else {"proven": "!", "unproven": "?"}.get(change, "")
        rows.append((f"{pair.phase}/{pair.key.name} ({pair.key.source})", *cells, f"{difference} {mark}".strip()))
    yield ""
    yield from render_table(("metric", "A", "B", "difference"), rows, width)
    yield ""
    for text in ("!: beyond the usual variation; ?: that cannot be told", *reasons):
        yield from format_item(text, 0)


def _get_side(run: PhaseRun | None, key: MetricKey) -> tuple[float | None, str]:
    """Return the value, even if it is invalid, and why it is."""
    if run is None:
        return None, "no such phase"
    value = run.measurements[key].value if key in run.measurements else None
    return value, run.phase.invalid_reason or (NOT_MEASURED if value is None else "")


def _compute_ratio(pair: MeasurementPair) -> float | None:
    old, new = (run.values.get(pair.key) if run else None for run in (pair.before, pair.after))
    ratio = (new - old) / abs(old) if old and new is not None else None
    return ratio if ratio is not None and isfinite(ratio) else None


def _is_worse(pair: MeasurementPair) -> bool:
    return pair.decides and pair.judgement is not None and pair.judgement.outcome is Outcome.WORSE


def _classify_change(pair: MeasurementPair) -> str:
    """Return JSON's `change`, which is for either direction."""
    judgement = pair.judgement
    if judgement is None or judgement.bounds is None or judgement.value is None:
        return "unknown"
    if judgement.has_changed and judgement.outcome in (Outcome.WORSE, Outcome.NOT_WORSE):
        return "proven"
    return "unproven" if judgement.bounds.passing.is_exceeded(judgement.value, WorseDirection.EITHER) else "none"


def _pair_to_dict(pair: MeasurementPair) -> dict[str, Any]:
    sides = {}
    for name, run in (("before", pair.before), ("after", pair.after)):
        measurement = run.measurements.get(pair.key) if run else None
        sides[name] = {"figure": measurement and wire.to_dict(measurement), "doubt": _get_side(run, pair.key)[1]}
    judgement = pair.judgement
    is_known = judgement is not None and judgement.bounds is not None and not judgement.bounds.prediction.is_assumed
    return {
        "phase": pair.phase,
        "name": pair.key.name,
        "source": pair.key.source,
        **sides,
        "change": _classify_change(pair),
        "role": "deciding" if pair.decides else "context",
        "worse": _is_worse(pair),
        "baseline_runs": judgement.baseline_runs if judgement and is_known else 0,
        "ratio": _compute_ratio(pair),
    }


def _list_functions(comparison: RunComparison) -> Iterator[dict[str, Any]]:
    for phase in comparison.phases:
        for judgement in phase.judgements:
            if judgement.is_profile or judgement.functions:
                yield {
                    "phase": phase.run.phase.phase,
                    "component": judgement.key.name if judgement.is_profile else judgement.metric.title,
                    "status": _GROWTH_STATUSES.get(judgement.outcome, GrowthStatus.UNKNOWN),
                    "functions": [wire.to_dict(grown) for grown in judgement.functions],
                    "reason": judgement.reason,
                }


def render_comparison_json(comparison: RunComparison, exit_code: int) -> str:
    """The verdict is that of the text, also where the exit code is 0 without --fail-if-worse."""
    diff, verdict = diff_runs(comparison.before, comparison.after), comparison.verdict
    gaps = [{"text": text, "is_blocking": True} for text in (*comparison.gaps, *describe_gaps(comparison.phases))]
    scope = [text for label, text in list_scope_rows(comparison.phases) if label in ("ASSUMED", "SKIPPED")]
    payload = {
        "a": comparison.before.run,
        "b": comparison.after.run,
        "upgrades": [wire.to_dict(change) for change in diff.version_changes],
        "setup": wire.to_dict(diff.config_changes),
        "figures": [_pair_to_dict(pair) for pair in comparison.pairs],
        "worse": None if verdict is Verdict.UNKNOWN else verdict is Verdict.FAIL,
        "outcomes": [judgement_to_dict(phase, item) for phase in comparison.phases for item in phase.judgements],
        "functions": list(_list_functions(comparison)),
        "gaps": gaps + [{"text": text, "is_blocking": False} for text in (*scope, *comparison.notes)],
    }
    return render_json_document(verdict, exit_code, "stressor history show", payload)
