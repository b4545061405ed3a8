"""Invented models of how API servers answer under load, each with a known capacity.

A load is a share of the search's ceiling. Latency is log-normal. Above a sharp knee, a queue builds.
"""

import math
from collections.abc import Mapping
from dataclasses import dataclass, replace
from enum import StrEnum
from statistics import NormalDist

from stressor.base.model.plans import DEFAULT_OBJECTIVE

IDLE_MEDIAN_S = 0.015
SIGMA = 0.5
"""The standard deviation of the logarithm of a request's latency."""
SLOWDOWN_AT_KNEE = 10.0
STALL_RANGE_S = (1.5, 3.0)
PAUSE_RANGE_S = (0.5, 2.0)
DRIFT_PERIOD_S = 600.0
SLOTS_PER_S = 10
SLOT_S = 1 / SLOTS_PER_S
"""The load and the queue are constant for this long."""


@dataclass(frozen=True, slots=True)
class RequestSlot:
    """A request's latency is log-normal around `median_s`, plus `wait_s`."""

    median_s: float
    wait_s: float

    @property
    def mean_s(self) -> float:
        return self.wait_s + self.median_s * math.exp(SIGMA**2 / 2)


class Curve(StrEnum):
    """SHARP: latency rises tenfold up to the knee, then queues. SOFT: it rises with the square of the load, and misses
    the objective from the knee on. FLAT: it doubles up to the ceiling."""

    SHARP = "sharp"
    SOFT = "soft"
    FLAT = "flat"


@dataclass(frozen=True, slots=True)
class ApiModel:
    """`link_s` is added to every request. All servers stall together at random times, `stall_period_s` apart on
    average. `has_capacity` is false if even the idle cluster misses the objective.

    The knee moves up and down by the share `drift`. An API generator pauses at random times, `pause_period_s` apart on
    average. One of the `servers` fails `one_server_error_share` of its requests, in addition to `error_share`.
    With `stalls_above_knee`, the stalls come only under a load above the knee.
    """

    curve: Curve
    knee: float = 0.5
    link_s: float = 0.0
    error_share: float = 0.0002
    stall_period_s: float = math.inf
    has_capacity: bool = True
    drift: float = 0.0
    drift_offset_s: float = 0.0
    pause_period_s: float = math.inf
    one_server_error_share: float = 0.0
    servers: int = 3
    stalls_above_knee: bool = False

    @property
    def capacity(self) -> float | None:
        """The highest load that meets the objective, up to the ceiling. With drift, this is its mean."""
        if not self.has_capacity:
            return None
        return 1.0 if self.curve is Curve.FLAT and not self.stalls_above_knee else min(1.0, self.knee)

    @property
    def is_quiet(self) -> bool:
        return self.has_capacity and math.isinf(self.stall_period_s)

    def apply_drift(self, at_s: float) -> ApiModel:
        """Return the model with the knee that it has at `at_s`."""
        swing = math.sin(math.tau * (at_s + self.drift_offset_s) / DRIFT_PERIOD_S)
        return replace(self, knee=self.knee * (1.0 + self.drift * swing), drift=0.0)

    def compute_median_s(self, load: float) -> float:
        """Return the median latency without the link, the queue and stalls."""
        if self.curve is Curve.FLAT:
            return IDLE_MEDIAN_S * (1.0 + load)
        utilization = load / self.knee
        if self.curve is Curve.SHARP:
            return IDLE_MEDIAN_S / (1.0 - (1.0 - 1.0 / SLOWDOWN_AT_KNEE) * min(1.0, utilization))
        deviations = NormalDist().inv_cdf(DEFAULT_OBJECTIVE.share + self.error_share)
        median_at_knee_s = DEFAULT_OBJECTIVE.within_s / math.exp(SIGMA * deviations)
        return IDLE_MEDIAN_S + (median_at_knee_s - IDLE_MEDIAN_S) * utilization**2

    def advance_queue(self, delay_s: float, load: float, span_s: float) -> float:
        """Return the queue's delay after `span_s` under `load`. Without load, it drains a second each second."""
        if self.curve is not Curve.SHARP:
            return 0.0
        return max(0.0, delay_s + (load / self.knee - 1.0) * span_s)


API_MODELS: Mapping[str, ApiModel] = {
    "sharp knee": ApiModel(Curve.SHARP),
    "soft knee": ApiModel(Curve.SOFT),
    "no knee": ApiModel(Curve.FLAT),
    "80 ms link": ApiModel(Curve.SHARP, link_s=0.08),
    "drift": ApiModel(Curve.SHARP, drift=0.2),
    "drift and generator pauses": ApiModel(Curve.SHARP, drift=0.2, pause_period_s=60.0),
    "stall every five minutes": ApiModel(Curve.SHARP, stall_period_s=300.0),
    "stall every minute": ApiModel(Curve.SHARP, stall_period_s=60.0, has_capacity=False),
    "unhealthy at idle": ApiModel(Curve.SHARP, error_share=0.03, has_capacity=False),
    "one unhealthy server": ApiModel(
        Curve.SHARP, error_share=0.0, one_server_error_share=0.03, servers=5, has_capacity=False
    ),
    "stalls from the load": ApiModel(Curve.FLAT, stall_period_s=60.0, stalls_above_knee=True),
}
