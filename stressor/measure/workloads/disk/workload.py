"""The definition of the `disk` workload."""

from stressor.engine.controller.traits import KindTraits, LoadOrigin
from stressor.measure.workloads.base import disk_job, fio
from stressor.measure.workloads.base.soak_part import Resource
from stressor.measure.workloads.base.workload import Analysis, Planning, Tracking, Workload
from stressor.measure.workloads.disk import analysis, search

WORKLOAD = Workload(
    kind=disk_job.KIND,
    defaults=disk_job.DEFAULTS,
    validate_params=disk_job.validate_params,
    get_requirements=disk_job.get_requirements,
    build_command=disk_job.build_command,
    parse_result=fio.parse_result,
    traits=KindTraits(origin=LoadOrigin.PODS),
    touches_storage=True,
    writes_to_etcd=False,
    scale=search.SCALE,
    search=search.SEARCH,
    soak_resource=Resource.DISK,
    planning=Planning(validate_plan=search.validate_plan, find_evidence_gaps=analysis.find_evidence_gaps),
    analysis=Analysis(evaluate=analysis.evaluate_disk_phase, judges_written_objective=analysis.is_paced_sync),
    tracking=Tracking(metrics=analysis.METRICS, tools=("fio",), merges_steps=True),
)
