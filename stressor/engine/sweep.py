import queue
import random
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from functools import partial

from stressor.engine.abort import SshKiller
from stressor.model import PROVEN, Host, HostProof
from stressor.ssh.dialer import compute_retry_delay_s, try_start_thread

THREADS_PER_LOGIN = 4
"""Threads per login: one each for the host, the route, the call and the connection."""
THREAD_RETRY_S = 0.5
"""Retry interval when no thread could be started."""


@dataclass(frozen=True, slots=True)
class KillProgress:
    """The result of one attempt on one host. `last` means that no retry follows."""

    at_s: float
    proof: HostProof
    attempt: int
    last: bool
    started_s: float = 0.0


@dataclass(frozen=True, slots=True)
class _ScheduledAttempt:
    """A scheduled attempt. It holds no thread while it waits, so dead hosts cannot starve the others of threads."""

    host: Host
    attempt: int = 1
    due_s: float = 0.0


_AttemptReport = tuple[KillProgress, _ScheduledAttempt | None]


@dataclass(frozen=True, slots=True)
class ClusterKiller:
    """Kills on all hosts and retries until each is proven clean or the budget expires.

    `now_s` returns seconds since the abort began. `jitter` returns a value in [0, 1).
    """

    killer: SshKiller
    now_s: Callable[[], float]
    sleep: Callable[[float], None]
    budget_s: float
    jitter: Callable[[], float] = random.random

    def run(self, hosts: tuple[Host, ...], run: str, reason: str, left_s: float | None) -> Iterator[KillProgress]:
        """Kill on all hosts concurrently, as far as threads are available, and yield results as they arrive.

        Hosts that are unfinished when the budget expires get no result with `last` set. Their state is unknown.
        """
        results: queue.SimpleQueue[_AttemptReport] = queue.SimpleQueue()
        waiting, busy, max_concurrent = [_ScheduledAttempt(host) for host in hosts], 0, len(hosts)
        while waiting or busy:
            for scheduled in self._list_due_attempts(waiting)[: max_concurrent - busy]:
                work = partial(self._run_attempt, scheduled, run, reason, left_s, results.put)
                if not try_start_thread(work, scheduled.host.name):
                    max_concurrent = max(1, busy // THREADS_PER_LOGIN)
                    break
                waiting.remove(scheduled)
                busy += 1
            report = self._wait_for_result(results, waiting, busy)
            if report is None and self.now_s() > self.budget_s:
                return
            if report is not None:
                progress, retry = report
                busy -= 1
                waiting += [retry] if retry is not None else []
                yield progress

    def _list_due_attempts(self, waiting: list[_ScheduledAttempt]) -> list[_ScheduledAttempt]:
        """Return the attempts that are due, hosts with the fewest attempts first."""
        now_s = self.now_s()
        return sorted(
            (scheduled for scheduled in waiting if scheduled.due_s <= now_s), key=lambda scheduled: scheduled.attempt
        )

    def _wait_for_result(
        self, results: "queue.SimpleQueue[_AttemptReport]", waiting: list[_ScheduledAttempt], busy: int
    ) -> _AttemptReport | None:
        """Return the next result, or None when another attempt is due or the budget has expired."""
        now_s = self.now_s()
        dues_s = [scheduled.due_s - now_s if scheduled.due_s > now_s else THREAD_RETRY_S for scheduled in waiting]
        wait_s = max(0.01, min([self.budget_s - now_s, *dues_s]))
        if not busy:
            self.sleep(wait_s)
            return None
        try:
            return results.get(timeout=wait_s)
        except queue.Empty:
            return None

    def _run_attempt(
        self,
        scheduled: _ScheduledAttempt,
        run: str,
        reason: str,
        left_s: float | None,
        on_result: Callable[[_AttemptReport], None],
    ) -> None:
        started_s = self.now_s()
        result = self.killer.try_kill(scheduled.host, run, reason, left_s, scheduled.attempt)
        now_s = self.now_s()
        due_s = now_s + compute_retry_delay_s(result.reasons, scheduled.attempt, self.jitter())
        last = result.proof.state in PROVEN or result.final or due_s > self.budget_s
        retry = None if last else _ScheduledAttempt(scheduled.host, scheduled.attempt + 1, due_s)
        on_result((KillProgress(now_s, result.proof, scheduled.attempt, last, started_s), retry))
