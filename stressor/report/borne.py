"""The load that ramps and memory phases sustained, from which soak levels are derived."""

from collections.abc import Iterator, Sequence

from stressor.core.findings import PhaseResult
from stressor.core.levels import CPU, CPU_SHARE, MEMORY, SustainedLoad
from stressor.findings import cpu
from stressor.formatting import format_number
from stressor.literals import size_bytes
from stressor.model import Verdict
from stressor.report.facts import RunReport, StepFact
from stressor.workloads import memory

_Told = tuple[float | None, str]


def borne(report: RunReport) -> tuple[SustainedLoad, ...]:
    """Return the sustained loads of this run and of the runs that it resumes.

    Only a passed phase gives an amount. An inconclusive ramp with a knee appears twice: without an amount, and with the
    knee.
    """
    return (*(report.continued.sustained if report.continued else ()), *_own(report))


def _own(report: RunReport) -> Iterator[SustainedLoad]:
    for phase in report.phases:
        steps = [step for step in report.steps if step.phase == phase.phase]
        if steps and (phase.kind == MEMORY or (phase.kind == CPU and cpu.is_ramp_result(phase))):
            of = (report.run, phase.phase, phase.kind, steps[0].nodes)
            yield from (SustainedLoad(*of, *told) for told in _told(phase, steps))


def _told(phase: PhaseResult, steps: Sequence[StepFact]) -> Iterator[_Told]:
    if phase.verdict is Verdict.PASS:
        yield _cores(phase) if phase.kind == CPU else _held(steps)
        return
    yield None, "it failed" if phase.verdict is Verdict.FAIL else "it was inconclusive"
    if any(one.name == cpu.KNEE_CORES and one.value for one in phase.measurements):
        yield _cores(phase)


def _cores(phase: PhaseResult) -> _Told:
    knee = next((one for one in phase.measurements if one.name == cpu.KNEE_CORES), None)
    if knee is None or knee.value is None:
        top = cpu.get_load_without_knee(phase)
        if top is None:
            return None, "its highest load is unknown"
        return (
            CPU_SHARE * top,
            f"{CPU_SHARE:.0%} of {format_number(top, 2)} busy cores per node, with no knee",
        )
    at = f"the knee at {format_number(knee.value, 2)} busy cores per node"
    if knee.low and knee.low < CPU_SHARE * knee.value:
        return knee.low, f"the highest step below {at}"
    return CPU_SHARE * knee.value, f"{CPU_SHARE:.0%} of {at}"


def _held(steps: Sequence[StepFact]) -> _Told:
    """Every step of a passed phase is valid."""
    sizes = [size_bytes({**memory.DEFAULTS, **step.params}["bytes"]) for step in steps]
    most = max((one for one in sizes if one), default=None)
    return most, "the largest allocation that it sustained" if most else "its allocation size is unknown"
