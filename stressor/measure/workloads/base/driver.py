"""Shared parts of load drivers and collectors: callback types, request grants, and API server restart detection."""

import threading
from collections import deque
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field

from stressor.access.ssh.base import Remote
from stressor.access.ssh.query import get_value, query_host, run_on_hosts
from stressor.base.common.framing import build_script_query
from stressor.base.model.hosts import Host
from stressor.engine.controller import effects as fx
from stressor.engine.controller import events as ev
from stressor.engine.controller.state import RunState

FactRecorder = Callable[[int, str, Mapping[str, object]], None]
"""Records a fact: step index, topic and data."""
RunObserver = Callable[[RunState, ev.Event, tuple[fx.Effect, ...]], None]


STOP_POLL_PERIOD_S = 0.25
"""How often an idle client checks whether the run was stopped."""


@dataclass(slots=True)
class RequestGrants:
    """The requests that one server's clients may still send. None is sent after `end_s`, whatever is granted."""

    now_s: Callable[[], float]
    halted: threading.Event
    end_s: float
    is_withdrawn: bool = field(default=False, init=False)
    """Whether the controller ended the step early."""
    _pending: deque[tuple[float, int]] = field(default_factory=deque, init=False)
    _taken: int = field(default=0, init=False)
    _is_final: bool = field(default=False, init=False)
    _changed: threading.Condition = field(default_factory=threading.Condition, init=False)

    def add_grant(self, effect: fx.GrantRequests) -> None:
        """Add a grant, or withdraw those that are not yet used."""
        with self._changed:
            if effect.count:
                self._pending.append((effect.until_s, effect.count))
            else:
                self._pending.clear()
                self.is_withdrawn = self.is_withdrawn or effect.last
            self._is_final = self._is_final or effect.last
            self._changed.notify_all()

    def acquire_request(self) -> int | None:
        """Wait for a granted request and return its number, from 0. Return None if there will be no more."""
        with self._changed:
            while not self.halted.is_set() and self.now_s() < self.end_s:
                while self._pending and self.now_s() >= self._pending[0][0]:
                    self._pending.popleft()
                if self._pending:
                    return self._consume_grant()
                if self._is_final:
                    return None
                self._changed.wait(STOP_POLL_PERIOD_S)
        return None

    def _consume_grant(self) -> int:
        until_s, count = self._pending.popleft()
        if count > 1:
            self._pending.appendleft((until_s, count - 1))
        self._taken += 1
        return self._taken - 1


PROCESS_QUERY_TIMEOUT_S = 8.0
"""Includes the SSH login."""
API_PROCESS_SCRIPT = """\
for comm in $(grep -lsx kube-apiserver /proc/[0-9]*/comm); do
    pid=${comm%/comm}
    echo "apiserver=${pid#/proc/} $(cut -d' ' -f22 "$pid/stat" 2>/dev/null)"
done
"""
_API_PROCESS_QUERY = build_script_query("apiserver", API_PROCESS_SCRIPT, parse=lambda facts: facts.get_all("apiserver"))


def identify_api_servers(hosts: Sequence[Host], connect: Callable[[Host], Remote]) -> Mapping[str, str]:
    """Return the pid and start time (proc(5), field 22) of each host's API server, where it could be read.

    Matching by name is safe, because nothing is killed. k3s embeds its API server and is not covered.
    """
    readings = run_on_hosts(
        lambda host: get_value(query_host(connect, host, _API_PROCESS_QUERY, PROCESS_QUERY_TIMEOUT_S)),
        hosts,
        len(hosts),
    )
    return {name: ", ".join(processes) for name, processes in readings.items() if processes}
