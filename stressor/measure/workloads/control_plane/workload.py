"""The definition of the `control_plane` workload."""

from stressor.engine.controller.traits import KindTraits, LoadOrigin
from stressor.measure.workloads.base.workload import Analysis, Planning, Tracking, Workload
from stressor.measure.workloads.control_plane import analysis, planning, spec

# It needs no storage isolation: writes go through etcd, and no faster than it accepts them. Bystander etcds have the
# same gates.
WORKLOAD = Workload(
    kind=spec.KIND,
    defaults=spec.DEFAULTS,
    validate_params=spec.validate_params,
    get_requirements=spec.get_requirements,
    build_command=spec.build_command,
    parse_result=spec.parse_result,
    traits=KindTraits(origin=LoadOrigin.ETCD_CLIENT),
    touches_storage=False,
    writes_to_etcd=True,
    planning=Planning(validate_plan=planning.validate_etcd_write_plan, describe_step=planning.describe_etcd_writes),
    analysis=Analysis(evaluate=analysis.evaluate_control_plane_phase),
    tracking=Tracking(metrics=analysis.METRICS),
)
