"""Pydantic models and per-field validation of a phase file, and readable messages for pydantic errors.

The models are read once and converted to `stressor.model` records. Single-field checks live here so that one pass finds
them all; checks across fields are in `plan.phase_file`.
"""

from collections.abc import Mapping
from typing import Annotated, Any

from pydantic import BaseModel, BeforeValidator, ConfigDict, Field, StringConstraints
from pydantic_core import ErrorDetails

from stressor.config.guard_rules import parse_heartbeat_timeout, parse_trip_limits
from stressor.config.recover_rules import parse_recover_budget
from stressor.config.units import parse_duration
from stressor.config.yamlfile import YamlPath, did_you_mean
from stressor.model import TRIP_LIMITS, GateAction, GuardRules, ParamValue, TripLimit

DEADLINE_LIMIT_S = 24 * 3600.0
"""Longest step deadline, so that a forgotten run ends within a day."""

Name = Annotated[str, StringConstraints(pattern=r"^[a-z0-9]([-a-z0-9]{0,38}[a-z0-9])?$")]
Duration = Annotated[float, BeforeValidator(parse_duration)]
Params = dict[str, ParamValue]


def _default_steps() -> list[Params]:
    return [{}]


class StrictModel(BaseModel):
    """Base model that rejects unknown keys and does not coerce types."""

    model_config = ConfigDict(extra="forbid", strict=True, frozen=True)


class PlacementEntry(StrictModel):
    """Either `nodes`, or `role` narrowed by `count`, `max_count` and `avoid_etcd`. `turns` rotates
    the load (or, with `move_leader`, the etcd leader) over them in an order drawn from `seed`."""

    nodes: list[str] | None = Field(default=None, min_length=1)
    role: str | None = None
    count: int | None = Field(default=None, ge=1)
    max_count: int | None = Field(default=None, ge=1)
    avoid_etcd: bool = False
    turns: int | None = Field(default=None, ge=1)
    seed: int | None = None
    move_leader: bool = False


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


class PhaseEntry(StrictModel):
    """One item under `phases`."""

    name: Name
    kind: str
    placement: PlacementEntry
    tolerations: list[TolerationEntry] = Field(default_factory=list)
    hold: Duration
    deadline: Duration
    warm_up: Duration = 0.0
    cool_down: Duration = 0.0
    params: Params = Field(default_factory=dict)
    steps: list[Params] = Field(default_factory=_default_steps, min_length=1)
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
    phases: list[PhaseEntry] = Field(min_length=1)


_MODELS_BY_LOCATION: Mapping[tuple[str, ...], type[BaseModel]] = {
    (): SuiteEntry,
    ("phases",): PhaseEntry,
    ("phases", "placement"): PlacementEntry,
    ("phases", "tolerations"): TolerationEntry,
    ("phases", "gates"): GateEntry,
    ("guard",): GuardEntry,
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
    key = str(location[-1]) if location else "the file"
    if error["type"] == "extra_forbidden":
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
    return tuple(models[part].model_fields) if part in models else ()


def _describe_location(location: YamlPath) -> str:
    if not location:
        return "the file"
    last = location[-1]
    return f"`{last}`" if isinstance(last, str) else f"item {last + 1} of `{location[-2]}`"
