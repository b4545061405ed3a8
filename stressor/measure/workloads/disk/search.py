"""The capacity search of a disk: how many synced writes a second one writer can make.

The writer waits for each sync, as etcd and a database's log do. It therefore makes at most one write per sync latency,
even on a device that would serve more writers in parallel.
"""

from collections.abc import Iterator
from dataclasses import replace

from stressor.base.common.results import Measurement
from stressor.base.common.search_results import SearchTrial, TrialOutcome
from stressor.base.common.series_names import format_step_reason
from stressor.base.common.text import format_name_list
from stressor.base.model.hosts import Inventory
from stressor.base.model.outcomes import LoadResult, Verdict
from stressor.base.model.plans import LoadLimit, Plan
from stressor.base.model.signals import Comparison
from stressor.measure.workloads.base import disk_job
from stressor.measure.workloads.base.analysis import PhaseEvidence
from stressor.measure.workloads.base.disk_job import MIN_WAITING_SHARE
from stressor.measure.workloads.base.fio import SYNC_TAIL_METRIC
from stressor.measure.workloads.base.limiting_component import LimitingComponent
from stressor.measure.workloads.base.scaling import LoadScale
from stressor.measure.workloads.base.search_result import find_limit_trial
from stressor.measure.workloads.base.search_spec import Answer, AnswerDetails, SearchSpec
from stressor.measure.workloads.base.spec import ETCD_FSYNC_P99_LIMIT_S, STORAGE_GATES, parse_int_param
from stressor.measure.workloads.disk.analysis import LATENCIES, MIN_IOPS_RATIO, report_etcd_slowdowns

SYNC_MEAN, SYNC_P99 = "sync_mean_s", LATENCIES["p99_s"].name.format(profile="sync")
_IOPS_METRIC, _MEAN_METRIC = "write_iops", "fdatasync_mean_s"
_DEFAULT_START, _DEFAULT_CEILING = 20, 1000
# Too low a rate is a miss, not a shortfall: fio falls behind because the disk does.
_LIMITS = (
    LoadLimit(_IOPS_METRIC, "synced writes a second", Comparison.BELOW, MIN_IOPS_RATIO, is_share_of_level=True),
    LoadLimit(SYNC_TAIL_METRIC, "sync p99", Comparison.ABOVE, ETCD_FSYNC_P99_LIMIT_S),
)
_SLOW_DISK_ADVICE = "keep etcd and other software that syncs its writes off this disk, or use a faster one"


def validate_plan(plan: Plan, _inventory: Inventory) -> Iterator[str]:
    """The search's limits are for synced writes. fio's rate is per job, so more jobs would exceed the ceiling."""
    for step in plan.steps:
        if step.kind != disk_job.KIND or step.phase not in plan.ramps or step.is_spare:
            continue
        for name in ("profile", "jobs"):
            required = disk_job.DEFAULTS[name]
            if step.params.get(name, required) != required:
                yield (
                    f"phase {step.phase}: `{name}` is {step.params[name]}, but a disk search needs {required}: "
                    "remove it, or use `steps` instead of `ramp`"
                )


def find_details(phase: PhaseEvidence, answer: Answer | None) -> AnswerDetails:
    first = phase.steps[0]
    block = first.params.get("block", disk_job.DEFAULTS["block"])
    # The controller counts a failed load as a miss, but a full or broken disk says nothing about its speed.
    error = _describe_io_error(phase)
    return AnswerDetails(
        scope=f"on {format_name_list(first.nodes)}, synced {block} writes by one writer",
        withdrawal=error,
        # The margin already judges etcd's fsyncs, so a smaller slowdown is a note.
        findings=tuple(replace(finding, severity=Verdict.PASS) for finding in report_etcd_slowdowns(phase)),
        measurements=() if answer or error else _measure_syncs(phase),
    )


def _measure_syncs(phase: PhaseEvidence) -> tuple[Measurement, ...]:
    """Return the slowest node's sync latency in the last step in which fio finished. Killed load reports none."""
    for step in reversed(phase.steps):
        loads = []
        for load in step.results:
            if load.verdict is Verdict.PASS and load.metrics.get(_MEAN_METRIC) and SYNC_TAIL_METRIC in load.metrics:
                loads.append(load)
        if not loads:
            continue
        slowest = max(loads, key=lambda load: load.metrics[SYNC_TAIL_METRIC])
        source, count = f"fio on {slowest.node}", round(slowest.metrics.get("fdatasync_count", 0)) or None
        return (
            Measurement(SYNC_MEAN, slowest.metrics[_MEAN_METRIC], source, count),
            Measurement(SYNC_P99, slowest.metrics[SYNC_TAIL_METRIC], source, count),
        )
    return ()


def find_slow_disk(phase: PhaseEvidence) -> LimitingComponent:
    slow_nodes = _list_slow_disk_nodes(phase, find_limit_trial(phase))
    # A full or broken disk says nothing about speed.
    if not slow_nodes or _describe_io_error(phase):
        return LimitingComponent()
    return LimitingComponent((f"the load's disk on {format_name_list(slow_nodes)}",), advice=_SLOW_DISK_ADVICE)


def _describe_io_error(phase: PhaseEvidence) -> str:
    for step in phase.steps:
        for load in step.results:
            if load.verdict is Verdict.FAIL:
                return format_step_reason(step.index, f"fio failed on {load.node}: {'; '.join(load.problems)}")
    return ""


def _list_slow_disk_nodes(phase: PhaseEvidence, limit: SearchTrial | None) -> list[str]:
    if limit is None or limit.outcome is not TrialOutcome.MISSED:
        return []
    nodes = []
    for step in phase.steps:
        if step.index == limit.step:
            nodes += [load.node for load in step.results if _is_limited_by_disk(load, limit.value)]
    return nodes


def _is_limited_by_disk(load: LoadResult, offered_iops: float) -> bool:
    if load.verdict is not Verdict.PASS:
        return False
    if load.metrics.get(SYNC_TAIL_METRIC, 0.0) > ETCD_FSYNC_P99_LIMIT_S:
        return True
    iops = load.metrics.get(_IOPS_METRIC, 0.0)
    waiting_share = iops * load.metrics.get(_MEAN_METRIC, 0.0)
    return iops < MIN_IOPS_RATIO * offered_iops and waiting_share >= MIN_WAITING_SHARE


SCALE = LoadScale(
    param="rate_iops",
    unit="IOPS",
    parse_amount=parse_int_param,
    build_params=lambda iops: {"rate_iops": max(1, round(iops))},
    measure_params=lambda params: parse_int_param(params["rate_iops"]),
    format_amount=lambda iops: f"{iops:.0f} IOPS",
    minimum=1,
    maximum=disk_job.MAX_RATE_IOPS,
)
SEARCH = SearchSpec(
    resource="Disk",
    metric_unit="iops",
    start=_DEFAULT_START,
    ceiling=_DEFAULT_CEILING,
    build_limits=lambda params, objective: _LIMITS,
    # A level passes with 90% of its rate, so the level itself may be above what the disk can do.
    achieved_metric=_IOPS_METRIC,
    is_rate=True,
    margins=STORAGE_GATES,
    find_component=find_slow_disk,
    find_details=find_details,
)
