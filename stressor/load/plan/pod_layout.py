"""Place the pods of a need on the workers, as the computed fit does. Each pod is then pinned to its node.

The scheduler still decides whether a pod fits there. Left to choose, it could leave gaps that no placement needs.
"""

import math
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, replace

from stressor.access.kube.capacity import FreeResources
from stressor.access.kube.job import LoadRequirements
from stressor.access.kube.packing import Group, Size, count_slots, place_pods, sum_requests
from stressor.base.common.need import DEFAULT_PODS_PER_WORKER, MAX_LOADED_WORKERS, RequiredPods
from stressor.base.model.plans import ParamValue, Phase
from stressor.load.plan.obstacles import Obstacle
from stressor.measure.soak.stages import MAX_TOTAL_PODS
from stressor.measure.workloads.base import need_params
from stressor.measure.workloads.base.need_params import FewerPods
from stressor.measure.workloads.base.paced_pods import IDLE_POD, SLOT_SHARE
from stressor.measure.workloads.base.soak_part import API_PER_S, CHURN_PER_S, GENERATOR_POD_PER_S

_CHURN_POD_S = 15.0
"""A pod of the churn keeps its slot while it starts, runs and ends, for up to 5 s each."""
_IDLE_SIZE: Size = (math.ceil(1000 * IDLE_POD.cpu_request_cores), IDLE_POD.memory_request_bytes, 1)

type _Layout = dict[str, list[Group]]


@dataclass(frozen=True, slots=True)
class Worker:
    """A node that takes ordinary pods. `name` is the inventory's, if it has the node. `size` is cores and bytes."""

    name: str
    size: tuple[float, float]
    free: FreeResources

    @property
    def room(self) -> Size:
        """What is unknown is not free (I11)."""
        free = self.free
        slots = (free.pods or 0) if free.addresses is None else min(free.pods or 0, free.addresses)
        return max(0, round(1000 * (free.cpu_cores or 0))), max(0, round(free.memory_bytes or 0)), max(0, slots)


def add_pod_layout(phase: Phase, workers: Sequence[Worker]) -> Phase:
    """Return the hold with the pods of each of its nodes. `workers` are all of the cluster's."""
    required = need_params.read_required_pods(phase.params)
    other_pods = _count_other_pods(phase)
    room = {worker.name: worker.room for worker in workers}
    params: dict[str, ParamValue] = {need_params.CLUSTER_WORKERS: len(workers)}
    if phase.params.get(need_params.SURVIVES_LOSS) and workers:
        lost = max(workers, key=lambda worker: (worker.size, worker.room)).name
        params[need_params.LOST_WORKER] = lost
        room[lost] = (0, 0, 0)
    if required:
        needed = need_params.count_pods(required)
        groups = [((pods.cpu_millicores, pods.memory_bytes, 1), pods.count) for pods in required]
        layout, placed = _place_required_pods(groups, room, phase.nodes, other_pods)
    else:
        # The scheduler fills a node's slots without regard to its addresses, so too few of those must fail the hold.
        slots = {worker.name: (*worker.room[:2], max(0, worker.free.pods or 0)) for worker in workers}
        layout = _place_default_pods(_reserve_slots(slots, phase.nodes, other_pods), phase.nodes)
        needed = placed = _count_pods(layout)
    held = _choose_sample(layout, phase.nodes)
    params[need_params.NEEDED_PODS] = needed
    if _count_pods(layout) < needed == placed:
        params[need_params.FEWER_PODS] = FewerPods.NO_SLOTS.value
    elif _count_pods(held) < needed == _count_pods(layout):
        is_sample = bool(held) and (needed > MAX_TOTAL_PODS or len(phase.nodes) >= MAX_LOADED_WORKERS)
        params[need_params.FEWER_PODS] = (FewerPods.SAMPLE if is_sample else FewerPods.ELSEWHERE).value
    params[need_params.NO_REQUESTS] = not _has_room(held, workers, phase.nodes, other_pods)
    pods = {node: tuple(RequiredPods(count, *size[:2]) for size, count in groups) for node, groups in held.items()}
    params[need_params.POD_LAYOUT] = need_params.format_layout(pods)
    return replace(phase, params={**phase.params, **params})


