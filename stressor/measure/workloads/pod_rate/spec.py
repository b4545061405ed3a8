"""The parameters and the schedule of `pod_rate`: short-lived pods at a steady total rate, on each node in turn."""

from collections.abc import Iterator, Mapping
from dataclasses import replace

from stressor.access.kube.job import LoadRequirements
from stressor.base.common.units import parse_plain_number
from stressor.base.model.hosts import Inventory
from stressor.base.model.plans import ParamValue, Phase, Plan, Step
from stressor.engine.controller.parts import expand_parts
from stressor.engine.controller.pod_schedule import PodSchedule, round_up
from stressor.measure.workloads.base.etcd_space import MIN_POD_START_SPACE_BYTES, add_size_margin, compute_usable_bytes
from stressor.measure.workloads.base.paced_pods import IDLE_POD, SLOT_SHARE, build_sleep_command, is_self_paced
from stressor.measure.workloads.base.scaling import LoadScale
from stressor.measure.workloads.base.spec import (
    ParamError,
    Params,
    ParamValidator,
    find_param_errors,
    parse_int_param,
    require_range,
)
from stressor.measure.workloads.pod_rate import fill, start_rate
from stressor.measure.workloads.pod_rate.start_rate import LIMIT_PARAM, START_LIMIT_S, get_start_limit_s
from stressor.safety.storage.isolation import check_bystanders_declared

KIND = "pod_rate"
PARAM = "starts_per_s"
MIN_RATE_PER_S, MAX_RATE_PER_S = 0.1, 20.0
DEFAULT_RATE_PER_S = 0.5
DEFAULTS: Params = {PARAM: DEFAULT_RATE_PER_S}
MAX_START_LIMIT_S = 10
"""With a longer limit, a queue that grows throughout a hold of 120 s could pass a rate well above the node's."""
POD_LIFE_S = 5.0
"""Several of a guard's scans, which are 1 s apart."""
_START_MARGIN_S = 2.0
MAX_JOBS_PER_S = 2.0
"""Above this rate, pods share a Job. The Job controller may send 20 requests a second by default, and needs about six
for each Job and three for each pod."""


def parse_rate(value: ParamValue) -> float:
    if isinstance(value, bool) or not isinstance(value, int | float):
        raise ValueError(f"is not a number of pods per second: {value!r}")
    return parse_plain_number(value)


def _validate_rate(value: ParamValue) -> str | None:
    try:
        rate = parse_rate(value)
    except ValueError as error:
        return str(error)
    if MIN_RATE_PER_S <= rate <= MAX_RATE_PER_S:
        return None
    return f"must be {MIN_RATE_PER_S:g} to {MAX_RATE_PER_S:g}: {value!r}"


_CHECKS: Mapping[str, ParamValidator] = {
    PARAM: _validate_rate,
    LIMIT_PARAM: require_range(parse_int_param, "1", str(MAX_START_LIMIT_S)),
    **fill.CHECKS,
}


def validate_params(params: Params) -> tuple[ParamError, ...]:
    errors = tuple(find_param_errors(params, _CHECKS).values())
    return errors or tuple(fill.validate_params(params))


def get_rate(params: Params) -> float:
    return parse_rate({**DEFAULTS, **params}[PARAM])


def get_requirements(params: Params) -> LoadRequirements:
    return replace(IDLE_POD, pods=fill.count_pods(params)) if fill.is_fill(params) else IDLE_POD


def build_command(params: Params, run_s: float) -> tuple[str, ...]:
    """At a steady rate, every pod lives equally long, whatever the step's length."""
    is_fill = fill.is_fill(params) or is_self_paced(params)
    return build_sleep_command(params, run_s if is_fill else POD_LIFE_S)


def build_schedule(step: Step) -> PodSchedule:
    if is_self_paced(step.params):
        return start_rate.build_schedule(step)
    if fill.is_fill(step.params):
        return fill.build_schedule(step)
    rate = get_rate(step.params)
    jobs_per_s = min(rate, MAX_JOBS_PER_S)
    return PodSchedule(
        nodes=step.nodes,
        jobs=round_up(jobs_per_s * (step.warm_up_s + step.hold_s)),
        jobs_per_s=jobs_per_s,
        pods_per_job=rate / jobs_per_s,
        # A pod that starts later has used up both the time to be created and the time to start.
        start_within_s=START_LIMIT_S + get_start_limit_s(step.params) + _START_MARGIN_S,
    )


def fit_to_etcd_space(phase: Phase, size_bytes: int, quota_bytes: int) -> Phase | None:
    """Watch the database's size. A pod's writes depend on the cluster's controllers, so they have no budget."""
    assert phase.ramp_range is not None
    if compute_usable_bytes(size_bytes, quota_bytes) < MIN_POD_START_SPACE_BYTES:
        return None
    return replace(phase, ramp_range=add_size_margin(phase.ramp_range, size_bytes, quota_bytes))


def validate_plan(plan: Plan, inventory: Inventory) -> Iterator[str]:
    """Check the bystanders, and that a step has a pod for every node."""
    steps = [step for step in expand_parts(plan.steps) if step.kind == KIND]
    if not all(fill.has_few_writes(step.params) for step in steps):
        # Every start is synced many times to a disk that another cluster's etcd may share.
        yield from check_bystanders_declared(inventory)
    for step in steps:
        if fill.is_fill(step.params):
            yield from fill.validate_step(step, plan)
            continue
        jobs = build_schedule(step).jobs
        if jobs < len(step.nodes):
            yield (
                f"phase {step.phase}: at {get_rate(step.params):g} pods a second, a step of {step.hold_s:g} s "
                f"reaches only {jobs} of its {len(step.nodes)} nodes: use fewer nodes, or a longer `hold`"
            )


def describe_step(step: Step) -> Iterator[str]:
    if is_self_paced(step.params):
        yield from start_rate.describe_step(step)
        return
    if fill.is_fill(step.params):
        yield from fill.describe_step(step)
        return
    schedule = build_schedule(step)
    yield (
        f"pods: {get_rate(step.params):g} a second in all, {schedule.count_pods()} in {schedule.jobs} Jobs, "
        f"in at most {SLOT_SHARE:.0%} of a node's free slots"
    )


SCALE = LoadScale(
    param=PARAM,
    unit="pods/s",
    parse_amount=parse_rate,
    build_params=lambda rate: {PARAM: round(rate, 2)},
    measure_params=get_rate,
    format_amount=lambda rate: f"{rate:.3g} pods/s",
    minimum=MIN_RATE_PER_S,
    maximum=MAX_RATE_PER_S,
)
