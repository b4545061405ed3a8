"""The definition of the `api` workload."""

from stressor.engine.controller.traits import KindTraits, LoadOrigin
from stressor.measure.workloads.api import analysis, costs, planning, search, soak_part, spec, step_stats
from stressor.measure.workloads.base.probe_latency import PROBE_MEDIAN
from stressor.measure.workloads.base.soak_part import Resource
from stressor.measure.workloads.base.workload import Analysis, Planning, Tracking, Workload

_METRICS = (
    PROBE_MEDIAN,
    analysis.KNEE_RATE,
    step_stats.REQUESTS_MADE,
    *step_stats.CLIENT_MEDIANS.values(),
    *costs.METRICS,
)

# It needs no storage isolation: writes go through etcd, and no faster than it accepts them.
WORKLOAD = Workload(
    kind=spec.KIND,
    defaults=spec.DEFAULTS,
    validate_params=spec.validate_params,
    get_requirements=spec.get_requirements,
    build_command=spec.build_command,
    parse_result=spec.parse_result,
    traits=KindTraits(origin=LoadOrigin.API_REQUESTS),
    touches_storage=False,
    writes_to_etcd=True,
    scale=spec.SCALE,
    search=search.SEARCH,
    soak_part=soak_part.PART,
    soak_resource=Resource.API,
    planning=Planning(
        validate_plan=planning.validate_api_plan,
        describe_step=planning.describe_api_load,
        list_objects=planning.list_config_maps,
    ),
    analysis=Analysis(
        evaluate=costs.evaluate_phase,
        judges_written_objective=spec.measures_cpu,
        plan_costs=spec.plan_costs,
        needs_verb_latencies=True,
        gains_from_time=True,
    ),
    tracking=Tracking(metrics=_METRICS),
)
