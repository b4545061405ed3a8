"""Load a phase file into a `Suite`, reporting all errors at once with their line numbers.

This validates the file only; it does not decide whether a phase may run.
"""

from collections.abc import Collection, Iterable, Iterator, Mapping
from dataclasses import dataclass, field, replace
from pathlib import Path
from types import MappingProxyType

from pydantic import ValidationError

from stressor.common.units import format_number, parse_duration, parse_signal_limit
from stressor.config.schema import (
    DEADLINE_LIMIT_S,
    GateEntry,
    PhaseEntry,
    PlacementEntry,
    SuiteEntry,
    TolerationEntry,
    describe_recover_not_allowed,
    describe_validation_error,
    parse_recover_budget,
)
from stressor.config.yaml_loader import (
    FileError,
    IncludeOrigin,
    TaggedValue,
    YamlDocument,
    YamlPath,
    did_you_mean,
    raise_if_errors,
    read_yaml,
)
from stressor.controller import leader_transfer
from stressor.controller.quorum import can_recover_unattended, list_etcd_hosts
from stressor.controller.schedule import STEP_OVERHEAD_S
from stressor.errors import ConfigError
from stressor.model import (
    BlockDesign,
    Comparison,
    Gate,
    GuardRules,
    Host,
    Inventory,
    ParamValue,
    Phase,
    Role,
    SignalSpec,
    Suite,
    Toleration,
)
from stressor.plan.placement import (
    LOAD_ROLES,
    PLACEMENT_ROLES,
    list_hosts,
    select_control_plane_nodes,
    select_nodes,
    validate_toleration,
)
from stressor.plan.suites import resolve_phase_file
from stressor.signals.registry import SIGNALS
from stressor.workloads.base.workload import Workload
from stressor.workloads.registry import WORKLOADS

# Includes: `{from: cpu.yaml}` under `phases` expands to all phases of that file. Sibling keys replace the same key in
# each of them. Baseline, guard and recover come from the including suite.

INCLUDE_KEY, INCLUDE_FILTER_KEY = "from", "phases"
"""Keys of an include: the file, and the names of the phases to include."""
_PHASES_KEY = "phases"


def expand_includes(document: YamlDocument) -> YamlDocument:
    """Expand includes, keeping each value's source file and line. Raises ConfigError for invalid YAML."""
    data = document.data
    items = data.get(_PHASES_KEY) if isinstance(data, dict) else None
    if not isinstance(data, dict) or not isinstance(items, list) or not any(map(_is_include, items)):
        return document
    expander = _IncludeExpander(document)
    for location in document.lines:
        if location[:1] != (_PHASES_KEY,) or len(location) == 1:
            expander.lines[location] = document.lines[location]
    for index, item in enumerate(items):
        location = (_PHASES_KEY, index)
        if not isinstance(item, dict):
            expander.add_error(location, "a phase must be a mapping of names to values")
        elif _is_include(item):
            expander.include_phases(location, item)
        else:
            expander.add_phase(item, _get_lines_below(document, location), {})
    if not expander.phases:
        raise_if_errors(document.path, expander.errors)
    return YamlDocument(
        document.path,
        {**data, _PHASES_KEY: expander.phases},
        expander.lines,
        (*document.errors, *expander.errors),
        expander.origins,
    )


def _is_include(item: object) -> bool:
    return isinstance(item, dict) and INCLUDE_KEY in item


def _get_lines_below(document: YamlDocument, location: YamlPath) -> dict[YamlPath, int]:
    """Return the line numbers at and below `location`, keyed by relative location."""
    depth = len(location)
    return {subpath[depth:]: line for subpath, line in document.lines.items() if subpath[:depth] == location}


