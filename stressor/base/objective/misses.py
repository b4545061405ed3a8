"""Find the probe's misses, which are requests that failed or were too slow, and group them into periods."""

import math
from collections import defaultdict
from collections.abc import Iterable
from dataclasses import dataclass, field
from functools import cache
from typing import NamedTuple

from stressor.base.common.request_results import MissPeriod, RequestType
from stressor.base.model.plans import Objective
from stressor.base.model.signals import ProbeVerb, ProbeWindow
from stressor.base.stats.latency import count_by_bucket

JOIN_GAP_S = 10.0
"""Misses at most this far apart belong to one period."""
OUTAGE_S = 10.0
"""A server that answers no write, or no read, in time for this long has an outage."""
ROUNDING_S = 0.01
"""A journal rounds times to milliseconds, so adjacent windows may not touch exactly."""


class MissCount(NamedTuple):
    sent: int
    failed: int
    slow: int

    @property
    def missed(self) -> int:
        return self.failed + self.slow


@dataclass(slots=True)
class RequestBatch:
    """The writes, or the reads of all verbs, that were due at one server in one stretch of time."""

    from_s: float
    to_s: float
    sent: int = 0
    failed: int = 0
    slow: int = 0
    first_error: str = ""
    windows: list[ProbeWindow] = field(default_factory=list)

    @property
    def missed(self) -> int:
        return self.failed + self.slow

    @property
    def has_success(self) -> bool:
        return self.sent > self.missed


StreamKey = tuple[str, RequestType]
"""A server and a type of request."""


def get_request_type(window: ProbeWindow) -> RequestType:
    return RequestType.WRITES if window.verb is ProbeVerb.WRITE else RequestType.READS


def count_misses(window: ProbeWindow, objective: Objective) -> MissCount:
    """Count the requests with a known result. Those that the probe skipped are left out."""
    last_good_bucket = _find_bucket(objective.within_s)
    sent, slow = window.timeouts + window.errors, window.timeouts
    for bucket, count in window.counts:
        sent += count
        if bucket > last_good_bucket:
            slow += count
    return MissCount(sent, window.errors, slow)


@cache
def _find_bucket(latency_s: float) -> int:
    ((bucket, _),) = count_by_bucket([latency_s])
    return bucket


def group_into_batches(windows: Iterable[ProbeWindow], objective: Objective) -> dict[StreamKey, list[RequestBatch]]:
    """Return the batches of each server and type of request. `windows` and the batches are in time order."""
    streams = defaultdict[StreamKey, list[RequestBatch]](list)
    for window in windows:
        batches = streams[window.server, get_request_type(window)]
        if not batches or batches[-1].from_s != window.from_s:
            batches.append(RequestBatch(window.from_s, window.to_s))
        batch, count = batches[-1], count_misses(window, objective)
        batch.sent += count.sent
        batch.failed += count.failed
        batch.slow += count.slow
        batch.first_error = batch.first_error or window.first_error
        batch.windows.append(window)
    return streams


@dataclass(slots=True)
class _OpenPeriod:
    """A period that later misses may extend. `total` ends with the last miss; `sent_since` were sent after it."""

    total: RequestBatch
    sent_since: int = 0
    outage_s: float = 0.0
    outage_offset_s: float = 0.0
    outage_from_s: float | None = None
    has_partial_second: bool = False

    def add_batch(self, batch: RequestBatch) -> None:
        self.sent_since += batch.sent
        if batch.missed:
            self._measure_outage(batch)
            total = self.total
            total.to_s = batch.to_s
            total.sent += self.sent_since
            total.failed += batch.failed
            total.slow += batch.slow
            total.first_error = total.first_error or batch.first_error
            self.sent_since = 0
        # Only a success ends an outage. A hung server makes the probe skip requests, which is no sign of health.
        if batch.has_success:
            self.outage_from_s = None

    def _measure_outage(self, batch: RequestBatch) -> None:
        """An outage of 10 s covers nine whole seconds and parts of two more. Such parts count as one second."""
        follows_miss = self.total.missed > 0 and batch.from_s - self.total.to_s < ROUNDING_S
        if not batch.has_success:
            if self.outage_from_s is None:
                self.outage_from_s, self.has_partial_second = batch.from_s, follows_miss
            length_s = batch.to_s - self.outage_from_s + (1.0 if self.has_partial_second else 0.0)
        elif self.outage_from_s is not None and follows_miss:
            length_s = batch.from_s - self.outage_from_s + 1.0
        else:
            return
        if round(length_s, 1) > self.outage_s:
            start_s = self.outage_from_s - (1.0 if self.has_partial_second else 0.0)
            self.outage_s = round(length_s, 1)
            self.outage_offset_s = round(start_s - self.total.from_s, 1)


class MissTracker:
    """Builds the periods from probe windows that arrive in time order."""

    def __init__(self, anchor_unix_s: float = 0.0) -> None:
        self._anchor_unix_s = anchor_unix_s
        self._open: dict[StreamKey, _OpenPeriod] = {}
        self._closed: list[MissPeriod] = []

    def add_windows(self, windows: Iterable[ProbeWindow], objective: Objective) -> None:
        for key, batches in group_into_batches(windows, objective).items():
            for batch in batches:
                self._add_batch(key, batch)

    @property
    def periods(self) -> tuple[MissPeriod, ...]:
        """The periods so far, in time order. The last of each server may still grow."""
        periods = [*self._closed, *map(self._build_period, self._open)]
        return tuple(sorted(periods, key=lambda period: (period.from_unix_s, period.server, period.request_type)))

    def take_closed_periods(self) -> list[MissPeriod]:
        """Return the periods that can no longer grow, and forget them."""
        closed, self._closed = self._closed, []
        return closed

    def _add_batch(self, key: StreamKey, batch: RequestBatch) -> None:
        last_miss_s = self._open[key].total.to_s if key in self._open else math.inf
        if batch.from_s - last_miss_s > JOIN_GAP_S + ROUNDING_S:
            self._closed.append(self._build_period(key))
            del self._open[key]
        if batch.missed and key not in self._open:
            self._open[key] = _OpenPeriod(RequestBatch(batch.from_s, batch.from_s))
        if key in self._open:
            self._open[key].add_batch(batch)

    def _build_period(self, key: StreamKey) -> MissPeriod:
        server, request_type = key
        total = self._open[key].total
        return MissPeriod(
            server=server,
            request_type=request_type,
            from_unix_s=round(self._anchor_unix_s + total.from_s, 3),
            to_unix_s=round(self._anchor_unix_s + total.to_s, 3),
            sent=total.sent,
            failed=total.failed,
            slow=total.slow,
            first_error=total.first_error,
            outage_s=self._open[key].outage_s,
            outage_offset_s=self._open[key].outage_offset_s,
        )


def find_miss_periods(
    windows: Iterable[ProbeWindow], objective: Objective, anchor_unix_s: float = 0.0
) -> tuple[MissPeriod, ...]:
    tracker = MissTracker(anchor_unix_s)
    tracker.add_windows(windows, objective)
    return tracker.periods


def select_outages(periods: Iterable[MissPeriod]) -> list[MissPeriod]:
    return [period for period in periods if period.outage_s >= OUTAGE_S]
