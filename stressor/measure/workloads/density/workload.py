"""The definition of the `density` workload."""

from stressor.engine.controller.traits import KindTraits, LoadOrigin
from stressor.measure.workloads.base.paced_pods import build_sleep_command
from stressor.measure.workloads.base.readiness import READ_MEDIAN, WRITE_MEDIAN
from stressor.measure.workloads.base.soak_part import Resource
from stressor.measure.workloads.base.start_metrics import START_TIME
from stressor.measure.workloads.base.workload import Analysis, Planning, Tracking, Workload
from stressor.measure.workloads.density import analysis, burst, soak_part, spec

WORKLOAD = Workload(
    kind=spec.KIND,
    defaults=spec.DEFAULTS,
    validate_params=spec.validate_params,
    get_requirements=spec.get_requirements,
    build_command=build_sleep_command,
    parse_result=spec.parse_result,
    has_silent_pods=True,
    traits=KindTraits(origin=LoadOrigin.PODS),
    touches_storage=False,
    writes_to_etcd=False,
    scale=spec.SCALE,
    soak_part=soak_part.PART,
    soak_resource=Resource.PODS,
    planning=Planning(needs_node_memory=True, startup_allowance_s=spec.STARTUP_ALLOWANCE_S),
    analysis=Analysis(evaluate=analysis.evaluate_density_phase, measures_pod_startup=True),
    tracking=Tracking(
        metrics=(START_TIME, READ_MEDIAN, WRITE_MEDIAN, *burst.STAGE_QUANTILES.values()), merges_steps=True
    ),
)
