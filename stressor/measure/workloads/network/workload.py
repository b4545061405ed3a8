"""The definition of the `network` workload."""

from stressor.engine.controller.traits import KindTraits, LoadOrigin
from stressor.measure.workloads.base.soak_part import Resource
from stressor.measure.workloads.base.workload import Analysis, Planning, Tracking, Workload
from stressor.measure.workloads.network import analysis, capacity, host_port, soak_part, spec

WORKLOAD = Workload(
    kind=spec.KIND,
    defaults=spec.DEFAULTS,
    validate_params=spec.validate_params,
    get_requirements=spec.get_requirements,
    build_command=spec.build_command,
    parse_result=spec.parse_result,
    traits=KindTraits(
        origin=LoadOrigin.PODS,
        repeats_only_after_stall=True,
        is_client_server=True,
        is_missing_reference=host_port.is_missing_reference,
    ),
    touches_storage=False,
    writes_to_etcd=False,
    soak_part=soak_part.PART,
    soak_resource=Resource.NETWORK,
    planning=Planning(find_evidence_gaps=analysis.find_evidence_gaps),
    analysis=Analysis(
        evaluate=capacity.evaluate_phase,
        judges_written_objective=lambda params: True,
        has_bottleneck_only_on_failure=True,
    ),
    tracking=Tracking(metrics=analysis.METRICS, tools=("iperf3",)),
)
