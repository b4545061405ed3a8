"""The definition of the `pods_held` workload."""

from stressor.controller.traits import KindTraits, LoadOrigin
from stressor.workloads.base import fill_rules, paced_pods
from stressor.workloads.base.search_spec import SearchSpec
from stressor.workloads.base.workload import Workload
from stressor.workloads.pods_held import analysis, spec

WORKLOAD = Workload(
    kind=spec.KIND,
    defaults=spec.DEFAULTS,
    validate_params=spec.validate_params,
    get_requirements=spec.get_requirements,
    build_command=paced_pods.build_sleep_command,
    parse_result=paced_pods.parse_sleep_result,
    pacing=fill_rules.PACING,
    traits=KindTraits(origin=LoadOrigin.PODS, is_repeatable=True, schedule_pods=spec.build_schedule),
    touches_storage=False,
    writes_to_etcd=False,
    needs_node_memory=True,
    startup_allowance_s=paced_pods.STARTUP_ALLOWANCE_S,
    scale=spec.SCALE,
    search=SearchSpec(
        resource="Pods held",
        measurement="capacity_pods",
        start=None,
        ceiling=spec.SCALE.default_ceiling,
        is_only_ramp=True,
        build_limits=spec.build_limits,
        achieved_metric=fill_rules.READY_METRIC,
        complete_result=analysis.complete_result,
    ),
    validate_plan=spec.validate_plan,
    describe_step=spec.describe_step,
    evaluate=analysis.evaluate_pods_held_phase,
)
