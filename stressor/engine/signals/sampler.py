"""Sampler threads: one per endpoint, each with its own deadline, delivering samples as events.

A read error becomes a sample with a reason and no value. The controller handles missing data (I4).
"""

import math
import threading
from collections.abc import Callable
from dataclasses import dataclass, field, replace
from http import HTTPStatus

from stressor.access.net import tunnel
from stressor.access.ssh.base import Remote
from stressor.access.ssh.connect import connect_with_fallback
from stressor.base.common.clock import Clock
from stressor.base.common.metrics_url import find_metrics_problem
from stressor.base.errors import RemoteError, StressorError
from stressor.base.model.hosts import Host
from stressor.base.model.signals import Sample
from stressor.engine.controller import events as ev
from stressor.engine.controller.events import EventQueue
from stressor.engine.signals import apiserver, apiserver_metrics, etcd
from stressor.engine.signals.apiserver_metrics import METRICS_DEADLINE_S, METRICS_EVERY, ApiScrape
from stressor.engine.signals.unknown import build_unknown_samples

SCRAPE_DEADLINE_S = 1.0
"""A slower scrape counts as no response."""
READYZ_DEADLINE_S = 3.5
"""/readyz reads from etcd, so on slow storage a ready server can take over a second. kubeadm's probe waits 15 s, but
a request that is lost must leave time for another, before the gate goes stale after 6 s."""
SCRAPE_PERIOD_S = 1.0
"""At most one request a second per endpoint (I10)."""
METRICS_BYTES = 4_000_000
"""Larger responses are fetched less often. A megabyte costs the server 17 to 20 ms of CPU, so this much per ten seconds
is 0.8 % of a core; nine /readyz requests are 0.2 % (I10)."""
MAX_METRICS_BACKOFF_SLOTS = 5
"""The most slots skipped after failed scrapes, whose cost to the server is unknown."""
_FIRST_SCRAPE = "first scrape: a window needs two"

SampleReader = Callable[[float], tuple[Sample, ...]]


def compute_readyz_delay_s(index: int, count: int) -> float:
    """Spread `count` servers' /readyz requests over the second half of each period.

    Scrapes start with the period. A request sent at the same moment would measure their parsing, not the server.
    """
    return SCRAPE_PERIOD_S * (1 + index / count) / 2


def build_etcd_scraper(
    host: Host, connect: Callable[[Host], Remote] = connect_with_fallback
) -> Callable[[float], bytes]:
    """Return a function that fetches this host's etcd metrics within a deadline, or raises RemoteError."""
    assert host.etcd_metrics_url is not None
    problem = find_metrics_problem(host)
    client_files = (host.etcd_cert_file or "", host.etcd_key_file or "")
    files = None if host.etcd_ca_file is None else tunnel.TlsFilePaths(host.etcd_ca_file, *client_files)
    scraper = None if problem else tunnel.Scraper(connect(host), host.etcd_metrics_url, files)

    def fetch_metrics(deadline_s: float) -> bytes:
        if scraper is None:
            raise RemoteError(f"{host.etcd_metrics_url} cannot be read: {problem}")
        fetched = scraper.fetch(deadline_s=deadline_s)
        if isinstance(fetched, tunnel.FetchedPage) and fetched.status == 200:
            return fetched.body
        if isinstance(fetched, tunnel.FetchedPage):
            raise RemoteError(f"{host.etcd_metrics_url} returned HTTP {fetched.status}")
        raise RemoteError(f"{host.name}: {fetched}")

    return fetch_metrics


@dataclass(slots=True)
class EtcdReader:
    """Reads one etcd member. `scrape` returns the metrics or raises StressorError within its deadline. `slow_above_s`
    is half the election timeout."""

    source: str
    scrape: Callable[[float], bytes]
    slow_above_s: float
    _before: etcd.EtcdScrape | None = field(default=None, init=False)

    @property
    def has_answered(self) -> bool:
        return self._before is not None

    def read(self, at_s: float) -> tuple[Sample, ...]:
        """Return the samples for the window since the last successful scrape."""
        try:
            after = etcd.parse_etcd_metrics(self.scrape(SCRAPE_DEADLINE_S))
        except StressorError as error:
            return build_unknown_samples(etcd.ETCD_SIGNALS, self.source, at_s, str(error))
        before, self._before = self._before, after
        if before is None:
            return build_unknown_samples(etcd.ETCD_SIGNALS, self.source, at_s, _FIRST_SCRAPE)
        return etcd.compute_etcd_samples(before, after, source=self.source, at_s=at_s, slow_above_s=self.slow_above_s)


@dataclass(slots=True)
class RequestSlots:
    """Shares an API server's one request per second between /readyz and /metrics (I10). The /readyz thread never waits.

    /metrics gets the second slot, so that its first window completes early in a run. Its next slot comes `advance`
    slots sooner than usual: scrapes of all servers in the same second would show in the latency probe as one stall.
    """

    advance: int = 0
    metrics_every: int = METRICS_EVERY
    _slot: int = field(default=-2, init=False)
    _metrics_due: threading.Event = field(default_factory=threading.Event, init=False)

    def claim_for_readyz(self) -> bool:
        """Take the next slot, unless it belongs to /metrics."""
        self._slot = (self._slot + 1) % self.metrics_every
        if self._slot != 0:
            return True
        self._metrics_due.set()
        self._slot, self.advance = self.advance, 0
        return False

    def claim_for_metrics(self) -> bool:
        """Take the slot reserved for /metrics, if there is one."""
        if not self._metrics_due.is_set():
            return False
        self._metrics_due.clear()
        return True


