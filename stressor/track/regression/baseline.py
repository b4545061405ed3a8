"""The earlier runs that one metric is judged against.

A level's first runs are its reference, and later ones only show its variation. So no slow rise can move it.
"""

from collections.abc import Callable
from typing import NamedTuple

from stressor.base.stats.prediction import MIN_DEGREES_OF_FREEDOM
from stressor.track.regression.series import PhaseRun

BASELINE_RUNS = 60
MEDIAN_RUNS = 5
"""The latest runs, whose median is judged too."""
LEARNING_RUNS = MIN_DEGREES_OF_FREEDOM + 2
"""So many show the variation, even if one is an outlier or they are two levels."""

type Runs = tuple[PhaseRun, ...]


class Baseline(NamedTuple):
    """The last of `levels` is the current one. `latest` are the last runs with a value, also those that stood out.

    `waiting` have passed, and join the level once they have left the median. A loss that single nights do not show
    would otherwise widen the bound that is to find it (I11).
    """

    levels: tuple[Runs, ...] = ()
    waiting: Runs = ()
    latest: Runs = ()

    @property
    def runs(self) -> Runs:
        """The current level's."""
        return (*self.levels[-1], *self.waiting) if self.levels else ()

    def select(self, is_alike: Callable[[PhaseRun], bool]) -> Baseline:
        levels = tuple(level for level in self.levels if is_alike(level[-1]))
        return Baseline(levels, tuple(filter(is_alike, self.waiting)), tuple(filter(is_alike, self.latest)))

    def add_level(self, *runs: PhaseRun) -> Baseline:
        """The latest runs stay: an open regression's median needs them."""
        return Baseline((*self.levels, runs), (), self.latest).add_latest(runs[-1])

    def add_latest(self, run: PhaseRun) -> Baseline:
        return self._replace(latest=(*self.latest, run)[1 - MEDIAN_RUNS :])

    def add_passed(self, run: PhaseRun, is_alike: Callable[[PhaseRun], bool]) -> Baseline:
        """Continue the newest level that measured alike, or start a new series."""
        alike = self.select(is_alike)
        if not alike.levels:
            return self.add_level(run)
        level, waiting = alike.levels[-1], (*alike.waiting, run)
        others = tuple(other for other in self.levels if other is not level)
        if len(level) < LEARNING_RUNS or len(waiting) >= MEDIAN_RUNS:
            level, waiting = (*level, waiting[0])[:BASELINE_RUNS], waiting[1:]
        return Baseline((*others, level), waiting, self.latest).add_latest(run)
