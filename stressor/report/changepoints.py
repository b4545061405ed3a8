"""Render change points as text and JSON. The table has those of Orion's columns that fit a terminal."""

import difflib
from bisect import bisect_left
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from types import MappingProxyType
from typing import Any

from stressor import wire
from stressor.core.between import Between
from stressor.core.changepoint import (
    LEAST_NIGHTS,
    MIN_BASELINE_RUNS,
    Change,
    Judgement,
    Standing,
    Worse,
    is_open,
)
from stressor.core.nights import History, Metric, find_changed_labels
from stressor.core.tonight import Known, Mismatch, UnmatchedAck
from stressor.core.verdict import merge
from stressor.errors import ExitCode
from stressor.model import Verdict
from stressor.report import setups, slower
from stressor.report.comparison import OTHER, upgrade
from stressor.report.document import document
from stressor.report.lines import RULE, ascii_only, item, moment, number, row
from stressor.report.table import table

HEAD = ("ID", "timestamp", "value", "is_changepoint", "delta")
LEAST_P = 1e-15
AFTER = 2
NAMED = 5
"""Per reason, in text output. JSON lists all."""
MOST_TIMES = 1000
"""Above this ratio the old level was nearly zero, so the absolute change is shown."""
_CODES = {
    Verdict.PASS: ExitCode.PASS,
    Verdict.UNKNOWN: ExitCode.INCONCLUSIVE,
    Verdict.FAIL: ExitCode.REGRESSION,
}
_WORSE = {
    Worse.HIGHER: "higher is worse",
    Worse.LOWER: "lower is worse",
    Worse.EITHER: "any change is worse",
}

Found = Mapping[str, Judgement]


@dataclass(frozen=True, slots=True)
class Context:
    """What is known about a history besides its values.

    `cluster`, `suite` and `causes` are empty for a file. `too_new` maps metrics that are not evaluated yet to their
    number of runs. `causes` and `profiles` are keyed by metric and the change's first run. `label_columns` are a file's
    non-metric columns.
    """

    cluster: str = ""
    suite: str = ""
    young: Mapping[str, int] = field(default_factory=dict)
    known: Sequence[Known] = ()
    expired: Sequence[Known] = ()
    causes: Mapping[tuple[str, int], Between] = field(default_factory=dict)
    profiles: Mapping[tuple[str, int], Sequence[slower.Slower]] = field(default_factory=dict)
    label_columns: Sequence[str] = ()
    unmatched_acks: Sequence[UnmatchedAck] = ()

    def with_unmatched_acks(self, unmatched: Sequence[UnmatchedAck]) -> "Context":
        """Add them, except those for metrics that are too new to be evaluated."""
        acks = tuple(entry for entry in unmatched if entry.ack.metric not in self.young)
        return replace(self, unmatched_acks=acks)

    def only(self, names: Sequence[str]) -> "Context":
        return replace(self, young={name: n for name, n in self.young.items() if name in names})


NOTHING = Context()


def verdict(found: Found, since: int) -> Verdict:
    """FAIL if a metric has an open regression from run `since` on; UNKNOWN if a latest value was not evaluated."""
    return merge(one.verdict(since) for one in found.values())


def exit_code(found: Found, since: int) -> ExitCode:
    return _CODES[verdict(found, since)]


def text(history: History, found: Found, since: int, context: Context = NOTHING) -> str:
    """Render each metric with a change from run `since` on, then the verdict."""
    lines = (*body(history, found, since, context), RULE, *_end(history, found, since))
    return "\n".join(lines) + "\n"


