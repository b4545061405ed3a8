"""Pydantic models and per-field validation of a phase file, and readable messages for pydantic errors.

The models are read once and converted to `base.model` records. Single-field checks live here so that one pass finds
them all; checks across fields are in `plan.phase_file`.
"""

from collections.abc import Iterator, Mapping
from typing import Annotated, Any

from pydantic import BaseModel, BeforeValidator, ConfigDict, Field, StringConstraints
from pydantic_core import ErrorDetails

from stressor.access.config.yaml_loader import YamlPath, did_you_mean, mask_key
from stressor.base.common.units import format_duration, parse_duration, parse_percent, try_parse_number
from stressor.base.model.plans import DEFAULT_OBJECTIVE, ParamValue, RampRange
from stressor.base.model.signals import TRIP_LIMITS, GateAction, GuardRules, Trip, TripLimit

# The `guard` section.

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


# The `recover` section.

RECOVER_MIN_S = 180.0
"""Two 20 s diagnoses, a minute for etcd to heal by itself, a restart, and a minute of verification."""
RECOVER_MAX_S = 3600.0
"""More time would not help, because no recovery level is tried twice."""


def parse_recover_budget(value: object) -> float | None:
    """Parse the time limit for automatic recovery into seconds, or None for `off`. Raises ValueError."""
    if _is_off(value):
        return None
    if not isinstance(value, dict) or set(value) != {"auto"}:
        raise ValueError("must be `off`, or `{auto: 10m}` with a time limit")
    seconds = parse_duration(value["auto"])
    if not RECOVER_MIN_S <= seconds <= RECOVER_MAX_S:
        raise ValueError(f"{seconds:g}s is not between {RECOVER_MIN_S:g}s and {RECOVER_MAX_S:g}s")
    return seconds


PROBE_DEFAULT_PER_S, PROBE_MIN_PER_S, PROBE_MAX_PER_S = 10.0, 1.0, 50.0


def parse_probe_rate(value: object) -> float:
    """Parse the latency probe's requests per second and API server, or 0 for `off`. Raises ValueError."""
    if _is_off(value):
        return 0.0
    written = value["requests_per_s"] if isinstance(value, dict) and set(value) == {"requests_per_s"} else None
    rate = try_parse_number(written)
    if rate is None:
        raise ValueError("must be `off`, or `{requests_per_s: 10}` with a number")
    if not PROBE_MIN_PER_S <= rate <= PROBE_MAX_PER_S:
        raise ValueError(f"{rate} requests/s is not between {PROBE_MIN_PER_S:g} and {PROBE_MAX_PER_S:g}")
    return float(rate)


def describe_recover_not_allowed(cluster: str) -> str:
    return (
        f"`recover`: unattended recovery is not allowed for {cluster}: to allow it, set "
        "`stressor_recover_unattended: true` in its inventory"
    )


# A phase's `objective`.

WITHIN_MIN_S, WITHIN_MAX_S = 0.01, 5.0
"""The probe gives up on a request after 5 s, so it could not check a longer limit."""
SHARE_MIN = 0.5
"""A lower share is a mistake, such as 1% for the allowed misses or 0.99% for 99%, and would pass almost any soak."""


def parse_objective_within(value: object) -> float:
    """Parse the time in which a request must succeed into seconds. Raises ValueError."""
    seconds = round(parse_duration(value), 6)
    if not WITHIN_MIN_S <= seconds <= WITHIN_MAX_S:
        raise ValueError(f"{value} is not between {format_duration(WITHIN_MIN_S)} and {format_duration(WITHIN_MAX_S)}")
    return seconds


def parse_objective_share(value: object) -> float:
    """Parse the share of requests that must succeed in time. Raises ValueError."""
    share = round(parse_percent(value), 9)
    if not SHARE_MIN <= share <= 1.0:
        raise ValueError(f"{value} is not between {SHARE_MIN:.0%} and 100%: give the share that must succeed, like 99%")
    return share


DEADLINE_LIMIT_S = 24 * 3600.0
"""Longest step deadline, so that a forgotten run ends within a day."""

Name = Annotated[str, StringConstraints(pattern=r"^[a-z0-9]([-a-z0-9]{0,38}[a-z0-9])?$")]
Duration = Annotated[float, BeforeValidator(parse_duration)]
Params = dict[str, ParamValue]


