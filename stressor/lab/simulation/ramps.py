"""Simulated runs with ramps and extensions, and with seeded faults."""

import math
import random
from collections.abc import Iterable
from dataclasses import replace

from stressor.controller import schedule
from stressor.lab.simulation.cluster import READYZ_SIGNAL, SimCluster, SimFault
from stressor.lab.simulation.latency import LatencyModel
from stressor.lab.simulation.scenarios import FSYNC_GATE
from stressor.model import (
    Extension,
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

PROBE_RATE_PER_S = 10.0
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


def create_seeded_search(seed: int) -> SimCluster:
    """Create a run whose ramp or extensions, latencies and up to three faults are drawn from the seed."""
    rng = random.Random(seed)
    phases = tuple(_draw_phases(rng))
    latency = LatencyModel(
        knee_cores=rng.uniform(0.2, 6.0),
        noise=rng.choice((0.1, 0.3, 1.0)),
        linger_s=rng.choice((0.0, 0.0, 0.0, 6.0, 50.0)),
        noisy_step=rng.choice((None, None, 0, 1, 2)),
        slow_fsync_cores=rng.choice((math.inf, math.inf, rng.uniform(0.2, 4.0))),
        probe_until_s=rng.choice((math.inf, math.inf, math.inf, rng.uniform(0.0, 60.0))),
    )
    faults = {fault: round(rng.uniform(0.0, 80.0), 2) for fault in rng.sample(tuple(SimFault), rng.randint(0, 3))}
    return SimCluster(seed, rng, make_search_plan(*phases, has_probe=rng.random() < 0.8), faults, latency=latency)


def _draw_phases(rng: random.Random) -> Iterable[Phase]:
    extension = rng.choice((None, Extension(12.0, 16.0, 15.0), Extension(0.0, 24.0, 0.0)))
    if extension is not None and rng.random() < 0.25:
        yield make_cpu_phase(steps=({"workers": 1, "load": "50%"}, {"workers": 3, "load": "100%"}), extension=extension)
    else:
        ramp = make_cpu_ramp(levels=rng.choice((1, 5, 10)), stride=rng.randint(1, 5), max_steps=rng.randint(1, 7))
        yield make_cpu_phase(ramp=ramp, extension=extension)
    if rng.random() < 0.3:
        yield make_cpu_phase("next", needs=("cpu",), extension=extension and replace(extension, hold_s=0.0))
