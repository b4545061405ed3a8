"""Sampler threads: one for each thing that is read, each on its own deadline, answers as events.

A sampler never decides. Whatever goes wrong while reading becomes a sample without a value, with
the reason in words: the decider treats missing data as a state (I4).
"""

import threading
from collections.abc import Callable
from dataclasses import dataclass, field

from stressor.core import events as ev
from stressor.engine.clock import Clock
from stressor.engine.loop import EventQueue
from stressor.errors import StressorError
from stressor.model import Sample
from stressor.probes import apiserver, apiserver_metrics, etcd
from stressor.probes.apiserver_metrics import ApiScrape

SCRAPE_DEADLINE_S = 1.0
"""A scrape that takes longer counts as no answer (design.md, Phase file)."""
SCRAPE_PERIOD_S = 1.0
"""At most one request a second per endpoint (I10)."""
METRICS_DEADLINE_S = 5.0
"""For an API server's own metrics: megabytes, perhaps through a tunnel. Nobody waits for them."""
METRICS_EVERY = 10
"""Of so many requests to an API server one asks for its metrics: they cost it more than /readyz."""
METRICS_BYTES = 4_000_000
"""A longer page is asked for more rarely. Each megabyte costs the server 17 to 20 ms of CPU: this
much in ten seconds is 0.8 % of a core, and nine times /readyz 0.2 % (I10; docs/signals.md)."""
METRICS_REST_TURNS = 5
"""Turns left out at most after pages that did not come: what they cost nobody knows."""

Reader = Callable[[float], tuple[Sample, ...]]


@dataclass(slots=True)
class EtcdReader:
    """Reads one member: two scrapes make a window. `scrape` returns the exposition's bytes or
    raises StressorError within its deadline; `slow_above_s` is half the election time-out."""

    source: str
    scrape: Callable[[float], bytes]
    slow_above_s: float
    _before: etcd.EtcdScrape | None = field(default=None, init=False)

    def read(self, at_s: float) -> tuple[Sample, ...]:
        """The samples of the window since the last good scrape."""
        try:
            after = etcd.parse(self.scrape(SCRAPE_DEADLINE_S))
        except StressorError as error:
            return etcd.unanswered(self.source, at_s, str(error))
        before, self._before = self._before, after
        if before is None:
            return etcd.unanswered(self.source, at_s, "first scrape: a window needs two")
        return etcd.difference(before, after, source=self.source, at_s=at_s, slow_above_s=self.slow_above_s)


@dataclass(slots=True)
class Turns:
    """One request a second to an API server, shared by two threads (I10): when a turn belongs to
    /metrics, /readyz is left out. Their thread never waits for the page.

    The second turn is the first for the metrics, so that a window is complete early in a run.
    """

    _taken: int = field(default=METRICS_EVERY - 2, init=False)
    _free: threading.Event = field(default_factory=threading.Event, init=False)

    def for_readyz(self) -> bool:
        """Take the next turn, or leave it to the metrics."""
        self._taken = (self._taken + 1) % METRICS_EVERY
        if self._taken == 0:
            self._free.set()
        return self._taken != 0

    def for_metrics(self) -> bool:
        """Whether a turn was left, which is taken by that."""
        if not self._free.is_set():
            return False
        self._free.clear()
        return True


@dataclass(slots=True)
class ApiReader:
    """Asks one API server for /readyz. `ask` returns status, body, seconds or raises. It gives no
    turn away while the server is unready or silent: a gate may be counting seconds."""

    source: str
    ask: Callable[[float], tuple[int, bytes, float]]
    turns: Turns
    _calm: bool = field(default=True, init=False)

    def read(self, at_s: float) -> tuple[Sample, ...]:
        """Both signals; nothing in a turn that belongs to the metrics."""
        if self._calm and not self.turns.for_readyz():
            return ()
        self._calm = False
        try:
            status, body, took_s = self.ask(SCRAPE_DEADLINE_S)
        except StressorError as error:
            return apiserver.unanswered(self.source, at_s, str(error))
        ready, took = apiserver.parse(status, body, took_s, source=self.source, at_s=at_s)
        self._calm = ready.value != 0.0
        return ready, took


@dataclass(slots=True)
class ApiMetricsReader:
    """Reads the latencies that one API server counts itself: two scrapes make a window. `scrape`
    returns what the page came to, or why it cannot be used, or raises StressorError. Turns are left
    out after a long page, and one more after each that did not come."""

    source: str
    scrape: Callable[[float], ApiScrape | str]
    turns: Turns
    _before: ApiScrape | None = field(default=None, init=False)
    _failed: int = field(default=0, init=False)
    _rest: int = field(default=0, init=False)

    def read(self, at_s: float) -> tuple[Sample, ...]:
        """The samples of the window since the last good scrape; nothing where no turn was left."""
        if not self.turns.for_metrics():
            return ()
        if self._rest:
            self._rest -= 1
            return ()
        try:
            after = self.scrape(METRICS_DEADLINE_S)
        except StressorError as error:
            after = str(error)
        if isinstance(after, str):
            self._failed = min(self._failed + 1, METRICS_REST_TURNS)
            self._rest = self._failed
            return apiserver_metrics.unanswered(self.source, at_s, after)
        self._failed, self._rest = 0, after.size_bytes // METRICS_BYTES
        before, self._before = self._before, after
        if before is None:
            why = "first scrape: a window needs two"
            return apiserver_metrics.unanswered(self.source, at_s, why)
        return apiserver_metrics.difference(before, after, source=self.source, at_s=at_s)


@dataclass(slots=True)
class Sampler:
    """Calls readers, each in a thread of its own, and turns samples into events."""

    clock: Clock
    events: EventQueue
    stopping: threading.Event = field(default_factory=threading.Event)
    _threads: list[threading.Thread] = field(default_factory=list, init=False)

    def start(self, name: str, read: Reader) -> None:
        """Call `read` about once a second until `stop`."""
        thread = threading.Thread(target=self._run, args=(read,), name=name, daemon=True)
        self._threads.append(thread)
        thread.start()

    def stop(self) -> None:
        """Ask all threads to end; they are daemons and are not waited for."""
        self.stopping.set()

    def _run(self, read: Reader) -> None:
        due_s = self.clock.now_s()
        while not self.stopping.is_set():
            samples = read(self.clock.now_s())
            arrived_s = self.clock.now_s()
            for sample in samples:
                self.events.put(ev.SampleTaken(arrived_s, sample))
            due_s = max(due_s + SCRAPE_PERIOD_S, arrived_s)
            self.stopping.wait(due_s - arrived_s)
