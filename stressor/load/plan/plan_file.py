"""Read and write the plan file that `stressor plan --out` saves for `stressor run`.

It is one JSON object whose first key, `stressor_plan`, is the format version. Missing, unknown or mistyped fields are
errors, and `sha256` detects truncation and edits. The digest is not a signature. The file has mode 0600 and contains
addresses and key paths, but no private keys.
"""

import hashlib
import json
import math
import re
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass, is_dataclass
from enum import Enum
from pathlib import Path

from pydantic import TypeAdapter, ValidationError

from stressor.access.config.schema import (
    DEADLINE_LIMIT_S,
    HEARTBEAT_MAX_S,
    HEARTBEAT_MIN_S,
    PROBE_MAX_PER_S,
    PROBE_MIN_PER_S,
    RECOVER_MAX_S,
    RECOVER_MIN_S,
    SHARE_MIN,
    WITHIN_MAX_S,
    WITHIN_MIN_S,
    describe_recover_not_allowed,
)
from stressor.base import wire
from stressor.base.common import parse_limits, userfile
from stressor.base.common.fs import path_exists, write_atomically
from stressor.base.errors import ConfigError
from stressor.base.model.hosts import Host, Inventory
from stressor.base.model.plans import Phase, Suite
from stressor.engine.controller.quorum import can_recover_unattended
from stressor.engine.signals.registry import SIGNALS
from stressor.load.plan.drift import PlanInputs
from stressor.load.plan.levels import validate_level_params
from stressor.load.plan.outline import PlanOutline
from stressor.load.plan.placement import LOAD_ROLES, validate_ramp_hosts, validate_toleration
from stressor.load.plan.search_ranges import validate_search_range
from stressor.load.plan.silence import SILENCE_MAX_S, SILENCE_MIN_S, SILENCE_RANGE
from stressor.load.plan.turns import validate_phase_turns
from stressor.load.plan.workers_only import NO_RECOVERY, describe_unsupported_phase
from stressor.measure.registry import WORKLOADS_BY_KIND
from stressor.measure.report.model import Requirements

SCHEMA = 10
MARKER = "stressor_plan"
_DIGEST = "sha256"
_PLAN_PREFIX = re.compile(rb'\s*\{\s*"stressor_plan"\s*:')
_REMEDY = "create a new plan with `stressor plan PHASEFILE --out FILE`"


@wire.names(renamed={"inputs": "footing"}, optional=["overrides", "written_suite", "requirements", "requirements_file"])
@dataclass(frozen=True, slots=True)
class PlanFile:
    """A saved plan. `inputs` holds its suite, steps and everything they depend on.

    Paths are absolute. `phases` (empty: all), `max_duration_s` and `levels_from` record the command-line options.
    `written_unix_s` uses the planning machine's clock. `overrides` are the arguments of --set, which the suite already
    contains. `written_suite` is the suite before it was fitted to the cluster, to compare with its file.
    A run of the plan is assessed against `requirements`, which were read from `requirements_file`.
    """

    written_unix_s: float
    phasefile: str
    inventory_path: str
    phases: tuple[str, ...]
    max_duration_s: float | None
    inputs: PlanInputs
    levels_from: tuple[str, ...] = ()
    overrides: tuple[str, ...] = ()
    written_suite: Suite | None = None
    requirements: Requirements | None = None
    requirements_file: str | None = None


def is_plan_file(path: Path) -> bool:
    """Return whether the file is a plan, even a damaged one.

    Raises ConfigError if it is unreadable or is the output of `stressor plan -o json`.
    """
    raw = _read_bytes(path)
    if _PLAN_PREFIX.match(raw):
        return True
    document = _parse_json_object(raw)
    if document is not None and "plan" in document and "schema_version" in document:
        message = f"{path}: is the output of `stressor plan -o json`, not a plan file: {_REMEDY}"
        raise ConfigError((message,))
    return document is not None and MARKER in document


def read_outline(path: Path) -> PlanOutline:
    """Read what the plans of all versions have in common. Raises ConfigError if the plan is damaged or was edited."""
    document = _read_document(path)
    try:
        return PlanOutline.model_validate(document, strict=True)
    except ValidationError as error:
        raise _make_invalid_key_error(path, error) from error


def read_plan(path: Path) -> PlanFile:
    """Read a plan whose outline has this version's format. Raises ConfigError if it is damaged or was edited."""
    document = _read_document(path)
    document.pop(MARKER, None)
    return _parse_plan(path, document)


