"""Validate planned API load, and describe it for `stressor plan`."""

from collections.abc import Iterator

from stressor.base.model.hosts import Inventory
from stressor.base.model.plans import Plan, Step
from stressor.engine.controller.parts import expand_parts
from stressor.engine.controller.rate_limit import GRANT_LIFETIME_S, count_step_requests, get_request_rate
from stressor.measure.workloads.api import spec
from stressor.safety.storage.isolation import check_bystanders_declared


def validate_api_plan(plan: Plan, inventory: Inventory) -> Iterator[str]:
    """Yield the reasons why the planned API load cannot run, without contacting the cluster."""
    steps = [step for step in expand_parts(plan.steps) if step.kind == spec.KIND]
    if steps:
        # Every create and delete is synced to a disk that another cluster's etcd may share.
        yield from check_bystanders_declared(inventory)
    for step in steps:
        label = f"step {step.index} ({step.phase}):"
        if step.warm_up_s:
            yield f"{label} API load does not support `warm_up`: remove it"
        if spec.measures_cpu(step.params) and sum(other.phase == step.phase for other in steps) > 1:
            yield f"phase {step.phase}: `{spec.MEASURE_CPU_PARAM}` needs one step: remove `steps` and `ramp`"
        if inventory.workers_only and len(step.nodes) != 1:
            yield f"{label} API load goes to the one API endpoint in workers-only mode: set `count: 1` in the placement"
        for node in () if inventory.workers_only else step.nodes:
            if inventory.get_host(node).apiserver_url is None:
                yield f"{label} {node} has no `apiserver_url`: set it, or place the load only on API servers"
        # Metrics are read from each server in turn before the load, and the last responses may be late.
        needed_s = step.hold_s + spec.REQUEST_TIMEOUT_S + spec.METRICS_TIMEOUT_S * (len(step.nodes) + 1)
        if step.deadline_s < needed_s:
            yield f"{label} `deadline` must be {needed_s:g} s or more, to allow time to read the API servers' metrics"


def describe_api_load(step: Step) -> Iterator[str]:
    rate, clients = get_request_rate(step.params), spec.get_client_count(step.params)
    yield (
        f"sends {rate} requests/s to each of these API servers, {count_step_requests(step)} in total: "
        f"{spec.describe_request_mix(step.params)}"
    )
    yield f"combined: {rate * len(step.nodes)} requests/s to the cluster"
    yield (
        "no pod: stressor sends the requests, subject to the controller's rate limit; requests not started "
        f"within {GRANT_LIFETIME_S:g} s are dropped, and none is retried"
    )
    yield f"limit: {clients} concurrent requests per server, {spec.REQUEST_TIMEOUT_S:g} s timeout each"
    yield (
        f"writes: at most {_count_config_maps(step)} ConfigMaps of {spec.OBJECT_BYTES} bytes at a time, in "
        "the run's namespace; they are deleted with it"
    )


def list_config_maps(step: Step) -> Iterator[str]:
    yield f"up to {_count_config_maps(step)} ConfigMaps in it, each created and deleted repeatedly"


def _count_config_maps(step: Step) -> int:
    return len(step.nodes) * spec.get_client_count(step.params)
