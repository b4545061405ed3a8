"""The definition of the `service_traffic` workload, which runs only as a part of a soak."""

from collections.abc import Iterator

from stressor.base.model.hosts import Inventory
from stressor.base.model.plans import Plan, Step, StepPart
from stressor.engine.controller.traits import KindTraits, LoadOrigin
from stressor.measure.workloads.base.soak_part import PartSpec
from stressor.measure.workloads.base.spec import find_param_errors, validate_bool
from stressor.measure.workloads.base.workload import Planning, Workload
from stressor.measure.workloads.service_traffic import analysis, spec

SERVICE_TRAFFIC = "service_traffic"


def _plan_traffic(step: Step, inventory: Inventory) -> StepPart | None:
    if step.params.get(SERVICE_TRAFFIC) is not True:
        return None
    return StepPart(spec.KIND, step.nodes, {}, max(step.warm_up_s + step.hold_s, spec.MIN_DURATION_S))


def _describe_traffic(part: StepPart) -> str:
    return f"{spec.LOOKUPS_PER_S} DNS lookups/s on each node, calls to a Service, and large packets between the nodes"


def _refuse_own_phase(plan: Plan, inventory: Inventory) -> Iterator[str]:
    for step in plan.steps:
        if step.kind == spec.KIND:
            yield f"phase {step.phase}: `{spec.KIND}` is a part of a soak: use a soak with `{SERVICE_TRAFFIC}: true`"


WORKLOAD = Workload(
    kind=spec.KIND,
    defaults={},
    validate_params=lambda params: tuple(find_param_errors(params, {}).values()),
    get_requirements=spec.get_requirements,
    build_command=spec.build_command,
    parse_result=spec.parse_result,
    traits=KindTraits(origin=LoadOrigin.PODS),
    touches_storage=False,
    writes_to_etcd=False,
    soak_part=PartSpec(
        title="Service traffic",
        checks={SERVICE_TRAFFIC: validate_bool},
        describe=_describe_traffic,
        plan=_plan_traffic,
        describe_shortfall=analysis.describe_shortfall,
        measure_need=analysis.measure_need,
        evaluate=analysis.evaluate_traffic,
    ),
    planning=Planning(validate_plan=_refuse_own_phase, list_objects=lambda step: ("1 Service",)),
)