def write_plan(path: Path, plan: PlanFile, *, force: bool = False) -> None:
    """Write the plan atomically with mode 0600.

    Raises ConfigError if the write fails, or if `path` exists, unless `force` is set and it is a plan file.
    """
    if force and path_exists(path) and not is_plan_file(path):
        # Do not overwrite a phase file given by accident.
        raise ConfigError((f"{path}: is not a plan file and will not be replaced: choose another path",))
    document = _to_json_value(plan)
    assert isinstance(document, dict)
    whole = {MARKER: SCHEMA, **document, _DIGEST: _compute_digest(document)}
    text = json.dumps(whole, indent=1, allow_nan=False) + "\n"
    try:
        write_atomically(path, text.encode("ascii"), overwrite=force)
    except FileExistsError as error:
        raise ConfigError((f"{path}: already exists: choose another path, or use --force",)) from error
    except OSError as error:
        raise ConfigError((f"{path}: cannot be written: {error.strerror}",)) from error


def _read_document(path: Path) -> dict[str, object]:
    """Return the file's JSON object without its digest, once that matches."""
    document = _parse_json_object(_read_bytes(path))
    if document is None:
        raise _make_damaged_error(path, "not JSON, or truncated")
    digest = document.pop(_DIGEST, None)
    if digest != _compute_digest({key: value for key, value in document.items() if key != MARKER}):
        raise _make_damaged_error(path, f"its content does not match its {_DIGEST}")
    return document


def _parse_plan(path: Path, document: dict[str, object]) -> PlanFile:
    text = json.dumps(document, allow_nan=False)
    try:
        plan = TypeAdapter(PlanFile).validate_json(text, strict=True)
    except ValidationError as error:
        raise _make_invalid_key_error(path, error) from error
    # pydantic ignores unknown keys and fills in defaults, so compare the round trip.
    if json.loads(json.dumps(_to_json_value(plan))) != document:
        raise _make_damaged_error(path, "it has unknown or missing keys")
    errors = tuple(_validate_inputs(plan.inputs))
    if errors:
        raise _make_damaged_error(path, "; ".join(errors))
    return plan


def _validate_inputs(inputs: PlanInputs) -> Iterator[str]:
    """Repeat the phase file rules, because the plan file may have been produced by other means."""
    if not HEARTBEAT_MIN_S <= inputs.suite.guard.beat_timeout_s <= HEARTBEAT_MAX_S:
        yield f"the heartbeat timeout is not between {HEARTBEAT_MIN_S:g}s and {HEARTBEAT_MAX_S:g}s"
    if inputs.suite.probe_rate_per_s and not PROBE_MIN_PER_S <= inputs.suite.probe_rate_per_s <= PROBE_MAX_PER_S:
        yield f"the `probe` rate is not between {PROBE_MIN_PER_S:g} and {PROBE_MAX_PER_S:g} requests/s"
    silence_s = inputs.suite.tolerate_silence_s
    if silence_s is not None and not SILENCE_MIN_S <= silence_s <= SILENCE_MAX_S:
        yield f"the tolerated silence of {silence_s:g}s is not {SILENCE_RANGE}"
    yield from _validate_recover(inputs.suite.recover_s, inputs.inventory)
    hosts = {host.name: host for host in inputs.inventory.hosts}
    for phase in inputs.suite.phases:
        errors = (
            *_validate_durations(phase),
            *_validate_objective(phase),
            *_validate_search_limits(phase),
            *_validate_workload(phase),
            *_validate_nodes(phase, hosts),
            *(text for toleration in phase.tolerations for _, text in validate_toleration(toleration)),
            *validate_phase_turns(phase),
            *_validate_phase_search(phase, hosts.values()),
            *filter(
                None, (describe_unsupported_phase(phase.kind, inputs.inventory, has_turns=phase.turns is not None),)
            ),
        )
        yield from (f"phase {phase.name}: {text}" for text in errors)


def _validate_recover(budget_s: float | None, inventory: Inventory) -> Iterator[str]:
    if budget_s is not None and inventory.workers_only:
        yield NO_RECOVERY
        return
    if budget_s is not None and not RECOVER_MIN_S <= budget_s <= RECOVER_MAX_S:
        yield f"the `recover` time limit is not between {RECOVER_MIN_S:g}s and {RECOVER_MAX_S:g}s"
    if budget_s is not None and not can_recover_unattended(inventory):
        yield describe_recover_not_allowed(inventory.cluster)


def _validate_durations(phase: Phase) -> Iterator[str]:
    if min(phase.warm_up_s, phase.cool_down_s) < 0 or phase.hold_s <= 0:
        yield "a duration is below 0, or `hold` is 0"
    if not phase.warm_up_s + phase.hold_s <= phase.deadline_s <= DEADLINE_LIMIT_S:
        yield "`deadline` is shorter than warm_up + hold, or above 24h"


def _validate_objective(phase: Phase) -> Iterator[str]:
    if phase.objective is None:
        return
    if not WITHIN_MIN_S <= phase.objective.within_s <= WITHIN_MAX_S:
        yield f"the objective's `within` is not between {WITHIN_MIN_S:g}s and {WITHIN_MAX_S:g}s"
    if not SHARE_MIN <= phase.objective.share <= 1.0:
        yield f"the objective's `share` is not between {SHARE_MIN:.0%} and 100%"


