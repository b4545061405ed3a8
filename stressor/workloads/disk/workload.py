"""The definition of the `disk` workload."""

from stressor.workloads.base.workload import Workload
from stressor.workloads.disk import analysis, fio, planning, spec

WORKLOAD = Workload(
    kind=spec.KIND,
    tools=("fio",),
    defaults=spec.DEFAULTS,
    validate_params=spec.validate_params,
    get_requirements=spec.get_requirements,
    build_command=spec.build_command,
    parse_result=fio.parse_result,
    touches_storage=True,
    gates=spec.DISK_GATES,
    find_evidence_gaps=planning.find_evidence_gaps,
    evaluate=analysis.evaluate_disk_phase,
    merges_steps=True,
)
