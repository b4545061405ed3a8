"""The definition of the `memory` workload."""

from stressor.engine.controller.traits import KindTraits, LoadOrigin
from stressor.measure.workloads.base.workload import Analysis, Planning, Tracking, Workload
from stressor.measure.workloads.memory import analysis, search, spec

# No gate on memory pressure: many kernels have PSI off, and a stopping gate would refuse their nodes. The safety gates
# warn of memory stalls, and guards kill on them where PSI is on.
WORKLOAD = Workload(
    kind=spec.KIND,
    defaults=spec.DEFAULTS,
    validate_params=spec.validate_params,
    get_requirements=spec.get_requirements,
    build_command=spec.build_command,
    parse_result=spec.parse_result,
    traits=KindTraits(origin=LoadOrigin.PODS),
    touches_storage=False,
    writes_to_etcd=False,
    scale=spec.SCALE,
    search=search.SEARCH,
    planning=Planning(needs_node_memory=True, find_evidence_gaps=analysis.find_evidence_gaps),
    analysis=Analysis(
        evaluate=analysis.evaluate_memory_phase, evaluates_api_recovery=analysis.is_latency_judged, gains_from_time=True
    ),
    tracking=Tracking(metrics=analysis.METRICS, tools=("stress-ng",)),
)
