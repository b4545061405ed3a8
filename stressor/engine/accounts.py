"""Statistics taken from scrapes that a run makes anyway (I10): API requests by verb and scope, and during a soak the
memory of each API server and etcd.

They are recorded as step facts rather than signals: no gate could use them, and signals would enlarge every journal and
report.
"""

import threading
from collections import deque
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field

from stressor.controller import effects as fx
from stressor.controller import events as ev
from stressor.controller.state import RunState, Stage
from stressor.signals import apiserver_metrics, etcd
from stressor.signals.apiserver_metrics import ApiScrape
from stressor.workloads.api import spec as api_spec
from stressor.workloads.base import api_latency
from stressor.workloads.base.driver import FactRecorder, RunObserver
from stressor.workloads.cpu import spec as cpu_spec
from stressor.workloads.registry import SOAK_KINDS
from stressor.workloads.soak import trends

VERB_STATISTICS_KINDS = frozenset({api_spec.KIND, cpu_spec.KIND})
MAX_PENDING_WINDOWS = 36
"""Windows buffered for a step that has not started: two minutes of three servers."""
MAX_MEMORY_RECORDS = 120
"""Per step, whatever its length."""
MIN_MEMORY_PERIOD_S = 10.0
"""API servers are not scraped more often than this."""


@dataclass(slots=True)
class ServerStatsRecorder:
    """Collects from the sampler threads, and writes to the journal only from the controller's thread."""

    now_s: Callable[[], float]
    record_fact: FactRecorder
    _lock: threading.Lock = field(default_factory=threading.Lock, init=False)
    _pending: deque[tuple[float, Mapping[str, object]]] = field(
        default_factory=lambda: deque(maxlen=MAX_PENDING_WINDOWS), init=False
    )
    _min_memory: dict[tuple[str, str], float] = field(default_factory=dict, init=False)
    _since_s: float = field(default=0.0, init=False)

    def wrap_etcd_scraper(self, host: str, scrape: Callable[[float], bytes]) -> Callable[[float], bytes]:
        """Wrap `scrape` to track etcd's memory."""

        def scrape_and_track(deadline_s: float) -> bytes:
            response = scrape(deadline_s)
            self._track_memory(trends.ETCD_PROGRAM, host, etcd.parse_resident_bytes(response))
            return response

        return scrape_and_track

    def wrap_apiserver_scraper(
        self, host: str, scrape: Callable[[float], ApiScrape | str]
    ) -> Callable[[float], ApiScrape | str]:
        """Wrap `scrape` to track memory and requests. A scrape is timestamped when it is requested."""
        last: tuple[float, ApiScrape] | None = None

        def scrape_and_track(deadline_s: float) -> ApiScrape | str:
            nonlocal last
            at_s, response = self.now_s(), scrape(deadline_s)
            if isinstance(response, str):
                return response
            self._track_memory(trends.APISERVER_PROGRAM, host, response.resident_bytes)
            if last is not None and (by_kind := apiserver_metrics.compute_windows_by_verb(last[1], response)):
                with self._lock:
                    self._pending.append((last[0], api_latency.build_verbs_fact(host, last[0], at_s, by_kind)))
            last = at_s, response
            return response

        return scrape_and_track

    def wrap_observer(self, observer: RunObserver) -> RunObserver:
        """Wrap `observer` to record the facts that are due on each tick."""

        def record_and_observe(state: RunState, event: ev.Event, effects: tuple[fx.Effect, ...]) -> None:
            if isinstance(event, ev.Tick):
                self._record_verbs(state)
                self._record_memory(state, event.at_s)
            observer(state, event, effects)

        return record_and_observe

    def _track_memory(self, program: str, host: str, size_bytes: float | None) -> None:
        """Keep the minimum, because memory that the garbage collector returns is not a leak."""
        if size_bytes:
            with self._lock:
                key = program, host
                self._min_memory[key] = min(size_bytes, self._min_memory.get(key, size_bytes))

    def _record_verbs(self, state: RunState) -> None:
        """Windows that began during a cool-down are held back as the next step's baseline."""
        has_started = state.stage in (Stage.LOADING, Stage.PROVING, Stage.COOLING)
        if not has_started or state.step.kind not in VERB_STATISTICS_KINDS:
            return
        with self._lock:
            windows = list(self._pending)
            cooling = state.stage is Stage.COOLING
            later = [window for window in windows if cooling and window[0] > state.stage_since_s]
            self._pending = deque(later, MAX_PENDING_WINDOWS)
        for window in windows:
            if window not in later:
                self.record_fact(state.step.index, api_latency.API_VERBS_TOPIC, window[1])

    def _record_memory(self, state: RunState, at_s: float) -> None:
        is_soaking = state.stage is Stage.LOADING and state.step.kind in SOAK_KINDS
        duration_s = state.step.warm_up_s + state.step.hold_s
        if is_soaking and at_s - self._since_s < max(MIN_MEMORY_PERIOD_S, duration_s / MAX_MEMORY_RECORDS):
            return
        with self._lock:
            minimums, self._min_memory, self._since_s = self._min_memory, {}, at_s
        if is_soaking and minimums:
            self.record_fact(state.step.index, trends.RESIDENT_BYTES_TOPIC, trends.build_resident_bytes_fact(minimums))
