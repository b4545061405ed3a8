"""Flaps are found by polling /readyz once a second. A timeout, as when etcd hangs, proves neither a flap nor health
(I4)."""

from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from itertools import groupby

from stressor.core.evidence import Series, Window

OUT_AFTER_COUNT = 3
"""Failed polls that take a server out of service: kubeadm's readiness probe has failureThreshold 3 and periodSeconds 1
(kubernetes, util/staticpod)."""


@dataclass(frozen=True, slots=True)
class Flap:
    """A period without a successful poll, from the first failed one to the next success (`until_s`, or None)."""

    server: str
    from_s: float
    until_s: float | None
    unready_count: int
    silent_count: int

    @property
    def told(self) -> bool:
        """Whether the server itself reported not ready."""
        return self.unready_count > 0

    @property
    def length_s(self) -> float | None:
        """The duration, overestimated by at most one poll period. None if it has not ended."""
        return None if self.until_s is None else self.until_s - self.from_s


def flaps(ready: Series) -> tuple[Flap, ...]:
    """Return the flaps in one server's `apiserver_ready` readings."""
    return tuple(_flaps(ready))


def begun_in(found: Iterable[Flap], windows: Iterable[Window]) -> tuple[Flap, ...]:
    """Return the flaps that started in one of the windows, in time order."""
    spans = tuple(windows)
    within = (one for one in found if any(w.from_s <= one.from_s <= w.to_s for w in spans))
    return tuple(sorted(within, key=lambda one: (one.from_s, one.server)))


def _flaps(ready: Series) -> Iterator[Flap]:
    readings = zip(ready.at_s, ready.values, strict=True)
    spans = [(good, list(group)) for good, group in groupby(readings, lambda one: one[1] == 1.0)]
    for number, (good, span) in enumerate(spans):
        if good:
            continue
        silent = sum(value is None for _, value in span)
        until_s = spans[number + 1][1][0][0] if number + 1 < len(spans) else None
        yield Flap(ready.source, span[0][0], until_s, len(span) - silent, silent)
