"""The definition of the `disk` workload."""

from stressor.engine.controller.traits import KindTraits, LoadOrigin
from stressor.measure.workloads.base.soak_part import Resource
from stressor.measure.workloads.base.workload import Analysis, Planning, Tracking, Workload
from stressor.measure.workloads.disk import analysis, fio, search, spec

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
    scale=search.SCALE,
    search=search.SEARCH,
    soak_resource=Resource.DISK,
    planning=Planning(validate_plan=search.validate_plan, find_evidence_gaps=analysis.find_evidence_gaps),
    analysis=Analysis(evaluate=analysis.evaluate_disk_phase),
    tracking=Tracking(metrics=analysis.METRICS, tools=("fio",), merges_steps=True),
)