@dataclass(slots=True)
class ReadyzReader:
    """Polls one API server's /readyz. `probe` returns status, body and seconds, or raises.

    One request is in flight at a time. It gives up no slot while the server is unready, late or silent, because a gate
    may be counting seconds.
    """

    source: str
    probe: Callable[[float], tuple[int, bytes, float]]
    slots: RequestSlots
    clock: Clock
    _is_healthy: bool = field(default=True, init=False)

    def read(self, at_s: float) -> tuple[Sample, ...]:
        """Return both samples, after unknown ones for each second of waiting. Return none in a slot of /metrics."""
        if self._is_healthy and not self.slots.claim_for_readyz():
            return ()
        self._is_healthy = False
        try:
            status, body, took_s = self.probe(READYZ_DEADLINE_S)
        except StressorError as error:
            return self._build_silence(at_s, str(error))
        arrived_s = self.clock.now_s()
        if arrived_s - at_s < SCRAPE_DEADLINE_S:
            ready, took = apiserver.parse_readyz(status, body, took_s, source=self.source, at_s=at_s)
            self._is_healthy = ready.value != 0.0
            return ready, took
        silence = self._build_silence(at_s, f"/readyz returned {status} after {arrived_s - at_s:.1f} s")
        if status != HTTPStatus.OK:
            # As a value, a late failure would restart the gate's count, and so delay the stop.
            return silence
        return (*silence, *apiserver.parse_readyz(status, body, took_s, source=self.source, at_s=arrived_s))

    def _build_silence(self, sent_s: float, reason: str) -> tuple[Sample, ...]:
        """Reports count the polls without an answer, so a long wait gives one for each second."""
        samples: list[Sample] = []
        for poll in range(max(1, int((self.clock.now_s() - sent_s) / SCRAPE_PERIOD_S))):
            poll_s = sent_s + poll * SCRAPE_PERIOD_S
            samples += build_unknown_samples(apiserver.READYZ_SIGNALS, self.source, poll_s, reason)
        return tuple(samples)


@dataclass(slots=True)
class ApiMetricsReader:
    """Reads one API server's latency metrics. `scrape` returns the parsed response or an error message, or raises
    StressorError. Backs off after large responses and after failures."""

    source: str
    scrape: Callable[[float], ApiScrape | str]
    slots: RequestSlots
    _before: ApiScrape | None = field(default=None, init=False)
    _failures: int = field(default=0, init=False)
    _skip_slots: int = field(default=0, init=False)

    def read(self, at_s: float) -> tuple[Sample, ...]:
        """Return the samples for the window since the last successful scrape, or none without a slot."""
        if not self.slots.claim_for_metrics():
            return ()
        if self._skip_slots:
            self._skip_slots -= 1
            return ()
        try:
            after = self.scrape(METRICS_DEADLINE_S)
        except StressorError as error:
            after = str(error)
        if isinstance(after, str):
            self._failures = min(self._failures + 1, MAX_METRICS_BACKOFF_SLOTS)
            self._skip_slots = self._failures
            return build_unknown_samples(apiserver_metrics.LATENCY_SIGNALS, self.source, at_s, after)
        bytes_per_slot = METRICS_BYTES * self.slots.metrics_every // METRICS_EVERY
        self._failures, self._skip_slots = 0, after.size_bytes // bytes_per_slot
        before, self._before = self._before, after
        if before is None:
            return build_unknown_samples(apiserver_metrics.LATENCY_SIGNALS, self.source, at_s, _FIRST_SCRAPE)
        return apiserver_metrics.compute_apiserver_samples(before, after, source=self.source, at_s=at_s)


@dataclass(slots=True)
class Sampler:
    """Runs each reader in its own thread and queues its samples as events."""

    clock: Clock
    events: EventQueue
    stopping: threading.Event = field(default_factory=threading.Event)

    def start(self, name: str, read: SampleReader, delay_s: float = 0.0) -> None:
        """Call `read` after `delay_s`, and then about once a second until `stop`."""
        threading.Thread(target=self._sample_periodically, args=(read, delay_s), name=name, daemon=True).start()

    def start_in_turns(self, name: str, read: SampleReader, thread_count: int) -> None:
        """Call `read` once a second, from threads that take turns. A slow call then does not delay the next."""
        start_s = float(math.ceil(self.clock.now_s()))
        for turn in range(thread_count):
            args = (read, start_s + turn * SCRAPE_PERIOD_S, thread_count * SCRAPE_PERIOD_S)
            threading.Thread(target=self._sample_in_turn, args=args, name=name, daemon=True).start()

    def stop(self) -> None:
        """Ask the daemon threads to stop, without waiting."""
        self.stopping.set()

    def _sample_periodically(self, read: SampleReader, delay_s: float) -> None:
        due_s = self.clock.now_s() + delay_s
        self.stopping.wait(delay_s)
        while not self.stopping.is_set():
            arrived_s = self._queue_samples(read(self.clock.now_s()))
            due_s = max(due_s + SCRAPE_PERIOD_S, arrived_s)
            self.stopping.wait(due_s - arrived_s)

    def _sample_in_turn(self, read: SampleReader, due_s: float, period_s: float) -> None:
        while not self.stopping.wait(max(0.0, due_s - self.clock.now_s())):
            samples = read(due_s)
            # They get the second in which they arrived: a slow answer is not stale, and never overtakes a newer one.
            second_s = float(math.floor(self.clock.now_s()))
            arrived_s = self._queue_samples(tuple(replace(sample, at_s=second_s) for sample in samples))
            # A call that overran loses its next turns, so that no two threads come to share a second.
            due_s += period_s * max(1, math.ceil((arrived_s - due_s) / period_s))

    def _queue_samples(self, samples: tuple[Sample, ...]) -> float:
        """Return when they arrived."""
        arrived_s = self.clock.now_s()
        for sample in samples:
            self.events.put(ev.SampleTaken(arrived_s, sample))
        return arrived_s
