"""Prometheus metrics for a finished run and its regression status."""

from collections import Counter
from collections.abc import Mapping, Sequence, Set

from stressor.core import changepoint
from stressor.core.changepoint import Judgement, Standing
from stressor.core.past import PastFigure, PastPhase, PastRun
from stressor.core.tonight import Known
from stressor.report.exposition import (
    FIGURE,
    Families,
    add_measured,
    add_run,
    add_verdict,
    load_unproven,
)

MOST_SOURCES = 50
"""Cardinality limit per measurement and phase. Per-host values above it appear only in the report."""
STANDINGS = ("suspect", "confirmed", "accepted")


def ended(
    run: PastRun,
    ended_unix_s: float | None,
    is_open: bool | None,
    found: Mapping[str, Judgement],
    known: Sequence[Known] = (),
) -> Families:
    """`is_open` is as in `is_load_unproven`. `evaluations` and `acknowledged` describe the history that ends with this
    run, and are empty without a history."""
    families, where = Families(), {"cluster": run.cluster, "suite": run.suite}
    add_run(families, where, run.run, run.version, run.started_unix_s)
    families.add("stressor_run_end_timestamp_seconds", ended_unix_s, **where)
    families.add("stressor_run_exit_code", run.exit_code, **where)
    unproven = load_unproven(run.exit_code, is_open)
    families.add("stressor_run_load_unproven", unproven, **where)
    add_verdict(families, "stressor_run_verdict", run.verdict, where)
    states = Counter[str]()
    for phase in run.phases:
        states += _add_phase(families, where, phase)
    for state in ("valid", "void", "left_out") if run.phases else ():
        families.add("stressor_run_figures", states[state], state=state, **where)
    _add_standings(families, where, found, {one.metric for one in known})
    return families


def _add_standings(
    families: Families,
    where: Mapping[str, str],
    found: Mapping[str, Judgement],
    accepted: Set[str],
) -> None:
    """For a measurement with more than MAX_SOURCES sources, export only the regressed ones."""
    figures = Counter(map(_figure_of, found))
    for name, judgement in found.items():
        standing = _standing(judgement, name in accepted)
        if standing or figures[_figure_of(name)] <= MOST_SOURCES:
            labels = {"metric": name, **where}
            families.add_one_of("stressor_regression", standing, STANDINGS, "standing", **labels)


def _figure_of(metric: str) -> str:
    """Remove the trailing ` (source)` from a metric name."""
    return metric.partition(" (")[0]


def _add_phase(families: Families, where: Mapping[str, str], phase: PastPhase) -> Counter[str]:
    """Add the phase's metrics. Return the counts of valid, invalid and omitted measurements."""
    labels = {"phase": phase.phase, **where}
    add_verdict(families, "stressor_phase_verdict", phase.verdict, labels)
    valid = [one for one in phase.figures if one.figure.value is not None and not phase.doubt]
    sources = Counter(one.figure.name for one in valid)
    shared = Counter((one.figure.name, one.place) for one in phase.figures)
    told = [one for one in valid if sources[one.figure.name] <= MOST_SOURCES]
    for one in told:
        alone = shared[one.figure.name, one.place] == 1
        _add_figure(families, one, one.place if alone else one.figure.source, labels)
    void = len(phase.figures) - len(valid)
    return Counter(valid=len(told), void=void, left_out=len(valid) - len(told))


def _add_figure(families: Families, one: PastFigure, source: str, labels: Mapping[str, str]) -> None:
    """Move a condition prefix (`at 0.41 cores: `) into the source label, so metric names survive plan changes."""
    under, colon, name = one.figure.name.rpartition(": ")
    source = f"{under}{colon}{source}"
    add_measured(families, FIGURE, name, one.figure.value, source=source, **labels)


def _standing(found: Judgement, accepted: bool) -> str | None:
    """Return "" for no regression, or None if the latest run did not measure the metric."""
    if any(changepoint.is_open(one) for one in found.changes):
        return "confirmed"
    if any(one.regression and one.standing is Standing.SUSPECT for one in found.changes):
        return "suspect"
    if accepted:
        return "accepted"
    return None if found.unknown else ""
