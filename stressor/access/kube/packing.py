"""Place pods on nodes by their requests. Packing is a hard problem, so failing to place them proves nothing."""

from collections.abc import Iterable, Iterator, Sequence
from typing import NamedTuple

type Size = tuple[int, int, int]
"""Millicores, bytes and pod slots: a pod's requests, or what a node has free."""
type Group = tuple[Size, int]
"""A size, and how many pods have it."""


class Placement(NamedTuple):
    """What stays `free` on each node, each group that was `placed` with its node's index, and the `pending` pods."""

    free: list[Size]
    placed: list[tuple[int, Group]]
    pending: int


def count_slots(free: Size, size: Size) -> int:
    slots = free[2] // size[2]
    if size[0] and free[0] < slots * size[0]:
        slots = free[0] // size[0]
    if size[1] and free[1] < slots * size[1]:
        slots = free[1] // size[1]
    return slots


def sum_requests(groups: Iterable[Group]) -> Size:
    cpu = memory = slots = 0
    for size, count in groups:
        cpu += count * size[0]
        memory += count * size[1]
        slots += count * size[2]
    return cpu, memory, slots


def has_placement(required: Sequence[Group], free: Sequence[Size], moved: Sequence[Group]) -> bool:
    """`moved` are the pods of a lost node, which must fit too."""
    return any(not placement.pending for placement in _try_placements(required, free, moved))


def place_pods(required: Sequence[Group], free: Sequence[Size]) -> list[list[Group]]:
    """Return the pods of each node, largest first: all of them if a placement is found, and else the most."""
    order = sorted(range(len(free)), key=free.__getitem__, reverse=True)
    best = min(_try_placements(required, [free[index] for index in order], ()), key=lambda found: found.pending)
    groups: list[list[Group]] = [[] for _ in free]
    for index, group in best.placed:
        groups[order[index]].append(group)
    return groups


def _try_placements(required: Sequence[Group], free: Sequence[Size], moved: Sequence[Group]) -> Iterator[Placement]:
    largest = (max((node[0] for node in free), default=0) or 1, max((node[1] for node in free), default=0) or 1)

    def sort_by_size(groups: Iterable[Group]) -> list[Group]:
        return sorted(groups, key=lambda group: -max(group[0][0] / largest[0], group[0][1] / largest[1]))

    required, moved = sort_by_size(required), sort_by_size(moved)
    after_move = pack_pods(free, moved)
    if not after_move.pending:
        yield _spread_pods(after_move.free, required)
    for order in dict.fromkeys((tuple(sort_by_size((*required, *moved))), (*required, *moved))):
        yield pack_pods(free, order)


def pack_pods(free: Sequence[Size], groups: Iterable[Group]) -> Placement:
    """Fill one node after the other."""
    nodes, placed, index, unplaced = list(free), [], 0, 0
    for size, count in groups:
        pending = count
        for _ in range(len(nodes)):
            if pods := min(pending, count_slots(nodes[index], size)):
                nodes[index] = _subtract_pods(nodes[index], size, pods)
                placed.append((index, (size, pods)))
                pending -= pods
            if not pending:
                break
            index = (index + 1) % len(nodes)
        unplaced += pending
    return Placement(nodes, placed, unplaced)


def _spread_pods(free: Sequence[Size], groups: Iterable[Group]) -> Placement:
    """Give each node its share of each group, so that pods that need CPU stand beside those that need memory."""
    nodes, placed, unplaced = list(free), [], 0
    for size, count in groups:
        slots_by_node = [count_slots(node, size) for node in nodes]
        open_slots = sum(slots_by_node)
        pending = min(count, open_slots)
        unplaced += count - pending
        for index, slots in enumerate(slots_by_node):
            if not pending:
                break
            if pods := -(-pending * slots // open_slots):
                nodes[index] = _subtract_pods(nodes[index], size, pods)
                placed.append((index, (size, pods)))
            pending -= pods
            open_slots -= slots
    return Placement(nodes, placed, unplaced)


def _subtract_pods(free: Size, size: Size, pods: int) -> Size:
    return free[0] - pods * size[0], free[1] - pods * size[1], free[2] - pods * size[2]
