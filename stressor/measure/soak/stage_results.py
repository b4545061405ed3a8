"""The stages of a soak: the evidence of each, the load that it really held, and the answer that they give together."""

import math
from collections import defaultdict
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import replace

from stressor.base.common.request_results import ServerRequests
from stressor.base.common.results import PhaseResult
from stressor.base.common.soak_results import MIN_DELIVERED_RATIO, LoadAmounts, SoakLoad, SoakStage
from stressor.base.common.units import format_number
from stressor.base.model.outcomes import Verdict
from stressor.base.model.signals import HEALTH_SIGNAL
from stressor.measure.soak.part_results import map_part_results
from stressor.measure.soak.parts import get_spec
from stressor.measure.soak.step_levels import read_step_levels
from stressor.measure.workloads.base.analysis import (
    FSYNC_MEAN_SIGNAL,
    PhaseEvidence,
    StepEvidence,
    TimeWindow,
    find_highest_median,
)
from stressor.measure.workloads.base.soak_part import STAGE, Resource
from stressor.measure.workloads.base.stress_ng import compute_busy_cores


def get_share(params: Mapping[str, object]) -> str:
    """Return a stage's share, such as "25%". It is empty for any other step."""
    return str(params.get(STAGE, ""))


def split_into_stages(phase: PhaseEvidence) -> Iterator[PhaseEvidence]:
    """Yield the evidence of each stage that started. A stage lasts until the next one starts, so that what its load
    caused in the cool-down counts against it."""
    for index, step in enumerate(phase.steps):
        from_s, to_s, after = step.ordered_s if index else -math.inf, math.inf, phase.after
        if step is not phase.steps[-1]:
            following = phase.steps[index + 1]
            to_s, after = following.ordered_s, following.before or TimeWindow(following.ordered_s, following.ordered_s)
        silences = tuple(silence for silence in phase.silences if silence.to_s > from_s and silence.from_s < to_s)
        yield replace(phase, steps=(step,), after=after, silences=silences, is_later_stage=index > 0)


def measure_stage(stage: PhaseEvidence) -> SoakStage:
    """Measure what one run saw of a stage. `conclude_stage` adds the verdict."""
    (step,) = stage.steps
    fsyncs = stage.get_tested_series(FSYNC_MEAN_SIGNAL)
    # A service may fail while the load is still starting.
    loaded = TimeWindow(step.ordered_s, step.held.to_s if step.held else step.measured_until_s or step.ordered_s)
    checks = [value for series in stage.get_series(HEALTH_SIGNAL) for value in series.get_samples(loaded)]
    return SoakStage(
        stage.phase,
        get_share(step.params),
        load=measure_load(step),
        fsync_s=find_highest_median(fsyncs, step.held)[1] if step.held else None,
        health_checks=len(checks),
        failed_health_checks=len(checks) - checks.count(1.0),
    )


def conclude_stage(result: PhaseResult, runs: Sequence[SoakStage]) -> SoakStage:
    """Combine a stage's result with what each of its runs measured. The worst latency counts."""
    causes = [finding.text for finding in result.findings if finding.severity is Verdict.FAIL] + list(result.reasons)
    servers = [server for server in result.requests.servers if server.sent] if result.requests else []
    # A load that any run lacked was not held for the whole stage (I12).
    left_out = {title: reason for run in runs if run.load for title, reason in run.load.left_out.items()}
    return replace(
        runs[-1],
        load=runs[-1].load and replace(runs[-1].load, left_out=left_out),
        verdict=result.verdict,
        cause=causes[0] if causes and result.verdict is not Verdict.PASS else "",
        judged=result.requests.judged if result.requests else None,
        slowest_server=max(servers, key=_get_p99_s, default=None),
        fsync_s=max((run.fsync_s for run in runs if run.fsync_s is not None), default=None),
        health_checks=sum(run.health_checks for run in runs),
        failed_health_checks=sum(run.failed_health_checks for run in runs),
    )


def _get_p99_s(server: ServerRequests) -> float:
    return math.inf if server.p99_s is None else server.p99_s


def list_good_stages(stages: Sequence[SoakStage]) -> list[SoakStage]:
    """Return the stages below the first that did not pass."""
    good = []
    for stage in stages:
        if stage.verdict is not Verdict.PASS:
            break
        good.append(stage)
    return good


def describe_stage_answer(stages: Sequence[SoakStage], *, with_cause: bool = True) -> str:
    """Return, for example, "holds at 50%, not at 75%", and what failed there."""
    good = list_good_stages(stages)
    holds = f"holds at {good[-1].share}" if good else ""
    if good and good[-1].load:
        holds += _describe_missing_load(good[-1].load)
    if len(good) == len(stages):
        return f"{holds}, the highest stage"
    # An inconclusive stage must not hide a failure above it (I12).
    stage = next((stage for stage in stages if stage.verdict is Verdict.FAIL), stages[len(good)])
    if stage.verdict is Verdict.FAIL:
        answer = f"{holds}, not at {stage.share}" if good else f"does not hold at {stage.share}"
    else:
        answer = f"{holds}, and gave no answer at {stage.share}" if good else f"gave no answer at {stage.share}"
    return f"{answer}: {stage.cause or 'that stage was not started'}" if with_cause else answer


def _describe_missing_load(load: SoakLoad) -> str:
    """A share is claimed only with what it lacked (I12). No other load passes below its level."""
    clauses = [f" without {' and '.join(load.left_out)}"] if load.left_out else []
    planned_cores = (load.planned.cpu_cores or 0.0) * load.node_count
    held_cores = load.held.cpu_cores if load.held else None
    if held_cores is not None and held_cores < MIN_DELIVERED_RATIO * planned_cores:
        clauses.append(f" with only {format_number(held_cores, 2)} of its {format_number(planned_cores, 2)} cores")
    return " and".join(clauses)


def measure_load(step: StepEvidence) -> SoakLoad:
    """Return a step's planned levels, and the totals that its loads reported."""
    levels = read_step_levels(step.params, step.parts)
    planned = LoadAmounts(levels.cores, levels.memory_bytes, levels.pods, levels.requests_per_s)
    return SoakLoad(len(step.nodes), planned, None if step.stopped else _sum_held_load(step, planned), levels.left_out)


def _sum_held_load(step: StepEvidence, planned: LoadAmounts) -> LoadAmounts:
    """Only a load that passed has held its level. A total is unknown unless all of its loads have (I4)."""
    metrics_by_source = {result.node: result.metrics for result in step.results if result.verdict is Verdict.PASS}
    cores: list[float | None] = []
    sizes_bytes: list[float | None] = []
    for node in step.nodes:
        metrics = metrics_by_source.get(node, {})
        cores.append(compute_busy_cores(metrics))
        written_bytes = metrics.get("written_bytes")
        # stress-ng counts a page again each time that it writes it.
        sizes_bytes.append(written_bytes and min(written_bytes, planned.memory_bytes or 0.0))
    delivered = defaultdict[Resource | None, list[float | None]](list)
    for part in step.parts:
        spec = get_spec(part)
        for result in map_part_results(step, part).values():
            has_passed = result is not None and result.verdict is Verdict.PASS
            delivered[spec.resource].append(spec.measure_delivered(part, result) if result and has_passed else None)
    return LoadAmounts(*map(_sum_known, (cores, sizes_bytes, delivered[Resource.PODS], delivered[Resource.API])))


def _sum_known(amounts: Sequence[float | None]) -> float | None:
    return None if not amounts or None in amounts else round(sum(filter(None, amounts)), 3)
