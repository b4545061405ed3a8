"""Watch the pods of the run's namespace, so that they are listed only when one has changed.

The watch is a trigger and never evidence: a stalled watch looks the same as pods that do not change (I4). Every result
and finding therefore comes from a list, and a silent watch delays the next one by at most RESYNC_PERIOD_S. Only a
preemption is taken from the watch, because the pod may be gone before the next list. That can make no result better.
"""

import math
import threading
from collections.abc import Callable
from contextlib import closing
from dataclasses import dataclass, field
from http import HTTPStatus

from stressor.access.kube.model import Kube, KubeRefused, PodFacts
from stressor.access.kube.priority import PREEMPTED_BY_SCHEDULER
from stressor.access.kube.throttling import get_poll_delay_s
from stressor.access.kube.watch import PodEventDecoder
from stressor.base.common.clock import Clock
from stressor.base.errors import KubeError
from stressor.base.model.plans import Plan

RESYNC_PERIOD_S = 5.0
WATCH_DURATION_S = 300.0
OPEN_DEADLINE_S = 3.0
REOPEN_PAUSE_S = 5.0
"""Between two watches, so that a proxy that ends each at once causes few requests."""


@dataclass(slots=True)
class PodListTrigger:
    """`watch_until_stopped` runs in its own thread, and the other methods in the polling thread."""

    plan: Plan
    clock: Clock
    kube: Kube
    record_preemptions: Callable[[list[PodFacts]], None] = lambda pods: None
    _is_watching: bool = field(default=False, init=False)
    _changed: threading.Event = field(default_factory=threading.Event, init=False)
    _listed_s: float = field(default=-math.inf, init=False)

    def is_list_due(self) -> bool:
        """Return whether the last list may be out of date. Without an open watch, it always may."""
        return self.is_list_old() or self._changed.is_set() or not self._is_watching

    def is_list_old(self) -> bool:
        return self.clock.now_s() - self._listed_s >= RESYNC_PERIOD_S

    def begin_list(self) -> None:
        """Call before the request, so that a change during it causes another list."""
        self._changed.clear()
        self._listed_s = self.clock.now_s()

    def watch_until_stopped(self, stopping: threading.Event) -> None:
        """Keep a watch open. Returns early if the role does not permit one."""
        while not stopping.is_set():
            pause_s = REOPEN_PAUSE_S
            try:
                self._read_watch(stopping)
            except KubeError as error:
                # The pods are listed every second meanwhile, and a failed list is reported.
                if isinstance(error, KubeRefused) and error.status == HTTPStatus.FORBIDDEN:
                    return
                pause_s = max(pause_s, get_poll_delay_s(error))
            stopping.wait(pause_s)

    def _read_watch(self, stopping: threading.Event) -> None:
        stream = self.kube.watch_pods(
            self.plan.run, self.plan.namespace, None, duration_s=WATCH_DURATION_S, deadline_s=OPEN_DEADLINE_S
        )
        # A pod may have been deleted between the last list and the start of the watch.
        self._changed.set()
        self._is_watching = True
        decoder = PodEventDecoder(containing=PREEMPTED_BY_SCHEDULER.encode())
        try:
            with closing(stream):
                for chunk in stream:
                    self.record_preemptions(decoder.decode_chunk(chunk))
                    self._changed.set()
                    if stopping.is_set():
                        return
        finally:
            self._is_watching = False
