"""The definition of the `isolation` workload."""

from stressor.engine.controller.traits import KindTraits, LoadOrigin
from stressor.measure.workloads.base import fio
from stressor.measure.workloads.base.workload import Analysis, Planning, Tracking, Workload
from stressor.measure.workloads.isolation import analysis, spec

WORKLOAD = Workload(
    kind=spec.KIND,
    defaults=spec.DEFAULTS,
    validate_params=spec.validate_params,
    get_requirements=spec.get_requirements,
    build_command=spec.build_command,
    parse_result=fio.parse_result,
    traits=KindTraits(origin=LoadOrigin.PODS),
    touches_storage=True,
    writes_to_etcd=False,
    planning=Planning(measures_etcd_fsyncs=True, find_evidence_gaps=spec.find_evidence_gaps),
    analysis=Analysis(evaluate=analysis.evaluate_isolation_phase),
    tracking=Tracking(tools=("fio",)),
)
