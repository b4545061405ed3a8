"""The definition of the `disk` workload."""

from stressor.engine.controller.traits import KindTraits, LoadOrigin
from stressor.measure.workloads.base.workload import Workload
from stressor.measure.workloads.disk import analysis, fio, planning, search, spec

WORKLOAD = Workload(
    kind=spec.KIND,
    tools=("fio",),
    defaults=spec.DEFAULTS,
    validate_params=spec.validate_params,
    get_requirements=spec.get_requirements,
    build_command=spec.build_command,
    parse_result=fio.parse_result,
    traits=KindTraits(origin=LoadOrigin.PODS),
    touches_storage=True,
    writes_to_etcd=False,
    gates=spec.DISK_GATES,
    scale=search.SCALE,
    search=search.SEARCH,
    validate_plan=search.validate_plan,
    find_evidence_gaps=planning.find_evidence_gaps,
    evaluate=analysis.evaluate_disk_phase,
    merges_steps=True,
    deciding_measurements=(".+_(iops|p50_s|p99_s)", "fsyncs_per_s"),
)
