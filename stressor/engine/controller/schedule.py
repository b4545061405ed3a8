"""Build a plan from a suite and an inventory: every step, host, signal source and deadline.

All times are relative to the run's anchor.
"""

import math
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from itertools import chain, pairwise

from stressor.base.common.search_results import TrialPurpose
from stressor.base.common.units import format_number
from stressor.base.model.hosts import Host, Inventory, Role
from stressor.base.model.plans import ParamValue, Phase, Plan, Ramp, Step, Suite
from stressor.base.model.signals import (
    API_ENDPOINT_SOURCE,
    HEALTH_GATE,
    Gate,
    GateAction,
    SignalSpec,
    SignalSubject,
    TripLimit,
)
from stressor.engine.controller.arms import order_arms
from stressor.engine.controller.capacity.credit import compute_shortest_s, compute_watch_limit_s
from stressor.engine.controller.capacity.levels import validate_ramp
from stressor.engine.controller.capacity.rule import NextTrial, choose_next_trial
from stressor.engine.controller.capacity.state import QUIET_LIMIT_S
from stressor.engine.controller.capacity.step_state import PROBE_WAIT_S
from stressor.engine.controller.parts import expand_parts
from stressor.engine.controller.stop import ABORT_BUDGET_S
from stressor.engine.controller.traits import TraitsByKind

START_MARGIN_S = 60.0
"""Time from the start request to the last moment at which the entry point may start load."""
STEP_OVERHEAD_S = 60.0
"""Worst case per step for arming, appearing and proving (see the limits in `controller.machine`)."""
IDLE_REPORT_S = 20.0
"""Worst case for the probe to report the end of an idle check, with the longest time that an objective may allow."""
_NO_RAMPS: Mapping[str, Ramp] = frozendict()


def build_plan(
    suite: Suite,
    inventory: Inventory,
    *,
    run: str,
    image: str,
    signals: Iterable[SignalSpec],
    safety_gates: tuple[Gate, ...],
    kind_gates: Mapping[str, tuple[Gate, ...]] = frozendict(),
    storage_notes: tuple[str, ...] = (),
    slow_fsync_s: float = 0.5,
) -> Plan:
    """Build the plan. `safety_gates` apply to every phase and `kind_gates` to phases of that kind, unless the phase has
    a gate with the same signal and action. `slow_fsync_s` is half of etcd's election timeout (default 1 s)."""
    specs = tuple(spec for spec in signals if inventory.health_checks or spec.subject is not SignalSubject.HEALTH_CHECK)
    if inventory.health_checks:
        safety_gates = (*safety_gates, HEALTH_GATE)
    placements = [(phase, placement) for phase in suite.phases for placement in _list_placements(phase)]
    guarded = list_guarded_hosts(inventory, (node for _, placement in placements for node in placement.nodes))
    sources = map_signal_sources(specs, inventory, guarded)
    built_in = {phase.kind: (*safety_gates, *kind_gates.get(phase.kind, ())) for phase in suite.phases}
    omitted = _list_omitted_signals(chain(*built_in.values()), specs, sources) if inventory.workers_only else ()
    steps = tuple(
        _build_step(index, phase, load, tuple(gate for gate in built_in[phase.kind] if gate.signal not in omitted))
        for index, (phase, load) in enumerate(placements)
    )
    ramps = {phase.name: phase.ramp for phase in suite.phases if phase.ramp}
    stall_repeat_phases = tuple(phase.name for phase in suite.phases if phase.repeats_after_stall)
    steps = _add_max_extensions(_extend_phase_cooldowns(steps, suite.baseline_s), ramps, stall_repeat_phases)
    return Plan(
        run=run,
        cluster=inventory.cluster,
        suite=suite.name,
        baseline_s=suite.baseline_s,
        steps=steps,
        guarded=guarded,
        sources=sources,
        periods_s={spec.name: spec.period_s for spec in specs},
        deadline_s=compute_run_deadline_s(suite.baseline_s, steps, ramps),
        namespace=f"stressor-{run}",
        image=image,
        storage_notes=storage_notes,
        beat_timeout_s=_compute_heartbeat_timeout_s(suite),
        limits=resolve_trip_limits(suite.guard.limits, slow_fsync_s),
        recover_s=suite.recover_s,
        needs={phase.name: phase.needs for phase in suite.phases if phase.needs},
        workers_only=inventory.workers_only,
        omitted_gates=omitted,
        ramps=ramps,
        stall_repeat_phases=stall_repeat_phases,
        objectives={phase.name: phase.objective for phase in suite.phases if phase.objective},
        soak_for_s=suite.soak_for_s,
        tolerate_silence_s=suite.tolerate_silence_s,
    )


