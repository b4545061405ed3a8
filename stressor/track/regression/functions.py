"""Compare a run's profile with those of its baseline. Each comparison is made once, and then read from a cache."""

import json
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from functools import lru_cache

from pydantic import TypeAdapter

from stressor import __version__
from stressor.base import wire
from stressor.measure.profiling.shares import GrownFunction, ProfileShares, compute_min_samples, find_growth
from stressor.track.history.model import StoredProfile, StoredRun
from stressor.track.regression.series import PhaseRun

BASELINE_PROFILES = 10
MIN_USABLE_SAMPLES = 50
"""With fewer, two profiles could miss a slow function by chance, and so resolve its regression."""

ProfileReader = Callable[[StoredRun, str, str], StoredProfile]
"""Takes a run, a phase and a component."""


@wire.names()
@dataclass(frozen=True, slots=True)
class ProfileComparison:
    """`samples` are those of the smaller side. A profile `is_short` if it has far fewer than the earlier ones.

    It `has_less_work` if the way back from it to the last of those would be a regression.
    """

    samples: int
    is_short: bool
    functions: tuple[GrownFunction, ...]
    has_less_work: bool


def get_profile(run: PhaseRun, component: str) -> StoredProfile:
    for profile in run.phase.profiles:
        if profile.component in (component, ""):
            return profile
    return StoredProfile(component, reason="no profile was planned")


@dataclass
class ProfileComparer:
    """A night replays the whole history, in which only the newest profiles are new work."""

    read_profile: ProfileReader
    results: dict[str, ProfileComparison] = field(default_factory=dict)
    has_new_results: bool = field(default=False, init=False)

    def __post_init__(self) -> None:
        # Enough for the baselines of a few phases. All profiles of a long history would take hundreds of MiB.
        self._read_shares = lru_cache(maxsize=8 * BASELINE_PROFILES)(self._read_uncached_shares)

    def compare(self, level: Sequence[PhaseRun], run: PhaseRun, component: str) -> ProfileComparison | None:
        """Return None if `run` has no profile, or no run of `level` has one."""
        if get_profile(run, component).reason:
            return None
        earlier = [other for other in level if not get_profile(other, component).reason][:BASELINE_PROFILES]
        if not earlier:
            return None
        key = " ".join((run.phase.phase, component, *(item.run.run for item in (*earlier, run))))
        if key not in self.results:
            self.results[key] = self._compare_shares(earlier, run, component)
            self.has_new_results = True
        return self.results[key]

    def _compare_shares(self, earlier: Sequence[PhaseRun], run: PhaseRun, component: str) -> ProfileComparison:
        baseline = [shares for other in earlier if (shares := self._read_shares(other, component))]
        latest = self._read_shares(run, component)
        if latest is None or not baseline:
            # It is damaged in the database.
            return ProfileComparison(0, latest is None, (), has_less_work=False)
        growth = find_growth(baseline, latest)
        is_short = latest.samples < compute_min_samples(baseline)
        has_less_work = bool(find_growth([latest], baseline[-1]).functions)
        return ProfileComparison(growth.samples, is_short, growth.functions, has_less_work)

    def _read_uncached_shares(self, run: PhaseRun, component: str) -> ProfileShares | None:
        return get_profile(run, component).shares or self.read_profile(run.run, run.phase.phase, component).shares


def dump_comparisons(results: dict[str, ProfileComparison]) -> str:
    return json.dumps({"version": __version__, "profiles": {key: wire.to_dict(item) for key, item in results.items()}})


def parse_comparisons(text: str) -> dict[str, ProfileComparison]:
    """Return nothing if the cache is damaged or another release wrote it. That costs only time."""
    try:
        data = json.loads(text)
        is_current = data["version"] == __version__
        return TypeAdapter(dict[str, ProfileComparison]).validate_python(data["profiles"]) if is_current else {}
    except ValueError, TypeError, KeyError:
        return {}
