"""The definition of the `cpu` workload."""

from stressor.engine.controller.traits import KindTraits, LoadOrigin
from stressor.measure.workloads.base import cpu_stress
from stressor.measure.workloads.base.probe_latency import PROBE_MEDIAN
from stressor.measure.workloads.base.readyz_figures import KNEE_CORES, READYZ_MEDIAN
from stressor.measure.workloads.base.soak_part import Resource
from stressor.measure.workloads.base.workload import Analysis, Planning, Tracking, Workload
from stressor.measure.workloads.cpu import analysis, leader_effect, placement, search

_METRICS = (
    PROBE_MEDIAN,
    READYZ_MEDIAN,
    KNEE_CORES,
    placement.AGAINST_SPREAD,
    placement.AGAINST_FOLLOWER,
    leader_effect.LEADER_LOAD_MEDIAN,
    leader_effect.FOLLOWER_LOAD_MEDIAN,
)

# No gate on CPU pressure, which alone says little: a throttled pod shows 58 % on a healthy node.
WORKLOAD = Workload(
    kind=cpu_stress.KIND,
    defaults=cpu_stress.DEFAULTS,
    validate_params=cpu_stress.validate_params,
    get_requirements=cpu_stress.get_requirements,
    build_command=cpu_stress.build_command,
    parse_result=cpu_stress.parse_busy_cores,
    traits=KindTraits(origin=LoadOrigin.PODS),
    touches_storage=False,
    writes_to_etcd=False,
    scale=cpu_stress.SCALE,
    search=search.SEARCH,
    soak_resource=Resource.CPU,
    planning=Planning(
        divide_load=cpu_stress.divide_workers,
        validate_plan=search.validate_plan,
        find_evidence_gaps=analysis.find_evidence_gaps,
        describe_risks=search.describe_risks,
    ),
    analysis=Analysis(
        evaluate=analysis.evaluate_cpu_phase,
        evaluates_api_recovery=analysis.is_ramp,
        needs_verb_latencies=True,
        gains_from_time=True,
    ),
    tracking=Tracking(metrics=_METRICS, tools=("stress-ng",)),
)
