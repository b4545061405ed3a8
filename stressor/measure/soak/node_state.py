"""Record what a soak's polls read on its hosts: the memory of Kubernetes' processes, leftovers and kernel limits."""

from collections.abc import Callable, Iterable, Iterator, Mapping
from dataclasses import dataclass, field

from stressor.base import wire
from stressor.base.common.framing import ScriptFacts
from stressor.measure.soak import trends
from stressor.measure.soak.events_model import POLL_PERIOD_S
from stressor.measure.soak.kernel_limits import KERNEL_LIMITS_TOPIC, LimitUsage
from stressor.measure.workloads.base.leftovers import (
    LEFTOVERS_TOPIC,
    MIN_AGE_S,
    MIN_HOLD_S,
    MIN_READINGS,
    Leftover,
    LeftoverTracker,
    find_shown_uids,
    parse_leftovers,
)
from stressor.measure.workloads.base.process_counters import HostCounters, ProcessCounters, Program

READINGS_PER_HOLD = 60
"""Each interval of the leak rule then has at least two, so that one failed poll leaves no interval empty."""
MAX_READING_PERIOD_S = 60.0
"""An interval's minimum must fall near a garbage collection. With a reading every five minutes, 4% of simulated nights
missed a steady leak."""
MIN_POLL_PERIOD_S, MIN_PERIOD_PER_HOST_S = 15.0, 1.0
"""Each poll logs in, and key exchanges share a core with the controller (I10)."""


def compute_poll_period_s(hold_s: float, host_count: int, *, has_churn: bool) -> float:
    """Return how often to poll the hosts. Only leaks and leftovers need more than the usual polls."""
    if hold_s >= trends.MIN_LEAK_HOLD_S:
        wanted_s = hold_s / READINGS_PER_HOLD
    elif has_churn and hold_s >= MIN_HOLD_S:
        # On a busy node, a poll delays the pod starts that the soak times. So take only what the leftovers need.
        wanted_s = (hold_s - MIN_AGE_S) / MIN_READINGS
    else:
        return POLL_PERIOD_S
    period_s = max(min(wanted_s, MAX_READING_PERIOD_S), MIN_POLL_PERIOD_S, MIN_PERIOD_PER_HOST_S * host_count)
    return min(POLL_PERIOD_S, period_s)


def _find_daemons(counters: HostCounters, program: str) -> dict[str, ProcessCounters]:
    """Return the oldest process of each name. A younger one is a command such as `kubelet --version`."""
    by_age = sorted(counters.list_processes(Program(program)), key=lambda process: -process.start_ticks)
    return {process.name: process for process in by_age}


def list_restarts(previous: HostCounters | None, current: HostCounters) -> Iterator[tuple[str, int | None]]:
    """Yield the name and the start time in ticks of each daemon that is not the one of `previous`.

    The time is None if it has exited. Without `previous`, every daemon is yielded.
    """
    running, earlier = _find_watched_daemons(current), _find_watched_daemons(previous or current)
    for name, process in earlier.items():
        if name not in running:
            yield name, None
        elif previous is None or running[name].identity != process.identity:
            yield name, running[name].start_ticks


def _find_watched_daemons(counters: HostCounters) -> dict[str, ProcessCounters]:
    """No program whose memory is read may hide a leak by restarting. API servers have their own check."""
    programs = (*trends.NODE_PROGRAMS, *trends.CONTROLLER_PROGRAMS, trends.ETCD_PROGRAM)
    return {name: process for program in programs for name, process in _find_daemons(counters, program).items()}


@dataclass(slots=True)
class NodeRecorder:
    """Takes the readings of one poll after another. `record` takes a fact's topic and data.

    Another thread adds the churn's pods to `ended_uids`, by node. It also sets `limits_due`: the hosts whose kernel
    limits the next poll reads.
    """

    loaded: frozenset[str] = frozenset()
    with_churn: frozenset[str] = frozenset()
    control_plane: frozenset[str] = frozenset()
    record: Callable[[str, Mapping[str, object]], None] = lambda topic, data: None
    ended_uids: Mapping[str, set[str]] = field(default_factory=dict)
    limits_due: set[str] = field(default_factory=set, init=False)
    _sizes_bytes: dict[tuple[str, str], float] = field(default_factory=dict, init=False)
    _trackers: dict[str, LeftoverTracker] = field(default_factory=dict, init=False)

    def list_programs(self, host: str) -> list[str]:
        """Return the programs whose memory is read on this host."""
        programs: list[str] = []
        if host in self.loaded:
            programs += trends.NODE_PROGRAMS
        if host in self.control_plane:
            programs += trends.CONTROLLER_PROGRAMS
        return programs

    def find_leftovers(self, host: str, facts: ScriptFacts) -> set[Leftover] | None:
        """It forgets the ended pods that have left nothing, so that their number does not grow all night."""
        ended = self.ended_uids.get(host, set())
        known = frozenset(ended)
        ended -= known - find_shown_uids(facts, known)
        return parse_leftovers(facts, known)

    def add_reading(self, host: str, at_s: float, counters: HostCounters | None, found: set[Leftover] | None) -> None:
        if counters is None:
            return
        for program in self.list_programs(host):
            sizes_bytes = [daemon.memory_bytes or 0 for daemon in _find_daemons(counters, program).values()]
            if sizes_bytes and all(sizes_bytes):
                self._sizes_bytes[program, host] = sum(sizes_bytes)
        if found is not None:
            for count in self._trackers.setdefault(host, LeftoverTracker(host)).count_leftovers(at_s, found):
                self.record(LEFTOVERS_TOPIC, wire.to_dict(count))

    def record_limits(self, host: str, usages: Iterable[LimitUsage]) -> None:
        """A host that did not answer stays due."""
        self.limits_due.discard(host)
        for usage in usages:
            self.record(KERNEL_LIMITS_TOPIC, wire.to_dict(usage))

    def record_memory(self) -> None:
        """End a poll. One record has all nodes."""
        if self._sizes_bytes:
            self.record(trends.RESIDENT_BYTES_TOPIC, trends.build_resident_bytes_fact(self._sizes_bytes))
        self._sizes_bytes = {}
