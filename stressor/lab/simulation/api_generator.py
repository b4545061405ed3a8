"""The simulated API generator. Like vegeta, it limits its requests in flight, and sends overdue ones when it can."""

import math
from collections import defaultdict
from collections.abc import Callable
from dataclasses import dataclass, field
from statistics import NormalDist

from stressor.lab.simulation.api_models import SIGMA, SLOT_S, ApiModel, Curve, RequestSlot
from stressor.measure.workloads.api_distributed.parse import MEAN_LATENCY, READ_P99
from stressor.measure.workloads.api_distributed.spec import REQUEST_TIMEOUT_S
from stressor.measure.workloads.base import api_rate

_BISECTIONS = 12
_LOG_LATENCY = NormalDist(0.0, SIGMA)


@dataclass(slots=True)
class ApiGenerator:
    """The generator of one step. `ceiling_per_s` is the rate that an `ApiModel` knows as a load of 1."""

    rate_per_s: float
    ceiling_per_s: float
    max_in_flight: float
    _overdue: float = 0.0
    _in_flight: float = 0.0
    _ran_s: float = 0.0
    _sent: defaultdict[RequestSlot, float] = field(default_factory=lambda: defaultdict(float))

    def send_requests(self, api: ApiModel, queue_s: float, stall_s: float, pause_s: float) -> float:
        """Send for one slot, and return the load. `stall_s` and `pause_s` are what remains of a stall and a pause."""
        self._ran_s += SLOT_S
        self._overdue += self.rate_per_s * SLOT_S
        if pause_s:
            # The answers to the requests in flight are read, and timed, only after the pause.
            count, self._in_flight = self._in_flight, 0.0
            self._record_requests(count, RequestSlot(api.compute_median_s(0.0), pause_s))
            return 0.0
        if stall_s:
            allowed = self.max_in_flight - self._in_flight
        else:
            allowed = self._find_highest_load(api, queue_s) * self.ceiling_per_s * SLOT_S
        count = max(0.0, min(self._overdue, allowed))
        load = count / SLOT_S / self.ceiling_per_s
        slot = RequestSlot(api.compute_median_s(load), api.link_s + queue_s + stall_s)
        self._record_requests(count, slot)
        in_flight = self._in_flight + count if stall_s else count / SLOT_S * slot.mean_s
        self._in_flight = min(self.max_in_flight, in_flight)
        return load

    def _record_requests(self, count: float, slot: RequestSlot) -> None:
        self._overdue -= count
        self._sent[slot] += count

    def _find_highest_load(self, api: ApiModel, queue_s: float) -> float:
        """By Little's law, the requests in flight are the rate times the mean latency."""

        def count_in_flight(load: float) -> float:
            return load * self.ceiling_per_s * RequestSlot(api.compute_median_s(load), api.link_s).mean_s

        if api.curve is Curve.SHARP and count_in_flight(api.knee) < self.max_in_flight:
            longest_queue_s = (self.max_in_flight - count_in_flight(api.knee)) / (api.knee * self.ceiling_per_s)
            return api.knee * (1.0 + (longest_queue_s - queue_s) / SLOT_S)
        due_load = self._overdue / SLOT_S / self.ceiling_per_s
        return _find_input(count_in_flight, self.max_in_flight, due_load)

    def build_metrics(self, error_share: float) -> dict[str, float]:
        """Return the metrics that a search reads. Reads and writes are equally slow."""
        sent = sum(self._sent.values())
        if not sent:
            return {}
        total_s = sum(count * slot.mean_s for slot, count in self._sent.items())
        p99_s = _find_input(self._count_answers_within, 0.99 * sent, REQUEST_TIMEOUT_S)
        return {
            api_rate.OFFERED: sent / self._ran_s,
            MEAN_LATENCY: total_s / sent,
            api_rate.ERROR_RATIO: error_share,
            api_rate.WRITE_ERROR_RATIO: error_share,
            api_rate.WRITE_P99: p99_s,
            READ_P99: p99_s,
        }

    def _count_answers_within(self, latency_s: float) -> float:
        answers = 0.0
        for slot, count in self._sent.items():
            if latency_s > slot.wait_s:
                answers += count * _LOG_LATENCY.cdf(math.log((latency_s - slot.wait_s) / slot.median_s))
        return answers


def _find_input(rising: Callable[[float], float], target: float, highest: float) -> float:
    """Return the input, from 0 to `highest`, at which a rising function reaches `target`."""
    if rising(highest) <= target:
        return highest
    low, high = 0.0, highest
    for _ in range(_BISECTIONS):
        middle = (low + high) / 2
        if rising(middle) <= target:
            low = middle
        else:
            high = middle
    return (low + high) / 2
