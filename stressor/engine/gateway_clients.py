"""The writers. A grant expires after a second, so no write is sent once the controller hangs or stops (I2). Each client
has one write in flight and never retries. The first unanswered write ends them all, so a frozen route delays at most
one write per client."""

import os
import threading
from collections.abc import Callable, Sequence
from contextlib import closing
from dataclasses import dataclass, field
from functools import partial

from stressor.core.write_capacity import ECHO_PERIOD_S, WriteTimings
from stressor.engine.api_clients import RequestGrants
from stressor.errors import RemoteError
from stressor.net.http import http_get, http_post
from stressor.probes import etcd_kv
from stressor.ssh.base import LOOPBACK, Stream
from stressor.ssh.dialer import NO_THREAD, try_start_thread

WRITE_TIMEOUT_S = 10.0
"""With the default election timeout, etcd itself rejects a write after 7 s."""
WRITER_POLL_PERIOD_S = 0.05
"""How often to check for a stop or an overdue write."""
CATCH_UP_S = 0.05
"""After a late wake-up, the writes of this much time may be sent at once."""
ECHO_PATH = "/stressor-echo"
"""A path that etcd answers with 404 without touching its log, its database or their locks."""
_MAX_RESPONSE_BYTES = 65536
_KEY_NAME_BYTES = 10


@dataclass(slots=True)
class GatewayWriters:
    """The clients of one step. `error` says why they ended early, if they did."""

    prefix: str
    rate_per_s: int
    grants: RequestGrants
    now_s: Callable[[], float]
    error: str = field(default="", init=False)
    _finished: threading.Event = field(default_factory=threading.Event, init=False)
    _pace_lock: threading.Lock = field(default_factory=threading.Lock, init=False)
    _next_s: float = field(default=0.0, init=False)
    _sent_s: dict[int, float] = field(default_factory=dict, init=False)
    _done: list[tuple[float, float]] = field(default_factory=list, init=False)
    _refused: list[int] = field(default_factory=list, init=False)
    _echoes_s: list[float] = field(default_factory=list, init=False)

    def run(self, echo: Stream, streams: Sequence[Stream]) -> WriteTimings:
        """Write until the grants end, the run stops or an error occurs. Stuck clients are not joined: closing the SSH
        connection frees them."""
        ended = [self._start_thread(partial(self._write_keys, stream), stream) for stream in streams]
        self._start_thread(partial(self._measure_route, echo), echo)
        while not all(event.is_set() for event in ended) and not self._finished.is_set():
            if self.grants.halted.wait(WRITER_POLL_PERIOD_S):
                self._fail("the run was stopped")
            elif any(self.now_s() - at_s > WRITE_TIMEOUT_S for at_s in self._sent_s.copy().values()):
                self._fail(f"no answer within {WRITE_TIMEOUT_S:g} s")
        self._finished.set()
        done = tuple(self._done)
        span_s = max(end for _, end in done) - min(sent for sent, _ in done) if done else 0.0
        writes_s = tuple(end - sent for sent, end in done)
        return WriteTimings(writes_s, len(self._refused), span_s, tuple(self._echoes_s))

    def _start_thread(self, work: Callable[[], None], stream: Stream) -> threading.Event:
        ended = threading.Event()

        def run() -> None:
            with closing(stream):
                try:
                    work()
                except (RemoteError, TimeoutError) as error:
                    self._fail(str(error) or f"no answer within {WRITE_TIMEOUT_S:g} s")
                finally:
                    ended.set()

        if not try_start_thread(run, "etcd-client"):
            self._fail(NO_THREAD)
        return ended

    def _fail(self, reason: str) -> None:
        if not self._finished.is_set():
            self.error = self.error or reason
            self._finished.set()

    def _wait_for_slot(self) -> int | None:
        """Spread writes evenly, as `check perf` does: bursts would let a slow disk batch its fsyncs. Pause first, so
        that no grant ages during the pause."""
        with self._pace_lock:
            if self._finished.wait(max(0.0, self._next_s - self.now_s())):
                return None
            number = self.grants.acquire_request()
            if number is None or self._finished.is_set():
                return None
            self._next_s = max(self._next_s + 1 / self.rate_per_s, self.now_s() - CATCH_UP_S)
            return number

    def _write_keys(self, stream: Stream) -> None:
        while (number := self._wait_for_slot()) is not None:
            sent_s = self._sent_s[number] = self.now_s()
            body = etcd_kv.build_put_body(self.prefix, os.urandom(_KEY_NAME_BYTES))
            response = http_post(
                stream,
                etcd_kv.PUT_PATH,
                body,
                host=LOOPBACK,
                deadline_s=WRITE_TIMEOUT_S,
                limit_bytes=_MAX_RESPONSE_BYTES,
            )
            if response.status == 200 and etcd_kv.is_write_acknowledged(response.body):
                self._done.append((sent_s, self.now_s()))
            elif response.status != 200 and etcd_kv.is_etcd_error(response.body):
                self._refused.append(number)
            else:
                raise RemoteError(f"an HTTP {response.status} response that is not from etcd")
            del self._sent_s[number]

    def _measure_route(self, stream: Stream) -> None:
        """Time the route alone while writes use it. Late wake-ups count, because they delay writes too."""
        writes_seen, due_s = 0, self.now_s() + ECHO_PERIOD_S
        while not self._finished.wait(ECHO_PERIOD_S):
            if self._sent_s or len(self._done) > writes_seen:
                writes_seen = len(self._done)
                http_get(stream, ECHO_PATH, host=LOOPBACK, deadline_s=WRITE_TIMEOUT_S, limit_bytes=_MAX_RESPONSE_BYTES)
                self._echoes_s.append(max(0.0, self.now_s() - due_s))
            due_s = self.now_s() + ECHO_PERIOD_S
