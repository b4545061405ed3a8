"""What a Prometheus is told of a run after its end, and of how that stands beside the nights
before."""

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
"""Of one figure in one phase. Where each of hundreds of hosts has its own, they stay in the report:
a series each, night after night, is what a Prometheus dies of."""
STANDINGS = ("suspect", "confirmed", "accepted")


def ended(
    run: PastRun,
    ended_unix_s: float | None,
    is_open: bool | None,
    found: Mapping[str, Judgement],
    known: Sequence[Known] = (),
) -> Families:
    """`is_open` as in `exposition.load_unproven`. `found` and `known` are the judgement of the
    history that ends with this run, as `core.tonight` has it; empty: there is none."""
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
    """Of a figure that more than MOST_SOURCES hosts have each, those only that are worse."""
    figures = Counter(map(_figure_of, found))
    for name, judgement in found.items():
        standing = _standing(judgement, name in accepted)
        if standing or figures[_figure_of(name)] <= MOST_SOURCES:
            labels = {"metric": name, **where}
            families.add_one_of("stressor_regression", standing, STANDINGS, "standing", **labels)


def _figure_of(metric: str) -> str:
    """The name of a metric without its source, as `core.past.Metric` writes it."""
    return metric.partition(" (")[0]


def _add_phase(families: Families, where: Mapping[str, str], phase: PastPhase) -> Counter[str]:
    """How many of its figures are valid, void, or left out for their number."""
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
    """Under what it was measured ("at 0.41 cores: ") is no part of a metric's name: there would be
    new names whenever a plan changes."""
    under, colon, name = one.figure.name.rpartition(": ")
    source = f"{under}{colon}{source}"
    add_measured(families, FIGURE, name, one.figure.value, source=source, **labels)


def _standing(found: Judgement, accepted: bool) -> str | None:
    """Empty: it is no worse. None: nobody knows, as the newest run has not measured it."""
    if any(changepoint.is_open(one) for one in found.changes):
        return "confirmed"
    if any(one.regression and one.standing is Standing.SUSPECT for one in found.changes):
        return "suspect"
    if accepted:
        return "accepted"
    return None if found.unknown else ""
