"""Compute whether all required pods fit together on the workers, also after the loss of any one of them.

Packing is a hard problem, and some inputs are unknown. So a placement under the worst assumptions proves that the pods
fit, a bound under the best assumptions proves that they do not, and anything between is not measured.
"""

from bisect import bisect_left
from collections import Counter
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field
from typing import NamedTuple

from stressor.access.kube.packing import Group, Size, count_slots, has_placement, pack_pods, sum_requests
from stressor.base.common.codes import Code
from stressor.base.common.results import PhaseResult
from stressor.base.common.search_results import SearchLimit
from stressor.base.common.text import format_count
from stressor.base.common.units import format_amount, format_number
from stressor.measure.report.model import ClusterFacts, ClusterNodeFacts, PodRequirement
from stressor.measure.report.results.assessment.model import Answer, Status
from stressor.measure.workloads.base.fill_rules import READY_METRIC
from stressor.measure.workloads.base.paced_pods import ADDRESSES_EXHAUSTED, ALLOCATABLE_COMPONENT

_UNLIMITED = 1 << 62
_MAX_EXACT_WORK = 150_000
"""Losses times workers times pod sizes. Beyond it, one loss that is worse than each real one stands for all."""
_MAX_SPARE_WORKERS = 200
_MAX_ADDED_WORKERS = 1 << 20
_LISTED_WORKERS = 6
_RESOURCE_NAMES = ("CPU requests", "memory requests")


class _FillLimit(NamedTuple):
    """A fill added `held` pods to `node`. No more than `most` fit there."""

    node: str
    held: int
    most: int


@dataclass(frozen=True, slots=True)
class _Worker:
    """What is free, and the pods that move if it is lost, under the worst and the best assumptions."""

    node: ClusterNodeFacts
    least_free: Size
    most_free: Size
    most_moved: tuple[Group, ...]
    least_moved: tuple[Group, ...]


def evaluate_fit(pods: Sequence[PodRequirement], facts: ClusterFacts | None, phases: Sequence[PhaseResult]) -> Answer:
    """Return one answer for all entries. `phases` are the results that count, newest first.

    If one entry must survive the loss of a worker, all must fit after it. Kubernetes creates every lost pod again, and
    removes none of the others to free their requests.
    """
    if facts is None or not facts.nodes:
        return Answer(Status.NOT_MEASURED, "the nodes were not recorded")
    required = [((entry.cpu_millicores, entry.memory_bytes, 1), entry.count) for entry in pods]
    has_loss = any(entry.with_one_worker_lost for entry in pods)
    limits = list(_list_fill_limits(phases))
    workers = _build_workers(facts.nodes, limits)
    if not workers:
        remedy = "add workers, or make the present ones Ready and remove their cordons or taints"
        return Answer(Status.NOT_MET, "0 pods (computed)", evidence="no node takes ordinary pods", remedy=remedy)

    capacity = _Capacity(Counter(worker.most_free for worker in workers))
    losses = _list_hardest_losses(workers, required) if has_loss else [None]
    most_by_loss = [_count_most_pods(required, capacity, lost) for lost in losses]
    most, lost = min(zip(most_by_loss, losses, strict=True), key=lambda pair: _compute_share(pair[0], required))
    is_ruled_out = _compute_share(most, required) < 1
    if len(required) == 1:
        least = _count_placed_pods(required[0], most[0], workers, has_loss=has_loss)
        is_placed = least >= required[0][1]
        found = _describe_count(least, most[0], required[0][1])
    else:
        is_placed = not is_ruled_out and _can_place(required, workers, has_loss=has_loss)
        total = format_amount(sum(count for _, count in required), "pods")
        found = f"{'all' if is_placed else 'not all'} {total} together (computed)"
        if not is_placed and not is_ruled_out:
            found = f"no placement was found for all {total} together"
    if is_placed:
        return Answer(Status.MET, found)
    if not is_ruled_out:
        return Answer(Status.NOT_MEASURED, f"{found}; {_describe_unknown(workers, has_loss=has_loss)}")
    evidence = "; ".join(_describe_shortage(required, most, workers, lost, limits))
    remedy = _advise_on_workers(required, workers, capacity, losses)
    if limits:
        remedy += "; or remove the limit that the fill ran into"
    return Answer(Status.NOT_MET, found, evidence=evidence, remedy=remedy)


