"""Check that each part of a soak ran at its level. A part without a good result is never assumed to have run."""

from collections.abc import Iterator

from stressor.base.common.codes import Code
from stressor.base.common.results import Finding, Measurement
from stressor.base.common.soak_results import MIN_DELIVERED_RATIO
from stressor.base.common.text import format_name_list
from stressor.base.common.units import format_number
from stressor.base.model.outcomes import LoadResult, Verdict
from stressor.base.model.plans import StepPart
from stressor.engine.controller.parts import format_result_source
from stressor.measure.soak.parts import describe_part, get_spec
from stressor.measure.soak.step_levels import read_step_levels
from stressor.measure.workloads.base.analysis import PhaseEvidence, StepEvidence
from stressor.measure.workloads.base.soak_part import PartEvidence, PartResult
from stressor.measure.workloads.base.stress_ng import compute_busy_cores


def map_part_results(step: StepEvidence, part: StepPart) -> dict[str, LoadResult | None]:
    by_source = {result.node: result for result in step.results}
    return {node: by_source.get(format_result_source(node, part.kind)) for node in part.nodes}


def find_part_problems(step: StepEvidence) -> Iterator[str]:
    """Yield why a part cannot be shown to have run. A stopped step has no results."""
    for part in () if step.stopped else step.parts:
        spec = get_spec(part)
        for node, result in map_part_results(step, part).items():
            subject = f"{spec.title} on {node}"
            if result is None:
                yield f"{subject}: no result"
            elif result.verdict is not Verdict.PASS:
                yield f"{subject}: {'; '.join(result.problems) or result.verdict}"
            elif shortfall := spec.describe_shortfall(part, result):
                yield f"{subject}: {shortfall}"


def find_problems_before_stop(step: StepEvidence) -> Iterator[str]:
    """Yield the loads that had already failed. A short or missing result is expected only after the stop."""
    for result in step.results_before_stop:
        if result.verdict is not Verdict.PASS:
            yield f"{result.node}: {'; '.join(result.problems) or result.verdict}"


def evaluate_parts(phase: PhaseEvidence) -> PartResult:
    """Report the parts that were left out, and what each of the others found."""
    findings: list[Finding] = []
    measurements: list[Measurement] = []
    for step in phase.steps:
        findings += _report_low_cpu(step)
        for part in step.parts:
            if not part.nodes:
                findings.append(Finding(Verdict.PASS, describe_part(part), code=Code.SOAK_PART_LEFT_OUT))
                continue
            result = get_spec(part).evaluate(PartEvidence(phase, step, part, map_part_results(step, part)))
            findings += result.findings
            measurements += result.measurements
    return PartResult(tuple(dict.fromkeys(findings)), tuple(measurements))


def list_completed_parts(step: StepEvidence) -> Iterator[str]:
    """Yield the titles of the parts that passed on all their nodes."""
    for part in step.parts:
        results = map_part_results(step, part).values()
        if results and all(result and result.verdict is Verdict.PASS for result in results):
            yield get_spec(part).title


def _report_low_cpu(step: StepEvidence) -> Iterator[Finding]:
    """As in a CPU search, the objective decides, and the answer has only the cores that the pods got (I12)."""
    levels = read_step_levels(step.params, step.parts)
    if step.stopped or not levels.stage or not levels.cores:
        return
    low_cores = {}
    for result in step.results:
        cores = compute_busy_cores(result.metrics)
        if result.node in step.nodes and cores is not None and cores < MIN_DELIVERED_RATIO * levels.cores:
            low_cores[result.node] = cores
    if low_cores:
        text = (
            f"pods on {format_name_list(sorted(low_cores))} got as little as "
            f"{format_number(min(low_cores.values()), 2)} of {levels.cores:g} cores (limit {MIN_DELIVERED_RATIO:.0%})"
        )
        advice = "check for other work on those nodes or on their hypervisor, or plan for the cores that they got"
        yield Finding(Verdict.PASS, text, advice, code=Code.SOAK_CPU_LOW)
