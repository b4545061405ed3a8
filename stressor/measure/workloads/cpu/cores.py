"""The cores that a CPU step requested and got, and the other conditions that make a ramp's steps comparable."""

from dataclasses import dataclass
from statistics import fmean

from stressor.base.common.units import format_number, try_parse_percent
from stressor.measure.workloads.base import cpu_stress
from stressor.measure.workloads.base.analysis import (
    PhaseEvidence,
    StepEvidence,
    find_etcd_leaders,
    find_invalid_reasons,
)
from stressor.measure.workloads.base.stress_ng import compute_busy_cores

MIN_CPU_RATIO = 0.7
"""Of the requested CPU time; below it, the load is not comparable. Runs before 0.6.0 used stress-ng's own pacing, which
can fall this short at 40 % load (ColinIanKing/stress-ng#288)."""


@dataclass(frozen=True, slots=True)
class BusyCores:
    """The busy cores per node that a step requested, and achieved (None: unknown)."""

    requested: float
    achieved: float | None

    @property
    def is_starved(self) -> bool:
        """Whether the load got much less CPU than it requested."""
        return self.achieved is not None and self.achieved < MIN_CPU_RATIO * self.requested

    def __str__(self) -> str:
        achieved = "?" if self.achieved is None else format_number(self.achieved, 2)
        return f"the load got {achieved} of the {format_number(self.requested, 2)} requested cores per node"


def measure_busy_cores(step: StepEvidence) -> BusyCores:
    """Compute busy cores from the CPU time of stress-ng's workers, averaged over the nodes."""
    params = {**cpu_stress.DEFAULTS, **step.params}
    workers, load = params["workers"], try_parse_percent(params["load"])
    requested = workers * load if isinstance(workers, int) and load else 0.0
    achieved = [cores for result in step.results if (cores := compute_busy_cores(result.metrics)) is not None]
    return BusyCores(requested, fmean(achieved) if achieved and len(achieved) == len(step.nodes) else None)


def format_cores(load: float) -> str:
    return f"{format_number(load, 2)} busy cores per node"


def round_cores(load: float) -> float:
    """Round as `format_cores` does, so that a soak's level follows from the number that the report shows."""
    return float(format_number(load, 2))


def find_ramp_invalid_reasons(phase: PhaseEvidence, step: StepEvidence) -> tuple[str, ...]:
    """Return why a step is invalid. In a ramp, all steps must also have the same etcd leader."""
    reasons = find_invalid_reasons(phase, step)
    if reasons or step.held is None:
        return reasons
    windows = (phase.before, *(entry.held for entry in phase.steps))
    first = next((hosts for entry in windows if entry and (hosts := find_etcd_leaders(phase, entry))), None)
    new = find_etcd_leaders(phase, step.held) - first if first else None
    return (f"the etcd leader is now {', '.join(sorted(new))}",) if new else ()