def _compute_heartbeat_timeout_s(suite: Suite) -> float:
    if suite.tolerate_silence_s is None:
        return suite.guard.beat_timeout_s
    # As with the defaults, a guard waits 2 s longer than the controller, so it never trips in a tolerated silence.
    # Guards take whole seconds.
    return max(suite.guard.beat_timeout_s, math.ceil(suite.tolerate_silence_s) + 2.0)


def _list_omitted_signals(
    gates: Iterable[Gate], specs: Iterable[SignalSpec], sources: Mapping[str, tuple[str, ...]]
) -> tuple[str, ...]:
    """Return the etcd signals of `gates` that no host reports. A bystander's etcd keeps them in the plan."""
    unreported = {spec.name for spec in specs if spec.subject is SignalSubject.ETCD and not sources[spec.name]}
    return tuple(dict.fromkeys(gate.signal for gate in gates if gate.signal in unreported))


def _extend_phase_cooldowns(steps: tuple[Step, ...], baseline_s: float) -> tuple[Step, ...]:
    """Give every phase an idle period as long as the baseline, to compare its measurements with."""
    extended = (
        replace(step, cool_down_s=max(step.cool_down_s, baseline_s)) if step.phase != following.phase else step
        for step, following in pairwise(steps)
    )
    return (*extended, *steps[-1:])


def _add_max_extensions(
    steps: Sequence[Step], ramps: Mapping[str, Ramp], stall_repeat_phases: Sequence[str]
) -> tuple[Step, ...]:
    """Give each step the most idle time that `controller.next_step` can add around it.

    A phase that ends early takes its last cool-down from the time of the steps that it drops.
    """
    extended = []
    # Any watch may use this time, so it is added before the first one.
    shared_s = compute_watch_limit_s(steps, ramps)
    for step in steps:
        added_s = 0.0
        if step.phase in ramps:
            added_s = max(0.0, QUIET_LIMIT_S - step.cool_down_s) + _compute_idle_checks_s(steps, step) + shared_s
            shared_s = 0.0
        elif step.phase in stall_repeat_phases:
            added_s = max(0.0, PROBE_WAIT_S - step.cool_down_s)
        extended.append(replace(step, max_extension_s=added_s))
    return tuple(extended)


def _compute_idle_checks_s(steps: Sequence[Step], step: Step) -> float:
    """Return the shortest length of the watch that may precede a search's step, and of the one after its last."""
    is_last = all(following.phase != step.phase for following in steps[step.index + 1 : step.index + 2])
    watch_s = compute_shortest_s(TrialPurpose.IDLE_BEFORE, step.hold_s) + IDLE_REPORT_S
    # The last wait for a quiet API precedes the check, and the next phase's baseline follows it.
    return (1 + is_last) * watch_s + (QUIET_LIMIT_S if is_last else 0.0)


def resolve_trip_limits(limits: Iterable[TripLimit], slow_fsync_s: float) -> tuple[TripLimit, ...]:
    """Use `slow_fsync_s` for limits without a value."""
    return tuple(replace(limit, above=slow_fsync_s) if limit.above is None else limit for limit in limits)


def list_guarded_hosts(inventory: Inventory, load_nodes: Iterable[str]) -> tuple[str, ...]:
    """Control plane, etcd hosts, bystanders and load hosts, in inventory order (I1)."""
    wanted = set(load_nodes)
    for role in (Role.CONTROL_PLANE, Role.ETCD, Role.BYSTANDER):
        wanted |= {host.name for host in inventory.list_hosts_with_role(role)}
    return tuple(host.name for host in inventory.hosts if host.name in wanted)


def map_signal_sources(
    signals: Iterable[SignalSpec], inventory: Inventory, guarded: tuple[str, ...]
) -> Mapping[str, tuple[str, ...]]:
    """Return the guarded hosts and health checks that must report each signal.

    In workers-only mode, the API endpoint is a source too.
    """
    hosts = [host for host in inventory.hosts if host.name in guarded]
    endpoints = {SignalSubject.HEALTH_CHECK: tuple(check.name for check in inventory.health_checks)}
    if inventory.workers_only:
        endpoints[SignalSubject.APISERVER] = (API_ENDPOINT_SOURCE,)
    return {
        spec.name: (*endpoints.get(spec.subject, ()), *(h.name for h in hosts if _is_signal_source(h, spec.subject)))
        for spec in signals
    }


