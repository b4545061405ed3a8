"""Send the probe's requests in an open loop, and time each from the moment at which it was due.

The schedule never waits for a response. Each connection has a thread, which gets its request shortly before it is due
and sleeps until then, so a latency includes only one wake-up. Nothing is sent without a current grant (I2).
"""

import contextlib
import math
import queue
import random
import secrets
import threading
import time
from collections import deque
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass
from typing import NamedTuple

from stressor.kube.connection import ApiTarget
from stressor.model import ProbeVerb, ProbeWindow
from stressor.probe import spec
from stressor.probe.connection import REQUEST_ERRORS, ProbeConnection
from stressor.probe.messages import Grant
from stressor.probe.windows import WindowRecorder

LEAD_S = 0.005
"""How long before its time a request is passed to a connection."""
WARM_CONNECTIONS = 4
"""Per server. Further connections are opened when all of these are busy, and are kept while they are used."""
RECONNECT_PERIOD_S = 1.0
_REPORT_PERIOD_S = 0.1


@dataclass(frozen=True, slots=True)
class ProbeServer:
    """An API server, and the existing ConfigMap that the probe reads and writes through it."""

    name: str
    target: ApiTarget
    namespace: str
    object_name: str


@dataclass(frozen=True, slots=True)
class ProbeSettings:
    """`rate_per_s` and `max_in_flight` are per server. Requests follow `verbs`, shuffled anew for each round."""

    rate_per_s: float
    verbs: Sequence[ProbeVerb] = spec.VERB_MIX
    timeout_s: float = spec.TIMEOUT_S
    max_in_flight: int = spec.MAX_IN_FLIGHT

    @property
    def max_writes_in_flight(self) -> int:
        """An API server repeats a patch in etcd if another changed the object first. Many overlapping writes would
        multiply the load on an etcd that is already slow. The default rate gets four."""
        return max(4, math.ceil(0.4 * self.rate_per_s))


class _DueRequest(NamedTuple):
    due_s: float
    verb: ProbeVerb


def read_boot_time_s() -> float:
    """Return CLOCK_BOOTTIME, which all processes share and which includes suspend."""
    return time.clock_gettime(time.CLOCK_BOOTTIME)


def generate_schedule(settings: ProbeSettings, start_s: float, rng: random.Random) -> Iterator[_DueRequest]:
    """Yield requests at intervals of 0.5 to 1.5 times the mean, so that they cannot lock onto a periodic stall."""
    due_s = start_s
    while True:
        for verb in rng.sample(settings.verbs, len(settings.verbs)):
            due_s += rng.uniform(0.5, 1.5) / settings.rate_per_s
            yield _DueRequest(due_s, verb)


