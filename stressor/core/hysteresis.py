"""Whether a cluster is itself again after a load, and how soon: what stays slow was damaged, or was
never slow from the load."""

import math
from collections.abc import Sequence
from dataclasses import dataclass
from enum import StrEnum
from itertools import pairwise
from statistics import median

from stressor.core.knee import LEAST_SAMPLES, SLO_RATIO
from stressor.core.thresholds import STALE_PERIODS
from stressor.formatting import format_number


class Return(StrEnum):
    """UNKNOWN: the answers are missing, or it was not watched for long enough."""

    BACK = "back"
    NOT_BACK = "not_back"
    UNKNOWN = "unknown"


@dataclass(frozen=True, slots=True)
class Hysteresis:
    """`within_s`: it was back so long after the load's end at the latest, and stayed so. `ratio`:
    of the last latencies to the baseline's. Both None where that is not known."""

    state: Return
    within_s: float | None = None
    ratio: float | None = None
    why: str = ""


def judge(
    baseline_s: Sequence[float],
    after: Sequence[tuple[float, float | None]],
    *,
    end_s: float,
    period_s: float,
    slo_ratio: float = SLO_RATIO,
) -> Hysteresis:
    """`after`: seconds since the load's end and the latency then, in order, up to `end_s`; None: no
    answer in time. One is promised every `period_s`.

    What counts are medians of LEAST_SAMPLES neighbours, by the multiple that makes a knee: calm is
    what would not have been called slow. It is back once as many medians in a row are calm, up to
    the last.
    """
    if len(baseline_s) < LEAST_SAMPLES:
        return Hysteresis(Return.UNKNOWN, why=f"the baseline has {len(baseline_s)} samples")
    medians = _medians(after)
    silence = _silence(after, end_s, period_s)
    if silence or not medians:
        return Hysteresis(Return.UNKNOWN, why=silence or f"{len(after)} samples after the load")
    ratio = medians[-1][1] / median(baseline_s)
    if math.isinf(ratio):
        return Hysteresis(Return.UNKNOWN, why="most of the last answers are missing")
    if ratio > slo_ratio:
        return Hysteresis(Return.NOT_BACK, ratio=ratio)
    calm = _calm_end(medians, slo_ratio * median(baseline_s))
    if len(calm) < LEAST_SAMPLES:
        return Hysteresis(Return.UNKNOWN, None, ratio, "it became calm just before the end")
    return Hysteresis(Return.BACK, calm[0], ratio)


def _medians(after: Sequence[tuple[float, float | None]]) -> list[tuple[float, float]]:
    """Each with the time of its last sample. A missing answer is slower than any that came."""
    latencies = [math.inf if latency is None else latency for _, latency in after]
    return [
        (after[end - 1][0], median(latencies[end - LEAST_SAMPLES : end]))
        for end in range(LEAST_SAMPLES, len(after) + 1)
    ]


def _silence(after: Sequence[tuple[float, float | None]], end_s: float, period_s: float) -> str:
    """Where nobody asked for longer than a signal may be silent; empty: nowhere."""
    times = [0.0, *(at_s for at_s, _ in after), end_s]
    longest_s = max(later - sooner for sooner, later in pairwise(times))
    return f"no sample for {format_number(longest_s, 3)} s" if longest_s > STALE_PERIODS * period_s else ""


def _calm_end(medians: Sequence[tuple[float, float]], limit_s: float) -> list[float]:
    """The times of the calm medians at the end, without one over the limit between them."""
    last_slow = max((i for i, (_, latency) in enumerate(medians) if latency > limit_s), default=-1)
    return [at_s for at_s, _ in medians[last_slow + 1 :]]