def compute_run_deadline_s(baseline_s: float, steps: Iterable[Step], ramps: Mapping[str, Ramp] = _NO_RAMPS) -> float:
    """Return the latest time at which load can end. Guards and host timers are armed for it (I2)."""
    all_steps = tuple(steps)
    if not all_steps:
        return STEP_OVERHEAD_S + baseline_s + ABORT_BUDGET_S
    last = all_steps[-1]
    last_end_s = compute_step_deadlines_s(baseline_s, all_steps, ramps)[-1]
    return last_end_s + last.cool_down_s + ABORT_BUDGET_S


def compute_step_deadlines_s(baseline_s: float, steps: Sequence[Step], ramps: Mapping[str, Ramp]) -> tuple[float, ...]:
    """Return the latest time at which each step's load ends. The run's deadline adds the abort budget to the last."""
    ends_s = []
    at_s = STEP_OVERHEAD_S + baseline_s
    latest_spare_start_s = math.inf
    for step in steps:
        before_s = STEP_OVERHEAD_S + step.max_extension_s
        if step.is_spare:
            at_s = min(at_s, latest_spare_start_s)
        else:
            # A search chooses no step after its time budget, and the last one that it chose waits for one cool-down.
            latest_spare_start_s = at_s + before_s + _get_time_budget_s(ramps.get(step.phase)) + step.cool_down_s
        at_s += before_s + step.deadline_s
        ends_s.append(at_s)
        at_s += step.cool_down_s + step.verdict_limit_s
    return tuple(ends_s)


def _get_time_budget_s(ramp: Ramp | None) -> float:
    if ramp is None or ramp.rules is None or ramp.rules.time_budget_s is None:
        return math.inf
    return ramp.rules.time_budget_s


def compute_load_bounds_unix_s(requested_unix_s: float, deadline_s: float) -> tuple[int, int]:
    """Return the latest start and the end of a step's load.

    Both count from the controller's start request, because the controller treats clean scans as final
    `controller.stop.START_BY_S` after that request.
    """
    end_by = int(requested_unix_s + deadline_s)
    return min(int(requested_unix_s + START_MARGIN_S), end_by - 1), end_by


def validate_plan_duration(plan: Plan, max_duration_s: float | None) -> tuple[str, ...]:
    """Return an error if the plan's worst-case duration exceeds `max_duration_s`."""
    if max_duration_s is None or plan.deadline_s <= max_duration_s:
        return ()
    over_s = plan.deadline_s - max_duration_s
    return (
        f"the worst-case end is {format_number(plan.deadline_s)} s after the start,"
        f" --max-duration allows {format_number(max_duration_s)} s:"
        f" {format_number(over_s)} s over the limit; select fewer --phases or shorten their deadlines",
    )


def validate_plan(plan: Plan, traits: TraitsByKind) -> tuple[str, ...]:
    """Return the reasons why the plan's load could not be monitored or stopped (I1).

    Plans can come from files, so every run validates its plan again.
    """
    if not plan.steps:
        return ("the plan has no steps",)
    step_errors = tuple(
        f"step {position} ({step.phase}): {error}"
        for position, step in enumerate(plan.steps)
        for error in (
            *_validate_step(plan, position, step),
            *_validate_kinds(step, traits),
            *_validate_gates(plan, step),
        )
    )
    return step_errors or tuple(_validate_searches(plan, traits))


def _validate_searches(plan: Plan, traits: TraitsByKind) -> Iterator[str]:
    """Check that no search can exceed the load or the time that was planned and checked."""
    for step in plan.steps:
        is_first = step.index == 0 or plan.steps[step.index - 1].phase != step.phase
        if step.is_spare and (is_first or step.phase not in {*plan.ramps, *plan.stall_repeat_phases}):
            yield f"step {step.index} ({step.phase}): it is a spare step, but has no step to repeat"
    for phase, kind in dict.fromkeys((step.phase, step.kind) for step in plan.steps if step.is_spare):
        if phase not in plan.ramps and not traits[kind].repeats_only_after_stall:
            yield f"phase {phase}: steps of kind `{kind}` cannot be repeated; run `stressor plan` again"
    for phase, ramp in plan.ramps.items():
        steps = [step for step in plan.steps if step.phase == phase]
        errors = tuple(validate_ramp(ramp, steps)) or tuple(_validate_capacity_search(plan, ramp, steps))
        yield from (f"the ramp of phase {phase}: {error}" for error in errors)
    if plan.is_adaptive:
        extended_steps = _add_max_extensions(plan.steps, plan.ramps, plan.stall_repeat_phases)
        needed_s = compute_run_deadline_s(plan.baseline_s, extended_steps, plan.ramps)
        if plan.deadline_s < needed_s - 1.0:
            yield (
                f"the deadline of {format_number(plan.deadline_s)} s does not cover the worst case of"
                f" {format_number(needed_s)} s; run `stressor plan` again"
            )