def list_full_workers(phase: Phase, workers: Sequence[Worker]) -> Iterator[Obstacle]:
    """On such a worker, the other loads would wait for a slot until the run gives up."""
    other_pods = _count_other_pods(phase)
    for worker in workers:
        if worker.name in phase.nodes and worker.free.pods is not None and worker.room[2] < other_pods:
            reason = f"{worker.name} has {worker.room[2]} free pod slots, and the hold needs {other_pods}"
            others = ", ".join(node for node in phase.nodes if node != worker.name) or "NAME"
            setting = f"{phase.name}.placement={{nodes: [{others}]}}"
            yield Obstacle(f"{reason}: free some", settings=(setting,), refusal_code="pods-do-not-fit")


def _count_other_pods(phase: Phase) -> int:
    """Count the pods of the other loads on the busiest node: CPU and memory, traffic, the API generator and churn."""
    generators = math.ceil(float(phase.params.get(API_PER_S, 0)) / GENERATOR_POD_PER_S)
    churn = math.ceil(_CHURN_POD_S * float(phase.params[CHURN_PER_S]) / len(phase.nodes))
    return 2 + generators + ("network_mbps" in phase.params) + math.ceil(churn / SLOT_SHARE)


def _reserve_slots(room: Mapping[str, Size], nodes: Sequence[str], slots: int) -> dict[str, Size]:
    return {name: (*free[:2], max(0, free[2] - slots)) if name in nodes else free for name, free in room.items()}


def _place_required_pods(
    groups: Sequence[Group], room: Mapping[str, Size], nodes: Sequence[str], other_pods: int
) -> tuple[_Layout, int]:
    """Return the layout, and how many pods would be placed if stressor's other pods needed no slots."""
    needed, reserved = sum_requests(groups)[2], _reserve_slots(room, nodes, other_pods)
    if needed <= MAX_TOTAL_PODS:
        # Where the loaded nodes have room for all, no pod need be left to the computed fit.
        layout = _place_on(groups, {name: free for name, free in reserved.items() if name in nodes})
        if _count_pods(layout) == needed:
            return layout, needed
    return _place_on(groups, reserved), _count_pods(_place_on(groups, room))


def _place_on(groups: Sequence[Group], room: Mapping[str, Size]) -> _Layout:
    placement = place_pods(groups, list(room.values()))
    return {name: placed for name, placed in zip(room, placement, strict=True) if placed}


def _place_default_pods(room: Mapping[str, Size], nodes: Sequence[str]) -> _Layout:
    layout = {}
    for name in nodes:
        if count := min(DEFAULT_PODS_PER_WORKER, count_slots(room.get(name, (0, 0, 0)), _IDLE_SIZE)):
            layout[name] = [(_IDLE_SIZE, count)]
    return layout


def _choose_sample(layout: _Layout, nodes: Sequence[str]) -> _Layout:
    """Keep whole nodes, so that their density stays. The fullest come first, and one is kept however full it is."""
    held: _Layout = {}
    for name in sorted((name for name in nodes if name in layout), key=lambda name: -sum_requests(layout[name])[2]):
        if not held or _count_pods(held) + sum_requests(layout[name])[2] <= MAX_TOTAL_PODS:
            held[name] = layout[name]
    return {name: held[name] for name in nodes if name in held}


def _count_pods(layout: _Layout) -> int:
    return sum(sum_requests(groups)[2] for groups in layout.values())


def _has_room(held: _Layout, workers: Sequence[Worker], nodes: Sequence[str], other_pods: int) -> bool:
    usual = LoadRequirements()
    others: Group = ((math.ceil(1000 * usual.cpu_request_cores), usual.memory_request_bytes, 1), other_pods)
    for worker in workers:
        cpu, memory, _ = sum_requests((*held.get(worker.name, ()), others))
        if worker.name in nodes and (cpu > worker.room[0] or memory > worker.room[1]):
            return False
    return True
