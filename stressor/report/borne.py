"""The load that ramps and memory phases sustained, from which soak levels are derived."""

from collections.abc import Iterator, Sequence

from stressor.common.results import PhaseResult
from stressor.common.units import format_number, try_parse_size
from stressor.controller.dependencies import CPU, CPU_SHARE, MEMORY, SustainedLoad
from stressor.model import Verdict
from stressor.report.facts import RunReport, StepFact
from stressor.workloads.cpu import analysis as cpu_analysis
from stressor.workloads.memory import spec as memory_spec

_AmountAndReason = tuple[float | None, str]


def list_sustained_loads(report: RunReport) -> tuple[SustainedLoad, ...]:
    """Return the sustained loads of this run and of the runs that it resumes.

    Only a passed phase gives an amount. An inconclusive ramp with a knee appears twice: without an amount, and with the
    knee.
    """
    return (*(report.continued.sustained if report.continued else ()), *_iter_sustained_loads(report))


def _iter_sustained_loads(report: RunReport) -> Iterator[SustainedLoad]:
    for phase in report.phases:
        steps = [step for step in report.steps if step.phase == phase.phase]
        if steps and (phase.kind == MEMORY or (phase.kind == CPU and cpu_analysis.is_ramp_result(phase))):
            identity = (report.run, phase.phase, phase.kind, steps[0].nodes)
            yield from (SustainedLoad(*identity, *entry) for entry in _iter_amounts(phase, steps))


def _iter_amounts(phase: PhaseResult, steps: Sequence[StepFact]) -> Iterator[_AmountAndReason]:
    if phase.verdict is Verdict.PASS:
        yield _get_sustained_cores(phase) if phase.kind == CPU else _get_sustained_bytes(steps)
        return
    yield None, "it failed" if phase.verdict is Verdict.FAIL else "it was inconclusive"
    if any(measurement.name == cpu_analysis.KNEE_CORES and measurement.value for measurement in phase.measurements):
        yield _get_sustained_cores(phase)


def _get_sustained_cores(phase: PhaseResult) -> _AmountAndReason:
    knee = next(
        (measurement for measurement in phase.measurements if measurement.name == cpu_analysis.KNEE_CORES), None
    )
    if knee is None or knee.value is None:
        top = cpu_analysis.get_load_without_knee(phase)
        if top is None:
            return None, "its highest load is unknown"
        return (CPU_SHARE * top, f"{CPU_SHARE:.0%} of {format_number(top, 2)} busy cores per node, with no knee")
    description = f"the knee at {format_number(knee.value, 2)} busy cores per node"
    if knee.low and knee.low < CPU_SHARE * knee.value:
        return knee.low, f"the highest step below {description}"
    return CPU_SHARE * knee.value, f"{CPU_SHARE:.0%} of {description}"


def _get_sustained_bytes(steps: Sequence[StepFact]) -> _AmountAndReason:
    """Every step of a passed phase is valid."""
    sizes = [try_parse_size({**memory_spec.DEFAULTS, **step.params}["bytes"]) for step in steps]
    largest = max((size for size in sizes if size), default=None)
    return largest, "the largest allocation that it sustained" if largest else "its allocation size is unknown"