def body(history: History, found: Found, since: int, context: Context) -> Iterator[str]:
    """Render everything above the verdict."""
    if context.suite:
        where = f"suite {context.suite} on {context.cluster}, {len(history.runs)} runs"
        yield from row("HISTORY", f"{where} up to {moment(history.runs[-1].at_s)}")
        yield ""
    changed = {name: _recent(one, since) for name, one in found.items()}
    for name, changes in changed.items():
        if changes:
            yield from _metric(history, name, changes, found[name], context)
            yield ""
    yield from _unknown(found)
    if context.young:
        few = f"fewer than {LEAST_NIGHTS} runs have measured them"
        yield from row("TOO NEW", f"{len(context.young)} metrics: {few}")
    for known in context.known:
        yield from row("ACKED", f"{since_when(history, known)}; until {day(known)}: {known.ack.reason}")
    for known in context.expired:
        until = f"was acknowledged until {day(known)}: {known.ack.reason}"
        yield from row("EXPIRED", f"{since_when(history, known)}; {until}")
    for entry in context.unmatched_acks:
        yield from row("UNMATCHED", _describe_unmatched_ack(history, entry))
    yield from _list_skipped_values(history, found, since)
    if context.label_columns:
        yield from row("LABELS", f"columns not read as metrics: {', '.join(context.label_columns)}")
    moved = {one.metric for one in context.known}
    moved |= {name for name, changes in changed.items() if changes or found[name].unknown}
    yield from row("UNCHANGED", f"{len(found.keys() - moved)} of {len(found)} metrics")


def _describe_unmatched_ack(history: History, entry: UnmatchedAck) -> str:
    ack = entry.ack
    subject = f"the ack for {ack.metric} in run {ack.run} matches no"
    if entry.mismatch is Mismatch.METRIC:
        similar = difflib.get_close_matches(ack.metric, history.metrics, n=1)
        advice = f"Did you mean {similar[0]}?" if similar else "Correct or remove it"
        return f"{subject} metric. {advice}"
    if entry.mismatch is Mismatch.REGRESSION:
        return f"{subject} open regression. Correct its run, or remove it"
    if any(run.name for run in history.runs):
        return f"{subject} run. Use the run that is shown as `first after`"
    return f"{subject} run. Add a column `run` to the file"


def _list_skipped_values(history: History, results: Found, since: int) -> Iterator[str]:
    """Yield a line for each metric with measured values that were not evaluated."""
    for name, result in results.items():
        for positions, reason in (
            (history.metrics[name].infinite, "the value is infinite"),
            (result.short_baseline, f"a baseline needs {MIN_BASELINE_RUNS} runs at one level"),
        ):
            recent = [index for index in positions if index >= since]
            if recent:
                runs = f"{len(recent)} run{'s' * (len(recent) > 1)}"
                start = moment(history.runs[recent[0]].at_s)
                yield from row("SKIPPED", f"{name}: {runs} from {start} on: {reason}")


def _unknown(found: Found) -> Iterator[str]:
    """Name each metric, or give a count if many share a reason."""
    reasons: dict[str, list[str]] = {}
    for name, one in found.items():
        if one.unknown:
            reasons.setdefault(one.unknown, []).append(name)
    for reason, names in reasons.items():
        told = names if len(names) <= NAMED else [f"{len(names)} metrics"]
        for name in told:
            yield from row("UNKNOWN", f"{name}: {reason}")


def since_when(history: History, known: Known) -> str:
    when = moment(history.runs[known.change.first_after].at_s)
    return f"{known.metric} {delta(known.change)} since {when}"


def day(known: Known) -> str:
    return moment(known.ack.until_s)[:10]


def _recent(found: Judgement, since: int) -> list[Change]:
    return [one for one in found.changes if one.first_after >= since]


def _metric(
    history: History, name: str, changes: Sequence[Change], found: Judgement, context: Context
) -> Iterator[str]:
    metric = history.metrics[name]
    measured = sum(value is not None for value in metric.values)
    runs = f"measured by {measured} of {len(metric.values)} runs"
    yield from row("METRIC", f"{name}: {_WORSE[metric.rules.worse]}, {runs}")
    shown = list(marked(metric, changes))
    rows = [(str(at), moment(history.runs[at].at_s), number(metric.values[at]), *words) for at, *words in shown]
    yield from table(HEAD, rows)
    for one in changes:
        yield from _between(history, one)
        labels = find_changed_labels(metric, one.last_before, one.first_after)
        for label, (old, new) in labels.items():
            yield from item(f"changed: {label} {old or '(empty)'} -> {new or '(empty)'}", 4)
        for cause in causes(context, name, one):
            # Do not wrap a path: it could not be opened.
            yield from [f"      {ascii_only(cause)}"] if cause[:1] == "/" else item(cause, 4)
    for at in found.outliers:
        if any(at == one[0] for one in shown):
            when = moment(history.runs[at].at_s)
            yield from item(f"run {at}, {when}: {number(metric.values[at])} is an outlier")


