import queue
import random
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from functools import partial

from stressor.engine.abort import ColdKiller
from stressor.engine.dialling import in_thread, retry_after_s
from stressor.model import PROVEN, Host, HostProof

THREADS_EACH = 4
"""Threads per login: one each for the host, the route, the call and the connection."""
SHORT_S = 0.5
"""Retry interval when no thread could be started."""


@dataclass(frozen=True, slots=True)
class Line:
    """The result of one attempt on one host. `last` means that no retry follows."""

    at_s: float
    proof: HostProof
    attempt: int
    last: bool
    started_s: float = 0.0


@dataclass(frozen=True, slots=True)
class _Try:
    """A scheduled attempt. It holds no thread while it waits, so dead hosts cannot starve the others of threads."""

    host: Host
    attempt: int = 1
    due_s: float = 0.0


_Said = tuple[Line, _Try | None]


@dataclass(frozen=True, slots=True)
class Sweep:
    """Kills on all hosts and retries until each is proven clean or the budget expires.

    `now_s` returns seconds since the abort began. `jitter` returns a value in [0, 1).
    """

    killer: ColdKiller
    now_s: Callable[[], float]
    pause: Callable[[float], None]
    budget_s: float
    chance: Callable[[], float] = random.random

    def run(self, hosts: tuple[Host, ...], run: str, reason: str, left_s: float | None) -> Iterator[Line]:
        """Kill on all hosts concurrently, as far as threads are available, and yield results as they arrive.

        Hosts that are unfinished when the budget expires get no result with `last` set. Their state is unknown.
        """
        said: queue.SimpleQueue[_Said] = queue.SimpleQueue()
        waiting, busy, most = [_Try(host) for host in hosts], 0, len(hosts)
        while waiting or busy:
            for one in self._due(waiting)[: most - busy]:
                work = partial(self._try, one, run, reason, left_s, said.put)
                if not in_thread(work, one.host.name):
                    most = max(1, busy // THREADS_EACH)
                    break
                waiting.remove(one)
                busy += 1
            heard = self._hear(said, waiting, busy)
            if heard is None and self.now_s() > self.budget_s:
                return
            if heard is not None:
                line, again = heard
                busy -= 1
                waiting += [again] if again is not None else []
                yield line

    def _due(self, waiting: list[_Try]) -> list[_Try]:
        """Return the attempts that are due, hosts with the fewest attempts first."""
        now_s = self.now_s()
        return sorted((one for one in waiting if one.due_s <= now_s), key=lambda one: one.attempt)

    def _hear(self, said: "queue.SimpleQueue[_Said]", waiting: list[_Try], busy: int) -> _Said | None:
        """Return the next result, or None when another attempt is due or the budget has expired."""
        now_s = self.now_s()
        dues_s = [one.due_s - now_s if one.due_s > now_s else SHORT_S for one in waiting]
        wait_s = max(0.01, min([self.budget_s - now_s, *dues_s]))
        if not busy:
            self.pause(wait_s)
            return None
        try:
            return said.get(timeout=wait_s)
        except queue.Empty:
            return None

    def _try(
        self,
        one: _Try,
        run: str,
        reason: str,
        left_s: float | None,
        say: Callable[[_Said], None],
    ) -> None:
        started_s = self.now_s()
        killed = self.killer.try_kill(one.host, run, reason, left_s, one.attempt)
        now_s = self.now_s()
        due_s = now_s + retry_after_s(killed.reasons, one.attempt, self.chance())
        last = killed.proof.state in PROVEN or killed.final or due_s > self.budget_s
        again = None if last else _Try(one.host, one.attempt + 1, due_s)
        say((Line(now_s, killed.proof, one.attempt, last, started_s), again))
