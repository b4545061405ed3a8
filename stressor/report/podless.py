from collections.abc import Iterable, Iterator

from stressor.common.text import format_item
from stressor.controller.rate_limit import (
    GRANT_LIFETIME_S,
    PERF_LOADS,
    count_step_requests,
    get_load_name,
    get_request_rate,
    is_apiserver_load,
    is_gateway_client,
)
from stressor.model import Step
from stressor.workloads.api import spec as api_spec


def render_podless_step(step: Step) -> Iterator[str]:
    """Render a step that has no pod: a program on a host, or requests sent by stressor itself."""
    for text in _describe_api_load(step) if is_apiserver_load(step) else _describe_etcd_load(step):
        yield from format_item(text)


def list_podless_objects(steps: Iterable[Step]) -> Iterator[str]:
    """List the objects that API load creates in the run's namespace."""
    for step in filter(is_apiserver_load, steps):
        yield f"up to {_count_config_maps(step)} ConfigMaps in it, each created and deleted repeatedly"


def _count_config_maps(step: Step) -> int:
    return len(step.nodes) * api_spec.get_client_count(step.params)


def _describe_etcd_load(step: Step) -> Iterator[str]:
    if is_gateway_client(step.params):
        yield (
            f"no pod: stressor writes to etcd's JSON gateway over SSH, {get_request_rate(step.params)} times per "
            f"second, at most {count_step_requests(step)} in total and {PERF_LOADS[get_load_name(step.params)].clients} at once, "
            "subject to the controller's rate limit"
        )
    else:
        yield f"no pod: runs on the host as root, in stressor-RUN_{step.index}.scope"
    yield "I/O: writes keys under /stressor/RUN/ in the cluster's etcd, and removes them"
    if step.params.get("defrag"):
        yield "after the run: etcd is compacted, and each member is defragmented, which pauses it"


def _describe_api_load(step: Step) -> Iterator[str]:
    rate, clients = get_request_rate(step.params), api_spec.get_client_count(step.params)
    yield (
        f"sends {rate} requests/s to each of these API servers, {count_step_requests(step)} in total: "
        f"{api_spec.describe_request_mix(step.params)}"
    )
    yield f"combined: {rate * len(step.nodes)} requests/s to the cluster"
    yield (
        "no pod: stressor sends the requests, subject to the controller's rate limit; requests not started "
        f"within {GRANT_LIFETIME_S:g} s are dropped, and none is retried"
    )
    yield f"limit: {clients} concurrent requests per server, {api_spec.REQUEST_TIMEOUT_S:g} s timeout each"
    yield (
        f"writes: at most {_count_config_maps(step)} ConfigMaps of {api_spec.OBJECT_BYTES} bytes at a time, in "
        "the run's namespace; they are deleted with it"
    )