def _validate_phase_search(phase: Phase, hosts: Iterable[Host]) -> Iterator[str]:
    """Yield errors for a ramp that no valid phase file could produce with these hosts."""
    if phase.ramp is not None:
        yield "it lists the levels of a ramp, which only planning may choose"
    if phase.ramp_range is None or phase.kind not in WORKLOADS_BY_KIND:
        return
    if phase.turns is not None or phase.steps != ({},):
        yield "it has a `ramp` together with `turns` or `steps`"
    yield from (text for _, text in validate_search_range(phase.ramp_range, WORKLOADS_BY_KIND[phase.kind]))
    yield from validate_ramp_hosts(phase.ramp_range, phase.nodes, hosts)


def _validate_search_limits(phase: Phase) -> Iterator[str]:
    """No phase file can set these. Planning takes them from the cluster."""
    ramp = phase.ramp_range
    if ramp is None:
        return
    if ramp.load_budget is not None and ramp.load_budget <= 0:
        yield f"its load budget of {ramp.load_budget:g} is not above 0"
    signal_names = {signal.name for signal in SIGNALS}
    for margin in ramp.margins:
        if margin.signal not in signal_names:
            yield f"a safety margin has the unknown signal `{margin.signal}`"
        if min(margin.limit, margin.hold_s, margin.window_s) < 0:
            yield f"the safety margin for `{margin.signal}` has a limit or a duration below 0"


def _validate_workload(phase: Phase) -> Iterator[str]:
    kind = WORKLOADS_BY_KIND.get(phase.kind)
    if kind is None:
        yield f"unknown kind `{phase.kind}`"
        return
    for step in phase.steps:
        merged = {**phase.params, **step}
        errors = kind.validate_params(
            {name: merged[name] for name in merged if name not in kind.planning.planned_params}
        )
        if not phase.levels:
            errors += validate_level_params(phase.params, step)
        yield from (error.message for error in errors)
    signal_names = {signal.name for signal in SIGNALS}
    yield from (f"unknown signal `{g.signal}`" for g in phase.gates if g.signal not in signal_names)


def _validate_nodes(phase: Phase, hosts: Mapping[str, Host]) -> Iterator[str]:
    if not phase.nodes or len(set(phase.nodes)) < len(phase.nodes):
        yield "its node list is empty or has duplicates"
    for node in phase.nodes:
        if node not in hosts or not hosts[node].roles.intersection(LOAD_ROLES):
            yield f"cannot place load on `{node}`: not a control-plane or worker host"


def _compute_digest(document: Mapping[str, object]) -> str:
    canonical = json.dumps(document, sort_keys=True, separators=(",", ":"))
    return hashlib.sha256(canonical.encode("ascii")).hexdigest()


def _to_json_value(value: object) -> object:
    """Convert records to JSON values, keeping floats exact. Raises ValueError for other types."""
    if isinstance(value, Enum):
        return _to_json_value(value.value)
    if value is None or isinstance(value, bool | int | str):
        return value
    if isinstance(value, float) and math.isfinite(value):
        return value
    if is_dataclass(value) and not isinstance(value, type):
        return {key: _to_json_value(inner) for key, inner in wire.to_shallow_dict(value).items()}
    if isinstance(value, Mapping):
        return {str(key): _to_json_value(inner) for key, inner in value.items()}
    if isinstance(value, tuple):
        return [_to_json_value(item) for item in value]
    if isinstance(value, frozenset):
        return sorted((_to_json_value(item) for item in value), key=str)
    raise ValueError(f"{value!r} cannot be stored in a plan file")


def _read_bytes(path: Path) -> bytes:
    try:
        return userfile.read_bytes(path, userfile.MAX_DATA_BYTES)
    except OSError as error:
        raise ConfigError((f"{path}: cannot be read: {error.strerror}",)) from error


def _parse_json_object(raw: bytes) -> dict[str, object] | None:
    """Return the JSON object in `raw`, or None if it is invalid or has NaN or duplicate keys."""
    try:
        value = parse_limits.parse_json(raw, object_pairs_hook=_reject_duplicate_keys, parse_constant=_reject_constant)
    except ValueError:
        return None
    return value if isinstance(value, dict) else None


def _reject_duplicate_keys(pairs: list[tuple[str, object]]) -> dict[str, object]:
    mapping = dict(pairs)
    if len(mapping) < len(pairs):
        raise ValueError("duplicate key")
    return mapping


def _reject_constant(name: str) -> object:
    raise ValueError(f"{name} is not allowed in a plan")


def _make_invalid_key_error(path: Path, error: ValidationError) -> ConfigError:
    first = error.errors(include_url=False)[0]
    location = ".".join(str(part) for part in first["loc"])
    return _make_damaged_error(path, f"{location}: {first['msg']}")


def _make_damaged_error(path: Path, problem: str) -> ConfigError:
    return ConfigError((f"{path}: damaged plan file ({problem}): {_REMEDY}",))
