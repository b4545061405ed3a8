"""The probe's requests during one trial of a capacity search, counted as they arrive."""

import math
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field, replace

from stressor.base.common.request_results import RequestType, ServerRequests
from stressor.base.common.search_results import Stall
from stressor.base.model.plans import DEFAULT_OBJECTIVE, Objective
from stressor.base.model.signals import ProbeWindow
from stressor.base.objective.misses import count_misses, get_request_type
from stressor.base.objective.windows import Span, count_requests

STALL_MISSES, STALL_SPAN_S = 3, 2.5
"""So many missed requests, on any servers, in seconds that start this close together, are a stall or a queue."""
LONGEST_STALL_S = 5.0
"""A longer one reaches the margin on /readyz."""
QUEUE_SLOW_REQUESTS = 2
SLOW_SHARE, SLOW_SECONDS = 0.5, 4
"""The safety margin: most requests take over this share of the objective's time, for this many seconds in a row. A
queue is then building, and readiness would give only 1.5 s of warning."""


@dataclass(frozen=True, slots=True)
class ServerLog:
    """`slow_seconds` is the current run of seconds in which most requests were slow, and `longest_slow` the longest.

    `miss_times_s` has an entry for each read or write that missed, and `slow_times_s` for each other slow one.
    """

    windows: tuple[ProbeWindow, ...] = ()
    first_error: str = ""
    miss_times_s: tuple[float, ...] = ()
    slow_times_s: tuple[float, ...] = ()
    slow_seconds: int = 0
    longest_slow: int = 0
    judged_miss_times_s: tuple[float, ...] = ()

    @property
    def missed(self) -> int:
        return len(self.judged_miss_times_s)


@dataclass(frozen=True, slots=True)
class RequestLog:
    """The requests that were due from `from_s` on, by server. The default accepts none."""

    judged: RequestType = RequestType.WRITES
    objective: Objective = DEFAULT_OBJECTIVE
    from_s: float = math.inf
    servers: Mapping[str, ServerLog] = field(default_factory=dict)

    @property
    def total_misses(self) -> int:
        return sum(log.missed for log in self.servers.values())

    @property
    def has_stall(self) -> bool:
        return bool(self._find_burst()) and not self.has_queue

    @property
    def has_only_one_burst(self) -> bool:
        """Whether all misses came together. On a slow disk, a stall can look like a queue."""
        times_s = [at_s for log in self.servers.values() for at_s in log.miss_times_s]
        return bool(self._find_burst()) and max(times_s) - min(times_s) <= LONGEST_STALL_S

    @property
    def has_queue(self) -> bool:
        """Whether requests became slow before several missed. A queue grows through that, and a stall does not."""
        burst_s = self._find_burst()
        if not burst_s:
            return False
        slow = 0
        for log in self.servers.values():
            for at_s in log.slow_times_s:
                # The requests of a stall's last second are slow too, but they follow its misses.
                if burst_s[0] - STALL_SPAN_S <= at_s <= burst_s[0] and at_s < burst_s[-1]:
                    slow += 1
        return slow >= QUEUE_SLOW_REQUESTS

    def _find_burst(self) -> list[float]:
        """Return the times of the first misses that came together, or none."""
        return next(iter(self._list_bursts()), [])

    def _list_bursts(self) -> list[list[float]]:
        return _group_times([at_s for log in self.servers.values() for at_s in log.miss_times_s], STALL_MISSES)

    def has_judged_burst(self, misses: int) -> bool:
        """Return whether this many of the judged requests missed together."""
        return bool(_group_times([at_s for log in self.servers.values() for at_s in log.judged_miss_times_s], misses))

    def list_stalls(self) -> tuple[Stall, ...]:
        """The requests of a stall's last second are answered in time, so it lasted longer than its misses."""
        bursts = self._list_bursts() if self.has_stall else []
        return tuple(Stall(burst[0], round(burst[-1] - burst[0] + self.objective.within_s, 1)) for burst in bursts)

    def add_windows(self, windows: Iterable[ProbeWindow], to_s: float) -> RequestLog:
        """Add the windows that start before `to_s`."""
        seconds: dict[tuple[float, str], list[ProbeWindow]] = {}
        for window in windows:
            if self.from_s <= window.from_s < to_s:
                seconds.setdefault((window.from_s, window.server), []).append(window)
        if not seconds:
            return self
        servers = dict(self.servers)
        for (_, server), added in sorted(seconds.items()):
            servers[server] = self._add_second(servers.get(server, ServerLog()), added)
        return replace(self, servers=servers)

    def _add_second(self, log: ServerLog, windows: list[ProbeWindow]) -> ServerLog:
        slow_limit = Objective(SLOW_SHARE * self.objective.within_s, self.objective.share)
        sent = missed = slow = 0
        first_error = log.first_error
        miss_times_s, slow_times_s = log.miss_times_s, log.slow_times_s
        for window in windows:
            count = count_misses(window, self.objective)
            miss_times_s += (window.from_s,) * count.missed
            slow_count = count_misses(window, slow_limit).slow
            slow_times_s += (window.from_s,) * (slow_count - count.slow)
            if get_request_type(window) is self.judged:
                sent += count.sent
                missed += count.missed
                slow += slow_count
                first_error = first_error or window.first_error
        # A second without a result does not end a slow run: a hung server makes the probe skip requests.
        slow_seconds = log.slow_seconds
        if sent:
            slow_seconds = slow_seconds + 1 if 2 * slow > sent else 0
        return ServerLog(
            windows=(*log.windows, *windows),
            first_error=first_error,
            miss_times_s=miss_times_s,
            slow_times_s=slow_times_s,
            slow_seconds=slow_seconds,
            longest_slow=max(log.longest_slow, slow_seconds),
            judged_miss_times_s=log.judged_miss_times_s + (windows[0].from_s,) * missed,
        )

    def find_slow_server(self) -> str:
        """Return a server that reached the safety margin, or ""."""
        for server, log in self.servers.items():
            if log.longest_slow >= SLOW_SECONDS:
                return server
        return ""

    def count_server_requests(self, server: str, span: Span) -> ServerRequests:
        windows = self.servers.get(server, ServerLog()).windows
        return count_requests(server, windows, [span], self.judged, self.objective)


def _group_times(times_s: Iterable[float], least: int) -> list[list[float]]:
    """Return the groups of at least so many times that lie within STALL_SPAN_S. No time is in two groups."""
    remaining, groups = sorted(times_s), []
    while remaining:
        group = [at_s for at_s in remaining if at_s <= remaining[0] + STALL_SPAN_S]
        if len(group) >= least:
            groups.append(group)
        remaining = remaining[len(group) if len(group) >= least else 1 :]
    return groups
