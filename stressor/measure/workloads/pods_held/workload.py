"""The definition of the `pods_held` workload."""

from dataclasses import replace

from stressor.engine.controller.traits import KindTraits, LoadOrigin
from stressor.measure.workloads.base import fill_rules, paced_pods
from stressor.measure.workloads.base.search_spec import SearchSpec
from stressor.measure.workloads.base.soak_part import Resource
from stressor.measure.workloads.base.workload import Analysis, Pacing, Planning, Workload
from stressor.measure.workloads.pod_rate import fill, fill_timings, start_rate
from stressor.measure.workloads.pods_held import analysis, soak_part, spec

_TIMED_PACING = replace(
    fill_timings.PACING,
    build_metrics=lambda ledger, node: {
        **start_rate.build_metrics(ledger, node),
        **fill_rules.build_metrics(ledger, node),
    },
)

WORKLOAD = Workload(
    kind=spec.KIND,
    defaults=spec.DEFAULTS,
    validate_params=spec.validate_params,
    get_requirements=spec.get_requirements,
    build_command=paced_pods.build_sleep_command,
    parse_result=paced_pods.parse_sleep_result,
    traits=KindTraits(origin=LoadOrigin.PODS, schedule_pods=spec.build_schedule),
    touches_storage=False,
    writes_to_etcd=False,
    scale=spec.SCALE,
    search=SearchSpec(
        resource="Pods held",
        metric_unit="pods",
        start=None,
        ceiling="80%",
        fit_params=spec.name_limiting_resource,
        build_limits=spec.build_limits,
        achieved_metric=fill_rules.READY_METRIC,
        find_details=analysis.find_details,
    ),
    pacing=Pacing(choose_rules=lambda params: _TIMED_PACING if paced_pods.is_self_paced(params) else fill_rules.PACING),
    soak_part=soak_part.PART,
    soak_resource=Resource.PODS,
    planning=Planning(
        needs_node_memory=True,
        startup_allowance_s=paced_pods.STARTUP_ALLOWANCE_S,
        planned_params=(fill.LIMIT_PARAM,),
        validate_plan=spec.validate_plan,
        describe_step=spec.describe_step,
    ),
    analysis=Analysis(evaluate=analysis.evaluate_pods_held_phase),
)
