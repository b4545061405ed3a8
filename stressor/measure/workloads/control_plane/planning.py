"""Validate planned etcd writes, and describe them for `stressor plan`."""

from collections.abc import Iterator

from stressor.base.model.hosts import Inventory
from stressor.base.model.plans import Plan, Step
from stressor.engine.controller.quorum import list_etcd_hosts
from stressor.engine.controller.rate_limit import (
    PERF_LOADS,
    count_step_requests,
    get_load_name,
    get_request_rate,
    is_gateway_client,
)
from stressor.measure.workloads.control_plane.spec import KIND, PERF_DURATION_S
from stressor.safety.storage.isolation import check_bystanders_declared

OVERHEAD_S = 90.0
"""The worst case for the queries before the writes (18 s) and the cleanup after them (70 s). A deadline during these
would stop the run as if the cluster were unhealthy."""


def list_etcd_write_steps(plan: Plan) -> tuple[Step, ...]:
    """Return the steps that write to etcd, with either client."""
    return tuple(step for step in plan.steps if step.kind == KIND)


def validate_etcd_write_plan(plan: Plan, inventory: Inventory) -> Iterator[str]:
    """Yield the reasons why the planned etcd writes cannot run, without contacting the cluster."""
    members = {host.name for host in list_etcd_hosts(inventory.hosts)}
    if list_etcd_write_steps(plan):
        # Every write is synced to a disk that another cluster's etcd may share.
        yield from check_bystanders_declared(inventory)
    for step in list_etcd_write_steps(plan):
        label = f"step {step.index} ({step.phase}):"
        if len(step.nodes) != 1:
            yield f"{label} etcd write load runs on one member: set `count: 1` in the placement"
        for node in step.nodes:
            if node not in members:
                yield f"{label} {node} is not an etcd member"
        if step.warm_up_s or step.hold_s != PERF_DURATION_S:
            remedy = f"set `hold: {PERF_DURATION_S:g}s` and no warm_up"
            yield f"{label} `check perf` writes for {PERF_DURATION_S:g} s: {remedy}"
        if step.deadline_s < PERF_DURATION_S + OVERHEAD_S:
            yield f"{label} `deadline` must be {PERF_DURATION_S + OVERHEAD_S:g} s or more, for etcd queries and cleanup"


def describe_etcd_writes(step: Step) -> Iterator[str]:
    if is_gateway_client(step.params):
        clients = PERF_LOADS[get_load_name(step.params)].clients
        yield (
            f"no pod: stressor writes to etcd's JSON gateway over SSH, {get_request_rate(step.params)} times per "
            f"second, at most {count_step_requests(step)} in total and {clients} at once, "
            "subject to the controller's rate limit"
        )
    else:
        yield f"no pod: runs on the host as root, in stressor-RUN_{step.index}.scope"
    yield "I/O: writes keys under /stressor/RUN/ in the cluster's etcd, and removes them"
    if step.params.get("defrag"):
        yield "after the run: etcd is compacted, and each member is defragmented, which pauses it"
