"""Remembers every connection that the kills made to each host.

A host's proof describes only the best route of its last attempt. Fencing must consider all of them.
"""

import threading
import time
from dataclasses import dataclass

from stressor.access.ssh.base import CommandOutcome
from stressor.access.ssh.dialer import RouteProgress
from stressor.access.ssh.routing import RouteCandidate

RECENT_PROGRESS_S = 2.0
"""A host whose scan advances reports that once a second."""


@dataclass(slots=True)
class RouteAttempt:
    """One connection over one route. `outcome` is None until it ends, but `progress` already shows a login."""

    candidate: RouteCandidate
    progress: RouteProgress
    outcome: CommandOutcome | None = None


class RouteHistory:
    """The route attempts of each host, oldest first. Thread-safe."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._attempts: dict[str, list[RouteAttempt]] = {}

    def add_attempt(self, candidate: RouteCandidate, progress: RouteProgress) -> RouteAttempt:
        """Record that a connection starts. The caller sets its outcome."""
        attempt = RouteAttempt(candidate, progress)
        with self._lock:
            self._attempts.setdefault(candidate.inventory_host.name, []).append(attempt)
        return attempt

    def list_attempts(self, host: str) -> tuple[RouteAttempt, ...]:
        with self._lock:
            return tuple(self._attempts.get(host, ()))

    def is_scanning(self, host: str) -> bool:
        """Return whether an unfinished kill on `host` has just reported progress."""
        since_s = time.monotonic() - RECENT_PROGRESS_S
        for attempt in self.list_attempts(host):
            advanced_s = attempt.progress.advanced_s
            if attempt.outcome is None and advanced_s is not None and advanced_s >= since_s:
                return True
        return False