def marked(metric: Metric, changes: Sequence[Change]) -> Iterator[tuple[int, str, str]]:
    """Yield the index of each run around a change, with status and delta on the change's first run."""
    words = {one.first_after: (word(one), delta(one)) for one in changes}
    for at in _shown(metric, changes):
        yield at, *words.get(at, ("", ""))


def _shown(metric: Metric, changes: Sequence[Change]) -> list[int]:
    """Return the runs with a value around each change."""
    measured = [at for at, value in enumerate(metric.values) if value is not None]
    found: set[int] = set()
    for one in changes:
        first = bisect_left(measured, one.first_after)
        found.update(measured[bisect_left(measured, one.last_before) : first + 1 + AFTER])
    return sorted(found)


def _between(history: History, change: Change) -> Iterator[str]:
    last, first = history.runs[change.last_before], history.runs[change.first_after]
    levels = f"{number(change.before)} -> {number(change.after)}"
    between = f"between {moment(last.at_s)} and {moment(first.at_s)}"
    yield from item(f"{levels} {between}, p {odds(change.p)}")
    silent = change.first_after - change.last_before - 1
    if silent:
        yield from item(f"runs between them without a valid value: {silent}", 4)
    if change.resolved_by is not None:
        yield from item(f"resolved by {moment(history.runs[change.resolved_by].at_s)}", 4)
    for label, run in (("last before", last), ("first after", first)):
        if run.name or run.build_url:
            yield from item(f"{label}: {run.name}", 4)
        if run.build_url:
            # Do not wrap a link: it could not be opened.
            yield f"      {ascii_only(run.build_url)}"


def causes(context: Context, name: str, change: Change) -> Iterator[str]:
    """Yield a line for each recorded possible cause of a change."""
    yield from _changed(context, name, change)
    yield from slower.lines(context.profiles.get((name, change.first_after), ()))


def _changed(context: Context, name: str, change: Change) -> Iterator[str]:
    found = context.causes.get((name, change.first_after))
    if found is None:
        return
    yield from (f"changed: {upgrade(one)}" for one in found.upgrades)
    yield from (f"changed: {line}" for line in setups.format_config_changes(found.setup))
    if found.revision:
        yield f"changed: revision {' -> '.join(found.revision)}"
    if found.plan:
        yield f"changed: {OTHER['plan']}"
    if found.unknown:
        yield "node versions are unknown for at least one of the runs"
    elif not (found.upgrades or found.setup.changed or found.revision or found.plan):
        yield "no recorded version or setting changed between the runs"
    yield from setups.format_unrecorded_topics(found.setup)


def odds(p: float) -> str:
    """Values below MIN_SHOWN_P are rounding noise."""
    return f"{p:.1g}" if p >= LEAST_P else f"< {LEAST_P:.0g}"


def word(change: Change) -> str:
    """Return the text for Orion's `is_changepoint` column."""
    if change.regression and change.standing is Standing.CONFIRMED:
        return "regression"
    if change.regression:
        return str(change.standing)
    return "better" if change.standing is Standing.CONFIRMED else "better?"


def delta(change: Change) -> str:
    """Return a percentage of the old level, or the absolute change if that is meaningless."""
    if change.ratio is None or change.ratio > MOST_TIMES:
        difference = change.after - change.before
        return f"{'+' if difference >= 0 else ''}{number(difference)}"
    return f"{100 * (change.ratio - 1):+.1f}%"