@dataclass(slots=True)
class _IncludeExpander:
    """Builds the expanded document phase by phase."""

    document: YamlDocument
    phases: list[object] = field(default_factory=list)
    lines: dict[YamlPath, int] = field(default_factory=dict)
    origins: dict[YamlPath, IncludeOrigin] = field(default_factory=dict)
    errors: list[FileError] = field(default_factory=list)

    def add_phase(
        self, phase: object, lines: Mapping[YamlPath, int], origins: Mapping[YamlPath, IncludeOrigin]
    ) -> None:
        """Append a phase. Locations are relative to it."""
        location = (_PHASES_KEY, len(self.phases))
        self.phases.append(phase)
        self.lines.update({(*location, *subpath): line for subpath, line in lines.items()})
        self.origins.update({(*location, *subpath): origin for subpath, origin in origins.items()})

    def include_phases(self, location: YamlPath, item: Mapping[str, object]) -> None:
        """Append the phases that `item` includes, with its overrides applied."""
        included = self._read_included_file((*location, INCLUDE_KEY), item[INCLUDE_KEY])
        if included is None:
            return
        self.errors += [FileError(error.line, error.message, included.path) for error in included.errors]
        overrides = {key: value for key, value in item.items() if key not in (INCLUDE_KEY, INCLUDE_FILTER_KEY)}
        override_lines = {
            subpath: n
            for subpath, n in _get_lines_below(self.document, location).items()
            if subpath[:1] and subpath[0] in overrides
        }
        origin = IncludeOrigin(
            included.path, f"{self.document.path}:{self.document.find_line((*location, INCLUDE_KEY))}"
        )
        for source_location, phase in self._select_phases(location, item.get(INCLUDE_FILTER_KEY), included):
            included_lines = {
                subpath: n
                for subpath, n in _get_lines_below(included, source_location).items()
                if not subpath or subpath[0] not in overrides
            }
            self.add_phase(
                {**phase, **overrides}, {**included_lines, **override_lines}, dict.fromkeys(included_lines, origin)
            )

    def _read_included_file(self, location: YamlPath, name: object) -> YamlDocument | None:
        if not isinstance(name, str):
            self.add_error(location, f"`{INCLUDE_KEY}` must be the name of a phase file")
            return None
        path = resolve_phase_file(name, Path(self.document.path).parent)
        if not path.is_file():
            hint = did_you_mean(name, (candidate.name for candidate in path.parent.glob("*.yaml")))
            self.add_error(location, f"`{INCLUDE_KEY}`: file {path} not found{hint}")
            return None
        return read_yaml(path)

    def _select_phases(
        self, location: YamlPath, requested: object, included: YamlDocument
    ) -> Iterator[tuple[YamlPath, dict[str, object]]]:
        """Yield the requested phases of the included file, or all of them by default."""
        phases = dict(self._iter_phases(included))
        names = {str(phase.get("name")): subpath for subpath, phase in phases.items()}
        if requested is None:
            yield from phases.items()
            return
        for index, name in enumerate(requested if isinstance(requested, list) else [requested]):
            if str(name) in names:
                yield names[str(name)], phases[names[str(name)]]
            else:
                hint = did_you_mean(str(name), names)
                self.add_error((*location, INCLUDE_FILTER_KEY, index), f"{included.path} has no phase `{name}`{hint}")

    def _iter_phases(self, included: YamlDocument) -> Iterator[tuple[YamlPath, dict[str, object]]]:
        """Yield the phases defined in the included file. Nested includes are errors."""
        items = included.data.get(_PHASES_KEY) if isinstance(included.data, dict) else None
        if not isinstance(items, list) or not items:
            self.errors.append(FileError(1, "has no `phases` to include", included.path))
            return
        for index, phase in enumerate(items):
            location = (_PHASES_KEY, index)
            if isinstance(phase, dict) and not _is_include(phase):
                yield location, phase
            else:
                text = "nested includes are not supported: an included file must define its phases directly"
                self.errors.append(FileError(included.find_line(location), text, included.path))

    def add_error(self, location: YamlPath, message: str) -> None:
        self.errors.append(self.document.make_error(location, message))


# Rules for `turns`, which compare nodes by giving each the load, or etcd leadership, in turn.

MAX_TURN_BLOCKS = 12
"""Twelve blocks give p = 0.0005; the sign-flip test gains nothing from more."""
MAX_TURN_STEPS = 200
"""Every step's Jobs and pods remain until the run ends, and all are listed once per second."""


