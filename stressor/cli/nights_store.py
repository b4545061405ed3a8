"""A history of runs from the store, as it is judged: the other source beside `nights_file`."""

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
"""Of a figure's level: a smaller change counts as none where nobody says otherwise. With dozens of
figures a night, what drifts a little would else speak up every week (docs/changepoint.md, "if a
tenth counts")."""


@dataclass(frozen=True, slots=True)
class Nights:
    """The runs of one suite on one cluster up to some run, and what is judged of them: the figures
    that this run has, or should have. `past` has what the store keeps of each run of the history,
    without its phases. `young`: figures that are not judged yet, and how many runs have measured
    each. `columns` is all that was read, for the next time."""

    past: tuple[PastRun, ...]
    history: History
    young: Mapping[str, int]
    columns: Columns = NOTHING


def newest(store: Store, cluster: str | None, suite: str | None) -> PastRun:
    """The newest run of that suite on that cluster; None: of any, but for second runs of a night.
    Raises ConfigError for none."""
    runs = [
        one
        for one in store.runs()
        if cluster in (None, one.cluster)
        and suite in (None, one.suite)
        and (suite is not None or not one.suite.endswith(again.ENDING))
    ]
    if not runs:
        raise ConfigError((f"no such run in {store.name}: stressor history list",))
    return runs[-1]


def read(store: Store, last: PastRun, defaults: Rules, known: Columns = NOTHING) -> Nights:
    """The history of the suite of `last` on its cluster, up to `last`. Which way a figure gets
    worse its name says. Its least difference is how far it may be off, and LEAST_SHARE of its level
    at least. `defaults` hold where nothing is known. `known` is as in `Store.suite`."""
    runs, every, columns = store.suite(last, known)
    whole = store.run(last.run)
    phases = {one.phase: one for one in whole.phases} if whole else {}
    metrics: dict[str, Metric] = {}
    young: dict[str, int] = {}
    # Named beside all that there ever were: an acceptance goes by the name for weeks.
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
    """By metric and first run of each change what was another one then. `past` as in Nights."""
    places = {
        (name, one.first_after): (one.last_before, one.first_after)
        for name, judgement in found.items()
        for one in judgement.changes
    }
    known = {at: store.run(past[at].run) for at in set(chain.from_iterable(places.values()))}
    pairs = {change: (known[good], known[bad]) for change, (good, bad) in places.items()}
    return {change: between(good, bad) for change, (good, bad) in pairs.items() if good and bad}


def _expected(metric: past.Metric, phase: PastPhase | None) -> bool:
    """Whether a run has a figure, or lacks it because nothing valid came of its phase. Some figures
    are there on some nights only, such as the waits of a queue that was rarely full."""
    if phase is None:
        return False
    own = (one for one in phase.figures if one.figure.name == metric.name)
    return bool(phase.doubt) or any(metric.source in (o.place, o.figure.source) for o in own)


def _names(metrics: Sequence[past.Metric]) -> Iterator[str]:
    """Phase and figure, and the source where several have it: as `stressor history show`."""
    count = Counter((one.phase, one.name) for one in metrics)
    for one in metrics:
        yield f"{one.phase}/{one.name}" if count[one.phase, one.name] == 1 else str(one)


def _rules(figure: str, series: Series, defaults: Rules) -> Rules:
    """As far as the figure is known."""
    off = [] if figure in SPREADS else [one for one in series.off if one is not None]
    level = median([abs(one) for one in series.values if one is not None])
    least = _rounded(LEAST_SHARE * level)
    precision = max(least, _rounded(median(off))) if off else defaults.precision or least
    return replace(defaults, worse=worse(figure) or defaults.worse, precision=precision)


def _rounded(value: float) -> float:
    """To two digits. Each night moves a median a little, and by other rules all nights are to be
    judged anew."""
    return float(f"{value:.2g}")