class StrictModel(BaseModel):
    """Base model that rejects unknown keys and does not coerce types."""

    model_config = ConfigDict(extra="forbid", strict=True, frozen=True)


class NodeSelectionEntry(StrictModel):
    """Either `nodes`, or `role` narrowed by `count`, `max_count` and `avoid_etcd`. `etcd_leader` and `smallest`
    choose one host of the role."""

    nodes: list[str] | None = Field(default=None, min_length=1)
    role: str | None = None
    count: int | None = Field(default=None, ge=1)
    max_count: int | None = Field(default=None, ge=1)
    avoid_etcd: bool = False
    etcd_leader: bool = False
    smallest: bool = False


class PlacementEntry(NodeSelectionEntry):
    """`turns` rotates the load over the selected nodes in an order drawn from `seed`. `spread: false` omits the turn in
    which all nodes share the load. On a cluster in workers-only mode, `workers_only` selects the nodes instead."""

    workers_only: NodeSelectionEntry | None = None
    turns: int | None = Field(default=None, ge=1)
    seed: int | None = None
    spread: bool = True


class TolerationEntry(StrictModel):
    """A Kubernetes toleration. `validate_toleration` checks its values."""

    key: str = ""
    operator: str = ""
    value: str = ""
    effect: str = ""


class GateEntry(StrictModel):
    """`above` and `below` stay as written: their unit depends on the signal."""

    signal: str
    above: Any = None
    below: Any = None
    hold: Duration = 0.0
    window: Duration = 0.0
    action: Annotated[GateAction, Field(strict=False)] = GateAction.STOP


class RampEntry(StrictModel):
    """The levels stay as written: their unit depends on the kind of load."""

    start: Any = Field(default=None, alias="from")
    to: Any = None
    growth: Any = RampRange().growth
    all_etcd_hosts: bool = False


class ObjectiveEntry(StrictModel):
    """On each API server, `share` of the probe's requests must succeed `within` this time."""

    within: Annotated[float, BeforeValidator(parse_objective_within)] = DEFAULT_OBJECTIVE.within_s
    share: Annotated[float, BeforeValidator(parse_objective_share)] = DEFAULT_OBJECTIVE.share


def _require_objective_mapping(value: object) -> object:
    if not isinstance(value, dict):
        raise ValueError("must be a mapping, like {within: 1s, share: 99%}")
    return value


def _parse_ramp_switch(value: object) -> object:
    """`true` selects the defaults, and `off` removes an included phase's ramp."""
    if value is None:
        raise ValueError("is empty: write `ramp: true` for the defaults, or set `to`")
    return {} if value is True else None if _is_off(value) else value


class PhaseEntry(StrictModel):
    """One item under `phases`."""

    name: Name
    kind: str
    optional: bool = False
    placement: PlacementEntry
    tolerations: list[TolerationEntry] = Field(default_factory=list)
    hold: Duration
    deadline: Duration
    warm_up: Duration = 0.0
    cool_down: Duration = 0.0
    params: Params = Field(default_factory=dict)
    steps: list[Params] = Field(default=[{}], min_length=1)
    stages: Any = None
    """Validated in `plan.stages`, like --stages."""
    ramp: Annotated[RampEntry | None, BeforeValidator(_parse_ramp_switch)] = None
    objective: Annotated[ObjectiveEntry | None, BeforeValidator(_require_objective_mapping)] = None
    gates: list[GateEntry] = Field(default_factory=list)
    needs: list[str] = Field(default_factory=list)
    stands_on: list[str] = Field(default_factory=list)


class GuardEntry(StrictModel):
    """Limits at which a guard kills the load. `off` disables a limit; an omitted one keeps its default."""

    beat: Annotated[float, BeforeValidator(parse_heartbeat_timeout)] = GuardRules().beat_timeout_s
    limits: Annotated[tuple[TripLimit, ...], BeforeValidator(parse_trip_limits)] = TRIP_LIMITS


class SuiteEntry(StrictModel):
    """The top level of a phase file."""

    suite: Name
    baseline: Duration = 0.0
    guard: GuardEntry = GuardEntry()
    recover: Annotated[float | None, BeforeValidator(parse_recover_budget)] = None
    probe: Annotated[float, BeforeValidator(parse_probe_rate)] = PROBE_DEFAULT_PER_S
    follow_up: bool = False
    phases: list[PhaseEntry] = Field(min_length=1)


