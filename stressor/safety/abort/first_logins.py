"""Lets a few hosts of a large cluster log in ahead of the others.

A run that is alive on another machine kills through all of its guards once one host has its tombstone. That is faster
than a login to each host, unless those logins take the CPU that the first one, and then the guards, need.
"""

import threading
import time
from collections.abc import Iterable, Sequence

from stressor.base.model.hosts import Host, Role
from stressor.safety.abort.control_client import HEAD_START_S
from stressor.safety.guard.protocol import StoppedRun

FIRST_HOSTS = 2
"""One of them may be down."""
MIN_HOSTS = 16
"""Fewer logins hardly delay each other, so all start at once."""
FIRST_LOGIN_S = 1.0
"""How long the others wait for a first host that does not answer. A login at 100 ms RTT was measured at 0.9 s."""


class FirstLogins:
    """Holds back the other hosts: FIRST_LOGIN_S for a first host to log in, then while it kills, and HEAD_START_S more
    if it stopped a run."""

    def __init__(self, hosts: Sequence[Host] = ()) -> None:
        # Every run guards the etcd members, but only the workers that it loads.
        ordered = sorted(hosts, key=lambda host: host.roles.isdisjoint((Role.CONTROL_PLANE, Role.ETCD)))
        self._first = frozenset(host.name for host in ordered[:FIRST_HOSTS])
        self._awaited = set(self._first) if len(hosts) >= MIN_HOSTS else set()
        self._created_s = time.monotonic()
        self._changed = threading.Condition()
        self._holds_hosts = bool(self._awaited)
        self._until_s = self._created_s + (FIRST_LOGIN_S if self._holds_hosts else 0.0)

    def get_first_kill_due_s(self) -> float:
        """Return when the first of the other hosts should have killed, on the monotonic clock."""
        return self._until_s + (FIRST_LOGIN_S if self._holds_hosts else 0.0)

    def wait_for_turn(self, host: str) -> None:
        if host in self._first:
            return
        with self._changed:
            while (wait_s := self._until_s - time.monotonic()) > 0:
                self._changed.wait(wait_s)

    def record_login(self, host: str, answers_within_s: float) -> None:
        """Record that a host has its kill command. The other logins would now take the CPU that it needs."""
        with self._changed:
            now_s = time.monotonic()
            if host in self._awaited and now_s < self._until_s:
                self._until_s = max(self._until_s, now_s + answers_within_s)

    def record_answer(self, host: str, stopped_runs: Iterable[StoppedRun] = ()) -> None:
        """Record that a host has killed, or has failed."""
        with self._changed:
            now_s = time.monotonic()
            if host not in self._awaited or now_s >= self._until_s:
                return
            self._awaited.remove(host)
            if any(stopped.age_s <= now_s - self._created_s for stopped in stopped_runs):
                self._awaited.clear()
                self._until_s = now_s + HEAD_START_S
                self._changed.notify_all()
            elif not self._awaited:
                self.release_all()

    def release_all(self) -> None:
        """Let the other hosts start now."""
        with self._changed:
            self._awaited.clear()
            self._until_s = min(self._until_s, time.monotonic())
            self._changed.notify_all()
