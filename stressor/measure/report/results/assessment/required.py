"""The need that the requirements state, and whether another load is as heavy."""

import math
from collections.abc import Sequence
from dataclasses import dataclass

from stressor.base.common.need import (
    DEFAULT_API_PER_S,
    DEFAULT_IN_USE,
    DEFAULT_POD_STARTS_PER_S,
    DEFAULT_PODS_PER_WORKER,
    MIN_API_SHARE,
    NeedHold,
    NeedLoad,
    RequiredPods,
)
from stressor.base.common.soak_results import MIN_DELIVERED_RATIO, SoakLoad
from stressor.base.common.units import parse_quantity, try_parse_percent
from stressor.measure.report.model import ClusterFacts, ClusterNodeFacts, PodRequirement, Requirements

IN_USE_LOADS = (NeedLoad.CPU, NeedLoad.MEMORY)
ROUNDING = 1e-6


@dataclass(frozen=True, slots=True)
class Need:
    """The requirements on these `workers`, with the default of each key that they omit."""

    requirements: Requirements
    workers: tuple[ClusterNodeFacts, ...]

    @classmethod
    def from_facts(cls, requirements: Requirements, facts: ClusterFacts | None) -> Need:
        nodes = [node for node in facts.nodes if node.is_schedulable] if facts else []
        return cls(requirements, tuple([node for node in nodes if not node.is_control_plane] or nodes))

    @property
    def has_lost_worker(self) -> bool:
        return any(entry.with_one_worker_lost for entry in self.requirements.pods)

    def is_default(self, load: NeedLoad) -> bool:
        stated = {
            NeedLoad.PODS: self.requirements.pods,
            NeedLoad.API: self.requirements.api_requests_per_s,
            NeedLoad.POD_STARTS: self.requirements.pod_starts_per_s,
            NeedLoad.CPU: self.requirements.cpu_in_use,
            NeedLoad.MEMORY: self.requirements.memory_in_use,
        }
        return not stated.get(load)

    def get_rate(self, load: NeedLoad) -> float:
        if load is NeedLoad.API:
            return self.requirements.api_requests_per_s or DEFAULT_API_PER_S
        return self.requirements.pod_starts_per_s or DEFAULT_POD_STARTS_PER_S

    def get_in_use(self, load: NeedLoad) -> str:
        stated = self.requirements.cpu_in_use if load is NeedLoad.CPU else self.requirements.memory_in_use
        return stated or DEFAULT_IN_USE

    def count_pods(self) -> int | None:
        if self.requirements.pods:
            return sum(entry.count for entry in self.requirements.pods)
        slots = [DEFAULT_PODS_PER_WORKER if node.free.pods is None else node.free.pods for node in self.workers]
        return sum(min(DEFAULT_PODS_PER_WORKER, max(0, free)) for free in slots) if slots else None

    def compute_in_use(self, load: NeedLoad) -> float | None:
        """Return the cores or bytes on the worker that needs the most."""
        text = self.get_in_use(load)
        if (share := parse_share(text)) is None:
            return parse_quantity(text)
        free = [node.free.cpu_cores if load is NeedLoad.CPU else node.free.memory_bytes for node in self.workers]
        known = [amount for amount in free if amount is not None]
        return share * max(known) if known and len(known) == len(free) else None

    def compute_scale(self, load: NeedLoad, hold: NeedHold) -> float | None:
        """Return this need as a multiple of the one that `hold` ran with; None if they cannot be compared."""
        delivery = hold.get_delivery(load)
        if delivery is None:
            return None
        amount: float | None
        if load is NeedLoad.TRAFFIC:
            return 1.0
        if load is NeedLoad.PODS:
            if self.requirements.pods:
                has_room = bool(hold.lost_worker) or not self.has_lost_worker
                return 1.0 if has_room and covers_pods(hold.pods, self.requirements.pods) else None
            if not hold.pods:
                return 1.0
            amount = self.count_pods()
        elif load in IN_USE_LOADS:
            if (scale := compare_in_use(self.get_in_use(load), get_held_in_use(hold, load))) is not None:
                return scale
            amount = self.compute_in_use(load)
        else:
            amount = self.get_rate(load)
        return amount / delivery.needed if amount is not None and delivery.needed > 0 else None

    def includes_pods(self, hold: NeedHold) -> bool:
        """Return whether this need fails wherever the pods of `hold` do."""
        if not hold.pods:
            delivery = hold.get_delivery(NeedLoad.PODS)
            return not self.requirements.pods or (delivery is not None and (self.count_pods() or 0) >= delivery.needed)
        return covers_pods(self.requirements.pods, hold.pods) and (self.has_lost_worker or not hold.lost_worker)

    def is_exceeded_by(self, load: SoakLoad | None) -> bool:
        """Return whether a soak is known to have asked for more of any one load."""
        if load is None:
            return False
        pods = self.count_pods()
        pairs = (
            (load.planned.requests_per_s, self.get_rate(NeedLoad.API)),
            (load.planned.pods, math.ceil(pods / len(self.workers)) if pods and self.workers else None),
            (load.planned.cpu_cores, self.compute_in_use(NeedLoad.CPU)),
            (load.planned.memory_bytes, self.compute_in_use(NeedLoad.MEMORY)),
        )
        return any(planned is not None and needed is not None and planned > needed for planned, needed in pairs)


