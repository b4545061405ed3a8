"""Pydantic models and per-field validation of a phase file, and readable messages for pydantic errors.

The models are read once and converted to `stressor.model` records. Single-field checks live here so that one pass finds
them all; checks across fields are in `plan.phase_file`.
"""

from collections.abc import Mapping
from typing import Annotated, Any

from pydantic import BaseModel, BeforeValidator, ConfigDict, Field, StringConstraints
from pydantic_core import ErrorDetails

from stressor.config.guard_rules import beat_s, trip_limits
from stressor.config.recover_rules import recover_s
from stressor.config.units import parse_duration
from stressor.config.yamlfile import Place, did_you_mean
from stressor.model import TRIP_LIMITS, GateAction, GuardRules, ParamValue, TripLimit

DEADLINE_LIMIT_S = 24 * 3600.0
"""Longest step deadline, so that a forgotten run ends within a day."""

Name = Annotated[str, StringConstraints(pattern=r"^[a-z0-9]([-a-z0-9]{0,38}[a-z0-9])?$")]
Duration = Annotated[float, BeforeValidator(parse_duration)]
Params = dict[str, ParamValue]


def _one_empty_step() -> list[Params]:
    return [{}]


class Strict(BaseModel):
    """Base model that rejects unknown keys and does not coerce types."""

    model_config = ConfigDict(extra="forbid", strict=True, frozen=True)


class PlacementEntry(Strict):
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


class TolerationEntry(Strict):
    """A Kubernetes toleration. `validate_toleration` checks its values."""

    key: str = ""
    operator: str = ""
    value: str = ""
    effect: str = ""


class GateEntry(Strict):
    """`above` and `below` stay as written: their unit depends on the signal."""

    signal: str
    above: Any = None
    below: Any = None
    hold: Duration = 0.0
    window: Duration = 0.0
    action: Annotated[GateAction, Field(strict=False)] = GateAction.STOP


class PhaseEntry(Strict):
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
    steps: list[Params] = Field(default_factory=_one_empty_step, min_length=1)
    gates: list[GateEntry] = Field(default_factory=list)
    needs: list[str] = Field(default_factory=list)
    stands_on: list[str] = Field(default_factory=list)


class GuardEntry(Strict):
    """Limits at which a guard kills the load. `off` disables a limit; an omitted one keeps its default."""

    beat: Annotated[float, BeforeValidator(beat_s)] = GuardRules().beat_timeout_s
    limits: Annotated[tuple[TripLimit, ...], BeforeValidator(trip_limits)] = TRIP_LIMITS


class SuiteEntry(Strict):
    """The top level of a phase file."""

    suite: Name
    baseline: Duration = 0.0
    guard: GuardEntry = GuardEntry()
    recover: Annotated[float | None, BeforeValidator(recover_s)] = None
    phases: list[PhaseEntry] = Field(min_length=1)


_PARTS: Mapping[tuple[str, ...], type[BaseModel]] = {
    (): SuiteEntry,
    ("phases",): PhaseEntry,
    ("phases", "placement"): PlacementEntry,
    ("phases", "tolerations"): TolerationEntry,
    ("phases", "gates"): GateEntry,
    ("guard",): GuardEntry,
}
_TYPES = {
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


def complaint(error: ErrorDetails, parts: Mapping[tuple[str, ...], type[BaseModel]] = _PARTS) -> tuple[Place, str]:
    """Return the location of a pydantic error and a message for the user.

    `models` maps each location, without list indexes, to its model.
    """
    place = _without_unions(error["loc"])
    key = str(place[-1]) if place else "the file"
    if error["type"] == "extra_forbidden":
        return place, f"unknown key `{key}`{did_you_mean(key, _known_keys(place, parts))}"
    if error["type"] == "missing":
        return place[:-1], f"missing `{key}`"
    if error["type"] == "enum":
        word = str(error["input"])
        known = tuple(GateAction)
        return place, f"`{key}` is `{word}`: use one of {', '.join(known)}"
    if error["type"] == "value_error":
        return place, f"{_named(place)}: {error['msg'].removeprefix('Value error, ')}"
    if place != error["loc"]:
        return place, f"{_named(place)} must be text, a number, true or false"
    what = _TYPES.get(error["type"], error["msg"])
    return place, f"{_named(place)} {what}"


def _without_unions(loc: tuple[int | str, ...]) -> Place:
    """Remove the union member's type, which pydantic appends to locations in `params` and `steps`."""
    for depth, part in enumerate(loc):
        if part in ("params", "steps") and depth == 2:
            return loc[: depth + (2 if part == "params" else 3)]
    return loc


def _known_keys(place: Place, parts: Mapping[tuple[str, ...], type[BaseModel]]) -> tuple[str, ...]:
    part = tuple(p for p in place[:-1] if isinstance(p, str))
    return tuple(parts[part].model_fields) if part in parts else ()


def _named(place: Place) -> str:
    if not place:
        return "the file"
    last = place[-1]
    return f"`{last}`" if isinstance(last, str) else f"item {last + 1} of `{place[-2]}`"
