"""Render run lists, metric series and run comparisons as 80 columns of printable ASCII."""

import textwrap
from collections import Counter
from collections.abc import Iterator, Sequence
from itertools import groupby, pairwise

from stressor.core.past import Metric, PastRun, Point
from stressor.report.lines import WIDTH, ascii_only, item, moment, number, observed, row
from stressor.report.table import table

LEVELS = "0123456789"
"""Digits read the same on every terminal, in logs and with a screen reader."""
UNMEASURED = "?"
STEPS = 30
DOUBT = 60
"""JSON output has the full reason."""


def imported(run: PastRun | None, problem: str) -> list[str]:
    if run is None:
        return row("FAILED", f"not imported: {problem}")
    good, total = counted(run)
    ended = "" if run.exit_code is not None else "; not finished"
    told = f"{good} of {total} measurements valid" if total else "nothing measured"
    return item(f"{run.run}  {moment(run.started_unix_s)} {run.verdict}, {told}{ended}", 0)


def counted(run: PastRun) -> tuple[int, int]:
    """Return the number of valid measurements and the total."""
    figures = [one.figure.value is not None and not phase.doubt for phase in run.phases for one in phase.figures]
    return sum(figures), len(figures)


def import_ending(good: int, total: int, store: str) -> Iterator[str]:
    yield from row("IMPORTED", f"{good} of {total} runs into {store}")
    yield from row("NEXT", "stressor history show")


def listing(runs: Sequence[PastRun], width: float = WIDTH) -> Iterator[str]:
    if not runs:
        yield from item("No runs imported yet. Run `stressor history import`.", 0)
    head = ("started", "run", "cluster", "suite", "verdict", "exit", "plan", "revision")
    yield from table(
        head,
        [
            (
                _minute(run.started_unix_s),
                run.run,
                run.cluster,
                run.suite,
                run.verdict.upper(),
                "none" if run.exit_code is None else str(run.exit_code),
                run.plan[:8],
                run.job.revision[:8],
            )
            for run in runs
        ],
        width,
    )


def _minute(unix_s: float) -> str:
    told = moment(unix_s)
    return f"{told[:16]}Z" if told.endswith("Z") else told


def series(found: Sequence[tuple[Metric, Sequence[Point]]], width: float = WIDTH) -> Iterator[str]:
    """Render one metric run by run, or several with one line each."""
    if len(found) == 1:
        yield from _whole(*found[0], width)
        return
    names = Counter((*_where(metric), metric.phase, metric.name) for metric, _ in found)
    for at, (where, group) in enumerate(groupby(found, lambda one: _where(one[0]))):
        if at:
            yield ""
        yield from item(f"cluster {where[0]}, suite {where[1]}", 0)
        rows = [_short(*one, alone=names[(*where, one[0].phase, one[0].name)] == 1) for one in group]
        yield from table(("metric", "last", "range", "oldest to newest"), rows, width)
    yield ""
    yield from _legend()


def spark(points: Sequence[Point]) -> str:
    """Return one digit per run, scaled from the lowest value to the highest; `?` for no valid value."""
    values = [one.counted for one in points]
    known = [value for value in values if value is not None]
    low, high = min(known, default=0.0), max(known, default=0.0)
    return "".join(UNMEASURED if value is None else _level(value, low, high) for value in values)


def _level(value: float, low: float, high: float) -> str:
    """Halve first: the difference of two floats can overflow."""
    span = high / 2 - low / 2
    share = (value / 2 - low / 2) / span if span else 0.0
    return LEVELS[round(share * (len(LEVELS) - 1))]


def _legend() -> Iterator[str]:
    yield from item(f"0 is the lowest value, 9 the highest; {UNMEASURED}: no valid value", 0)


def _where(metric: Metric) -> tuple[str, str]:
    return metric.cluster, metric.suite


def _short(metric: Metric, points: Sequence[Point], *, alone: bool) -> tuple[str, ...]:
    name = f"{metric.phase}/{metric.name}" if alone else str(metric)
    last = points[-1].counted if points else None
    known = [value for one in points if (value := one.counted) is not None]
    span = interval(min(known, default=None), max(known, default=None))
    return name, number(last), span, spark(points[-STEPS:])


def _whole(metric: Metric, points: Sequence[Point], width: float) -> Iterator[str]:
    yield from item(str(metric), 0)
    yield from item(f"cluster {metric.cluster}, suite {metric.suite}", 0)
    yield ""
    plans = [False, *(old.plan != new.plan for old, new in pairwise(points))]
    value = f"value, {metric.unit}" if metric.unit else "value"
    yield from table(
        ("started", "run", value, "interval", "n", "note"),
        [_point(one, moved) for one, moved in zip(points, plans, strict=True)],
        width,
    )
    yield ""
    yield spark(points[-STEPS:])
    yield from _legend()


def _point(point: Point, moved: bool) -> tuple[str, ...]:
    """Show an invalid value in parentheses."""
    value = number(point.value)
    notes = ["plan changed"] if moved else []
    if point.doubt:
        notes.append(textwrap.shorten(ascii_only(point.doubt), DOUBT, placeholder=" ..."))
    return (
        moment(point.started_unix_s),
        point.run,
        f"({value})" if point.doubt and point.value is not None else value,
        interval(point.low, point.high),
        observed(point.n, point.expected),
        "; ".join(notes),
    )


def interval(low: float | None, high: float | None) -> str:
    """Return `low..high`, or "" if either is unknown."""
    return "" if low is None or high is None else f"{number(low)}..{number(high)}"