# What the workers have free.


def _list_fill_limits(phases: Sequence[PhaseResult]) -> Iterator[_FillLimit]:
    """Yield the limits that fills ran into, unless a newer fill of the same node held more."""
    held_by_node: dict[str, int] = {}
    for phase in phases:
        node = phase.search.node if phase.search else ""
        held, most = _read_fill(phase)
        if most is not None and held >= held_by_node.get(node, 0):
            yield _FillLimit(node, held, most)
        if node:
            held_by_node[node] = max(held, held_by_node.get(node, 0))


def _read_fill(phase: PhaseResult) -> tuple[int, int | None]:
    """Return the pods that a phase added to a node, and the most that fit. That is None if it met no limit."""
    search, capacity = phase.search, phase.capacity
    if search and capacity and capacity.unit == "pods" and capacity.carried is not None:
        held = int(capacity.carried)
        if capacity.exceeded is not None and search.component != ALLOCATABLE_COMPONENT:
            return held, max(held, int(capacity.exceeded) - 1)
        # Pods stopped starting without a reason, or for requests that may be larger than the required ones.
        has_limit = capacity.exceeded is not None or search.ended_by is SearchLimit.GENERATOR
        return held, _UNLIMITED if has_limit else None
    if search and search.start_times:
        # Release 0.5 counted the pods beyond the limit in `start_times`, and `pod_starts` may sum several fills.
        held = min(search.start_times.pods, search.pod_starts or 0)
        if phase.has_finding(Code.FILL_LIMITED):
            return held, _UNLIMITED
        return held, held if phase.has_finding(ADDRESSES_EXHAUSTED) else None
    if not phase.has_finding(ADDRESSES_EXHAUSTED):
        return 0, None
    for measurement in phase.measurements:
        if measurement.name == READY_METRIC and measurement.value is not None:
            return int(measurement.value), int(measurement.value)
    return 0, _UNLIMITED


def _build_workers(nodes: Sequence[ClusterNodeFacts], limits: Sequence[_FillLimit]) -> list[_Worker]:
    running_by_node = {node.name: _count_running_pods(node) for node in nodes}
    workers = []
    for node in nodes:
        if not node.is_schedulable:
            continue
        free, running = node.free, running_by_node[node.name]
        values = (_to_millicores(free.cpu_cores), free.memory_bytes, free.pods)
        cpu, memory, most_slots = (_UNLIMITED if value is None else max(0, round(value)) for value in values)
        if free.addresses is not None:
            most_slots = min(most_slots, max(0, free.addresses))
        least_slots = 0 if None in values else most_slots
        for limit in limits:
            # The pods that already run on a node use up a part of the same limit.
            filled = running_by_node.get(limit.node)
            fewer_pods = 0 if filled is None or running is None else filled - running
            least_slots = min(least_slots, max(0, limit.held + min(0, fewer_pods)))
            most_slots = min(most_slots, limit.most + max(0, fewer_pods))
        least_free = (cpu, memory, least_slots) if least_slots else (0, 0, 0)
        moved = tuple(
            ((round(1000 * group.cpu_cores), round(group.memory_bytes), 1), group.count) for group in node.movable or ()
        )
        most_moved = _bound_moved_pods(node) if node.movable is None else moved
        workers.append(_Worker(node, least_free, (cpu, memory, most_slots), most_moved, moved))
    return workers


def _to_millicores(cores: float | None) -> float | None:
    return None if cores is None else 1000 * cores


