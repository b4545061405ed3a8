"""Apply `--for` and `--set` to a phase file before it is validated, so that they obey the same rules as the file."""

import copy
import math
from collections.abc import Sequence
from dataclasses import dataclass, field, replace
from typing import Any

from stressor.access.config.schema import DEADLINE_LIMIT_S
from stressor.access.config.yaml_loader import YamlDocument, YamlPath, did_you_mean, find_option, parse_yaml
from stressor.base.common.parameters import parse_option_duration
from stressor.base.common.text import escape_unprintable
from stressor.base.common.units import format_duration_literal, parse_duration
from stressor.base.errors import ConfigError
from stressor.load.plan.includes import has_own_levels
from stressor.load.plan.stages import DEADLINE_MARGIN_S, STAGES_KEY, add_default_deadline, drop_stage_levels
from stressor.measure.registry import SOAK_KINDS


@dataclass(frozen=True, slots=True)
class Override:
    """One --set option. `text` is its argument as given. A `value` of None removes the key."""

    text: str
    phase: str
    keys: tuple[str, ...]
    value: object

    @property
    def is_param(self) -> bool:
        """Whether it sets `params` or one of them."""
        return self.keys[0] == "params" and self.value is not None


@dataclass(frozen=True, slots=True)
class SuiteOverrides:
    """The parsed values of --for and --set."""

    soak_for_s: float | None = None
    values: tuple[Override, ...] = ()

    def list_param_names(self, phase: str) -> tuple[str, ...]:
        """Return the parameters of `phase` that --set gives a value."""
        names: set[str] = set()
        for override in self.values:
            if override.phase != phase or not override.is_param:
                continue
            if len(override.keys) > 1:
                names.add(override.keys[1])
            elif isinstance(override.value, dict):
                names.update(override.value)
        return tuple(sorted(names))


NO_OVERRIDES = SuiteOverrides()


def parse_overrides(soak_for: str | None, texts: Sequence[str]) -> SuiteOverrides:
    """Parse the arguments of --for and --set. Raises ConfigError."""
    soak_for_s = None if soak_for is None else _parse_soak_duration(soak_for)
    return SuiteOverrides(soak_for_s, tuple(_parse_override(text) for text in texts))


def _parse_soak_duration(text: str) -> float:
    try:
        seconds = parse_option_duration(text)
    except ValueError as error:
        raise _make_error("--for", str(error)) from error
    if seconds < 1:
        raise _make_error(f"--for {text}", "the soak is shorter than 1s: give a longer time, like 8h")
    return round(seconds, 6)


def _parse_override(text: str) -> Override:
    option = f"--set {text}"
    target, separator, value_text = text.partition("=")
    phase, *keys = target.strip().split(".")
    if not separator or not phase or not keys or "" in keys:
        raise _make_error(option, "write it as PHASE.KEY=VALUE, like soak.params.load=50%")
    if keys[0] == "name":
        raise _make_error(option, "a phase cannot be renamed: leave this option out")
    # YAML reads text after `#` as a comment.
    if not value_text.strip() or value_text.lstrip().startswith("#"):
        raise _make_error(option, "the value is empty: give one, or null to remove the key")
    document = parse_yaml(escape_unprintable(option), value_text)
    if document.errors:
        raise _make_error(option, document.errors[0].message)
    return Override(text, phase, tuple(keys), document.data)


def _make_error(option: str, message: str) -> ConfigError:
    return ConfigError((escape_unprintable(f"{option}: {message}"),))