def get_min_share(load: NeedLoad) -> float:
    """Return the share of a load that a hold must deliver."""
    return {NeedLoad.PODS: 1.0, NeedLoad.API: MIN_API_SHARE}.get(load, MIN_DELIVERED_RATIO)


def get_held_in_use(hold: NeedHold, load: NeedLoad) -> str:
    return hold.cpu_in_use if load is NeedLoad.CPU else hold.memory_in_use


def parse_share(in_use: str) -> float | None:
    return try_parse_percent(in_use) if in_use.endswith("%") else None


def compare_in_use(first: str, second: str) -> float | None:
    """Return `first` as a multiple of `second`; None if one is a share and the other a quantity."""
    for parse in (parse_share, parse_quantity):
        amount, other = parse(first), parse(second)
        if amount and other:
            return amount / other
    return None


def covers_pods(
    larger: Sequence[RequiredPods | PodRequirement], smaller: Sequence[RequiredPods | PodRequirement]
) -> bool:
    """Return whether each pod of `smaller` has a pod of its own in `larger` that requests at least as much."""
    offers = sorted(larger, key=lambda entry: entry.memory_bytes)
    unused = [entry.count for entry in offers]
    # A pod that is large enough for one entry has enough CPU for all later ones, so only its memory is worth saving.
    for entry in sorted(smaller, key=lambda entry: -entry.cpu_millicores):
        pending = entry.count
        for index, offer in enumerate(offers):
            if offer.cpu_millicores >= entry.cpu_millicores and offer.memory_bytes >= entry.memory_bytes:
                taken = min(pending, unused[index])
                unused[index] -= taken
                pending -= taken
        if pending:
            return False
    return True


def repeats_hold(new: NeedHold, old: NeedHold) -> bool:
    """Return whether `new` delivered every load that `old` tried.

    What is free differs a little in every run, so two shares are compared, and not their amounts.
    """
    if not covers_pods(new.pods, old.pods) or (old.lost_worker and not new.lost_worker):
        return False
    for tried in old.deliveries:
        if not tried.planned:
            continue
        load, delivery = tried.load, new.get_delivery(tried.load)
        if delivery is None or not delivery.planned or delivery.delivered is None:
            return False
        if delivery.delivered < get_min_share(load) * delivery.planned * (1 - ROUNDING):
            return False
        scale = None
        if load in IN_USE_LOADS:
            scale = compare_in_use(get_held_in_use(new, load), get_held_in_use(old, load))
        elif load is NeedLoad.TRAFFIC or (load is NeedLoad.PODS and not new.pods and not old.pods):
            scale = 1.0  # Both follow the number of workers.
        is_need_as_high = delivery.needed >= tried.needed if scale is None else scale >= 1
        is_whole = delivery.is_sample or delivery.planned >= get_min_share(load) * delivery.needed
        if delivery.planned < tried.planned and not (is_need_as_high and is_whole):
            return False
    return True
