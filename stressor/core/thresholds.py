"""Evaluate gates against samples.

The states are those of Prometheus alerting rules (inactive, pending, firing, with a hold duration) plus stale, because
missing data counts as a breach (I4).
"""

import math
from collections.abc import Iterable
from dataclasses import dataclass, replace
from enum import StrEnum

from stressor.model import Breach, Comparison, Gate, Sample

STALE_PERIODS = 3.0
"""A signal is stale when its latest valid sample is older than this many sampling periods."""


class GateState(StrEnum):
    """The state of a gate at one source."""

    INACTIVE = "inactive"
    PENDING = "pending"
    FIRING = "firing"
    STALE = "stale"


@dataclass(frozen=True, slots=True)
class Watch:
    """One gate at one source. Staleness counts from `since_s` until the first valid sample. `window` holds the (at_s,
    value) pairs of the last `gate.window_s`."""

    gate: Gate
    source: str
    period_s: float
    since_s: float
    last_good_s: float | None = None
    bad_since_s: float | None = None
    value: float | None = None
    window: tuple[tuple[float, float], ...] = ()


def watches(
    gates: Iterable[Gate],
    sources: dict[str, tuple[str, ...]],
    periods_s: dict[str, float],
    at_s: float,
    known: tuple[Watch, ...] = (),
) -> tuple[Watch, ...]:
    """Return a monitor for each gate and source, reusing those in `existing` with their history.

    A gate without sources gets no monitor; `validate_plan` rejects that for stopping gates.
    """
    old = {(watch.gate, watch.source): watch for watch in known}
    return tuple(
        old.get((gate, source), Watch(gate, source, periods_s[gate.signal], at_s))
        for gate in gates
        for source in sources.get(gate.signal, ())
    )


def observe(watch: Watch, sample: Sample) -> Watch:
    """Update a monitor. A missing or NaN value changes nothing, so the signal goes stale."""
    if sample.signal != watch.gate.signal or sample.source != watch.source:
        return watch
    if sample.value is None or math.isnan(sample.value):
        return watch
    window = (*_within(watch, sample.at_s), (sample.at_s, sample.value))
    value = sum(v for _, v in window) if watch.gate.window_s else sample.value
    bad_since_s = _bad_since(watch, value, sample.at_s)
    return replace(
        watch,
        last_good_s=sample.at_s,
        bad_since_s=bad_since_s,
        value=value,
        window=window if watch.gate.window_s else (),
    )


def observed(known: Iterable[Watch], sample: Sample) -> tuple[tuple[Watch, ...], list[Watch]]:
    """Return all monitors after `sample`, and those at its source."""
    after, source = list(known), sample.source
    own = [at for at, watch in enumerate(after) if watch.source == source]
    for at in own:
        after[at] = observe(after[at], sample)
    return tuple(after), [after[at] for at in own]


def judge(watch: Watch, at_s: float) -> GateState:
    if at_s - _newest(watch) > STALE_PERIODS * watch.period_s:
        return GateState.STALE
    if watch.bad_since_s is None:
        return GateState.INACTIVE
    held = _newest(watch) - watch.bad_since_s
    return GateState.FIRING if held >= watch.gate.hold_s else GateState.PENDING


def breach(watch: Watch, at_s: float) -> Breach | None:
    """Return the breach if the gate is firing or stale at `at_s`."""
    state = judge(watch, at_s)
    if state is GateState.STALE:
        return Breach(at_s, watch.gate, watch.source, None, _newest(watch), stale=True)
    if state is GateState.FIRING and watch.bad_since_s is not None:
        return Breach(at_s, watch.gate, watch.source, watch.value, watch.bad_since_s)
    return None


def _newest(watch: Watch) -> float:
    return watch.since_s if watch.last_good_s is None else watch.last_good_s


def _within(watch: Watch, at_s: float) -> tuple[tuple[float, float], ...]:
    return tuple(item for item in watch.window if at_s - item[0] < watch.gate.window_s)


def _bad_since(watch: Watch, value: float, at_s: float) -> float | None:
    beyond = value > watch.gate.limit
    if watch.gate.comparison is Comparison.BELOW:
        beyond = value < watch.gate.limit
    if not beyond:
        return None
    return at_s if watch.bad_since_s is None else watch.bad_since_s
