"""A history from the database."""

from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from itertools import chain
from statistics import median

from stressor.core import again, past
from stressor.core.between import Between, between
from stressor.core.changepoint import LEAST_NIGHTS, Judgement, Rules
from stressor.core.nights import History, Metric, Run
from stressor.core.past import PastPhase, PastRun
from stressor.errors import ConfigError
from stressor.findings.direction import SPREADS, worse
from stressor.history.columns import NOTHING, Columns, Series
from stressor.history.store import Store

LEAST_SHARE = 0.1
"""By default, a change below this share of the level is ignored. With dozens of metrics, small drifts would otherwise
alert every week (docs/changepoint.md)."""


@dataclass(frozen=True, slots=True)
class Nights:
    """The runs of one suite on one cluster, with the metrics that the latest run has or should have.

    `stored_runs` have no phases. `too_new` maps metrics that are not evaluated yet to their number of runs.
    """

    past: tuple[PastRun, ...]
    history: History
    young: Mapping[str, int]
    columns: Columns = NOTHING


def newest(store: Store, cluster: str | None, suite: str | None) -> PastRun:
    """Return the latest matching run; reruns only if their suite is named. Raises ConfigError for none."""
    runs = [
        one
        for one in store.runs()
        if cluster in (None, one.cluster)
        and suite in (None, one.suite)
        and (suite is not None or not one.suite.endswith(again.ENDING))
    ]
    if not runs:
        raise ConfigError((f"no matching run in {store.name}. See `stressor history list`.",))
    return runs[-1]


def read(store: Store, last: PastRun, defaults: Rules, known: Columns = NOTHING) -> Nights:
    """Read the history of the suite and cluster of `last`, up to `last`.

    A metric's direction comes from its name, and its precision from its uncertainty, but at least MIN_CHANGE_RATIO of
    its level. `defaults` apply otherwise.
    """
    runs, every, columns = store.suite(last, known)
    whole = store.run(last.run)
    phases = {one.phase: one for one in whole.phases} if whole else {}
    metrics: dict[str, Metric] = {}
    young: dict[str, int] = {}
    # Derive names from all metrics ever stored, so that they stay stable for acks.
    for name, (one, series) in zip(_names(tuple(every)), every.items(), strict=True):
        if not _expected(one, phases.get(one.phase)):
            continue
        measured = len(runs) - series.values.count(None)
        if measured < LEAST_NIGHTS:
            young[name] = measured
        else:
            metrics[name] = Metric(series.values, _rules(one.name, series, defaults))
    told = tuple(Run(run.started_unix_s, run.run, run.job.build_url) for run in runs)
    return Nights(runs, History(told, metrics), young, columns)


def causes(store: Store, past: Sequence[PastRun], found: Mapping[str, Judgement]) -> dict[tuple[str, int], Between]:
    """Diff the runs around each change, keyed by metric and the change's first run."""
    places = {
        (name, one.first_after): (one.last_before, one.first_after)
        for name, judgement in found.items()
        for one in judgement.changes
    }
    known = {at: store.run(past[at].run) for at in set(chain.from_iterable(places.values()))}
    pairs = {change: (known[good], known[bad]) for change, (good, bad) in places.items()}
    return {change: between(good, bad) for change, (good, bad) in pairs.items() if good and bad}


def _expected(metric: past.Metric, phase: PastPhase | None) -> bool:
    """Return whether the run has the measurement, or lacks it only because its phase is invalid.

    Some measurements exist only in some runs, such as the waits of a rarely full queue.
    """
    if phase is None:
        return False
    own = (one for one in phase.figures if one.figure.name == metric.name)
    return bool(phase.doubt) or any(metric.source in (o.place, o.figure.source) for o in own)


def _names(metrics: Sequence[past.Metric]) -> Iterator[str]:
    """Yield `phase/name`, with the source if it is ambiguous, as `stressor history show` does."""
    count = Counter((one.phase, one.name) for one in metrics)
    for one in metrics:
        yield f"{one.phase}/{one.name}" if count[one.phase, one.name] == 1 else str(one)


def _rules(figure: str, series: Series, defaults: Rules) -> Rules:
    off = [] if figure in SPREADS else [one for one in series.off if one is not None]
    level = median([abs(one) for one in series.values if one is not None])
    least = _rounded(LEAST_SHARE * level)
    precision = max(least, _rounded(median(off))) if off else defaults.precision or least
    return replace(defaults, worse=worse(figure) or defaults.worse, precision=precision)


def _rounded(value: float) -> float:
    """Each run moves the median slightly, and a changed rule invalidates the cache."""
    return float(f"{value:.2g}")
