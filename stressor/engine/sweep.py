"""The cold abort of a whole cluster: every host at once, again until proven, one budget."""

import queue
import random
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from functools import partial

from stressor.engine.abort import ColdKiller
from stressor.engine.dialling import in_thread, retry_after_s
from stressor.model import PROVEN, Host, HostProof

THREADS_EACH = 4
"""What a login takes of this machine: a thread for the host, its way, the call, the connection."""
SHORT_S = 0.5
"""How often a thread is asked for again where there was none."""


@dataclass(frozen=True, slots=True)
class Line:
    """One thing that happened at one host; `last` when nothing more will come from it. The attempt
    began at `started_s`."""

    at_s: float
    proof: HostProof
    attempt: int
    last: bool
    started_s: float = 0.0


@dataclass(frozen=True, slots=True)
class _Try:
    """The next try at a host, and when it is due. It has a thread while it lasts, and none while it
    waits: where threads are few, a dead host must not keep them from the others."""

    host: Host
    attempt: int = 1
    due_s: float = 0.0


_Said = tuple[Line, _Try | None]


@dataclass(frozen=True, slots=True)
class Sweep:
    """`now_s` is seconds since the abort began; `pause` sleeps; `chance` is in [0, 1)."""

    killer: ColdKiller
    now_s: Callable[[], float]
    pause: Callable[[float], None]
    budget_s: float
    chance: Callable[[], float] = random.random

    def run(self, hosts: tuple[Host, ...], run: str, reason: str, left_s: float | None) -> Iterator[Line]:
        """Kill on all hosts at once, and yield what happens as it happens. Where this machine has
        too few threads for that, on as many at once as it has threads for.

        Ends when every host has said its last word, or at the budget; hosts that are missing then
        have no line with `last`: nothing is known of them.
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
        """What may begin now: those that were tried less before the others."""
        now_s = self.now_s()
        return sorted((one for one in waiting if one.due_s <= now_s), key=lambda one: one.attempt)

    def _hear(self, said: "queue.SimpleQueue[_Said]", waiting: list[_Try], busy: int) -> _Said | None:
        """What comes next; None when something else is due, or the budget is over."""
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