_MODELS_BY_LOCATION: Mapping[tuple[str, ...], type[BaseModel]] = {
    (): SuiteEntry,
    ("phases",): PhaseEntry,
    ("phases", "placement"): PlacementEntry,
    ("phases", "placement", "workers_only"): NodeSelectionEntry,
    ("phases", "tolerations"): TolerationEntry,
    ("phases", "ramp"): RampEntry,
    ("phases", "objective"): ObjectiveEntry,
    ("phases", "gates"): GateEntry,
    ("guard",): GuardEntry,
}
_RAMP_BY_LATENCY = (
    "a `ramp` now searches for the capacity: remove `step` and `resolution` and set `hold: 120s`, "
    "or list the levels under `steps` to find where latency starts to rise"
)
_REMEDIES_BY_REMOVED_KEY: Mapping[tuple[str, ...], str] = {
    ("phases", "ramp", "step"): _RAMP_BY_LATENCY,
    ("phases", "ramp", "resolution"): _RAMP_BY_LATENCY,
    ("phases", "extend"): "delete it, and write the full lengths as the phase's `hold` and `cool_down` and the "
    "suite's `baseline`",
}
_MESSAGES_BY_ERROR_TYPE = {
    "string_type": "must be text (put it in quotes if it is)",
    "int_type": "must be a whole number",
    "bool_type": "must be true or false",
    "list_type": "must be a list",
    "dict_type": "must be a mapping of names to values",
    "model_type": "must be a mapping of names to values",
    "model_attributes_type": "must be a mapping of names to values",
    "string_pattern_mismatch": "must be lower-case letters, digits and dashes, at most 40",
    "too_short": "must not be empty",
    "greater_than_equal": "must be at least 1",
}


def describe_validation_error(
    error: ErrorDetails, models: Mapping[tuple[str, ...], type[BaseModel]] = _MODELS_BY_LOCATION
) -> tuple[YamlPath, str]:
    """Return the location of a pydantic error and a message for the user.

    `models` maps each location, without list indexes, to its model.
    """
    location = _strip_union_member(error["loc"])
    key = mask_key(str(location[-1])) if location else "the file"
    if error["type"] == "extra_forbidden" and location[-2:] == ("placement", "move_leader"):
        return (
            location,
            "`move_leader` was removed: use `turns` on all control-plane nodes, which moves the load",
        )
    if error["type"] == "extra_forbidden":
        remedy = _REMEDIES_BY_REMOVED_KEY.get(tuple(part for part in location if isinstance(part, str)))
        if remedy:
            return location, f"`{key}` was removed in release 0.5.0; {remedy}"
        return location, f"unknown key `{key}`{did_you_mean(key, _list_valid_keys(location, models))}"
    if error["type"] == "missing":
        return location[:-1], f"missing `{key}`"
    if error["type"] == "enum":
        value = str(error["input"])
        choices = tuple(GateAction)
        return location, f"`{key}` is `{value}`: use one of {', '.join(choices)}"
    if error["type"] == "value_error":
        return location, f"{_describe_location(location)}: {error['msg'].removeprefix('Value error, ')}"
    if location != error["loc"]:
        return location, f"{_describe_location(location)} must be text, a number, true or false"
    problem = _MESSAGES_BY_ERROR_TYPE.get(error["type"], error["msg"])
    return location, f"{_describe_location(location)} {problem}"


def _strip_union_member(loc: tuple[int | str, ...]) -> YamlPath:
    """Remove the union member's type, which pydantic appends to locations in `params` and `steps`."""
    for depth, part in enumerate(loc):
        if part in ("params", "steps") and depth == 2:
            return loc[: depth + (2 if part == "params" else 3)]
    return loc


def _list_valid_keys(location: YamlPath, models: Mapping[tuple[str, ...], type[BaseModel]]) -> tuple[str, ...]:
    part = tuple(p for p in location[:-1] if isinstance(p, str))
    fields = models[part].model_fields if part in models else {}
    return tuple(field.alias or name for name, field in fields.items())


def _describe_location(location: YamlPath) -> str:
    if not location:
        return "the file"
    last = location[-1]
    return f"`{last}`" if isinstance(last, str) else f"item {last + 1} of `{location[-2]}`"
