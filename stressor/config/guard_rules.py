"""The `guard` section."""

from collections.abc import Iterator

from stressor.config.units import parse_duration, parse_percent
from stressor.config.yamlfile import did_you_mean
from stressor.model import TRIP_LIMITS, Trip, TripLimit

HEARTBEAT_MIN_S, HEARTBEAT_MAX_S = 2.0, 30.0
"""Heartbeats are sent every second. Below 2 s, a pause of the controller's machine would kill the load; above 30 s the
timeout protects nothing."""
ETCD_WINDOW_MIN_S = 15.0
"""The guard polls etcd every 5 s with a 2 s timeout. This window tolerates two failed polls."""
WINDOW_MAX_S = 300.0
"""The longest window that the guard accepts."""


def parse_heartbeat_timeout(value: object) -> float:
    """Parse the heartbeat timeout into seconds. Raises ValueError."""
    seconds = parse_duration(value)
    if not HEARTBEAT_MIN_S <= seconds <= HEARTBEAT_MAX_S:
        raise ValueError(f"{seconds:g}s is not between {HEARTBEAT_MIN_S:g}s and {HEARTBEAT_MAX_S:g}s")
    return seconds


def parse_trip_limits(value: object) -> tuple[TripLimit, ...]:
    """Apply the entries under `limits` to the defaults. Raises ValueError that lists every error."""
    if not isinstance(value, dict):
        raise ValueError("must be a mapping of limits to `off`, or to `above` and `window`")
    errors = [text for name, entry in value.items() for text in _validate_limit(name, entry)]
    if errors:
        raise ValueError("; ".join(errors))
    limits = {limit.trip: limit for limit in TRIP_LIMITS}
    for name, entry in value.items():
        trip = Trip(name)
        if _is_off(entry):
            limits.pop(trip, None)
        else:
            limits[trip] = _parse_limit(trip, entry, limits.get(trip))
    return tuple(limits.values())


def _is_off(entry: object) -> bool:
    """YAML 1.1 reads `off` as false."""
    return entry is False or entry == "off"


def _validate_limit(name: object, entry: object) -> Iterator[str]:
    if name not in tuple(Trip):
        yield f"unknown limit `{name}`{did_you_mean(str(name), tuple(Trip))}"
        return
    if _is_off(entry):
        return
    if not isinstance(entry, dict) or not set(entry) <= {"above", "window"}:
        yield f"`{name}` must be `off`, or a mapping with `above` and `window`"
        return
    try:
        defaults = {limit.trip: limit for limit in TRIP_LIMITS}
        limit = _parse_limit(Trip(str(name)), entry, defaults.get(Trip(str(name))))
    except ValueError as error:
        yield f"`{name}`: {error}"
        return
    min_window_s = ETCD_WINDOW_MIN_S if limit.trip is Trip.ETCD_FSYNC else 1.0
    if not min_window_s <= limit.window_s <= WINDOW_MAX_S:
        yield f"`{name}`: `window` must be {min_window_s:g}s to {WINDOW_MAX_S:g}s"
    if limit.above is not None and not 0.001 <= limit.above <= _max_threshold(limit.trip):
        yield f"`{name}`: `above` must be between 0.001 and {_max_threshold(limit.trip):g}"


def _max_threshold(trip: Trip) -> float:
    """Return 8 s (etcd's last histogram bucket) for latencies, and 1 for ratios."""
    return 8.0 if trip in (Trip.FLUSH, Trip.ETCD_FSYNC) else 1.0


def _parse_limit(trip: Trip, entry: dict[str, object], default: TripLimit | None) -> TripLimit:
    """Raises ValueError for a wrong unit, or for a missing value that has no default."""
    if default is None and set(entry) != {"above", "window"}:
        raise ValueError("this limit has no default: set both `above` and `window`")
    above = None if default is None else default.above
    window_s = 0.0 if default is None else default.window_s
    if "above" in entry:
        is_duration = trip in (Trip.FLUSH, Trip.ETCD_FSYNC)
        above = parse_duration(entry["above"]) if is_duration else parse_percent(entry["above"])
    if "window" in entry:
        window_s = parse_duration(entry["window"])
    return TripLimit(trip, above, window_s)