def apply_overrides(document: YamlDocument, overrides: SuiteOverrides) -> YamlDocument:
    """Return the document, whose includes are expanded, with the options' values. The last value for a key wins.

    A phase with stages also gets its default deadline. Raises ConfigError for an option that cannot be applied. The
    caller validates the values.
    """
    data = document.data
    if not isinstance(data, dict) or not isinstance(data.get("phases"), list):
        return document  # Reported by the schema.
    # One copy each, because the phases of one include share its values.
    phases = [copy.deepcopy(phase) for phase in data["phases"]]
    editors: dict[str, _PhaseEditor] = {}
    for index, phase in enumerate(phases):
        if isinstance(phase, dict):
            add_default_deadline(phase)
            editors[str(phase.get("name"))] = _PhaseEditor(index, phase, _compute_margin_s(phase))

    for override in overrides.values:
        option = f"--set {override.text}"
        if override.phase not in editors:
            hint = did_you_mean(override.phase, editors) or f": choose from {', '.join(editors)}"
            raise _make_error(option, f"unknown phase `{override.phase}`{hint}")
        editors[override.phase].set_value(override.keys, override.value, option)
    if overrides.soak_for_s is not None:
        _set_soak_durations(list(editors.values()), overrides.soak_for_s)

    options: dict[YamlPath, str] = {}
    for editor in editors.values():
        editor.reject_shadowed_params()
        editor.drop_superseded_keys()
        editor.move_deadline()
        for location, option in editor.options.items():
            options["phases", editor.index, *location] = escape_unprintable(option)
    return replace(document, data={**data, "phases": phases}, options=options)


def _set_soak_durations(editors: Sequence[_PhaseEditor], soak_for_s: float) -> None:
    option = f"--for {format_duration_literal(soak_for_s)}"
    soaks = [editor for editor in editors if str(editor.phase.get("kind")) in SOAK_KINDS]
    if not soaks:
        name = editors[0].phase.get("name") if editors else "PHASE"
        raise _make_error(option, f"the suite has no soak: run the suite soak, or use --set {name}.hold=DURATION")
    for editor in soaks:
        editor.set_soak_duration(soak_for_s, option)


def _compute_margin_s(phase: dict[str, object]) -> float | None:
    """Return the time between the planned end of a step's load and its deadline; None if a duration is invalid."""
    try:
        load_s = parse_duration(phase.get("warm_up", 0)) + parse_duration(phase.get("hold"))
        margin_s = parse_duration(phase.get("deadline")) - load_s
    except ValueError:
        return None
    return margin_s if margin_s >= 0 else None


