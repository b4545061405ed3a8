"""Plan simulated runs with latency ramps."""

from dataclasses import replace

from stressor.controller import schedule
from stressor.lab.simulation.capacity_runs import PROBE_RATE_PER_S
from stressor.lab.simulation.cluster import READYZ_SIGNAL
from stressor.lab.simulation.scenarios import FSYNC_GATE
from stressor.model import (
    Host,
    Inventory,
    Phase,
    Plan,
    Ramp,
    RampLevel,
    Role,
    SignalSpec,
    SignalSubject,
    Suite,
)

_SIGNALS = (
    SignalSpec(FSYNC_GATE.signal, SignalSubject.ETCD, 1.0, "fsync latency"),
    SignalSpec(READYZ_SIGNAL, SignalSubject.APISERVER, 1.0, "response time of /readyz"),
)


def make_cpu_ramp(cores: int = 4, levels: int = 20, stride: int = 4, max_steps: int = 14) -> Ramp:
    """Build a ramp of equal increments up to `cores`."""
    percents = (round(100 * number / levels) for number in range(1, levels + 1))
    grid = tuple(RampLevel(cores * percent / 100, {"workers": cores, "load": f"{percent}%"}) for percent in percents)
    return Ramp("cores", grid, stride, max_steps, available=float(cores))


def make_cpu_phase(name: str = "cpu", **changes: object) -> Phase:
    """Build a CPU phase on the host `cp`, with 8 s steps."""
    return replace(Phase(name, "cpu", ("cp",), 8.0, 25.0, cool_down_s=1.0), **changes)  # type: ignore[arg-type]


def make_search_plan(*phases: Phase, has_probe: bool = True) -> Plan:
    """Plan `phases` for one control-plane host, with one stopping gate. A bystander keeps its tombstone if that host
    reboots."""
    host = Host("cp", (), frozenset({Role.CONTROL_PLANE}), etcd_metrics_url="simulated", apiserver_url="simulated")
    suite, inventory = Suite("s", 6.0, phases), Inventory("c", (host, Host("other", (), frozenset({Role.BYSTANDER}))))
    plan = schedule.build_plan(suite, inventory, run="r1", image="load:1", signals=_SIGNALS, safety_gates=(FSYNC_GATE,))
    if not has_probe:
        return plan
    return replace(plan, probe_rate_per_s=PROBE_RATE_PER_S, probe_write_phases=tuple(phase.name for phase in phases))
