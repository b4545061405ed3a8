"""`--levels-from RUN`: the soaks of a suite at the levels that earlier runs were seen to bear."""

from collections.abc import Sequence
from dataclasses import replace

from stressor.cli.runs import journal_of
from stressor.core.levels import levelled, sources
from stressor.core.needs import held_back
from stressor.errors import ConfigError, Refused
from stressor.journal import read
from stressor.model import Suite
from stressor.report.borne import borne
from stressor.report.facts import RunReport
from stressor.report.fold import fold
from stressor.report.scorecard import all_phases
from stressor.workloads import SOAKS


def levels_from(runs: Sequence[str], suite: Suite, cluster: str) -> Suite:
    """`taken` with the journals of `runs`; without any the suite as it is."""
    reports = [fold(read(journal_of(run))) for run in runs]
    return taken(reports, suite, cluster) if reports else suite


def taken(reports: Sequence[RunReport], suite: Suite, cluster: str) -> Suite:
    """The suite with each soak at the levels of `reports`. Of phases of one name the last
    verdict counts, and the lowest level.

    Raises ConfigError for a run of another cluster, and Refused where a phase that a soak stands on
    has failed there, or one that it needs has not passed.
    """
    other = [f"run {r.run} was of cluster {r.cluster}" for r in reports if r.cluster != cluster]
    if other:
        raise ConfigError(tuple(f"--levels-from: {text}, not {cluster}" for text in other))
    known = tuple(dict.fromkeys(one for report in reports for one in borne(report)))
    came_to = {one.phase: one.verdict for report in reports for one in all_phases(report)}
    for soak in (phase for phase in suite.phases if phase.kind in SOAKS):
        names = soak.stands_on or tuple(dict.fromkeys(o.phase for o in sources(soak, known)))
        if why := held_back(replace(soak, stands_on=names), came_to):
            raise Refused(f"REFUSED: --levels-from: no {soak.name}, for {why}. Nothing was started.")
    phases = (levelled(one, known) if one.kind in SOAKS else one for one in suite.phases)
    return replace(suite, phases=tuple(phases))
