"""Read and write the plan file that `stressor plan --out` saves for `stressor run`.

It is one JSON object whose first key, `stressor_plan`, is the format version. Missing, unknown or mistyped fields are
errors, and `sha256` detects truncation and edits. The digest is not a signature. The file has mode 0600 and contains
addresses and key paths, but no private keys.
"""

import hashlib
import json
import math
import os
import re
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, is_dataclass
from enum import Enum
from pathlib import Path

from pydantic import TypeAdapter, ValidationError

from stressor import userfile, wire
from stressor.config.guard_rules import BEAT_MAX_S, BEAT_MIN_S
from stressor.config.node_selection import LOAD_ROLES
from stressor.config.recover_rules import LEAST_S, MOST_S, not_allowed
from stressor.config.schema import DEADLINE_LIMIT_S
from stressor.config.toleration_rules import validate_toleration
from stressor.config.turn_rules import flaws as turn_flaws
from stressor.core.drift import Footing
from stressor.core.quorum import may_recover
from stressor.errors import ConfigError
from stressor.model import Host, Inventory, Phase, Role
from stressor.probes import SIGNALS
from stressor.system import exists
from stressor.workloads import WORKLOADS

SCHEMAS = (1, 2, 3)
"""Version 2 adds tolerations; version 3 adds the etcd role, `no_etcd_reason` and
`ceph_secondary_pools`. A plan is written with the lowest version that can hold it."""
MARKER = "stressor_plan"
_DIGEST = "sha256"
_BEGINNING = re.compile(rb'\s*\{\s*"stressor_plan"\s*:')
_REMEDY = "create a new plan with stressor plan PHASEFILE --out FILE"


@wire.names("written_unix_s phasefile inventory_path phases max_duration_s footing levels_from")
@dataclass(frozen=True, slots=True)
class PlanFile:
    """A saved plan. `inputs` holds its suite, steps and everything they depend on.

    Paths are absolute. `phases` (empty: all), `max_duration_s` and `levels_from` record the command-line options.
    `written_unix_s` uses the planning machine's clock.
    """

    written_unix_s: float
    phasefile: str
    inventory_path: str
    phases: tuple[str, ...]
    max_duration_s: float | None
    footing: Footing
    levels_from: tuple[str, ...] = ()


def is_plan_file(path: Path) -> bool:
    """Return whether the file is a plan, even a damaged one.

    Raises ConfigError if it is unreadable or is the output of `stressor plan -o json`.
    """
    raw = _bytes(path)
    if _BEGINNING.match(raw):
        return True
    document = _object(raw)
    if document is not None and "plan" in document and "schema_version" in document:
        message = f"{path}: is the output of `stressor plan -o json`, not a plan file: {_REMEDY}"
        raise ConfigError((message,))
    return document is not None and MARKER in document


def read_plan(path: Path) -> PlanFile:
    """Read a plan. Raises ConfigError if it is damaged, was edited or has an unknown format."""
    document = _object(_bytes(path))
    if document is None:
        raise _damaged(path, "not JSON, or truncated")
    schema = document.pop(MARKER, None)
    if schema not in SCHEMAS or isinstance(schema, bool):
        known = f"{SCHEMAS[0]} to {SCHEMAS[-1]}"
        message = f"{path}: unsupported plan format {schema!r} (supported: {known}): {_REMEDY}"
        raise ConfigError((message,))
    digest = document.pop(_DIGEST, None)
    if digest != _digest(document):
        raise _damaged(path, f"its content does not match its {_DIGEST}")
    return _plan(path, document)


def write_plan(path: Path, plan: PlanFile, *, force: bool = False) -> None:
    """Write the plan atomically with mode 0600.

    Raises ConfigError if the write fails, or if `path` exists, unless `force` is set and it is a plan file.
    """
    if force and exists(path) and not is_plan_file(path):
        # Do not overwrite a phase file given by accident.
        raise ConfigError((f"{path}: is not a plan file and will not be replaced: choose another path",))
    document = _data(plan)
    assert isinstance(document, dict)
    whole = {MARKER: _choose_schema(plan), **document, _DIGEST: _digest(document)}
    text = json.dumps(whole, indent=1, allow_nan=False) + "\n"
    try:
        _put(path, text.encode("ascii"), force)
    except FileExistsError as error:
        raise ConfigError((f"{path}: already exists: choose another path, or use --force",)) from error
    except OSError as error:
        raise ConfigError((f"{path}: cannot be written: {error.strerror}",)) from error


def _choose_schema(plan: PlanFile) -> int:
    if any(
        Role.ETCD in host.roles or host.no_etcd_reason or host.ceph_secondary_pools
        for host in plan.footing.inventory.hosts
    ):
        return 3
    phases = plan.footing.suite.phases
    return 2 if any(phase.tolerations or phase.control_plane_nodes for phase in phases) else 1


def _plan(path: Path, document: dict[str, object]) -> PlanFile:
    text = json.dumps(document, allow_nan=False)
    try:
        plan = TypeAdapter(PlanFile).validate_json(text, strict=True)
    except ValidationError as error:
        first = error.errors(include_url=False)[0]
        place = ".".join(str(part) for part in first["loc"])
        raise _damaged(path, f"{place}: {first['msg']}") from error
    # pydantic ignores unknown keys and fills in defaults, so compare the round trip.
    if json.loads(json.dumps(_data(plan))) != document:
        raise _damaged(path, "it has unknown or missing keys")
    wrong = tuple(_mistakes(plan.footing))
    if wrong:
        raise _damaged(path, "; ".join(wrong))
    return plan


