"""The definition of the `api_distributed` workload."""

from stressor.engine.controller.traits import KindTraits, LoadOrigin
from stressor.measure.workloads.api_distributed import addresses, analysis, parse, planning, search, soak_part, spec
from stressor.measure.workloads.base.soak_part import Resource
from stressor.measure.workloads.base.workload import Analysis, Planning, Tracking, Workload

WORKLOAD = Workload(
    kind=spec.KIND,
    defaults=spec.DEFAULTS,
    validate_params=spec.validate_params,
    get_requirements=spec.get_requirements,
    build_command=spec.build_command,
    parse_result=parse.parse_result,
    add_up_pods=parse.add_up_pods,
    traits=KindTraits(origin=LoadOrigin.PODS),
    touches_storage=False,
    writes_to_etcd=False,  # With `writes`, its requirements say that it does.
    scale=spec.SCALE,
    search=search.SEARCH,
    soak_part=soak_part.PART,
    soak_resource=Resource.API,
    planning=Planning(
        startup_allowance_s=spec.STARTUP_ALLOWANCE_S,
        needs_addresses=planning.has_shared_servers,
        choose_addresses=addresses.choose_pod_addresses,
        planned_params=spec.ADDRESS_PARAMS,
        complete_params=planning.add_servers,
        validate_plan=planning.validate_plan,
        describe_step=planning.describe_step,
        describe_risks=planning.describe_risks,
        list_objects=planning.list_objects,
    ),
    analysis=Analysis(
        evaluate=analysis.evaluate_phase,
        gains_from_time=True,
    ),
    tracking=Tracking(metrics=analysis.METRICS, tools=("vegeta",)),
)
