"""Watch the pods of each `density` step, and record their startup times in the journal.

A reader thread only notes when each chunk arrives. The polling thread decodes them later, so that decoding a burst
does not delay the next reading. Nothing waits for the reader, and a failed watch never fails a step.
"""

import queue
import threading
from collections.abc import Mapping, Sequence
from contextlib import closing
from dataclasses import dataclass, field
from functools import partial
from http import HTTPStatus

from stressor.access.kube.model import Kube, KubeRefused, PodFacts
from stressor.access.kube.watch import PodEventDecoder
from stressor.access.ssh.dialer import NO_THREAD, try_start_thread
from stressor.base import wire
from stressor.base.common.clock import Clock
from stressor.base.common.concurrency import Deadline
from stressor.base.errors import KubeError
from stressor.base.model.plans import Plan, Step
from stressor.engine.controller.schedule import START_MARGIN_S
from stressor.measure.registry import POD_STARTUP_KINDS
from stressor.measure.workloads.base.driver import FactRecorder
from stressor.measure.workloads.base.startup_timeline import (
    NOT_STARTED_METRIC,
    WATCH_STATUS_TOPIC,
    WATCH_TOPIC,
    StartupTimeline,
)

OPEN_DEADLINE_S = 3.0
WATCH_DURATION_S = START_MARGIN_S + 30.0
"""No pod starts load after START_MARGIN_S. The rest is for a kubelet that reports late."""
_HALT_CHECK_S = 0.02
RELIST_PERIOD_S = 1.0
"""How often a kubelet looks for started containers."""
_GOLDEN_RATIO = (5**0.5 - 1) / 2


@dataclass(slots=True)
class _StepWatch:
    """`chunks` holds (arrival time, data or the error that ended the watch). Once `is_closed`, the reader ends."""

    chunks: queue.SimpleQueue[tuple[float, bytes | KubeError]] = field(default_factory=queue.SimpleQueue)
    opening: queue.SimpleQueue[str] = field(default_factory=queue.SimpleQueue)
    decoder: PodEventDecoder = field(default_factory=PodEventDecoder)
    timeline: StartupTimeline = field(default_factory=StartupTimeline)
    is_closed: bool = False


@dataclass(slots=True)
class StartupWatcher:
    """`open_watch` runs in the launcher's thread, and the other methods in the polling thread."""

    plan: Plan
    clock: Clock
    kube: Kube
    record_fact: FactRecorder
    _current: tuple[int, _StepWatch] | None = field(default=None, init=False)

    def open_watch(self, step: Step, halted: threading.Event) -> None:
        """Open the step's watch before its Jobs are created. Returns within OPEN_DEADLINE_S plus RELIST_PERIOD_S, and
        at once on a stop."""
        if self._current is not None:
            self._current[1].is_closed = True
        if step.kind not in POD_STARTUP_KINDS:
            return
        halted.wait(compute_start_delay_s(step.index))
        watch = _StepWatch()
        is_started = try_start_thread(partial(self._read_chunks, step.index, watch), "pod-watch")
        problem = _wait_until_open(watch, halted) if is_started else NO_THREAD
        watch.is_closed = bool(problem)
        self._current = step.index, watch
        self.record_fact(step.index, WATCH_STATUS_TOPIC, {"problem": problem})

    def add_poll(self, pods: Sequence[PodFacts]) -> None:
        """Add a list of the run's pods that has just arrived."""
        if (current := self._current) is not None:
            index, watch = current
            watch.timeline.add_poll(self.clock.now_s(), (pod for pod in pods if pod.step == str(index)))
            self._decode_chunks(index, watch)

    def finish_job(self, index: int, node: str, job: str, expected: int) -> Mapping[str, float]:
        """Record the timings of a Job that has ended, and return its metrics. Empty for other kinds of load."""
        if (current := self._current) is None or current[0] != index:
            return {}
        self._decode_chunks(*current)
        timeline = current[1].timeline
        timings = timeline.list_timings(job, expected)
        data = {"node": node, "expected": expected, "pods": [wire.to_dict(timing) for timing in timings]}
        self.record_fact(index, WATCH_TOPIC, data)
        return {NOT_STARTED_METRIC: float(timeline.count_pods_not_started(job, expected))}

    def _read_chunks(self, index: int, watch: _StepWatch) -> None:
        try:
            stream = self.kube.watch_pods(
                self.plan.run, self.plan.namespace, index, duration_s=WATCH_DURATION_S, deadline_s=OPEN_DEADLINE_S
            )
        except KubeError as error:
            is_forbidden = isinstance(error, KubeRefused) and error.status == HTTPStatus.FORBIDDEN
            watch.opening.put("this login may not watch pods" if is_forbidden else str(error))
            return
        watch.opening.put("")
        with closing(stream):
            try:
                for chunk in stream:
                    if watch.is_closed:
                        return
                    watch.chunks.put((self.clock.now_s(), chunk))
            except KubeError as error:
                watch.chunks.put((self.clock.now_s(), error))

    def _decode_chunks(self, index: int, watch: _StepWatch) -> None:
        while not watch.is_closed and not watch.chunks.empty():
            at_s, chunk = watch.chunks.get()
            try:
                if isinstance(chunk, KubeError):
                    raise chunk
                for pod in watch.decoder.decode_chunk(chunk):
                    watch.timeline.add_event(at_s, pod)
            except KubeError as error:
                watch.is_closed = True
                self.record_fact(index, WATCH_STATUS_TOPIC, {"problem": str(error)})


def compute_start_delay_s(step_index: int) -> float:
    """Return a delay that spreads consecutive steps evenly over the kubelet's relist period.

    A run polls once a second too. Without the delay, every step would wait about equally long for the next relist, and
    repeated steps would not average that wait out.
    """
    return step_index * _GOLDEN_RATIO % 1.0 * RELIST_PERIOD_S


def _wait_until_open(watch: _StepWatch, halted: threading.Event) -> str:
    """Return why the watch is not open, or ""."""
    deadline = Deadline.after(OPEN_DEADLINE_S)
    while not halted.is_set():
        try:
            return watch.opening.get(timeout=_HALT_CHECK_S)
        except queue.Empty:
            if deadline.is_expired():
                return f"the watch did not open within {OPEN_DEADLINE_S:g} s"
    return "the run was stopped"
