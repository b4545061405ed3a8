"""The definition of the `soak` workload."""

from dataclasses import replace

from stressor.engine.controller.traits import KindTraits, LoadOrigin
from stressor.measure.soak import analysis, disk_spec, parts, spec, stages, trends
from stressor.measure.workloads.base import need_params
from stressor.measure.workloads.base.drift import DRIFT, LAST_MEDIAN, LAST_TIME
from stressor.measure.workloads.base.soak_part import API_PER_S
from stressor.measure.workloads.base.workload import Analysis, Planning, Tracking, Workload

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
        needs_addresses=parts.needs_addresses,
        choose_addresses=parts.choose_addresses,
        planned_params=(*stages.PLANNED_PARAMS, *parts.PLANNED_PARAMS, *need_params.PARAMS, API_PER_S),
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
        metrics=(DRIFT, LAST_MEDIAN, LAST_TIME, *trends.RESIDENT_MEMORY.values()),
        tools=("fio", "iperf3", "stress-ng"),
    ),
)
DISK_WORKLOAD = replace(
    WORKLOAD,
    kind=disk_spec.KIND,
    defaults=disk_spec.DEFAULTS,
    validate_params=disk_spec.validate_params,
    get_requirements=disk_spec.get_requirements,
    build_command=disk_spec.build_command,
    parse_result=disk_spec.parse_result,
    touches_storage=True,
)