class ProbeEngine:
    """Probes several servers. Times are those of `read_boot_time_s`. Any thread may set `grant` or call `stop`.

    `on_failure` receives a server's name and the reason why a request failed.
    """

    def __init__(
        self,
        servers: Sequence[ProbeServer],
        settings: ProbeSettings,
        on_failure: Callable[[str, str], None] = lambda *_: None,
    ) -> None:
        self.grant = Grant(-math.inf, may_write=False)
        self.settings, self.on_failure = settings, on_failure
        self.stopped = threading.Event()
        self._recorder, self._recorder_lock = WindowRecorder(settings.timeout_s), threading.Lock()
        self._pools = tuple(_ConnectionPool(self, server) for server in servers)

    def warm_up(self) -> None:
        """Open the first connections to each server, without sending a request. Failed ones are retried later."""
        for worker in [worker for pool in self._pools for worker in pool.start_warm_workers()]:
            worker.has_tried_to_connect.wait()

    def run(self, report: Callable[[tuple[ProbeWindow, ...]], None]) -> None:
        """Send the granted requests and `report` each finished second, until `stop` is called."""
        rng, start_s = random.Random(), read_boot_time_s()
        schedules = {pool: generate_schedule(self.settings, start_s, rng) for pool in self._pools}
        upcoming = {pool: next(schedule) for pool, schedule in schedules.items()}
        while not self.stopped.is_set():
            now_s = read_boot_time_s()
            for pool, schedule in schedules.items():
                while upcoming[pool].due_s - LEAD_S <= now_s:
                    self._dispatch_request(pool, upcoming[pool], now_s)
                    upcoming[pool] = next(schedule)
            with self._recorder_lock:
                windows = self._recorder.take_finished(now_s)
            if windows:
                report(windows)
            wake_s = min(now_s + _REPORT_PERIOD_S, *(request.due_s - LEAD_S for request in upcoming.values()))
            _sleep_until(wake_s)

    def stop(self) -> None:
        """Send nothing more, and cut the pending requests. This is final (I3)."""
        self.stopped.set()
        for pool in self._pools:
            pool.close()

    def is_granted(self, verb: ProbeVerb, at_s: float) -> bool:
        grant = self.grant
        return not self.stopped.is_set() and at_s < grant.until_s and (grant.may_write or verb is not ProbeVerb.WRITE)

    def record_result(self, server: str, request: _DueRequest, ended_s: float, *, is_error: bool = False) -> None:
        with self._recorder_lock:
            self._recorder.record_result(
                server, request.verb, request.due_s, ended_s - request.due_s, is_error=is_error
            )

    def cancel_request(self, server: str, request: _DueRequest) -> None:
        with self._recorder_lock:
            self._recorder.cancel_request(server, request.verb, request.due_s)

    def _dispatch_request(self, pool: "_ConnectionPool", request: _DueRequest, now_s: float) -> None:
        if request.verb is ProbeVerb.WRITE and not self.grant.may_write:
            request = request._replace(verb=ProbeVerb.GET)
        if not self.is_granted(request.verb, request.due_s):
            return
        with self._recorder_lock:
            self._recorder.record_due(pool.server.name, request.verb, request.due_s)
        # After a stall of this process, the backlog is not sent as a burst.
        worker = None if now_s - request.due_s > self.settings.timeout_s else pool.take_worker(request.verb)
        if worker is None:
            self.record_result(pool.server.name, request, math.inf)
        else:
            worker.requests.put(request)


def measure_latency(
    servers: Sequence[ProbeServer], settings: ProbeSettings, duration_s: float
) -> tuple[ProbeWindow, ...]:
    """Probe from this process for `duration_s`, without a controller. For comparisons with other tools."""
    engine, windows = ProbeEngine(servers, settings), list[ProbeWindow]()
    engine.warm_up()
    engine.grant = Grant(read_boot_time_s() + duration_s, may_write=True)
    timer = threading.Timer(duration_s + 1.0 + settings.timeout_s + 2 * _REPORT_PERIOD_S, engine.stop)
    timer.start()
    try:
        engine.run(windows.extend)
    finally:
        timer.cancel()
        engine.stop()
    return tuple(windows)


def _sleep_until(at_s: float) -> None:
    if (wait_s := at_s - read_boot_time_s()) > 0:
        time.sleep(wait_s)


