"""Collect the probe's results into histograms of one second, by the time at which each request was due.

A delay that the probe itself caused says nothing about the server. Where it could change a request's result, the
request counts as skipped.
"""

import math
from collections import defaultdict, deque
from collections.abc import Sequence
from dataclasses import dataclass
from typing import NamedTuple

from stressor.base.model.signals import ProbeVerb, ProbeWindow
from stressor.base.stats.latency import count_by_bucket
from stressor.measure.probe.spec import MAX_PROBE_DELAY_S

_CATCH_UP_S = 0.05
"""After a stall, the threads need this long to read the responses that arrived during it."""
_MAX_STALLS = 256
"""More than fit into the time for which a second stays open."""


class RequestResult(NamedTuple):
    """`sent_s` is set for a success, and `error` for a failure. With neither, the probe stopped waiting.

    `lacks_access`: the error is the operator's own, an expired credential or a denied or lost SSH tunnel.
    `has_no_route`: the error is the network's. As in a timeout, no server answered.
    """

    ended_s: float
    sent_s: float | None = None
    error: str = ""
    lacks_access: bool = False
    has_no_route: bool = False


@dataclass(slots=True)
class TimedRequest:
    """A request that was due. The thread that sends it sets the other fields, each in one assignment.

    `started_s`: when it began to wait for the server. `is_cancelled`: its grant ended just before it was sent.
    `has_conflict`: another write of the probe changed its object while it was in flight. That write's thread sets it.
    """

    server: str
    verb: ProbeVerb
    due_s: float
    started_s: float | None = None
    result: RequestResult | None = None
    is_skipped: bool = False
    is_cancelled: bool = False
    has_conflict: bool = False

    @property
    def is_pending(self) -> bool:
        return self.result is None and not self.is_skipped and not self.is_cancelled


class WindowRecorder:
    """Reports a second once its requests have ended or timed out, so a hang shows while it lasts. Not thread-safe.

    `limits_s` are the latencies, besides the timeout, above which a request counts as slow.
    """

    def __init__(self, timeout_s: float, limits_s: Sequence[float] = ()) -> None:
        self._timeout_s = timeout_s
        self._limits_s = (timeout_s, *limits_s)
        self._open = defaultdict[int, list[TimedRequest]](list)
        self._stalls = deque[tuple[float, float]](maxlen=_MAX_STALLS)

    def record_request(self, request: TimedRequest) -> None:
        self._open[math.floor(request.due_s)].append(request)

    def record_stall(self, from_s: float, to_s: float) -> None:
        """Record a time in which the probe's process may not have run."""
        self._stalls.append((from_s, to_s))

    def take_finished(self, now_s: float) -> tuple[ProbeWindow, ...]:
        """Remove and return the finished seconds, in order. All requests and stalls before `now_s` must be recorded."""
        windows = list[ProbeWindow]()
        for second in sorted(self._open):
            report_s = second + 1.0
            if any(request.is_pending for request in self._open[second]):
                report_s += self._timeout_s + MAX_PROBE_DELAY_S
            if now_s < report_s:
                break
            groups = defaultdict[tuple[str, ProbeVerb], list[TimedRequest]](list)
            for request in self._open.pop(second):
                if not request.is_cancelled:
                    groups[request.server, request.verb].append(request)
            for key in sorted(groups):
                windows.append(self._build_window(float(second), groups[key], now_s))
        return tuple(windows)

    def _build_window(self, from_s: float, requests: Sequence[TimedRequest], now_s: float) -> ProbeWindow:
        latencies_s = list[float]()
        timeouts = errors = skipped = 0
        first_error = ""
        for request in requests:
            result = request.result or RequestResult(now_s)
            latency_s = self._measure_latency_s(request, result)
            if result.lacks_access:
                # The request says nothing about the cluster, so it is unknown: neither a miss nor a success (I11).
                skipped += 1
                first_error = first_error or result.error
            elif result.has_no_route:
                timeouts += 1
                first_error = first_error or result.error
            elif result.error:
                errors += 1
                first_error = first_error or result.error
            elif latency_s is None:
                skipped += 1
            elif request.has_conflict and latency_s > min(self._limits_s):
                # The probe's own write made the server repeat this one. In an outage none succeeds, so those count.
                skipped += 1
            elif latency_s > self._timeout_s:
                timeouts += 1
                first_error = first_error or f"timeout: no response within {self._timeout_s:g} s"
            else:
                latencies_s.append(latency_s)
        server, verb, counts = requests[0].server, requests[0].verb, count_by_bucket(latencies_s)
        return ProbeWindow(server, verb, from_s, from_s + 1.0, counts, timeouts, errors, skipped, first_error)

    def _measure_latency_s(self, request: TimedRequest, result: RequestResult) -> float | None:
        """Return the time since the request was due: infinite without a response, and None if it is unknown."""
        if request.started_s is None:
            return None
        earliest_end_s = self._find_earliest_end_s(result.ended_s)
        if result.sent_s is None:
            has_timed_out = earliest_end_s - request.started_s > self._timeout_s
            return math.inf if has_timed_out else None
        longest_s = result.ended_s - request.due_s
        shortest_s = max(0.0, earliest_end_s - result.sent_s)
        if shortest_s > self._timeout_s:
            return longest_s
        is_undecided = any(shortest_s <= limit_s < longest_s for limit_s in self._limits_s)
        if is_undecided or longest_s - shortest_s > MAX_PROBE_DELAY_S:
            return None
        return longest_s

    def _find_earliest_end_s(self, ended_s: float) -> float:
        """A response that was read right after a stall may have arrived at any time during it."""
        for from_s, to_s in self._stalls:
            if from_s < ended_s <= to_s + _CATCH_UP_S:
                return from_s
        return ended_s
