"""Load a phase file into a `Suite`, reporting all errors at once with their line numbers.

This validates the file only; it does not decide whether a phase may run.
"""

from collections.abc import Collection, Iterable, Iterator, Mapping
from dataclasses import dataclass, replace
from pathlib import Path

from pydantic import ValidationError

from stressor.access.config.schema import (
    DEADLINE_LIMIT_S,
    GateEntry,
    NodeSelectionEntry,
    PhaseEntry,
    PlacementEntry,
    RampEntry,
    SuiteEntry,
    TolerationEntry,
    describe_recover_not_allowed,
    describe_validation_error,
    parse_recover_budget,
)
from stressor.access.config.yaml_loader import (
    FileError,
    TaggedValue,
    YamlDocument,
    YamlPath,
    did_you_mean,
    raise_if_errors,
    read_yaml,
)
from stressor.base.common.units import format_number, parse_duration, parse_signal_limit, try_parse_number
from stressor.base.errors import ConfigError
from stressor.base.model.hosts import Inventory, Role
from stressor.base.model.plans import (
    DEFAULT_OBJECTIVE,
    BlockDesign,
    NodeRule,
    Objective,
    ParamValue,
    Phase,
    RampRange,
    Suite,
    UnmeasuredPhase,
)
from stressor.base.model.signals import Comparison, Gate, GuardRules, SignalSpec, Toleration
from stressor.engine.controller.quorum import can_recover_unattended
from stressor.engine.controller.traits import LoadOrigin
from stressor.engine.signals.registry import SIGNALS
from stressor.load.plan.includes import expand_includes
from stressor.load.plan.levels import validate_level_params
from stressor.load.plan.need import add_phases_after_hold, apply_requirements, has_need, is_need_entry, validate_need
from stressor.load.plan.overrides import NO_OVERRIDES, SuiteOverrides, apply_overrides
from stressor.load.plan.placement import (
    LOAD_ROLES,
    PLACEMENT_ROLES,
    build_node_choice,
    describe_missing_hosts,
    get_node_selection,
    limit_to_one_etcd_host,
    list_available_hosts,
    list_hosts,
    select_control_plane_nodes,
    select_nodes,
    validate_ramp_hosts,
    validate_toleration,
)
from stressor.load.plan.search_ranges import is_capacity_search, validate_search_range
from stressor.load.plan.stages import STAGES_KEY, add_stages, validate_stages
from stressor.load.plan.turns import build_turns, validate_turn_limits
from stressor.load.plan.workers_only import NO_CONTROL_PLANE, NO_RECOVERY, describe_unsupported_phase
from stressor.measure.registry import WORKLOADS, WORKLOADS_BY_KIND, get_workload
from stressor.measure.report.model import Requirements
from stressor.measure.workloads.base.spec import IndivisibleLoad
from stressor.measure.workloads.base.workload import Workload

MAX_STEPS = 1000


