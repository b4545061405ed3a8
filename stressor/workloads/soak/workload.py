"""The definition of the `soak` workload."""

from stressor.controller.traits import KindTraits, LoadOrigin
from stressor.stats.changepoint import WorseDirection
from stressor.workloads.base.workload import Workload
from stressor.workloads.soak import analysis, parts, planning, spec

WORKLOAD = Workload(
    kind=spec.KIND,
    tools=("fio", "iperf3", "stress-ng"),
    defaults=spec.DEFAULTS,
    validate_params=spec.validate_params,
    get_requirements=spec.get_requirements,
    build_command=spec.build_command,
    parse_result=spec.parse_result,
    traits=KindTraits(origin=LoadOrigin.PODS, is_soak=True),
    touches_storage=False,
    writes_to_etcd=False,
    needs_node_memory=True,
    plan_parts=parts.plan_parts,
    validate_plan=parts.validate_part_deadlines,
    find_evidence_gaps=planning.find_evidence_gaps,
    evaluate=analysis.evaluate_soak_phase,
    gains_from_time=True,
    param_advice={"soak-requests-failed": ("requests_per_s", 0.5), "soak-throughput-low": ("network_mbps", 0.5)},
    evaluates_api_recovery=lambda phase: True,
    worse_directions={"resident_bytes": WorseDirection.HIGHER},
    deciding_measurements=(r"last third: \w+_s", r"\w+_drift_ratio", "(etcd|apiserver)_resident_bytes"),
)
