"""What a plan says of load that is no pod: a program on a host, or requests of the run itself."""

from collections.abc import Iterable, Iterator

from stressor.core.api_load import CREDIT_S, asks_api_servers, rate_per_s, total
from stressor.core.write_capacity import LOADS, by_gateway, load_of
from stressor.model import Step
from stressor.report.lines import item
from stressor.workloads import api


def without_pod(step: Step) -> Iterator[str]:
    """The lines of one step."""
    for text in _requests(step) if asks_api_servers(step) else _on_host(step):
        yield from item(text)


def own_objects(steps: Iterable[Step]) -> Iterator[str]:
    """What such load creates in the run's namespace."""
    for step in filter(asks_api_servers, steps):
        yield f"up to {_objects(step)} ConfigMaps in it, each created and deleted over and over"


def _objects(step: Step) -> int:
    return len(step.nodes) * api.clients(step.params)


def _on_host(step: Step) -> Iterator[str]:
    if by_gateway(step.params):
        yield (
            f"no pod: this run writes to etcd's JSON gateway over SSH, {rate_per_s(step.params)} "
            f"times a second, {total(step)} times at most, {LOADS[load_of(step.params)].clients} "
            "at once, as far as its decider lets it"
        )
    else:
        yield f"no pod: on the host itself, as root, in stressor-RUN_{step.index}.scope"
    yield "I/O: writes keys below /stressor/RUN/ of the cluster's etcd, and removes them"
    if step.params.get("defrag"):
        yield "after the run: etcd is compacted, and each member defragmented; it pauses meanwhile"


def _requests(step: Step) -> Iterator[str]:
    rate, clients = rate_per_s(step.params), api.clients(step.params)
    yield (
        f"asks each of these API servers {rate} times a second, {total(step)} times in all: {api.shares(step.params)}"
    )
    yield f"together: {rate * len(step.nodes)} requests/s to the cluster"
    yield (
        "no pod: this run asks, as far as its decider lets it; what is not begun within "
        f"{CREDIT_S:g} s is not asked any more, and nothing is asked twice"
    )
    yield f"ceiling: {clients} requests at once to each server, {api.REQUEST_S:g} s for each"
    yield (
        f"writes: at most {_objects(step)} ConfigMaps of {api.OBJECT_BYTES} bytes at a time, in "
        "the run's namespace; they go with it"
    )
