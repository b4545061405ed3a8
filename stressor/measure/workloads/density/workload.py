"""The definition of the `density` workload."""

from stressor.engine.controller.traits import KindTraits, LoadOrigin
from stressor.measure.workloads.base.paced_pods import build_sleep_command
from stressor.measure.workloads.base.workload import Workload
from stressor.measure.workloads.density import analysis, spec

_FROM_TIMESTAMPS = "(scheduler|kubelet)_p50_s"
"""These decide only without a watch: a timestamp jumps by a whole second, which looks like a change."""

WORKLOAD = Workload(
    kind=spec.KIND,
    defaults=spec.DEFAULTS,
    validate_params=spec.validate_params,
    get_requirements=spec.get_requirements,
    build_command=build_sleep_command,
    parse_result=spec.parse_result,
    has_silent_pods=True,
    traits=KindTraits(origin=LoadOrigin.PODS),
    touches_storage=False,
    writes_to_etcd=False,
    needs_node_memory=True,
    scale=spec.SCALE,
    startup_allowance_s=spec.STARTUP_ALLOWANCE_S,
    evaluate=analysis.evaluate_density_phase,
    measures_pod_startup=True,
    deciding_measurements=("startup_mean_s", "apiserver_(read|write)_p50_s", _FROM_TIMESTAMPS),
    replaced_measurements={_FROM_TIMESTAMPS: "startup_mean_s"},
    merges_steps=True,
)
