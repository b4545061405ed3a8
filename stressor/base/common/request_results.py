"""What clients experienced in a phase: the probe's failed and slow requests, which together are its misses.

Times are Unix times, so that the results of several runs can be joined.
"""

from dataclasses import dataclass
from enum import StrEnum

from stressor.base import wire
from stressor.base.model.outcomes import Verdict
from stressor.base.model.plans import Objective


class RequestType(StrEnum):
    WRITES = "writes"
    READS = "reads"


@wire.names()
@dataclass(frozen=True, slots=True)
class ServerRequests:
    """The requests to one API server. Of those `sent`, `failed` got an error and `slow` got no answer in time.

    `unknown` more were due, but the probe skipped them or was silent. A percentile is None if it falls on a request
    without an answer.
    """

    server: str
    sent: int
    failed: int
    slow: int
    unknown: int
    p50_s: float | None
    p99_s: float | None

    @property
    def missed(self) -> int:
        return self.failed + self.slow


@wire.names(renamed={"request_type": "type"}, optional=["outage_offset_s"])
@dataclass(frozen=True, slots=True)
class MissPeriod:
    """Misses on one API server that followed each other closely. `sent` counts all requests in that time.

    `outage_s` is the longest time within it in which no request succeeded. That began `outage_offset_s` after the
    period did.
    """

    server: str
    request_type: RequestType
    from_unix_s: float
    to_unix_s: float
    sent: int
    failed: int
    slow: int
    first_error: str
    outage_s: float
    outage_offset_s: float = 0.0

    @property
    def outage_from_unix_s(self) -> float:
        return self.from_unix_s + self.outage_offset_s

    @property
    def outage_to_unix_s(self) -> float:
        return self.outage_from_unix_s + self.outage_s

    @property
    def missed(self) -> int:
        return self.failed + self.slow

    @property
    def length_s(self) -> float:
        return self.to_unix_s - self.from_unix_s


@wire.names()
@dataclass(frozen=True, slots=True)
class ObjectiveWindow:
    """About five minutes of a soak. PASS: every server met the objective. FAIL: one missed it."""

    from_unix_s: float
    to_unix_s: float
    verdict: Verdict
    servers: tuple[ServerRequests, ...]


@wire.names()
@dataclass(frozen=True, slots=True)
class LatencyPoint:
    """A point of a soak's timeline. The percentiles are as in `ServerRequests`."""

    server: str
    from_unix_s: float
    to_unix_s: float
    p50_s: float | None
    p99_s: float | None


@wire.names(optional=["latency", "has_wide_margin", "expected_periods"])
@dataclass(frozen=True, slots=True)
class RequestSummary:
    """`servers` and `windows` count the requests of the `judged` type under load. Only a soak has windows.

    `periods` has every miss of either type, from the baseline to the end of the cool-down, in time order. Only
    those that a capacity search caused on purpose are in `expected_periods` instead.
    `has_wide_margin`: the judged requests are known to have met the objective by a wide margin in every step. It is
    not evaluated for a soak.
    """

    objective: Objective
    judged: RequestType
    servers: tuple[ServerRequests, ...]
    periods: tuple[MissPeriod, ...]
    windows: tuple[ObjectiveWindow, ...]
    latency: tuple[LatencyPoint, ...] = ()
    has_wide_margin: bool = False
    expected_periods: tuple[MissPeriod, ...] = ()
