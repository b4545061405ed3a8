"""The writers. A grant expires after a second, so no write is sent once the controller hangs or stops (I2). Each client
has one write in flight and never retries. The first unanswered write ends them all, so a frozen route delays at most
one write per client."""

import os
import threading
from collections.abc import Callable, Sequence
from contextlib import closing
from dataclasses import dataclass, field
from functools import partial

from stressor.core.write_capacity import ECHO_S, Timed
from stressor.engine.api_clients import Grants
from stressor.engine.dialling import NO_THREAD, in_thread
from stressor.errors import RemoteError
from stressor.probes import etcd_kv
from stressor.remote.base import LOOPBACK, Stream
from stressor.remote.http import get, post

WRITE_S = 10.0
"""With the default election timeout, etcd itself rejects a write after 7 s."""
LOOK_S = 0.05
"""How often to check for a stop or an overdue write."""
CATCH_UP_S = 0.05
"""After a late wake-up, the writes of this much time may be sent at once."""
NOWHERE = "/stressor-echo"
"""A path that etcd answers with 404 without touching its log, its database or their locks."""
_ANSWER_BYTES = 65536
_NAME_BYTES = 10


@dataclass(slots=True)
class Writers:
    """The clients of one step. `error` says why they ended early, if they did."""

    prefix: str
    rate_per_s: int
    grants: Grants
    now_s: Callable[[], float]
    broken: str = field(default="", init=False)
    _over: threading.Event = field(default_factory=threading.Event, init=False)
    _turn: threading.Lock = field(default_factory=threading.Lock, init=False)
    _next_s: float = field(default=0.0, init=False)
    _sent_s: dict[int, float] = field(default_factory=dict, init=False)
    _done: list[tuple[float, float]] = field(default_factory=list, init=False)
    _refused: list[int] = field(default_factory=list, init=False)
    _echoes_s: list[float] = field(default_factory=list, init=False)

    def run(self, echo: Stream, lines: Sequence[Stream]) -> Timed:
        """Write until the grants end, the run stops or an error occurs. Stuck clients are not joined: closing the SSH
        connection frees them."""
        ended = [self._beside(partial(self._write, line), line) for line in lines]
        self._beside(partial(self._echo, echo), echo)
        while not all(one.is_set() for one in ended) and not self._over.is_set():
            if self.grants.halted.wait(LOOK_S):
                self._break("the run was stopped")
            elif any(self.now_s() - at_s > WRITE_S for at_s in self._sent_s.copy().values()):
                self._break(f"no answer within {WRITE_S:g} s")
        self._over.set()
        done = tuple(self._done)
        span_s = max(end for _, end in done) - min(sent for sent, _ in done) if done else 0.0
        writes_s = tuple(end - sent for sent, end in done)
        return Timed(writes_s, len(self._refused), span_s, tuple(self._echoes_s))

    def _beside(self, work: Callable[[], None], line: Stream) -> threading.Event:
        ended = threading.Event()

        def run() -> None:
            with closing(line):
                try:
                    work()
                except (RemoteError, TimeoutError) as error:
                    self._break(str(error) or f"no answer within {WRITE_S:g} s")
                finally:
                    ended.set()

        if not in_thread(run, "etcd-client"):
            self._break(NO_THREAD)
        return ended

    def _break(self, why: str) -> None:
        if not self._over.is_set():
            self.broken = self.broken or why
            self._over.set()

    def _take(self) -> int | None:
        """Spread writes evenly, as `check perf` does: bursts would let a slow disk batch its fsyncs. Pause first, so
        that no grant ages during the pause."""
        with self._turn:
            if self._over.wait(max(0.0, self._next_s - self.now_s())):
                return None
            number = self.grants.take()
            if number is None or self._over.is_set():
                return None
            self._next_s = max(self._next_s + 1 / self.rate_per_s, self.now_s() - CATCH_UP_S)
            return number

    def _write(self, line: Stream) -> None:
        while (number := self._take()) is not None:
            sent_s = self._sent_s[number] = self.now_s()
            body = etcd_kv.put(self.prefix, os.urandom(_NAME_BYTES))
            said = post(
                line,
                etcd_kv.PUT,
                body,
                host=LOOPBACK,
                deadline_s=WRITE_S,
                limit_bytes=_ANSWER_BYTES,
            )
            if said.status == 200 and etcd_kv.written(said.body):
                self._done.append((sent_s, self.now_s()))
            elif said.status != 200 and etcd_kv.refused(said.body):
                self._refused.append(number)
            else:
                raise RemoteError(f"an HTTP {said.status} response that is not from etcd")
            del self._sent_s[number]

    def _echo(self, line: Stream) -> None:
        """Time the route alone while writes use it. Late wake-ups count, because they delay writes too."""
        known, due_s = 0, self.now_s() + ECHO_S
        while not self._over.wait(ECHO_S):
            if self._sent_s or len(self._done) > known:
                known = len(self._done)
                get(line, NOWHERE, host=LOOPBACK, deadline_s=WRITE_S, limit_bytes=_ANSWER_BYTES)
                self._echoes_s.append(max(0.0, self.now_s() - due_s))
            due_s = self.now_s() + ECHO_S
