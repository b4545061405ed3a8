"""The definition of the `soak_disk` workload, which is evaluated as a soak."""

from dataclasses import replace

from stressor.measure.workloads.soak import workload as soak
from stressor.measure.workloads.soak_disk import spec

WORKLOAD = replace(
    soak.WORKLOAD,
    kind=spec.KIND,
    defaults=spec.DEFAULTS,
    validate_params=spec.validate_params,
    get_requirements=spec.get_requirements,
    build_command=spec.build_command,
    parse_result=spec.parse_result,
    touches_storage=True,
)