def build_turns(
    kind: str, params: Mapping[str, ParamValue], nodes: int, blocks: int, seed: int, move_leader: bool = False
) -> BlockDesign:
    """Split the load across nodes. Raises ValueError if the kind or node count does not allow it.

    Nothing is split with `move_leader` or without nodes (a role without an inventory).
    """
    dividers = {workload.kind: workload.divide_load for workload in WORKLOADS if workload.divide_load}
    if kind not in dividers:
        supported = ", ".join(f"`{name}`" for name in dividers)
        raise ValueError(f"`turns`: load of kind `{kind}` cannot be split across nodes (supported: {supported})")
    if move_leader or not nodes:
        return BlockDesign(blocks, seed, {}, move_leader)
    return BlockDesign(blocks, seed, dividers[kind](params, nodes))


def validate_turn_limits(
    blocks: int, nodes: int, deadline_s: float, cool_down_s: float, move_leader: bool = False
) -> Iterator[str]:
    """Yield errors for too many turns, or too few nodes to compare."""
    if move_leader and nodes != 1:
        yield f"`move_leader` needs exactly 1 node, but the phase has {nodes}"
        return
    if nodes < 2 and not move_leader:
        yield f"`turns` compares nodes: it needs at least 2, but the phase has {nodes}"
        return
    if blocks > MAX_TURN_BLOCKS:
        yield f"`turns` is {blocks} (limit {MAX_TURN_BLOCKS}): more blocks add no precision"
    steps = 2 * blocks * (nodes + 1)
    summary = f"`turns`: {blocks} blocks on {nodes} node{'s' if nodes > 1 else ''} are {steps} steps"
    transfer_s = leader_transfer.MAX_TRANSFER_S if move_leader else 0.0
    worst_s = steps * (STEP_OVERHEAD_S + transfer_s + deadline_s + cool_down_s)
    if steps > MAX_TURN_STEPS:
        yield f"{summary} (limit {MAX_TURN_STEPS}): choose fewer nodes or blocks"
    elif worst_s > DEADLINE_LIMIT_S:
        yield f"{summary}, which may take {worst_s / 3600:.0f}h (limit 24h): shorten `deadline`"


def validate_leader_nodes(nodes: Iterable[str], hosts: Iterable[Host]) -> Iterator[str]:
    """Yield errors for nodes to which etcd leadership cannot be moved."""
    members = {host.name for host in list_etcd_hosts(hosts)}
    for node in nodes:
        if node not in members:
            yield f"`move_leader`: {node} has no etcd member"
        elif len(members) < 2:
            yield f"`move_leader`: {node} has the only etcd member"


def validate_phase_turns(phase: Phase, hosts: Iterable[Host]) -> Iterator[str]:
    """Yield errors for `turns` that no valid phase file could produce with these hosts."""
    configured = phase.turns
    if configured is None:
        return
    if phase.steps != ({},):
        yield "it has both `turns` and `steps`"
    nodes, move = len(phase.nodes), configured.move_leader
    yield from validate_turn_limits(configured.blocks, nodes, phase.deadline_s, phase.cool_down_s, move)
    try:
        expected = build_turns(phase.kind, phase.params, nodes, configured.blocks, configured.seed, move)
    except ValueError as error:
        yield str(error)
        return
    if move:
        yield from validate_leader_nodes(phase.nodes, hosts)
    if expected != configured:
        yield "its nodes do not share the load equally"