class _ConnectionPool:
    """The workers of one server. Warm ones take turns, so that none of their connections goes idle."""

    def __init__(self, engine: ProbeEngine, server: ProbeServer) -> None:
        self.engine, self.server = engine, server
        self._lock = threading.Lock()
        self._workers = list[_Worker]()
        self._idle_warm, self._idle_extra = deque[_Worker](), deque[_Worker]()

    def start_warm_workers(self) -> list["_Worker"]:
        count = min(WARM_CONNECTIONS, self.engine.settings.max_in_flight)
        return [self._start_worker(is_warm=True) for _ in range(count)]

    def take_worker(self, verb: ProbeVerb) -> "_Worker | None":
        """Return an idle worker, or None if the most requests allowed are in flight."""
        is_write = verb is ProbeVerb.WRITE
        if is_write and sum(worker.is_writing for worker in self._workers) >= self.engine.settings.max_writes_in_flight:
            return None
        if (worker := self._take_idle_or_start()) is not None:
            worker.is_writing = is_write
        return worker

    def _take_idle_or_start(self) -> "_Worker | None":
        with self._lock:
            if self._idle_warm:
                return self._idle_warm.popleft()
            if self._idle_extra:
                return self._idle_extra.pop()
        return self._start_worker(is_warm=False) if len(self._workers) < self.engine.settings.max_in_flight else None

    def add_idle(self, worker: "_Worker") -> None:
        with self._lock:
            (self._idle_warm if worker.is_warm else self._idle_extra).append(worker)

    def withdraw_warm(self, worker: "_Worker") -> bool:
        """Keep requests from an idle warm worker. Return False if it was just given one."""
        with self._lock:
            is_idle = worker in self._idle_warm
            if is_idle:
                self._idle_warm.remove(worker)
            return is_idle

    def close(self) -> None:
        for worker in tuple(self._workers):
            worker.requests.put(None)
            worker.connection.close()

    def _start_worker(self, *, is_warm: bool) -> "_Worker":
        worker = _Worker(self, is_warm=is_warm)
        self._workers.append(worker)
        threading.Thread(target=worker.run, name=f"probe-{self.server.name}", daemon=True).start()
        return worker


class _Worker:
    """Sends one request at a time on one connection. It reconnects between requests, where that is not timed."""

    def __init__(self, pool: _ConnectionPool, *, is_warm: bool) -> None:
        self._pool, self._engine, self._server, self.is_warm = pool, pool.engine, pool.server, is_warm
        self.connection = ProbeConnection(pool.server.target, read_boot_time_s)
        self.requests = queue.SimpleQueue[_DueRequest | None]()
        self.has_tried_to_connect = threading.Event()
        self.is_writing = False

    def run(self) -> None:
        try:
            if self.is_warm:
                self._become_idle()
            self.has_tried_to_connect.set()
            while not self._engine.stopped.is_set():
                self._serve_next()
        finally:
            self.has_tried_to_connect.set()
            self.connection.close()

    def _serve_next(self) -> None:
        try:
            request = self.requests.get(timeout=RECONNECT_PERIOD_S)
        except queue.Empty:
            if self.is_warm and not self.connection.is_open() and self._pool.withdraw_warm(self):
                self._become_idle()
            return
        if request is not None:
            is_reached = self._send_request(request)
            self.is_writing = False
            self._become_idle(may_connect=is_reached)

    def _become_idle(self, *, may_connect: bool = True) -> None:
        if may_connect and not self._engine.stopped.is_set():
            # A lasting failure is reported by the next request.
            with contextlib.suppress(*REQUEST_ERRORS):
                self.connection.connect()
        self._pool.add_idle(self)

    def _send_request(self, request: _DueRequest) -> bool:
        """Send the request once and record its result. Return False if no connection could be opened."""
        server, is_reached = self._server, False
        try:
            if not self.connection.is_open():
                self.connection.connect()
            is_reached = True
            content = spec.build_request(request.verb, server.namespace, server.object_name, secrets.token_hex(8))
            encoded = self.connection.encode_request(content)
            _sleep_until(request.due_s)
            now_s = read_boot_time_s()
            if now_s - request.due_s > self._engine.settings.timeout_s:
                self._engine.record_result(server.name, request, math.inf)
                return True
            if not self._engine.is_granted(request.verb, now_s):
                self._engine.cancel_request(server.name, request)
                return True
            status, ended_s = self.connection.exchange(encoded)
            failure = "" if 200 <= status < 300 else f"{content.method} {content.path} returned HTTP {status}"
        except REQUEST_ERRORS as error:
            ended_s, failure = read_boot_time_s(), str(error) or type(error).__name__
            self.connection.close()
        self._engine.record_result(server.name, request, ended_s, is_error=bool(failure))
        if failure and not self._engine.stopped.is_set():
            self._engine.on_failure(server.name, failure)
        return is_reached
