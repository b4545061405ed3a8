"""The definition of the `api` workload."""

from stressor.base.stats.changepoint import WorseDirection
from stressor.engine.controller.traits import KindTraits, LoadOrigin
from stressor.measure.workloads.api import cpu_cost, planning, search, spec
from stressor.measure.workloads.base.workload import Workload

_PROBE_MEDIAN = r"(at .+|first level): probe_\w+_p50_s"
_CLIENT_MEDIANS = "client_(create|list)_p50_s"
"""These decide only without the probe, whose requests are the same every night."""

# It needs no storage isolation: writes go through etcd, and no faster than it accepts them.
WORKLOAD = Workload(
    kind=spec.KIND,
    defaults=spec.DEFAULTS,
    validate_params=spec.validate_params,
    get_requirements=spec.get_requirements,
    build_command=spec.build_command,
    parse_result=spec.parse_result,
    traits=KindTraits(origin=LoadOrigin.API_REQUESTS),
    touches_storage=False,
    writes_to_etcd=True,
    scale=spec.SCALE,
    search=search.SEARCH,
    validate_plan=planning.validate_api_plan,
    describe_step=planning.describe_api_load,
    list_objects=planning.list_config_maps,
    judges_written_objective=spec.measures_cpu,
    evaluate=cpu_cost.evaluate_phase,
    plan_costs=spec.plan_costs,
    gains_from_time=True,
    param_advice={"api-load-generator-limit": ("clients", 1.5)},
    needs_verb_latencies=True,
    worse_directions={"requests_made_count": WorseDirection.LOWER, "_bytes": WorseDirection.HIGHER},
    deciding_measurements=(
        _PROBE_MEDIAN,
        _CLIENT_MEDIANS,
        "knee_per_s",
        "(.+: )?(apiserver|etcd)_cpu_per_request_s",
        "(apiserver|etcd)_allocated_per_request_bytes",
    ),
    replaced_measurements={_CLIENT_MEDIANS: _PROBE_MEDIAN},
)
