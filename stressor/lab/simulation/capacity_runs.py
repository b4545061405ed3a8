"""Plan simulated capacity searches with the real planning code."""

from collections.abc import Collection, Sequence
from dataclasses import replace

from stressor.base.model.hosts import Host, Inventory, Role
from stressor.base.model.plans import DEFAULT_OBJECTIVE, Phase, Plan, RampRange, Suite
from stressor.base.model.signals import SignalSpec, SignalSubject
from stressor.engine.controller import schedule
from stressor.engine.controller.gate_margin import READY_SIGNAL
from stressor.engine.signals.registry import SIGNALS
from stressor.lab.simulation.incident import ELECTION_TIMEOUT_S
from stressor.lab.simulation.scenarios import FSYNC_GATE
from stressor.load.plan.levels import resolve_levels
from stressor.measure.probe.planning import share_probe_budget
from stressor.measure.workloads.base.scaling import UsableResources
from stressor.measure.workloads.base.spec import build_safety_gates

CONTROL_PLANE = ("cp-1", "cp-2", "cp-3")
GIB = 2**30
HOLD_S = 120.0
"""The built-in suite's hold."""
PROBE_RATE_PER_S = 10.0
_FSYNC_SIGNAL = SignalSpec(FSYNC_GATE.signal, SignalSubject.ETCD, 1.0, "fsync latency")


def make_cpu_search(cores: int, hold_s: float = HOLD_S, name: str = "cpu", start: str | None = None) -> Phase:
    phase = replace(make_search_phase(name, "cpu", hold_s), ramp_range=RampRange(start=start))
    return resolve_levels(phase, {CONTROL_PLANE[0]: UsableResources(cores, cores)})


def make_memory_search(memory_gib: int, hold_s: float = HOLD_S) -> Phase:
    phase = replace(make_search_phase("memory", "memory", hold_s), ramp_range=RampRange())
    return resolve_levels(phase, {CONTROL_PLANE[0]: UsableResources(memory_bytes=memory_gib * GIB)})


def make_search_phase(name: str, kind: str, hold_s: float) -> Phase:
    return Phase(name, kind, CONTROL_PLANE[:1], hold_s, hold_s + 60.0, warm_up_s=1.0, objective=DEFAULT_OBJECTIVE)


def make_capacity_plan(
    *phases: Phase,
    signals: Collection[str] = (READY_SIGNAL,),
    servers: Sequence[str] = CONTROL_PLANE,
    baseline_s: float = 2.0,
    run: str = "r1",
) -> Plan:
    """Plan `phases` with the safety gates on `signals`. A bystander keeps its tombstone if a single server reboots."""
    roles, url = frozenset({Role.CONTROL_PLANE}), "simulated"
    hosts = [Host(name, (), roles, etcd_metrics_url=url, apiserver_url=url) for name in servers]
    if len(hosts) == 1:
        hosts.append(Host("other", (), frozenset({Role.BYSTANDER})))
    inventory = Inventory("simulated", tuple(hosts))
    gates = (*build_safety_gates(ELECTION_TIMEOUT_S), FSYNC_GATE)
    plan = schedule.build_plan(
        Suite("capacity", baseline_s, phases),
        inventory,
        run=run,
        image="none",
        signals=[spec for spec in (*SIGNALS, _FSYNC_SIGNAL) if spec.name in signals],
        safety_gates=tuple(gate for gate in gates if gate.signal in signals),
    )
    plan = replace(plan, probe_rate_per_s=PROBE_RATE_PER_S, probe_write_phases=tuple(phase.name for phase in phases))
    return share_probe_budget(plan, inventory)