def _validate_capacity_search(plan: Plan, ramp: Ramp, steps: Sequence[Step]) -> Iterator[str]:
    if ramp.rules is None:
        yield "it is no capacity search; run `stressor plan` again"
        return
    if not plan.probe_rate_per_s:
        yield f"a capacity search needs the latency probe, which is {plan.probe_note or 'off'}"
    if not 0 <= ramp.rules.first_level < len(ramp.levels):
        yield f"it starts at level {ramp.rules.first_level}, but has {len(ramp.levels)} levels"
    elif not isinstance(first := choose_next_trial(ramp, steps[0].hold_s, ()), NextTrial):
        yield first.detail
    for gate in ramp.rules.margins:
        if gate.action is GateAction.STOP and not plan.sources.get(gate.signal):
            yield f"its safety margin {gate.signal} has no source"


def _validate_step(plan: Plan, position: int, step: Step) -> Iterable[str]:
    if step.index != position:
        yield f"its index is {step.index}"
    if not step.nodes:
        yield "it has no nodes"
    for node in dict.fromkeys((*step.nodes, *(node for part in step.parts for node in part.nodes))):
        if node not in plan.guarded:
            yield f"{node} would run load but has no guard"


def _validate_kinds(step: Step, traits: TraitsByKind) -> Iterable[str]:
    # Without a kind's traits, the controller could not tell what proves that its load has ended (I11).
    for load in expand_parts((step,)):
        if load.kind not in traits:
            yield f"its kind `{load.kind}` is unknown; run `stressor plan` again"


def _validate_gates(plan: Plan, step: Step) -> Iterable[str]:
    stops = [gate for gate in step.gates if gate.action is GateAction.STOP]
    if not stops:
        yield "no gate can stop it"
    remedy = "run `stressor preflight`, or set its URL on a host in the inventory"
    if plan.workers_only:
        remedy = "remove the gate, because etcd is not watched in workers-only mode"
    for gate in stops:
        if not plan.sources.get(gate.signal):
            yield f"the stopping gate {gate.signal} has no source; {remedy}"
    for gate in step.gates:
        if plan.sources.get(gate.signal) and gate.signal not in plan.periods_s:
            yield f"{gate.signal} has no sampling period"


def _is_signal_source(host: Host, subject: SignalSubject) -> bool:
    match subject:
        case SignalSubject.ETCD:
            return host.etcd_metrics_url is not None
        case SignalSubject.CLUSTER_ETCD:
            return host.etcd_metrics_url is not None and bool(host.roles & {Role.CONTROL_PLANE, Role.ETCD})
        case SignalSubject.APISERVER:
            return host.apiserver_url is not None
        case SignalSubject.HOST:
            return True
        case SignalSubject.HEALTH_CHECK:
            return False


@dataclass(frozen=True, slots=True)
class _Placement:
    """A step's nodes and its parameter overrides."""

    nodes: tuple[str, ...]
    params: Mapping[str, ParamValue]
    is_spare: bool = False


def _list_placements(phase: Phase) -> Iterator[_Placement]:
    """Yield one placement per step of the phase."""
    if phase.ramp is not None:
        ceiling = phase.ramp.levels[-1].params
        yield from (_Placement(phase.nodes, ceiling, is_spare=number > 0) for number in range(phase.ramp.max_steps))
        return
    if phase.turns is None:
        for step in phase.steps:
            yield _Placement(phase.nodes, step)
            if phase.repeats_after_stall:
                yield _Placement(phase.nodes, step, is_spare=True)
        return
    alone = (_Placement((node,), phase.steps[0]) for node in phase.nodes)
    placements = (*alone, _Placement(phase.nodes, phase.turns.share)) if phase.turns.spread else tuple(alone)
    for block in order_arms(placements, phase.turns.blocks, phase.turns.seed):
        yield from block


def _build_step(index: int, phase: Phase, placement: _Placement, safety_gates: tuple[Gate, ...]) -> Step:
    overridden = {(gate.signal, gate.action) for gate in phase.gates}
    added = tuple(g for g in safety_gates if (g.signal, g.action) not in overridden)
    return Step(
        index=index,
        phase=phase.name,
        kind=phase.kind,
        nodes=placement.nodes,
        params={**phase.params, **placement.params},
        warm_up_s=phase.warm_up_s,
        hold_s=phase.hold_s,
        cool_down_s=phase.cool_down_s,
        deadline_s=phase.deadline_s,
        gates=(*phase.gates, *added),
        tolerations=phase.tolerations,
        control_plane_nodes=tuple(n for n in placement.nodes if n in phase.control_plane_nodes),
        is_spare=placement.is_spare,
    )