def load_suite(
    path: Path,
    *,
    inventory: Inventory | None,
    selected: Collection[str] = (),
    signals: Iterable[SignalSpec] = SIGNALS,
    workloads: Iterable[Workload] = WORKLOADS,
) -> Suite:
    """Load the suite at `path` and select its nodes from `inventory`. Raises ConfigError with all errors.

    Without an inventory, node names are not checked, a `role` selects no nodes, and the result must not be planned.
    `selected` names the phases that will run (empty: all). The others are loaded without the inventory, and the caller
    must drop them before planning.
    """
    document = expand_includes(read_yaml(path))
    validator = _SuiteValidator(
        document,
        inventory,
        selected,
        {signal.name for signal in signals},
        {workload.kind: workload for workload in workloads},
    )
    errors = [*document.errors, *validator.find_errors()]
    entry: SuiteEntry | None = None
    try:
        entry = SuiteEntry.model_validate(document.data)
    except ValidationError as error:
        schema_errors = error.errors(include_url=False)
        located_errors = [
            describe_validation_error(schema_error)
            for schema_error in schema_errors
            if not isinstance(schema_error["input"], TaggedValue)
        ]
        errors += [document.make_error(location, text) for location, text in located_errors]
    raise_if_errors(document.path, errors)
    if entry is None:
        raise ConfigError((f"{document.path}:1: cannot be read",))
    return _build_suite(entry, inventory, selected, document.path)


def _is_selected(phase_name: object, selected: Collection[str]) -> bool:
    return not selected or str(phase_name) in selected


def _build_suite(entry: SuiteEntry, inventory: Inventory | None, selected: Collection[str], path: str) -> Suite:
    phases = tuple(
        _build_phase(phase, inventory if _is_selected(phase.name, selected) else None) for phase in entry.phases
    )
    guard = GuardRules(entry.guard.beat, entry.guard.limits)
    return Suite(entry.suite, entry.baseline, phases, path, guard, entry.recover)


def _build_phase(entry: PhaseEntry, inventory: Inventory | None) -> Phase:
    nodes = select_nodes(entry.placement, inventory)
    return Phase(
        name=entry.name,
        kind=entry.kind,
        nodes=nodes,
        hold_s=entry.hold,
        deadline_s=entry.deadline,
        warm_up_s=entry.warm_up,
        cool_down_s=entry.cool_down,
        needs=tuple(entry.needs),
        depends_on=tuple(entry.stands_on),
        gates=tuple(_build_gate(gate) for gate in entry.gates),
        params=MappingProxyType(entry.params),
        steps=tuple(MappingProxyType(step) for step in entry.steps),
        turns=_build_phase_turns(entry, len(nodes)),
        tolerations=tuple(map(_build_toleration, entry.tolerations)),
        control_plane_nodes=select_control_plane_nodes(entry.placement, inventory),
    )


def _build_toleration(entry: TolerationEntry) -> Toleration:
    return Toleration(entry.key, entry.operator or "Equal", entry.value, entry.effect)


def _build_phase_turns(entry: PhaseEntry, nodes: int) -> BlockDesign | None:
    blocks, seed = entry.placement.turns, entry.placement.seed or 0
    if blocks is None:
        return None
    move = entry.placement.move_leader
    return build_turns(entry.kind, entry.params, nodes, blocks, seed, move)


def _build_gate(entry: GateEntry) -> Gate:
    comparison = Comparison.BELOW if entry.above is None else Comparison.ABOVE
    limit = entry.below if entry.above is None else entry.above
    return Gate(
        signal=entry.signal,
        comparison=comparison,
        limit=parse_signal_limit(entry.signal, limit),
        hold_s=entry.hold,
        window_s=entry.window,
        action=entry.action,
    )


