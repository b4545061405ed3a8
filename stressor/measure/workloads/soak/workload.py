"""The definition of the `soak` workload."""

from stressor.engine.controller.traits import KindTraits, LoadOrigin
from stressor.measure.workloads.base.workload import Analysis, Planning, Tracking, Workload
from stressor.measure.workloads.soak import analysis, parts, spec, stage_parts, stages, trends

WORKLOAD = Workload(
    kind=spec.KIND,
    defaults=spec.DEFAULTS,
    validate_params=spec.validate_params,
    get_requirements=spec.get_requirements,
    build_command=spec.build_command,
    parse_result=spec.parse_result,
    traits=KindTraits(origin=LoadOrigin.PODS, is_soak=True),
    touches_storage=False,
    writes_to_etcd=False,
    planning=Planning(
        needs_node_memory=True,
        needs_addresses=lambda phase: stages.get_highest_api_rate(phase) > 0,
        choose_addresses=stage_parts.choose_api_addresses,
        planned_params=stages.PLANNED_PARAMS,
        plan_parts=parts.plan_parts,
        validate_plan=parts.validate_parts,
        find_evidence_gaps=analysis.find_evidence_gaps,
    ),
    analysis=Analysis(
        evaluate=analysis.evaluate_soak_phase,
        evaluates_api_recovery=lambda phase: True,
        gains_from_time=True,
    ),
    tracking=Tracking(
        metrics=(trends.DRIFT, trends.LAST_MEDIAN, trends.LAST_TIME, *trends.RESIDENT_MEMORY.values()),
        tools=("fio", "iperf3", "stress-ng"),
    ),
)