def _end(history: History, found: Found, since: int) -> Iterator[str]:
    code = exit_code(found, since)
    yield from row("VERDICT", f"{verdict(found, since).upper()}  exit code {int(code)}")
    yield from reasons(history, found, since)


def reasons(
    history: History, found: Found, since: int, repeats: Mapping[str, str] = MappingProxyType({})
) -> Iterator[str]:
    """Yield confirmed and suspected regressions. `rerun_notes` has each metric's rerun result."""
    recent = [(name, change) for name, one in found.items() for change in _recent(one, since)]
    for name, change in recent:
        when = moment(history.runs[change.first_after].at_s)
        if is_open(change):
            yield from item(f"{name} {delta(change)} since {when}")
        elif change.regression and change.standing is Standing.SUSPECT:
            then = repeats.get(name, "run it again to confirm")
            yield from item(f"{name} {delta(change)} in {when} only: {then}")


def as_json(history: History, found: Found, since: int, context: Context = NOTHING) -> str:
    """Render the verdict and every metric with its changes."""
    code = exit_code(found, since)
    return document(verdict(found, since), code, None, facts(history, found, since, context))


def facts(history: History, found: Found, since: int, context: Context) -> dict[str, Any]:
    """Return the JSON fields other than the verdict."""
    return {
        "cluster": context.cluster or None,
        "suite": context.suite or None,
        "too_new": dict(context.young),
        "known": [_known(history, one) for one in context.known],
        "expired": [_known(history, one) for one in context.expired],
        "unmatched_acks": [
            {"metric": entry.ack.metric, "run": entry.ack.run, "no_such": entry.mismatch}
            for entry in context.unmatched_acks
        ],
        "ignored_columns": list(context.label_columns),
        "metrics": [
            {
                "metric": name,
                **wire.to_dict(history.metrics[name].rules),
                "verdict": one.verdict(since),
                "unknown": one.unknown or None,
                "outliers": _list_runs(history, name, one.outliers, since),
                "infinite": _list_runs(history, name, history.metrics[name].infinite, since),
                "short_baseline": _list_runs(history, name, one.short_baseline, since),
                "changes": [
                    {**_change(history, name, each), "causes": _causes(context, name, each)}
                    | _profiles(context, name, each)
                    for each in _recent(one, since)
                ],
            }
            for name, one in found.items()
        ],
    }


def _causes(context: Context, name: str, change: Change) -> dict[str, Any] | None:
    found = context.causes.get((name, change.first_after))
    return None if found is None else wire.to_dict(found)


def _profiles(context: Context, name: str, change: Change) -> dict[str, Any]:
    found = context.profiles.get((name, change.first_after))
    return {} if found is None else {"profiles": [wire.to_dict(one) for one in found]}


def _known(history: History, one: Known) -> dict[str, Any]:
    why = {"reason": one.ack.reason, "expires": day(one)}
    return {"metric": one.metric, **why, "change": _change(history, one.metric, one.change)}


def _change(history: History, name: str, change: Change) -> dict[str, Any]:
    places = {
        key: None if at is None else _run(history, name, at)
        for key, at in (
            ("last_before", change.last_before),
            ("first_after", change.first_after),
            ("resolved_by", change.resolved_by),
        )
    }
    labels = find_changed_labels(history.metrics[name], change.last_before, change.first_after)
    changed = {label: {"before": old, "after": new} for label, (old, new) in labels.items()}
    return {**wire.to_dict(change), **places, "changed_labels": changed}


def _list_runs(history: History, name: str, positions: Sequence[int], since: int) -> list[dict[str, Any]]:
    return [_run(history, name, index) for index in positions if index >= since]


def _run(history: History, name: str, at: int) -> dict[str, Any]:
    run = history.runs[at]
    return {
        "id": at,
        "uuid": run.name or None,
        "timestamp": moment(run.at_s),
        "build_url": run.build_url or None,
        "value": history.metrics[name].values[at],
    }