@dataclass(frozen=True, slots=True)
class _SuiteValidator:
    """Validates what pydantic cannot: references to other files, and constraints between fields.

    It skips data of the wrong shape, which the schema reports, so that one error does not hide others.
    """

    document: YamlDocument
    inventory: Inventory | None
    selected: Collection[str]
    signals: set[str]
    workloads: Mapping[str, Workload]

    def find_errors(self) -> Iterator[FileError]:
        for location, value in self.document.find_tagged_values():
            yield self._make_error(location, f"a value tagged `{value.tag}` is not supported here")
        yield from self._validate_recover()
        seen: dict[str, str] = {}
        for location, phase in self._iter_items(self.document.data, ("phases",)):
            for key in ("needs", "stands_on"):
                yield from self._validate_needs((*location, key), phase.get(key), seen)
            yield from self._validate_name(location, phase, seen)
            yield from self._validate_kind(location, phase)
            is_selected = _is_selected(phase.get("name"), self.selected)
            host_validator = self if is_selected else replace(self, inventory=None)
            yield from host_validator._validate_placement((*location, "placement"), phase)
            yield from self._validate_tolerations(location, phase)
            yield from self._validate_deadline(location, phase)
            yield from host_validator._validate_turns(location, phase)
            for gate_location, gate in self._iter_items(phase, (*location, "gates")):
                yield from self._validate_gate(gate_location, gate)

    def _make_error(self, location: YamlPath, message: str) -> FileError:
        return self.document.make_error(location, message)

    def _validate_recover(self) -> Iterator[FileError]:
        data = self.document.data
        value = data.get("recover", False) if isinstance(data, dict) else False
        try:
            is_enabled = parse_recover_budget(value) is not None
        except ValueError:
            return  # Reported by the schema.
        if is_enabled and self.inventory is not None and not can_recover_unattended(self.inventory):
            yield self._make_error(("recover",), describe_recover_not_allowed(self.inventory.cluster))

    def _iter_items(self, data: object, location: YamlPath) -> Iterator[tuple[YamlPath, dict[str, object]]]:
        """Yield the mappings in the list under the last key of `location`."""
        items = data.get(location[-1]) if isinstance(data, dict) else None
        for index, item in enumerate(items if isinstance(items, list) else ()):
            if isinstance(item, dict):
                yield (*location, index), item

    def _validate_needs(self, location: YamlPath, needs: object, earlier: Mapping[str, str]) -> Iterator[FileError]:
        """A phase can depend only on earlier phases."""
        for index, name in enumerate(needs if isinstance(needs, list) else ()):
            if isinstance(name, str) and name not in earlier:
                hint = did_you_mean(name, earlier)
                yield self._make_error((*location, index), f"no earlier phase is named `{name}`{hint}")

    def _validate_name(self, location: YamlPath, phase: dict[str, object], seen: dict[str, str]) -> Iterator[FileError]:
        """`seen` maps the names so far to their positions."""
        name = phase.get("name")
        if not isinstance(name, str):
            return
        field_location = (*location, "name")
        if name in seen:
            yield self._make_error(field_location, f"duplicate phase name `{name}` (first {seen[name]})")
        seen.setdefault(name, self.document.describe_location(field_location))

    def _validate_kind(self, location: YamlPath, phase: dict[str, object]) -> Iterator[FileError]:
        kind = phase.get("kind")
        if not isinstance(kind, str):
            return
        if kind not in self.workloads:
            hint = did_you_mean(kind, self.workloads)
            yield self._make_error((*location, "kind"), f"unknown kind `{kind}`{hint}")
            return
        yield from self._validate_params(location, phase, self.workloads[kind])

    def _validate_params(self, location: YamlPath, phase: dict[str, object], workload: Workload) -> Iterator[FileError]:
        """Validate each step's merged parameters. Errors in inherited parameters point to the phase."""
        params, steps = phase.get("params", {}), phase.get("steps", [{}])
        if not isinstance(params, dict) or not isinstance(steps, list):
            return
        for index, step in enumerate(steps):
            if not isinstance(step, dict):
                continue
            for text in workload.validate_params(_filter_scalars({**params, **step})):
                summary = text.split(" (", 1)[0]
                named = next((key for key in step if f"`{key}`" in summary), None)
                if named is not None:
                    yield self._make_error((*location, "steps", index, named), text)
                    continue
                named = next((key for key in params if f"`{key}`" in summary), "")
                yield self._make_error((*location, "params", named), text)

    def _validate_placement(self, location: YamlPath, phase: dict[str, object]) -> Iterator[FileError]:
        placement = phase.get("placement")
        if not isinstance(placement, dict):
            return
        nodes, role = placement.get("nodes"), placement.get("role")
        if (nodes is None) == (role is None):
            yield self._make_error(location, "`placement` needs either `nodes` or `role`")
        for key in ("count", "max_count", "avoid_etcd"):
            if nodes is not None and placement.get(key) is not None:
                yield self._make_error((*location, key), f"`{key}` requires `role` and cannot be used with `nodes`")
        if placement.get("count") is not None and placement.get("max_count") is not None:
            message = "use `count` (exactly N hosts) or `max_count` (up to N hosts), not both"
            yield self._make_error((*location, "max_count"), message)
        if isinstance(nodes, list):
            yield from self._validate_nodes((*location, "nodes"), nodes)
        if isinstance(role, str):
            yield from self._validate_role(location, role, placement.get("count"), phase.get("name"))

    def _validate_nodes(self, location: YamlPath, nodes: list[object]) -> Iterator[FileError]:
        hosts = {h.name: h for h in self.inventory.hosts} if self.inventory else None
        for index, name in enumerate(nodes):
            if not isinstance(name, str):
                continue
            if name in nodes[:index]:
                yield self._make_error((*location, index), f"node `{name}` is listed twice")
            elif hosts is not None and name not in hosts:
                hint = did_you_mean(name, hosts)
                yield self._make_error((*location, index), f"unknown node `{name}`{hint}")
            elif hosts is not None and not _can_run_load(hosts[name]):
                yield self._make_error(
                    (*location, index), f"cannot place load on `{name}`: not a control-plane or worker host"
                )

    def _validate_role(self, location: YamlPath, role: str, count: object, name: object) -> Iterator[FileError]:
        if role not in PLACEMENT_ROLES:
            valid_roles = ", ".join(PLACEMENT_ROLES)
            hint = did_you_mean(role, PLACEMENT_ROLES) or f": use one of {valid_roles}"
            yield self._make_error((*location, "role"), f"cannot place load on role `{role}`{hint}")
        elif self.inventory is not None:
            available = len(list_hosts(role, self.inventory))
            needed = count if isinstance(count, int) else 1
            if available < needed:
                message = f"the phase needs {needed} of role `{role}`, but the inventory has {available}"
                group = "control_plane" if role == Role.CONTROL_PLANE else "workers"
                remedies = [f"add hosts to the inventory's `{group}` group"]
                if others := self._list_other_phases(name):
                    remedies.append(f"leave the phase out with --phases {','.join(others)}")
                yield self._make_error((*location, "count"), f"{message}: {', or '.join(remedies)}")

    def _list_other_phases(self, name: object) -> list[str]:
        """The selected phases, other than `name`, for whose role the inventory has enough hosts."""
        return [
            str(phase["name"])
            for _, phase in self._iter_items(self.document.data, ("phases",))
            if phase.get("name", name) != name
            and _is_selected(phase["name"], self.selected)
            and self._has_enough_hosts(phase.get("placement"))
        ]

    def _has_enough_hosts(self, placement: object) -> bool:
        if not isinstance(placement, dict):
            return False
        count = placement.get("count")
        return len(self._select_node_names(placement)) >= (count if isinstance(count, int) else 1)

    def _validate_tolerations(self, location: YamlPath, phase: dict[str, object]) -> Iterator[FileError]:
        for item_location, item in self._iter_items(phase, (*location, "tolerations")):
            try:
                toleration = _build_toleration(TolerationEntry.model_validate(item))
            except ValidationError:
                continue  # Reported when the whole file is validated.
            for key, message in validate_toleration(toleration):
                yield self._make_error((*item_location, key), message)

    def _validate_deadline(self, location: YamlPath, phase: dict[str, object]) -> Iterator[FileError]:
        deadline, hold = _parse_duration_or_none(phase.get("deadline")), _parse_duration_or_none(phase.get("hold"))
        warm_up = _parse_duration_or_none(phase.get("warm_up", 0))
        field_location = (*location, "deadline")
        if deadline is not None and deadline > DEADLINE_LIMIT_S:
            yield self._make_error(field_location, "`deadline` exceeds the 24h limit for a step")
        if hold == 0:
            yield self._make_error((*location, "hold"), "`hold` must be above 0")
        if deadline is None or hold is None or warm_up is None:
            return
        workload = self.workloads.get(str(phase.get("kind")))
        startup_s = workload.startup_allowance_s if workload else 0.0
        if deadline < warm_up + hold + startup_s:
            late = f" + {format_number(startup_s)}s for late pods" if startup_s else ""
            need = f"warm_up + hold{late} = {format_number(warm_up + hold + startup_s)}s"
            yield self._make_error(field_location, f"`deadline` of {format_number(deadline)}s is shorter than {need}")

    def _validate_turns(self, location: YamlPath, phase: dict[str, object]) -> Iterator[FileError]:
        placement = phase.get("placement")
        if not isinstance(placement, dict):
            return
        blocks, field_location = placement.get("turns"), (*location, "placement", "turns")
        move = placement.get("move_leader", False) is not False
        for key in ("seed", "move_leader") if blocks is None else ():
            if placement.get(key) is not None:
                yield self._make_error((*location, "placement", key), f"`{key}` requires `turns`")
        if not isinstance(blocks, int) or blocks < 1:
            return  # Reported by the schema.
        if "steps" in phase:
            yield self._make_error((*location, "steps"), "`steps` cannot be used with `turns`")
        nodes = self._select_node_names(placement)
        load_s, cool_down_s = (_parse_duration_or_none(phase.get(key, 0)) or 0.0 for key in ("deadline", "cool_down"))
        if nodes:
            errors = tuple(validate_turn_limits(blocks, len(nodes), load_s, cool_down_s, move))
            if move and not errors and self.inventory is not None:
                errors = tuple(validate_leader_nodes(nodes, self.inventory.hosts))
            yield from (self._make_error(field_location, text) for text in errors)
        yield from self._validate_load_split(location, phase, 0 if move else len(nodes))

    def _validate_load_split(self, location: YamlPath, phase: dict[str, object], nodes: int) -> Iterator[FileError]:
        """Check that the load can be split across nodes, if its parameters are valid."""
        kind, params = str(phase.get("kind")), phase.get("params", {})
        workload = self.workloads.get(kind)
        if workload is None or not isinstance(params, dict) or workload.validate_params(_filter_scalars(params)):
            return
        try:
            build_turns(kind, _filter_scalars(params), nodes, 1, 0)
        except ValueError as error:
            named = next((key for key in params if f"`{key}`" in str(error)), None)
            field_location = ("placement", "turns") if named is None else ("params", named)
            yield self._make_error((*location, *field_location), str(error))

    def _select_node_names(self, placement: dict[str, object]) -> tuple[str, ...]:
        """Return the selected node names; empty for a role without an inventory."""
        nodes = placement.get("nodes")
        if isinstance(nodes, list):
            return tuple(map(str, nodes))
        keys = ("role", "count", "max_count", "avoid_etcd")
        try:
            entry = PlacementEntry.model_validate({k: placement[k] for k in keys if k in placement})
        except ValidationError:
            return ()  # Reported when the whole file is validated.
        return select_nodes(entry, self.inventory) if entry.role in PLACEMENT_ROLES else ()

    def _validate_gate(self, location: YamlPath, gate: dict[str, object]) -> Iterator[FileError]:
        signal = gate.get("signal")
        is_known = isinstance(signal, str) and signal in self.signals
        if isinstance(signal, str) and not is_known:
            hint = did_you_mean(signal, self.signals)
            yield self._make_error((*location, "signal"), f"unknown signal `{signal}`{hint}")
        sides = [side for side in ("above", "below") if gate.get(side) is not None]
        if len(sides) != 1:
            yield self._make_error(location, "a gate needs either `above` or `below`")
        for side in sides if is_known else ():
            try:
                parse_signal_limit(str(signal), gate[side])
            except ValueError as error:
                yield self._make_error((*location, side), f"`{side}` of `{signal}`: {error}")


def _filter_scalars(params: Mapping[str, object]) -> dict[str, ParamValue]:
    return {k: v for k, v in params.items() if isinstance(v, str | int | float | bool)}


def _can_run_load(host: Host) -> bool:
    return any(role in host.roles for role in LOAD_ROLES)


def _parse_duration_or_none(value: object) -> float | None:
    try:
        return parse_duration(value)
    except ValueError:
        return None
