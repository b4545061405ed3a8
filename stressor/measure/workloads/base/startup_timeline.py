"""Time pod startup from watch events on the run's clock, and find the pods whose events were late or lost.

An event is timed when it arrives, so a watch that lags would give wrong durations. Two independent sources expose that:
the pod list that the run polls every second, and the API servers' timestamps.
"""

import math
from collections.abc import Iterable, Iterator
from dataclasses import dataclass, field

from stressor.access.kube.model import PodFacts, drop_surplus_pods
from stressor.base import wire

WATCH_TOPIC, WATCH_STATUS_TOPIC = "pod_watch", "pod_watch_status"
"""Fact topics: a node's `PodTiming`s, and the watch's `problem`, which is empty when it opens."""
NOT_STARTED_METRIC = "pods_not_started_count"
WATCH_ERROR_S = 0.1
"""How late an event may arrive."""
MAX_TIMESTAMP_SPREAD_S = 1.5
"""How much the delay from an API timestamp to its event may vary: 1 s of truncation, plus the write's latency and the
offset between API servers' clocks."""
MIN_STARTUP_S = 0.02
"""No container starts this fast. Such a pod's events were buffered and arrived together."""


@wire.names()
@dataclass(frozen=True, slots=True)
class PodTiming:
    """When the watch showed each stage of a pod. None: not reached, or for `sandbox_s` not reported separately.

    A load pod has no readiness probe, so it is ready when it runs. Unless `is_reliable`, the times are unknown.
    """

    created_s: float | None = None
    scheduled_s: float | None = None
    sandbox_s: float | None = None
    running_s: float | None = None
    is_reliable: bool = True
    was_unschedulable: bool = False


@dataclass(slots=True)
class _PodHistory:
    """The first time at which the watch and a poll showed each stage, and the stage's API timestamp."""

    facts: PodFacts
    watched_s: dict[str, float] = field(default_factory=dict)
    polled_s: dict[str, float] = field(default_factory=dict)
    stamped_unix_s: dict[str, float] = field(default_factory=dict)
    was_unschedulable: bool = False


class StartupTimeline:
    """The startup of one step's pods."""

    def __init__(self) -> None:
        self._pods: dict[str, _PodHistory] = {}

    def add_event(self, at_s: float, pod: PodFacts) -> None:
        """Add a watch event that arrived at `at_s`."""
        history, stages = self._update_history(pod), _list_reached_stages(pod)
        # Kubelets before 1.36 report the sandbox only together with the running container.
        if pod.times.networked_unix_s is not None and "running" not in (*stages, *history.watched_s):
            stages.append("sandbox")
        for stage in stages:
            history.watched_s.setdefault(stage, at_s)

    def add_poll(self, at_s: float, pods: Iterable[PodFacts]) -> None:
        """Add a pod list that was complete at `at_s`."""
        for pod in pods:
            history = self._update_history(pod)
            for stage in _list_reached_stages(pod):
                history.polled_s.setdefault(stage, at_s)

    def list_timings(self, job: str, expected: int) -> list[PodTiming]:
        """Return the timing of each of the Job's pods that the watch or a poll showed."""
        stalls = set(self._find_stalls())
        timings = []
        for history in self._list_histories(job, expected):
            times_s = (history.watched_s.get(stage) for stage in ("created", "scheduled", "sandbox", "running"))
            created_s, scheduled_s, sandbox_s, running_s = (
                None if at_s is None else round(at_s, 3) for at_s in times_s
            )
            is_reliable = _is_reliable(history, stalls)
            timings.append(
                PodTiming(created_s, scheduled_s, sandbox_s, running_s, is_reliable, history.was_unschedulable)
            )
        return timings

    def count_pods_not_started(self, job: str, expected: int) -> int:
        """A pod that found its node full counts as not started, even if it ran after others had ended."""
        started = [pod for pod in self._list_histories(job, expected) if "running" in (*pod.watched_s, *pod.polled_s)]
        return max(0, expected - sum(not pod.was_unschedulable for pod in started))

    def _list_histories(self, job: str, expected: int) -> list[_PodHistory]:
        pods = [history.facts for history in self._pods.values() if history.facts.job == job]
        return [self._pods[pod.uid] for pod in drop_surplus_pods(pods, expected)]

    def _update_history(self, pod: PodFacts) -> _PodHistory:
        history, times = self._pods.setdefault(pod.uid, _PodHistory(pod)), pod.times
        if pod.deleting:
            history.facts = pod
        history.was_unschedulable |= pod.reason == "Unschedulable"
        stamps = {"created": times.created_unix_s, "scheduled": times.scheduled_unix_s}
        for stage, unix_s in stamps.items():
            if unix_s is not None:
                history.stamped_unix_s.setdefault(stage, unix_s)
        return history

    def _find_stalls(self) -> Iterator[tuple[float, float]]:
        """Yield the periods from when an event was certainly due until it arrived. Node clocks are not used."""
        stamped = [
            (pod.stamped_unix_s[stage], pod.watched_s[stage])
            for pod in self._pods.values()
            for stage in pod.stamped_unix_s
            if stage in pod.watched_s
        ]
        shortest_delay_s = min((arrived_s - unix_s for unix_s, arrived_s in stamped), default=0.0)
        periods = [(unix_s + shortest_delay_s + MAX_TIMESTAMP_SPREAD_S, arrived_s) for unix_s, arrived_s in stamped]
        for pod in self._pods.values():
            periods += (
                (polled_s + WATCH_ERROR_S, pod.watched_s[stage])
                for stage, polled_s in pod.polled_s.items()
                if stage in pod.watched_s
            )
        yield from ((due_s, arrived_s) for due_s, arrived_s in periods if arrived_s > due_s)


def _list_reached_stages(pod: PodFacts) -> list[str]:
    is_running = pod.container_state == "running" or pod.times.started_unix_s is not None
    reached = {"created": True, "scheduled": bool(pod.node), "running": is_running}
    return [stage for stage, is_reached in reached.items() if is_reached]


def _is_reliable(pod: _PodHistory, stalls: Iterable[tuple[float, float]]) -> bool:
    """Events arrive in order, so those directly behind a late one were held up too."""
    watched_s = pod.watched_s
    if (
        pod.polled_s.keys() - watched_s.keys()
        or watched_s.get("running", math.inf) - watched_s["created"] < MIN_STARTUP_S
    ):
        return False
    return not any(from_s < at_s <= to_s + WATCH_ERROR_S for from_s, to_s in stalls for at_s in watched_s.values())
