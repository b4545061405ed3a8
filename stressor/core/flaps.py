"""Flaps are found by polling /readyz once a second. A timeout, as when etcd hangs, proves neither a flap nor health
(I4)."""

from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from itertools import groupby

from stressor.core.evidence import SignalSeries, TimeWindow

OUTAGE_POLL_COUNT = 3
"""Failed polls that take a server out of service: kubeadm's readiness probe has failureThreshold 3 and periodSeconds 1
(kubernetes, util/staticpod)."""


@dataclass(frozen=True, slots=True)
class ReadinessFlap:
    """A period without a successful poll, from the first failed one to the next success (`until_s`, or None)."""

    server: str
    from_s: float
    until_s: float | None
    unready_count: int
    timeout_count: int

    @property
    def is_reported(self) -> bool:
        """Whether the server itself reported not ready."""
        return self.unready_count > 0

    @property
    def length_s(self) -> float | None:
        """The duration, overestimated by at most one poll period. None if it has not ended."""
        return None if self.until_s is None else self.until_s - self.from_s


def find_flaps(ready: SignalSeries) -> tuple[ReadinessFlap, ...]:
    """Return the flaps in one server's `apiserver_ready` readings."""
    return tuple(_iter_flaps(ready))


def select_flaps_started_in(
    candidates: Iterable[ReadinessFlap], windows: Iterable[TimeWindow]
) -> tuple[ReadinessFlap, ...]:
    """Return the flaps that started in one of the windows, in time order."""
    spans = tuple(windows)
    within = (flap for flap in candidates if any(w.from_s <= flap.from_s <= w.to_s for w in spans))
    return tuple(sorted(within, key=lambda flap: (flap.from_s, flap.server)))


def _iter_flaps(ready: SignalSeries) -> Iterator[ReadinessFlap]:
    readings = zip(ready.at_s, ready.values, strict=True)
    spans = [(is_ready, list(group)) for is_ready, group in groupby(readings, lambda reading: reading[1] == 1.0)]
    for number, (is_ready, span) in enumerate(spans):
        if is_ready:
            continue
        timeouts = sum(value is None for _, value in span)
        until_s = spans[number + 1][1][0][0] if number + 1 < len(spans) else None
        yield ReadinessFlap(ready.source, span[0][0], until_s, len(span) - timeouts, timeouts)
