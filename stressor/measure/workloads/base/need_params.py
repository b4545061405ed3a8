"""The parameters with which planning tells the hold of a need what was asked for, and what it could make of that.

A step's parameters are single values, so lists are JSON. They are read from journals too, and a damaged one is empty.
"""

import json
from collections.abc import Iterable, Mapping
from dataclasses import astuple, replace
from enum import StrEnum
from functools import lru_cache

from stressor.access.kube.job import LoadRequirements
from stressor.base.common.need import RequiredPods
from stressor.base.model.plans import Step
from stressor.measure.workloads.base.spec import Params

MIN_BURST_PODS, MAX_BURST_PODS = 2, 500
MAX_RATE_MBPS = 100_000
"""What the phases after the hold can generate: the pods of a burst on one worker, and the rate between two."""

NEEDED_API, NEEDED_STARTS = "needed_api_per_s", "needed_starts_per_s"
NEEDED_CPU, NEEDED_MEMORY = "needed_cpu", "needed_memory"
"""As the requirements give them."""
NEEDED_CORES, NEEDED_BYTES = "needed_cores", "needed_bytes"
"""The same as amounts on the smallest node, once the nodes' sizes are known."""
NODE_LEVELS = "node_levels"
"""The parameters of CPU and memory for each node on which a share is more than on the smallest."""
REQUIRED_PODS, SURVIVES_LOSS = "required_pods", "survives_loss"

POD_LAYOUT = "pod_layout"
"""The pods that each node holds."""
NEEDED_PODS, LOST_WORKER, CLUSTER_WORKERS = "needed_pods", "lost_worker", "cluster_workers"
FEWER_PODS = "fewer_pods"
NO_REQUESTS = "no_requests"
"""The required pods leave no room, so stressor's other pods request nothing."""

PARAMS = (
    NEEDED_API,
    NEEDED_STARTS,
    NEEDED_CPU,
    NEEDED_MEMORY,
    NEEDED_CORES,
    NEEDED_BYTES,
    NODE_LEVELS,
    REQUIRED_PODS,
    SURVIVES_LOSS,
    POD_LAYOUT,
    NEEDED_PODS,
    LOST_WORKER,
    CLUSTER_WORKERS,
    FEWER_PODS,
    NO_REQUESTS,
)


class FewerPods(StrEnum):
    """Why the layout has fewer pods than are needed and fit."""

    SAMPLE = "sample"
    NO_SLOTS = "no_slots"
    """stressor's other pods need those slots."""
    ELSEWHERE = "elsewhere"
    """The rest fits only on workers without load."""


type PodLayout = Mapping[str, tuple[RequiredPods, ...]]


def format_pods(pods: Iterable[RequiredPods]) -> str:
    return json.dumps([astuple(group) for group in pods], separators=(",", ":"))


def format_layout(layout: PodLayout) -> str:
    groups_by_node = {node: [astuple(group) for group in pods] for node, pods in layout.items()}
    return json.dumps(groups_by_node, separators=(",", ":"))


def read_required_pods(params: Mapping[str, object]) -> tuple[RequiredPods, ...]:
    try:
        return _decode_pods(json.loads(str(params.get(REQUIRED_PODS, "[]"))))
    except ValueError, TypeError:
        return ()


def read_layout(params: Mapping[str, object]) -> PodLayout:
    return _parse_layout(str(params.get(POD_LAYOUT, "{}")))


@lru_cache(maxsize=8)
def _parse_layout(text: str) -> PodLayout:
    """The controller asks at every tick of a fill."""
    try:
        return frozendict({node: _decode_pods(groups) for node, groups in dict(json.loads(text)).items()})
    except ValueError, TypeError:
        return frozendict()


def _decode_pods(groups: Iterable[Iterable[int]]) -> tuple[RequiredPods, ...]:
    return tuple(RequiredPods(*map(int, group)) for group in groups)


def get_node_params(params: Params, node: str) -> Params:
    return {**params, **_parse_node_levels(str(params[NODE_LEVELS])).get(node, {})} if NODE_LEVELS in params else params


@lru_cache(maxsize=8)
def _parse_node_levels(text: str) -> Mapping[str, Params]:
    try:
        return frozendict({node: frozendict(levels) for node, levels in dict(json.loads(text)).items()})
    except ValueError, TypeError:
        return frozendict()


def split_by_node(step: Step) -> tuple[Step, ...]:
    """Return a step for each node if their levels differ, and else the step itself."""
    if NODE_LEVELS not in step.params:
        return (step,)
    return tuple(replace(step, nodes=(node,), params=get_node_params(step.params, node)) for node in step.nodes)


def count_pods(pods: Iterable[RequiredPods]) -> int:
    return sum(group.count for group in pods)


def apply_no_requests(needs: LoadRequirements, params: Mapping[str, object]) -> LoadRequirements:
    return replace(needs, cpu_request_cores=0.0, memory_request_bytes=0) if params.get(NO_REQUESTS) else needs
