"""The definition of the `pod_rate` workload."""

from stressor.controller.traits import KindTraits, LoadOrigin
from stressor.stats.changepoint import WorseDirection
from stressor.workloads.base import paced_pods
from stressor.workloads.base.search_spec import SearchSpec
from stressor.workloads.base.workload import Workload
from stressor.workloads.pod_rate import analysis, fill, fill_timings, rules, spec

WORKLOAD = Workload(
    kind=spec.KIND,
    defaults=spec.DEFAULTS,
    validate_params=spec.validate_params,
    get_requirements=spec.get_requirements,
    build_command=spec.build_command,
    parse_result=paced_pods.parse_sleep_result,
    pacing=rules.PACING,
    fill_pacing=fill_timings.PACING,
    traits=KindTraits(origin=LoadOrigin.PODS, is_repeatable=True, schedule_pods=spec.build_schedule),
    touches_storage=False,
    # Every start writes a Job, a pod and their events, many times a second.
    writes_to_etcd=True,
    has_few_writes=fill.has_few_writes,
    reduce_writes=fill.reduce_writes,
    judges_written_objective=fill.is_fill,
    planned_params=(fill.MAX_PODS_PARAM, fill.LIMIT_PARAM),
    startup_allowance_s=paced_pods.STARTUP_ALLOWANCE_S,
    scale=spec.SCALE,
    fill_scale=fill.SCALE,
    search=SearchSpec(
        resource="Pod starts",
        measurement="capacity_pod_starts_per_s",
        start=spec.DEFAULT_RATE_PER_S,
        ceiling=spec.MAX_RATE_PER_S,
        is_only_ramp=True,
        build_limits=spec.build_limits,
        achieved_metric=spec.RATE_METRIC,
        is_rate=True,
        count_confirm_steps=spec.count_confirm_steps,
        find_component=analysis.find_late_stage,
        complete_result=analysis.complete_result,
    ),
    fit_to_etcd_space=spec.fit_to_etcd_space,
    validate_plan=spec.validate_plan,
    describe_step=spec.describe_step,
    evaluate=analysis.evaluate_pod_rate_phase,
    plan_costs=fill.plan_costs,
    deciding_measurements=(
        "fill_reached_ratio",
        "pod_starts_per_s",
        "startup_mean_s",
        "(kubelet|runtime)_cpu_per_start_s",
        "(kubelet|runtime)_memory_bytes",
    ),
    # A healthy kubelet's memory grows by 40 % over its first dozen fills.
    min_change_ratios={"pod_starts_per_s|startup_mean_s": 0.28, ".+_cpu_per_start_s|.+_memory_bytes": 0.5},
    speed_measurements=("kubelet_cpu_per_start_s", "runtime_cpu_per_start_s"),
    worse_directions={"memory_bytes": WorseDirection.HIGHER, "fill_reached_ratio": WorseDirection.LOWER},
)