@dataclass(slots=True)
class _PhaseEditor:
    """Changes one phase in place. `options` has the option behind each changed location, relative to the phase.

    `margin_s` is the deadline's margin as written. `hold_count` is the number of holds that share the time of --for.
    """

    index: int
    phase: dict[str, object]
    margin_s: float | None
    options: dict[YamlPath, str] = field(default_factory=dict)
    hold_count: int = 1

    def set_value(self, keys: Sequence[str], value: object, option: str) -> None:
        """Set or remove a nested key. Missing mappings on the way are created, and a number selects a list item."""
        parent: Any = self.phase
        location: YamlPath = ()
        for name in keys[:-1]:
            key = _resolve_key(parent, name, location, option)
            location = (*location, key)
            # `ramp: true` and `ramp: off` stand for a mapping.
            if isinstance(parent, dict) and (parent.get(key) is None or isinstance(parent[key], bool)):
                parent[key] = {}
                self.options[location] = option
            parent = parent[key]
        key = _resolve_key(parent, keys[-1], location, option)
        if value is not None:
            parent[key] = copy.deepcopy(value)
        elif isinstance(parent, dict) and key not in parent:
            raise _make_error(option, f"there is no `{key}` to remove{did_you_mean(keys[-1], parent)}")
        else:
            del parent[key]
        self.options[*location, key] = option

    def set_soak_duration(self, soak_for_s: float, option: str) -> None:
        """Divide the loaded time equally among the soak's steps."""
        if hold_option := self._find_option("hold"):
            raise _make_error(option, f"{hold_option} also sets the length of the soak: use only one of them")
        placement, steps = self.phase.get("placement"), self.phase.get(STAGES_KEY, self.phase.get("steps"))
        if isinstance(placement, dict) and placement.get("turns") is not None:
            name = self.phase.get("name")
            raise _make_error(option, f"phase {name} has `turns`: set each turn with --set {name}.hold=DURATION")
        if isinstance(steps, list) and steps:
            self.hold_count = len(steps)
        hold_s = math.ceil(soak_for_s / self.hold_count)
        self.set_value(("hold",), format_duration_literal(hold_s), option)

    def reject_shadowed_params(self) -> None:
        """A step's value replaces the phase's. Ignoring the option there could apply more load than was asked for."""
        params, steps = self.phase.get("params"), self.phase.get("steps")
        if not isinstance(params, dict) or not isinstance(steps, list):
            return
        for index, step in enumerate(steps):
            for name in params:
                option = self._find_option("params", name)
                if option and isinstance(step, dict) and name in step and not self._find_option("steps", index, name):
                    remedy = f"use --set {self.phase.get('name')}.steps.{index}.{name}=VALUE"
                    raise _make_error(option, f"step {index} sets its own `{name}`: {remedy}")

    def drop_superseded_keys(self) -> None:
        """Drop what the file wrote for an amount that an option now gives in another way, such as its `ramp`."""
        params = self.phase.get("params")
        if isinstance(params, dict) and "cpu" in params and self._find_option("params", "cpu"):
            for name in ("workers", "load"):
                if not self._find_option("params", name):
                    params.pop(name, None)
        if STAGES_KEY in self.phase and self._find_option(STAGES_KEY):
            # The written margin is that of a soak without the parts of a stage.
            self.margin_s = max(self.margin_s or 0.0, DEADLINE_MARGIN_S)
            if isinstance(params, dict):
                given = {name: value for name, value in params.items() if self._find_option("params", name)}
                self.phase["params"] = {**drop_stage_levels(params), **given}
        is_ramp_changed = any(location[0] == "ramp" for location in self.options)
        if not is_ramp_changed and has_own_levels(str(self.phase.get("kind")), self._select_changed_keys()):
            self.phase.pop("ramp", None)

    def _select_changed_keys(self) -> dict[str, object]:
        """Return the part of the phase that options set, to the depth of `params.cpu`."""
        changed: dict[str, object] = {}
        for key, value in self.phase.items():
            if isinstance(value, dict):
                changed[key] = {name: item for name, item in value.items() if self._find_option(key, name)}
            elif self._find_option(key):
                changed[key] = value
        return changed

    def move_deadline(self) -> None:
        """Move the deadline with a changed `hold`, `warm_up` or `stages`, unless an option sets it.

        The margin never grows, so load that fails to end is killed as promptly as the phase file intends (I2).
        """
        option = self._find_option("hold") or self._find_option("warm_up") or self._find_option(STAGES_KEY)
        if option is None or self._find_option("deadline") or self.margin_s is None:
            return
        try:
            warm_up_s = parse_duration(self.phase.get("warm_up", 0))
            hold_s = parse_duration(self.phase.get("hold"))
        except ValueError:
            return  # Reported by the schema.
        longest_hold_s = math.floor(DEADLINE_LIMIT_S - warm_up_s - min(self.margin_s, DEADLINE_MARGIN_S))
        if hold_s > longest_hold_s:
            problem = f"with the time to start and end its load, phase {self.phase.get('name')} exceeds the 24h limit"
            remedy = "shorten `warm_up`"
            if self._find_option("hold") and longest_hold_s > 0:
                remedy = f"use {format_duration_literal(longest_hold_s * self.hold_count)} or less"
            raise _make_error(option, f"{problem}: {remedy}")
        deadline_s = min(warm_up_s + hold_s + self.margin_s, DEADLINE_LIMIT_S)
        self.set_value(("deadline",), format_duration_literal(deadline_s), option)

    def _find_option(self, *location: str | int) -> str | None:
        return find_option(self.options, location)


def _resolve_key(parent: object, name: str, location: YamlPath, option: str) -> str | int:
    """Return the mapping key or list index that `name` means in `parent`, which is at `location`."""
    if isinstance(parent, dict):
        return name
    if not isinstance(parent, list):
        raise _make_error(option, f"`{location[-1]}` is a single value and has no `{name}`: set it as a whole")
    if name not in map(str, range(len(parent))):
        problem = f"the list `{location[-1]}` has no item `{name}`"
        raise _make_error(option, f"{problem}: use a number below {len(parent)}, or set the whole list")
    return int(name)