def _mistakes(footing: Footing) -> Iterator[str]:
    """Repeat the phase file rules, because the plan file may have been produced by other means."""
    if not BEAT_MIN_S <= footing.suite.guard.beat_timeout_s <= BEAT_MAX_S:
        yield f"the heartbeat timeout is not between {BEAT_MIN_S:g}s and {BEAT_MAX_S:g}s"
    yield from _recover(footing.suite.recover_s, footing.inventory)
    hosts = {host.name: host for host in footing.inventory.hosts}
    for phase in footing.suite.phases:
        told = (
            *_bounds(phase),
            *_load(phase),
            *_places(phase, hosts),
            *_validate_tolerations(phase),
            *turn_flaws(phase, hosts.values()),
        )
        yield from (f"phase {phase.name}: {text}" for text in told)


def _recover(budget_s: float | None, inventory: Inventory) -> Iterator[str]:
    if budget_s is not None and not LEAST_S <= budget_s <= MOST_S:
        yield f"the `recover` time limit is not between {LEAST_S:g}s and {MOST_S:g}s"
    if budget_s is not None and not may_recover(inventory):
        yield not_allowed(inventory.cluster)


def _bounds(phase: Phase) -> Iterator[str]:
    if min(phase.warm_up_s, phase.cool_down_s) < 0 or phase.hold_s <= 0:
        yield "a duration is below 0, or `hold` is 0"
    if not phase.warm_up_s + phase.hold_s <= phase.deadline_s <= DEADLINE_LIMIT_S:
        yield "`deadline` is shorter than warm_up + hold, or above 24h"


def _load(phase: Phase) -> Iterator[str]:
    kind = next((one for one in WORKLOADS if phase.kind == one.KIND), None)
    if kind is None:
        yield f"unknown kind `{phase.kind}`"
        return
    for step in phase.steps:
        yield from kind.mistakes({**phase.params, **step})
    known = {signal.name for signal in SIGNALS}
    yield from (f"unknown signal `{g.signal}`" for g in phase.gates if g.signal not in known)


def _places(phase: Phase, hosts: Mapping[str, Host]) -> Iterator[str]:
    if not phase.nodes or len(set(phase.nodes)) < len(phase.nodes):
        yield "its node list is empty or has duplicates"
    for node in phase.nodes:
        if node not in hosts or not hosts[node].roles.intersection(LOAD_ROLES):
            yield f"cannot place load on `{node}`: not a control-plane or worker host"


def _validate_tolerations(phase: Phase) -> Iterator[str]:
    for toleration in phase.tolerations:
        yield from (message for _, message in validate_toleration(toleration))


def _digest(document: Mapping[str, object]) -> str:
    canonical = json.dumps(document, sort_keys=True, separators=(",", ":"))
    return hashlib.sha256(canonical.encode("ascii")).hexdigest()


def _data(value: object) -> object:
    """Convert records to JSON values, keeping floats exact. Raises ValueError for other types."""
    if isinstance(value, Enum):
        return _data(value.value)
    if value is None or isinstance(value, bool | int | str):
        return value
    if isinstance(value, float) and math.isfinite(value):
        return value
    if is_dataclass(value) and not isinstance(value, type):
        return {key: _data(inner) for key, inner in wire.to_shallow_dict(value).items()}
    if isinstance(value, Mapping):
        return {str(key): _data(inner) for key, inner in value.items()}
    if isinstance(value, tuple):
        return [_data(item) for item in value]
    if isinstance(value, frozenset):
        return sorted((_data(item) for item in value), key=str)
    raise ValueError(f"{value!r} cannot be stored in a plan file")


def _put(path: Path, data: bytes, force: bool) -> None:
    temporary = path.with_name(f".{path.name}.{os.getpid()}")
    flags = os.O_WRONLY | os.O_CREAT | os.O_EXCL | os.O_CLOEXEC
    with open(os.open(temporary, flags, 0o600), "wb") as file:
        try:
            file.write(data)
            file.flush()
            os.fsync(file.fileno())
            if force:
                temporary.replace(path)
            else:
                # Unlike a rename, a link never replaces a file that another process just created.
                os.link(temporary, path)
        finally:
            temporary.unlink(missing_ok=True)


def _bytes(path: Path) -> bytes:
    try:
        return userfile.read_bytes(path, userfile.MAX_DATA_BYTES)
    except OSError as error:
        raise ConfigError((f"{path}: cannot be read: {error.strerror}",)) from error


def _object(raw: bytes) -> dict[str, object] | None:
    """Return the JSON object in `raw`, or None if it is invalid or has NaN or duplicate keys."""
    try:
        value = userfile.parse_json(raw, object_pairs_hook=_once, parse_constant=_no_constant)
    except ValueError:
        return None
    return value if isinstance(value, dict) else None


def _once(pairs: list[tuple[str, object]]) -> dict[str, object]:
    found = dict(pairs)
    if len(found) < len(pairs):
        raise ValueError("duplicate key")
    return found


def _no_constant(name: str) -> object:
    raise ValueError(f"{name} is not allowed in a plan")


def _damaged(path: Path, what: str) -> ConfigError:
    return ConfigError((f"{path}: damaged plan file ({what}): {_REMEDY}",))