def _count_running_pods(node: ClusterNodeFacts) -> int | None:
    return None if node.pod_limit is None or node.free.pods is None else node.pod_limit - node.free.pods


def _bound_moved_pods(node: ClusterNodeFacts) -> tuple[Group, ...]:
    """Treat all that is requested on the node as one pod. Where that fits, any division of it fits too."""
    free, running = node.free, _count_running_pods(node)
    if node.cpu_cores is None or free.cpu_cores is None or node.memory_bytes is None or free.memory_bytes is None:
        return (((_UNLIMITED, _UNLIMITED, _UNLIMITED), 1),)
    cpu, memory = round(1000 * (node.cpu_cores - free.cpu_cores)), round(node.memory_bytes - free.memory_bytes)
    if running == 0 and cpu <= 0 and memory <= 0:
        return ()
    return (((max(0, cpu), max(0, memory), _UNLIMITED if running is None else max(1, running)), 1),)


def _is_within(size: Size, other: Size) -> bool:
    return size[0] <= other[0] and size[1] <= other[1] and size[2] <= other[2]


def _is_exact_work(workers: Sequence[_Worker], required: Sequence[Group]) -> bool:
    sizes = len(required) + max(len(worker.most_moved) for worker in workers)
    return len(workers) ** 2 * sizes <= _MAX_EXACT_WORK


# The bound, which can prove that the pods do not fit.


@dataclass(slots=True)
class _Capacity:
    """What all workers have free under the best assumptions. Its sums are computed once."""

    workers_by_free: Counter[Size]
    total: Size = field(init=False)
    _slots_by_size: dict[Size, int] = field(default_factory=dict)

    def __post_init__(self) -> None:
        self.total = sum_requests(self.workers_by_free.items())

    def count_slots(self, size: Size) -> int:
        if size not in self._slots_by_size:
            counts = (count * count_slots(free, size) for free, count in self.workers_by_free.items())
            self._slots_by_size[size] = sum(counts)
        return self._slots_by_size[size]


def _list_hardest_losses(workers: Sequence[_Worker], required: Sequence[Group]) -> list[_Worker | None]:
    """Return every worker, or in a large cluster the one that takes the most of each resource with it."""
    if _is_exact_work(workers, required):
        return list(workers)
    sizes = [sum_requests(((worker.most_free, 1), *worker.least_moved)) for worker in workers]
    indexes = {max(range(len(workers)), key=lambda index: sizes[index][resource]) for resource in range(3)}
    indexes.add(max(range(len(workers)), key=lambda index: count_slots(workers[index].most_free, required[0][0])))
    return [workers[index] for index in sorted(indexes)]


