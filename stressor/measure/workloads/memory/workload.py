"""The definition of the `memory` workload."""

from stressor.engine.controller.traits import KindTraits, LoadOrigin
from stressor.measure.workloads.base import memory_stress
from stressor.measure.workloads.base.soak_part import Resource
from stressor.measure.workloads.base.workload import Analysis, Planning, Tracking, Workload
from stressor.measure.workloads.memory import analysis, search

# No gate on memory pressure: many kernels have PSI off, and a stopping gate would refuse their nodes. The safety gates
# warn of memory stalls, and guards kill on them where PSI is on.
WORKLOAD = Workload(
    kind=memory_stress.KIND,
    defaults=memory_stress.DEFAULTS,
    validate_params=memory_stress.validate_params,
    get_requirements=memory_stress.get_requirements,
    build_command=memory_stress.build_command,
    parse_result=memory_stress.parse_result,
    traits=KindTraits(origin=LoadOrigin.PODS),
    touches_storage=False,
    writes_to_etcd=False,
    scale=memory_stress.SCALE,
    search=search.SEARCH,
    soak_resource=Resource.MEMORY,
    planning=Planning(needs_node_memory=True, find_evidence_gaps=analysis.find_evidence_gaps),
    analysis=Analysis(
        evaluate=analysis.evaluate_memory_phase, evaluates_api_recovery=analysis.is_latency_judged, gains_from_time=True
    ),
    tracking=Tracking(metrics=analysis.METRICS, tools=("stress-ng",)),
)
