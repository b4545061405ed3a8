"""The definition of the `pod_rate` workload."""

from dataclasses import replace

from stressor.engine.controller.traits import KindTraits, LoadOrigin
from stressor.measure.workloads.base import paced_pods, pod_fill
from stressor.measure.workloads.base.search_spec import SearchSpec
from stressor.measure.workloads.base.spec import Params
from stressor.measure.workloads.base.start_metrics import KUBELET_CPU_RATIO, START_TIME_RATIO
from stressor.measure.workloads.base.workload import Analysis, Pacing, Planning, Tracking, Workload
from stressor.measure.workloads.pod_rate import (
    analysis,
    fill,
    fill_timings,
    rules,
    soak_part,
    spec,
    start_rate,
    start_rate_analysis,
)


def _choose_rules(params: Params) -> paced_pods.PodPacing:
    if paced_pods.is_self_paced(params):
        return start_rate.PACING
    return fill_timings.PACING if fill.is_fill(params) else rules.PACING


WORKLOAD = Workload(
    kind=spec.KIND,
    defaults=spec.DEFAULTS,
    validate_params=spec.validate_params,
    get_requirements=spec.get_requirements,
    build_command=spec.build_command,
    parse_result=paced_pods.parse_sleep_result,
    traits=KindTraits(origin=LoadOrigin.PODS, schedule_pods=spec.build_schedule),
    touches_storage=False,
    # Every start writes a Job, a pod and their events, many times a second.
    writes_to_etcd=True,
    scale=spec.SCALE,
    search=SearchSpec(
        resource="Pod starts",
        metric_unit="pod_starts_per_s",
        start=None,
        ceiling=pod_fill.MAX_JOBS_PER_S,
        is_self_paced=True,
        scale=replace(spec.SCALE, maximum=pod_fill.MAX_JOBS_PER_S),
        fit_params=lambda params, nodes: {paced_pods.SELF_PACED_PARAM: True},
        achieved_metric=fill_timings.RATE_METRIC,
        fit_to_etcd_space=spec.fit_to_etcd_space,
        find_component=start_rate_analysis.find_component,
        find_details=start_rate_analysis.find_details,
    ),
    pacing=Pacing(
        choose_rules=_choose_rules,
        fill_scale=fill.SCALE,
        has_few_writes=fill.has_few_writes,
        reduce_writes=fill.reduce_writes,
    ),
    soak_part=soak_part.PART,
    planning=Planning(
        startup_allowance_s=paced_pods.STARTUP_ALLOWANCE_S,
        planned_params=(fill.MAX_PODS_PARAM, fill.LIMIT_PARAM, paced_pods.SELF_PACED_PARAM),
        validate_plan=spec.validate_plan,
        describe_step=spec.describe_step,
    ),
    analysis=Analysis(
        evaluate=analysis.evaluate_pod_rate_phase, judges_written_objective=fill.is_fill, plan_costs=fill.plan_costs
    ),
    tracking=Tracking(metrics=(*analysis.METRICS, START_TIME_RATIO, KUBELET_CPU_RATIO)),
)