def load_suite(
    path: Path,
    *,
    inventory: Inventory | None,
    selected: Collection[str] = (),
    overrides: SuiteOverrides = NO_OVERRIDES,
    requirements: Requirements | None = None,
    signals: Iterable[SignalSpec] = SIGNALS,
    workloads: Iterable[Workload] = WORKLOADS,
) -> Suite:
    """Load the suite at `path` and select its nodes from `inventory`. Raises ConfigError with all errors.

    Without an inventory, node names are not checked, a `role` selects no nodes, and the result must not be planned.
    `selected` names the phases that will run (empty: all). The others are loaded without the inventory, and the caller
    must drop them before planning. An optional phase for which the inventory lacks the hosts becomes `unmeasured`,
    still without a command. `requirements` set the load of a soak with `need: true`.
    """
    document, requirements = expand_includes(read_yaml(path)), requirements or Requirements()
    if inventory is not None:
        document = add_phases_after_hold(document, requirements, inventory)
    document = apply_overrides(document, overrides)
    _require_step_limit(document)
    workloads_by_kind = {workload.kind: workload for workload in workloads}
    for phase_data in _list_mappings(document.data, "phases"):
        _convert_numbers(phase_data, workloads_by_kind.get(str(phase_data.get("kind"))))
    validator = _SuiteValidator(
        document,
        inventory,
        selected,
        {signal.name for signal in signals},
        workloads_by_kind,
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
    suite = _build_suite(entry, inventory, selected, document.path)
    phases = []
    for phase in suite.phases:
        pinned = dict.fromkeys((*overrides.list_param_names(phase.name), *phase.pinned_params))
        phases.append(apply_requirements(replace(phase, pinned_params=tuple(pinned)), requirements, inventory))
    return replace(suite, phases=tuple(phases), soak_for_s=overrides.soak_for_s)


def _require_step_limit(document: YamlDocument) -> None:
    """Count before the validation, which takes time for each step. A phase without `steps` counts as one."""
    phases = document.data.get("phases") if isinstance(document.data, dict) else None
    count = 0
    for phase in phases if isinstance(phases, list) else ():
        steps = phase.get("steps") if isinstance(phase, dict) else None
        count += len(steps) if isinstance(steps, list) else 1
    if count > MAX_STEPS:
        message = f"the phases have {count:,} steps (limit {MAX_STEPS:,}): split the file, or use `ramp`"
        raise_if_errors(document.path, [document.make_error(("phases",), message)])


def _list_mappings(data: object, key: str) -> list[dict[str, object]]:
    """Return the mapping under `key`, or those in the list under it. The schema reports any other shape."""
    value = data.get(key) if isinstance(data, dict) else None
    items = value if isinstance(value, list) else [value]
    return [item for item in items if isinstance(item, dict)]


def _convert_numbers(phase: dict[str, object], workload: Workload | None) -> None:
    """Where a number is expected, replace `1e3` and `"1000"` with it. YAML reads both as text."""
    for placement in _list_mappings(phase, "placement"):
        for selection in (placement, *_list_mappings(placement, "workers_only")):
            _convert_values(selection, ("count", "max_count", "turns", "seed"))
    for ramp in _list_mappings(phase, "ramp"):
        _convert_values(ramp, ("from", "to"))
    if workload is None:
        return
    params = next(iter(_list_mappings(phase, "params")), {})
    for step in _list_mappings(phase, "steps") or [{}]:
        # Only the kind knows which parameters are numbers: a storage class may be named `1000`.
        for error in workload.validate_params(_filter_scalars({**params, **step})):
            _convert_values(params, error.names)
            _convert_values(step, error.names)


def _convert_values(values: dict[str, object], keys: Iterable[str]) -> None:
    for key in keys:
        number = try_parse_number(values.get(key))
        if number is not None and not isinstance(values[key], int):
            values[key] = number


def _is_selected(phase_name: object, selected: Collection[str]) -> bool:
    return not selected or str(phase_name) in selected


def _build_suite(entry: SuiteEntry, inventory: Inventory | None, selected: Collection[str], path: str) -> Suite:
    phases, unmeasured = [], []
    for phase in entry.phases:
        if inventory is None or not _is_selected(phase.name, selected):
            phases.append(_build_phase(phase, None))
        elif phase.optional and (reason := describe_missing_hosts(phase.kind, phase.placement, inventory)):
            unmeasured.append(UnmeasuredPhase(phase.name, phase.kind, reason, command=""))
        else:
            phases.append(_complete_search(_build_phase(phase, inventory), inventory))
    optional = {phase.name for phase in entry.phases if phase.optional}
    for index, built in enumerate(phases):
        phases[index] = replace(built, optional_sources=tuple(name for name in built.depends_on if name in optional))
    guard = GuardRules(entry.guard.beat, entry.guard.limits)
    suite = Suite(entry.suite, entry.baseline, tuple(phases), path, guard, entry.recover, entry.probe, entry.follow_up)
    # The probe's own requests would be a large part of the cost that a phase measures.
    measures_costs = any(get_workload(phase.kind).analysis.plan_costs(phase.params) for phase in phases)
    # The same goes for a need, which may be no more than the probe's full rate.
    shares_budget = measures_costs or any(is_capacity_search(phase) or has_need(phase) for phase in phases)
    if "probe" not in entry.model_fields_set and shares_budget:
        suite = replace(suite, has_probe_budget=True)
    return replace(suite, unmeasured=tuple(unmeasured))


def _complete_search(phase: Phase, inventory: Inventory) -> Phase:
    search = WORKLOADS_BY_KIND[phase.kind].search
    return search.complete_phase(phase, inventory) if search and is_capacity_search(phase) else phase


def _get_load_origin(kind: str) -> LoadOrigin:
    """Validation reports an unknown kind."""
    return WORKLOADS_BY_KIND[kind].traits.origin if kind in WORKLOADS_BY_KIND else LoadOrigin.PODS


def _build_phase(entry: PhaseEntry, inventory: Inventory | None) -> Phase:
    selection = get_node_selection(entry.placement, inventory)
    tolerations = tuple(map(_build_toleration, entry.tolerations))
    origin = _get_load_origin(entry.kind)
    nodes, ramp = select_nodes(selection, inventory, tolerations, origin), entry.ramp
    workload = WORKLOADS_BY_KIND.get(entry.kind)
    if ramp is not None and not ramp.all_etcd_hosts and inventory is not None:
        nodes = limit_to_one_etcd_host(nodes, inventory)
    fill_scale = workload.pacing.fill_scale if workload and workload.pacing else None
    is_fill = fill_scale is not None and fill_scale.param in entry.params
    objective = None if ramp is None else DEFAULT_OBJECTIVE
    if entry.objective is not None:
        objective = Objective(entry.objective.within, entry.objective.share)
    # Its steps are so short that one stall would miss the objective. Each gets a spare step.
    repeats_after_stall = workload is not None and workload.traits.repeats_only_after_stall and objective is not None
    phase = Phase(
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
        params=frozendict(entry.params),
        steps=tuple(frozendict(step) for step in entry.steps),
        turns=_build_phase_turns(entry, len(nodes)),
        tolerations=tolerations,
        control_plane_nodes=select_control_plane_nodes(entry.placement, inventory, nodes),
        repeats_after_stall=repeats_after_stall,
        ramp_range=None if ramp is None else _build_ramp_range(ramp),
        objective=objective,
        is_optional=entry.optional,
        node_choice=build_node_choice(selection, inventory, tolerations, origin, is_fill=is_fill),
    )
    return add_stages(phase, entry.stages) if entry.stages else phase


def _build_ramp_range(entry: RampEntry) -> RampRange:
    return RampRange(entry.start, entry.to, entry.all_etcd_hosts, entry.growth)


def _build_toleration(entry: TolerationEntry) -> Toleration:
    return Toleration(entry.key, entry.operator or "Equal", entry.value, entry.effect)


def _build_phase_turns(entry: PhaseEntry, nodes: int) -> BlockDesign | None:
    blocks, seed = entry.placement.turns, entry.placement.seed or 0
    if blocks is None:
        return None
    return build_turns(entry.kind, entry.params, nodes, blocks, seed, spread=entry.placement.spread)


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

    @property
    def _is_workers_only(self) -> bool:
        return self.inventory is not None and self.inventory.workers_only

    def _make_error(self, location: YamlPath, message: str) -> FileError:
        return self.document.make_error(location, message)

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
            yield from self._validate_optional(location, phase)
            for path, message in validate_stages(phase) if STAGES_KEY in phase else ():
                yield self._make_error((*location, *path), message)
            for path, message in validate_need(phase) if is_need_entry(phase) else ():
                yield self._make_error((*location, *path), message)
            needs_hosts = _is_selected(phase.get("name"), self.selected) and not self._is_left_out(phase)
            host_validator = self if needs_hosts else replace(self, inventory=None)
            if errors := tuple(host_validator._validate_workers_only(location, phase)):
                yield from errors
                # Errors about missing hosts would only repeat the cause.
                host_validator = replace(self, inventory=None)
            yield from host_validator._validate_placement((*location, "placement"), phase)
            yield from self._validate_tolerations(location, phase)
            yield from self._validate_deadline(location, phase)
            yield from host_validator._validate_turns(location, phase)
            yield from host_validator._validate_ramp(location, phase)
            for gate_location, gate in self._iter_items(phase, (*location, "gates")):
                yield from self._validate_gate(gate_location, gate)

    def _validate_recover(self) -> Iterator[FileError]:
        data = self.document.data
        value = data.get("recover", False) if isinstance(data, dict) else False
        try:
            is_enabled = parse_recover_budget(value) is not None
        except ValueError:
            return  # Reported by the schema.
        if is_enabled and self._is_workers_only:
            yield self._make_error(("recover",), NO_RECOVERY)
        elif is_enabled and self.inventory is not None and not can_recover_unattended(self.inventory):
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

    def _validate_optional(self, location: YamlPath, phase: dict[str, object]) -> Iterator[FileError]:
        """A phase that is left out is no longer a dependency, so a phase that depends on it would run unchecked.

        Only a soak in stages leaves out the load for which it has no answer.
        """
        if phase.get("optional") is not True:
            return
        for _, other in self._iter_items(self.document.data, ("phases",)):
            for key in ("needs",) if other.get(STAGES_KEY) else ("needs", "stands_on"):
                names = other.get(key)
                if isinstance(names, list) and phase.get("name") in names:
                    text = f"phase {other.get('name')} lists this optional phase under `{key}`: set `optional: false`"
                    yield self._make_error((*location, "optional"), text)

    def _is_left_out(self, phase: dict[str, object]) -> bool:
        """Return whether the phase is optional, and the inventory lacks the hosts for it."""
        if phase.get("optional") is not True or self.inventory is None:
            return False
        try:
            placement = PlacementEntry.model_validate(phase.get("placement"))
        except ValidationError:
            return False  # Reported when the whole file is validated.
        return bool(describe_missing_hosts(str(phase.get("kind")), placement, self.inventory))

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
            merged = _filter_scalars({**params, **step})
            for error in workload.validate_params(merged) or validate_level_params(params, step):
                named = next((key for key in step if key in error.names), None)
                if named is not None:
                    yield self._make_error((*location, "steps", index, named), error.message)
                    continue
                named = next((key for key in params if key in error.names), "")
                yield self._make_error((*location, "params", named), error.message)

    def _validate_workers_only(self, location: YamlPath, phase: dict[str, object]) -> Iterator[FileError]:
        """Refuse a phase that needs the control plane, if the inventory has only workers."""
        if problem := self._find_workers_only_problem(phase):
            if others := self._list_other_phases(phase.get("name")):
                problem += f", or leave it out with --phases {','.join(others)}"
            yield self._make_error((*location, "placement"), problem)

    def _find_workers_only_problem(self, phase: dict[str, object]) -> str | None:
        placement = phase.get("placement")
        if self.inventory is None or not self.inventory.workers_only or not isinstance(placement, dict):
            return None
        has_turns = placement.get("turns") is not None
        if problem := describe_unsupported_phase(str(phase.get("kind")), self.inventory, has_turns=has_turns):
            return problem
        return NO_CONTROL_PLANE if self._get_selection(placement).get("role") == Role.CONTROL_PLANE else None

    def _get_selection(self, placement: dict[str, object]) -> dict[str, object]:
        """Return the mapping that selects the nodes on this cluster."""
        alternative = placement.get("workers_only")
        return alternative if self._is_workers_only and isinstance(alternative, dict) else placement

    def _validate_placement(self, location: YamlPath, phase: dict[str, object]) -> Iterator[FileError]:
        """Validate both selections, but compare only the one that applies with the inventory."""
        placement = phase.get("placement")
        if not isinstance(placement, dict):
            return
        selections = {location: placement, (*location, "workers_only"): placement.get("workers_only")}
        for path, selection in selections.items():
            if isinstance(selection, dict):
                validator = self if selection is self._get_selection(placement) else replace(self, inventory=None)
                yield from validator._validate_selection(path, selection, phase.get("name"))

    def _validate_selection(
        self, location: YamlPath, placement: dict[str, object], name: object
    ) -> Iterator[FileError]:
        nodes, role = placement.get("nodes"), placement.get("role")
        if (nodes is None) == (role is None):
            yield self._make_error(location, f"`{location[-1]}` needs either `nodes` or `role`")
        for key in ("count", "max_count", "avoid_etcd"):
            if nodes is not None and placement.get(key) is not None:
                yield self._make_error((*location, key), f"`{key}` requires `role` and cannot be used with `nodes`")
        if placement.get("count") is not None and placement.get("max_count") is not None:
            message = "use `count` (exactly N hosts) or `max_count` (up to N hosts), not both"
            yield self._make_error((*location, "max_count"), message)
        yield from self._validate_node_rule(location, placement)
        if isinstance(nodes, list):
            yield from self._validate_nodes((*location, "nodes"), nodes)
        if isinstance(role, str):
            yield from self._validate_role(location, role, placement, name)

    def _validate_node_rule(self, location: YamlPath, placement: dict[str, object]) -> Iterator[FileError]:
        rules = [rule.value for rule in NodeRule if placement.get(rule.value) is True]
        if len(rules) > 1:
            yield self._make_error((*location, rules[1]), "use `etcd_leader` or `smallest`, not both")
        for rule in rules:
            if placement.get("count") != 1 or placement.get("turns") is not None:
                text = f"`{rule}` chooses one host: use it with `role` and `count: 1`, and without `turns`"
                yield self._make_error((*location, rule), text)
            elif rule == NodeRule.ETCD_LEADER and placement.get("role") != Role.CONTROL_PLANE:
                yield self._make_error((*location, rule), "`etcd_leader` requires `role: control_plane`")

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
            elif hosts is not None and hosts[name].roles.isdisjoint(LOAD_ROLES):
                yield self._make_error(
                    (*location, index), f"cannot place load on `{name}`: not a control-plane or worker host"
                )

    def _validate_role(
        self, location: YamlPath, role: str, placement: dict[str, object], name: object
    ) -> Iterator[FileError]:
        if role not in PLACEMENT_ROLES:
            valid_roles = ", ".join(PLACEMENT_ROLES)
            hint = did_you_mean(role, PLACEMENT_ROLES) or f": use one of {valid_roles}"
            yield self._make_error((*location, "role"), f"cannot place load on role `{role}`{hint}")
        elif self.inventory is not None:
            count, avoid_etcd = placement.get("count"), placement.get("avoid_etcd") is True
            listed = len(list_hosts(role, self.inventory))
            available = len(list_available_hosts(role, self.inventory, avoid_etcd=avoid_etcd))
            needed = count if isinstance(count, int) else 1
            if available < needed:
                message = f"the phase needs {needed} of role `{role}`, but the inventory has {listed}"
                if available < listed:
                    message += f", of which {available} can take load"
                if available < len(list_available_hosts(role, self.inventory)):
                    message += " (with `avoid_etcd`, no etcd host replaces an excluded worker)"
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
            and not self._find_workers_only_problem(phase)
        ]

    def _has_enough_hosts(self, placement: object) -> bool:
        if not isinstance(placement, dict):
            return False
        count = self._get_selection(placement).get("count")
        # Taints change which hosts are selected, but never leave too few.
        return len(self._select_node_names(placement, {})) >= (count if isinstance(count, int) else 1)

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
        startup_s = workload.planning.startup_allowance_s if workload else 0.0
        if deadline < warm_up + hold + startup_s:
            late = f" + {format_number(startup_s)}s for late pods" if startup_s else ""
            need = f"warm_up + hold{late} = {format_number(warm_up + hold + startup_s)}s"
            yield self._make_error(field_location, f"`deadline` of {format_number(deadline)}s is shorter than {need}")

    def _validate_turns(self, location: YamlPath, phase: dict[str, object]) -> Iterator[FileError]:
        placement = phase.get("placement")
        if not isinstance(placement, dict):
            return
        blocks, field_location = placement.get("turns"), (*location, "placement", "turns")
        spread = placement.get("spread") is not False
        for key in ("seed", "spread") if blocks is None else ():
            if placement.get(key) is not None:
                yield self._make_error((*location, "placement", key), f"`{key}` requires `turns`")
        if not isinstance(blocks, int) or blocks < 1:
            return  # Reported by the schema.
        if "steps" in phase:
            yield self._make_error((*location, "steps"), "`steps` cannot be used with `turns`")
        nodes = self._select_node_names(placement, phase)
        load_s, cool_down_s = (_parse_duration_or_none(phase.get(key, 0)) or 0.0 for key in ("deadline", "cool_down"))
        if nodes:
            errors = validate_turn_limits(blocks, len(nodes), load_s, cool_down_s, spread=spread)
            yield from (self._make_error(field_location, text) for text in errors)
        yield from self._validate_load_split(location, phase, len(nodes) if spread else 0)

    def _validate_ramp(self, location: YamlPath, phase: dict[str, object]) -> Iterator[FileError]:
        value, workload = phase.get("ramp"), self.workloads.get(str(phase.get("kind")))
        try:
            entry = RampEntry.model_validate({} if value is True else value)
        except ValidationError:
            return  # Absent, off, or reported by the schema.
        ramp = _build_ramp_range(entry)
        placement, params = phase.get("placement"), phase.get("params")
        if "steps" in phase:
            yield self._make_error((*location, "steps"), "`steps` cannot be used with `ramp`, which chooses the steps")
        if workload is not None:
            for key, text in validate_search_range(ramp, workload):
                yield self._make_error((*location, "ramp", key), text)
            if workload.scale is not None and isinstance(params, dict) and (name := workload.scale.param) in params:
                text = f"`{name}` cannot be used with `ramp`, which varies it: set the ramp's `to` instead"
                yield self._make_error((*location, "params", name), text)
        if not isinstance(placement, dict):
            return
        if placement.get("turns") is not None:
            yield self._make_error((*location, "ramp"), "`ramp` cannot be used with `turns`")
        elif self.inventory is not None and self._get_selection(placement).keys() & {"nodes", "count"}:
            errors = validate_ramp_hosts(ramp, self._select_node_names(placement, phase), self.inventory.hosts)
            yield from (self._make_error((*location, "placement"), text) for text in errors)

    def _validate_load_split(self, location: YamlPath, phase: dict[str, object], nodes: int) -> Iterator[FileError]:
        """Check that the load can be split across nodes, if its parameters are valid."""
        kind, params = str(phase.get("kind")), phase.get("params", {})
        workload = self.workloads.get(kind)
        if workload is None or not isinstance(params, dict) or workload.validate_params(_filter_scalars(params)):
            return
        try:
            build_turns(kind, _filter_scalars(params), nodes, 1, 0)
        except ValueError as error:
            field_location = ("placement", "turns")
            if isinstance(error, IndivisibleLoad) and error.name in params:
                field_location = ("params", error.name)
            yield self._make_error((*location, *field_location), str(error))

    def _select_node_names(self, placement: dict[str, object], phase: dict[str, object]) -> tuple[str, ...]:
        """Return the selected node names; empty for a role without an inventory."""
        placement = self._get_selection(placement)
        nodes = placement.get("nodes")
        if isinstance(nodes, list):
            return tuple(map(str, nodes))
        keys = ("role", "count", "max_count", "avoid_etcd")
        try:
            entry = NodeSelectionEntry.model_validate({k: placement[k] for k in keys if k in placement})
            written = [TolerationEntry.model_validate(item) for _, item in self._iter_items(phase, ("tolerations",))]
        except ValidationError:
            return ()  # Reported when the whole file is validated.
        tolerations = tuple(map(_build_toleration, written))
        origin = _get_load_origin(str(phase.get("kind")))
        return select_nodes(entry, self.inventory, tolerations, origin) if entry.role in PLACEMENT_ROLES else ()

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


def _parse_duration_or_none(value: object) -> float | None:
    try:
        return parse_duration(value)
    except ValueError:
        return None
