"""Start a run's etcd and API server monitors, and record request and memory statistics from their scrapes."""

import threading
from collections import deque
from collections.abc import Callable, Iterable, Mapping
from contextlib import closing
from dataclasses import dataclass, field
from functools import partial

from stressor.access.kube.apiserver import HealthProbe
from stressor.base import wire
from stressor.base.model.hosts import Host
from stressor.engine.controller import effects as fx
from stressor.engine.controller import events as ev
from stressor.engine.controller.capacity.trial import find_capacity_ramp
from stressor.engine.controller.election_timeout import resolve_slow_fsync_s
from stressor.engine.controller.state import RunState, Stage
from stressor.engine.signals import apiserver_metrics, etcd
from stressor.engine.signals.apiserver_metrics import ApiScrape
from stressor.engine.signals.sampler import (
    ApiMetricsReader,
    EtcdReader,
    ReadyzReader,
    RequestSlots,
    Sampler,
    build_etcd_scraper,
    compute_readyz_delay_s,
)
from stressor.measure.registry import SOAK_KINDS, WORKLOADS
from stressor.measure.soak import trends
from stressor.measure.workloads.base import api_latency, api_metrics
from stressor.measure.workloads.base.driver import FactRecorder
from stressor.measure.workloads.base.slowest_webhook import SLOWEST_WEBHOOK_TOPIC, SlowestWebhook

VERB_STATISTICS_KINDS = frozenset(workload.kind for workload in WORKLOADS if workload.analysis.needs_verb_latencies)
MAX_PENDING_WINDOWS = 36
"""Windows buffered for a step that has not started: two minutes of three servers."""
MAX_MEMORY_RECORDS = 120
"""Per step, whatever its length."""
MIN_MEMORY_PERIOD_S = 10.0
"""API servers are not scraped more often than this."""


@dataclass(slots=True)
class ServerStatsRecorder:
    """Takes statistics from the scrapes that a run makes anyway (I10): API requests by verb and scope, during a
    soak the memory of each API server and etcd, and during a capacity search the slowest admission webhook.

    They are step facts rather than signals, because no gate could use them and signals would enlarge every journal. The
    sampler threads collect them; only the controller's thread writes to the journal.
    """

    now_s: Callable[[], float]
    record_fact: FactRecorder
    _lock: threading.Lock = field(default_factory=threading.Lock, init=False)
    _pending: deque[tuple[float, Mapping[str, object]]] = field(
        default_factory=lambda: deque(maxlen=MAX_PENDING_WINDOWS), init=False
    )
    _webhooks: deque[SlowestWebhook] = field(default_factory=lambda: deque(maxlen=MAX_PENDING_WINDOWS), init=False)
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
            if last is not None and (slowest := apiserver_metrics.find_slowest_webhook(last[1], response)):
                with self._lock:
                    self._webhooks.append(SlowestWebhook(host, at_s, *slowest))
            last = at_s, response
            return response

        return scrape_and_track

    def observe_event(self, state: RunState, event: ev.Event, _effects: tuple[fx.Effect, ...]) -> None:
        """Record the facts that are due on a tick."""
        if isinstance(event, ev.Tick):
            self._record_verbs(state)
            self._record_memory(state, event.at_s)
            self._record_webhooks(state)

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

    def _record_webhooks(self, state: RunState) -> None:
        """Records from between two steps go to the next one, so that a search has those of its first idle check."""
        has_load = state.stage in (Stage.LOADING, Stage.ENDING, Stage.PROVING)
        if not has_load or find_capacity_ramp(state.plan, state.step.phase) is None:
            return
        with self._lock:
            records = list(self._webhooks)
            self._webhooks.clear()
        for record in records:
            self.record_fact(state.step.index, SLOWEST_WEBHOOK_TOPIC, wire.to_dict(record))

    def _record_memory(self, state: RunState, at_s: float) -> None:
        is_soaking = state.stage is Stage.LOADING and state.step.kind in SOAK_KINDS
        duration_s = state.step.warm_up_s + state.step.hold_s
        if is_soaking and at_s - self._since_s < max(MIN_MEMORY_PERIOD_S, duration_s / MAX_MEMORY_RECORDS):
            return
        with self._lock:
            minimums, self._min_memory, self._since_s = self._min_memory, {}, at_s
        if is_soaking and minimums:
            self.record_fact(state.step.index, trends.RESIDENT_BYTES_TOPIC, trends.build_resident_bytes_fact(minimums))


def start_monitors(
    hosts: Iterable[Host],
    probes: Mapping[str, HealthProbe],
    slow_fsync_s: float,
    sampler: Sampler,
    recorder: ServerStatsRecorder,
    on_queue_lengths: Callable[[str, Mapping[str, int]], None],
    periods_s: Mapping[str, float],
) -> None:
    """`probes` are by source. `on_queue_lengths` receives each API server's queued requests by priority level.
    `periods_s` are the plan's, by signal."""
    metrics_period_s = periods_s.get(apiserver_metrics.THROTTLED_SIGNAL, apiserver_metrics.METRICS_PERIOD_S)
    metrics_every = apiserver_metrics.compute_scrape_interval_s(metrics_period_s)
    for host in hosts:
        if host.etcd_metrics_url is not None:
            fetch_etcd = recorder.wrap_etcd_scraper(host.name, build_etcd_scraper(host))
            reader = EtcdReader(host.name, fetch_etcd, resolve_slow_fsync_s(host, slow_fsync_s))
            sampler.start(f"etcd-{host.name}", reader.read)
    for index, (source, probe) in enumerate(probes.items()):
        slots = RequestSlots(advance=index * (metrics_every - 1) // len(probes), metrics_every=metrics_every)
        readyz_reader = ReadyzReader(source, probe.fetch_readyz, slots, sampler.clock)
        sampler.start(f"api-{source}", readyz_reader.read, compute_readyz_delay_s(index, len(probes)))
        scrape_api = _build_apiserver_scraper(probe, partial(on_queue_lengths, source))
        metrics_reader = ApiMetricsReader(source, recorder.wrap_apiserver_scraper(source, scrape_api), slots)
        sampler.start(f"api-metrics-{source}", metrics_reader.read)


def _build_apiserver_scraper(
    probe: HealthProbe, on_queue_lengths: Callable[[Mapping[str, int]], None]
) -> Callable[[float], ApiScrape | str]:
    def scrape_api(deadline_s: float) -> ApiScrape | str:
        queues = list[bytes]()
        with closing(probe.stream_metrics(deadline_s)) as lines:
            parsed = apiserver_metrics.parse_apiserver_metrics(api_metrics.tee_queue_lines(lines, queues))
        on_queue_lengths(api_metrics.parse_queue_lengths(queues))
        return parsed

    return scrape_api