def _count_most_pods(
    required: Sequence[Group], capacity: _Capacity, lost: _Worker | None, added: Group = ((0, 0, 0), 0)
) -> list[int]:
    """Return for each entry how many of its pods can fit at most beside all others. `added` are further workers."""
    groups, changes = list(required), [added]
    if lost is not None:
        groups += lost.least_moved
        changes.append((lost.most_free, -1))
    requested, changed = sum_requests(groups), sum_requests(changes)
    spare = [capacity.total[resource] + changed[resource] - requested[resource] for resource in range(3)]
    # A pod that is at least as large takes at least one of the slots for a size.
    spare_slots = {}
    for size, _ in groups:
        slots = capacity.count_slots(size) + sum(count * count_slots(free, size) for free, count in changes)
        spare_slots[size] = slots - sum(count for other, count in groups if _is_within(size, other))
    counts = []
    for size, count in required:
        margins = []
        for amount, request in zip(spare, size, strict=True):
            if request or amount < 0:
                margins.append(amount // request if request else -count)
        for other, slots in spare_slots.items():
            if _is_within(other, size):
                margins.append(slots)
            elif slots < 0:
                margins.append(-count)
        counts.append(max(0, count + min(margins)))
    return counts


def _compute_share(most: Sequence[int], required: Sequence[Group]) -> float:
    return min(pods / count for pods, (_, count) in zip(most, required, strict=True))


# The placement, which can prove that they fit.


def _list_outages(
    workers: Sequence[_Worker], required: Sequence[Group], *, has_loss: bool
) -> Iterator[tuple[list[Size], Sequence[Group]]]:
    """Yield what remains free and the pods that move, for each case in which the required pods must fit."""
    free = sorted((worker.least_free for worker in workers), reverse=True)
    if not has_loss:
        yield free, ()
    elif _is_exact_work(workers, required):
        for lost, moved in dict.fromkeys((worker.least_free, worker.most_moved) for worker in workers):
            remaining = list(free)
            remaining.remove(lost)
            yield remaining, moved
    else:
        yield _remove_spare_workers(free), _merge_moved_pods(workers)


def _remove_spare_workers(largest_first: Sequence[Size]) -> list[Size]:
    """Keep workers empty so that one of them can take all that is placed on any other."""
    spares: list[Size] = []
    remaining = []
    for free in largest_first:
        if any(_is_within(free, spare) for spare in reversed(spares)):
            remaining.append(free)
        elif len(spares) < _MAX_SPARE_WORKERS:
            spares.append(free)
    return remaining


def _merge_moved_pods(workers: Sequence[_Worker]) -> list[Group]:
    """Return pods that are as many and as large as any one worker's. Sizes within a factor of two count as one."""
    sizes: dict[tuple[int, int], Size] = {}
    counts: dict[tuple[int, int], int] = {}
    for moved in {worker.most_moved for worker in workers}:
        local_counts: dict[tuple[int, int], int] = {}
        for size, count in moved:
            key = size[0].bit_length(), size[1].bit_length()
            largest = sizes.setdefault(key, size)
            if not _is_within(size, largest):
                sizes[key] = max(size[0], largest[0]), max(size[1], largest[1]), max(size[2], largest[2])
            local_counts[key] = local_counts.get(key, 0) + count
            if local_counts[key] > counts.get(key, 0):
                counts[key] = local_counts[key]
    return [(sizes[key], count) for key, count in counts.items()]


def _can_place(required: Sequence[Group], workers: Sequence[_Worker], *, has_loss: bool) -> bool:
    outages = _list_outages(workers, required, has_loss=has_loss)
    return all(has_placement(required, free, moved) for free, moved in outages)


def _count_placed_pods(entry: Group, most: int, workers: Sequence[_Worker], *, has_loss: bool) -> int:
    """Return how many pods of one size were placed in every case."""
    size, needed = entry
    placed = most
    for free, moved in _list_outages(workers, [entry], has_loss=has_loss):
        after_move = pack_pods(free, sorted(moved, reverse=True))
        count = 0 if after_move.pending else sum(count_slots(node, size) for node in after_move.free)
        # The moved pods may fit into the gaps that the required ones leave.
        for target in (placed, min(placed, needed)):
            if moved and count < target and has_placement([(size, target)], free, moved):
                count = target
        placed = min(placed, count)
    return placed


# The answer's texts.


def _describe_count(least: int, most: int, needed: int) -> str:
    if least == most:
        return f"{format_amount(least, 'pods')} (computed)"
    if most < needed:
        return f"at most {format_amount(most, 'pods')} (computed)"
    return f"at least {format_amount(least, 'pods')} (computed)"


def _describe_unknown(workers: Sequence[_Worker], *, has_loss: bool) -> str:
    for worker in workers:
        if None in (worker.node.free.cpu_cores, worker.node.free.memory_bytes, worker.node.free.pods):
            return "some nodes are unknown"
    if has_loss and any(worker.node.movable is None for worker in workers):
        return "the pods that would move from a lost worker were not recorded"
    if any(worker.least_free[2] < worker.most_free[2] for worker in workers):
        return "a fill ran into a limit, and more pods were not shown to start"
    return "whether all fit depends on where the scheduler puts them"


def _describe_size(size: Size) -> str:
    memory = f" and {format_amount(size[1], 'bytes')}" if size[1] else ""
    return f"{size[0]}m CPU{memory}"


def _describe_shortage(
    required: Sequence[Group],
    most: Sequence[int],
    workers: Sequence[_Worker],
    lost: _Worker | None,
    limits: Sequence[_FillLimit],
) -> Iterator[str]:
    # Name the entry that is closest to fitting, because the smallest change to it makes space for all.
    short = [
        (pods / count, pods, size, count) for pods, (size, count) in zip(most, required, strict=True) if pods < count
    ]
    _, pods, size, count = max(short)
    text = f"no more than {pods} of {count} pods of {_describe_size(size)} fit"
    if len(required) > 1:
        text += f" beside the other required pods; all of them request {_describe_size(sum_requests(required))}"
    yield text if lost is None else f"if {lost.node.name} is lost, {text}"
    if lost is not None and lost.least_moved:
        moved = sum_requests(lost.least_moved)
        yield f"its own {format_count(moved[2], 'pod')} ({_describe_size(moved)} in total) must move too"
    remaining = [worker for worker in workers if worker is not lost]
    if not remaining:
        yield "no other node takes ordinary pods"
    elif len(required) == 1:
        texts = [_describe_worker(worker, size) for worker in remaining[:_LISTED_WORKERS]]
        rest = ", ..." if remaining[_LISTED_WORKERS:] else ""
        before = "before that, " if lost is not None and lost.least_moved else ""
        yield f"{before}there is space for {', '.join(texts)}{rest}"
    if limits:
        limit = min(limits, key=lambda limit: limit.held)
        yield f"a fill could add only {limit.held} pods to {limit.node or 'a worker'}, which counts for every worker"


def _describe_worker(worker: _Worker, size: Size) -> str:
    free, slots = worker.most_free, count_slots(worker.most_free, size)
    names = [name for index, name in enumerate(_RESOURCE_NAMES) if free[index] < (slots + 1) * size[index]]
    if slots == worker.node.free.pods:
        names.append("the kubelet's pod limit")
    if slots == worker.node.free.addresses:
        names.append("the node's pod addresses")
    return f"{slots} on {worker.node.name} (limited by {names[0] if names else 'what the fill could add'})"


def _advise_on_workers(
    required: Sequence[Group], workers: Sequence[_Worker], capacity: _Capacity, losses: Sequence[_Worker | None]
) -> str:
    """Count the further workers that are needed, each like the largest one but without the pods that can move."""
    model = max(workers, key=lambda worker: (worker.node.cpu_cores or 0, worker.node.memory_bytes or 0))
    empty = sum_requests(((model.most_free, 1), *model.least_moved))

    def is_enough(added: int) -> bool:
        shares = (
            _compute_share(_count_most_pods(required, capacity, lost, (empty, added)), required) for lost in losses
        )
        return all(share >= 1 for share in shares)

    cpu_cores, memory_bytes = model.node.cpu_cores, model.node.memory_bytes
    if cpu_cores is None or memory_bytes is None or not is_enough(_MAX_ADDED_WORKERS):
        return "add larger workers, or lower the pods' requests: more workers of this size would not help"
    added = bisect_left(range(_MAX_ADDED_WORKERS), True, lo=1, key=is_enough)
    # The bound is exact for pods of one size. Others may leave gaps.
    is_exact = len(required) == 1 and added < _MAX_EXACT_WORK
    if is_exact and losses[0] is not None:
        grown = [*workers, *[_Worker(model.node, empty, empty, (), ())] * added]
        is_exact = _can_place(required, grown, has_loss=True)
    count = "one more worker" if added == 1 else f"{added} more workers"
    size = f"{format_number(cpu_cores)} CPU, {format_amount(memory_bytes, 'bytes')}"
    return f"add {'' if is_exact else 'at least '}{count} of this size ({size}), or lower the pods' requests"
