"""Collect the probe's results into histograms of one second, by the time at which each request was due."""

import math
from collections import defaultdict
from dataclasses import dataclass, field

from stressor.model import ProbeVerb, ProbeWindow
from stressor.stats.latency import count_by_bucket


@dataclass(slots=True)
class _Results:
    due: int = 0
    latencies_s: list[float] = field(default_factory=list)
    errors: int = 0
    timeouts: int = 0

    @property
    def is_complete(self) -> bool:
        return self.due == len(self.latencies_s) + self.errors + self.timeouts


class WindowRecorder:
    """A request that was due counts as a timeout unless its result arrives within `timeout_s`.

    So a second is reported at most `timeout_s` after its end, and a hang shows as failures. Not thread-safe.
    """

    def __init__(self, timeout_s: float) -> None:
        self._timeout_s = timeout_s
        self._open: dict[int, dict[tuple[str, ProbeVerb], _Results]] = {}

    def record_due(self, server: str, verb: ProbeVerb, due_s: float) -> None:
        self._open.setdefault(math.floor(due_s), defaultdict(_Results))[server, verb].due += 1

    def cancel_request(self, server: str, verb: ProbeVerb, due_s: float) -> None:
        """Forget a request whose grant ended just before it was sent. It says nothing about the server."""
        second = self._open.get(math.floor(due_s), {})
        if results := second.get((server, verb)):
            results.due -= 1
            if not results.due:
                del second[server, verb]

    def record_result(self, server: str, verb: ProbeVerb, due_s: float, latency_s: float, *, is_error: bool) -> None:
        """Record a request's result, unless its second was already reported. A skipped request's latency is inf."""
        results = self._open.get(math.floor(due_s), {}).get((server, verb))
        if results is None:
            return
        if latency_s > self._timeout_s:
            results.timeouts += 1
        elif is_error:
            results.errors += 1
        else:
            results.latencies_s.append(latency_s)

    def take_finished(self, now_s: float) -> tuple[ProbeWindow, ...]:
        """Remove and return the finished seconds, in order. All requests due before `now_s` must be recorded."""
        windows = list[ProbeWindow]()
        for second in sorted(self._open):
            is_complete = all(results.is_complete for results in self._open[second].values())
            if now_s < second + 1 + (0.0 if is_complete else self._timeout_s):
                break
            for (server, verb), results in sorted(self._open.pop(second).items()):
                timeouts = results.due - len(results.latencies_s) - results.errors
                counts = count_by_bucket(results.latencies_s)
                windows.append(ProbeWindow(server, verb, float(second), second + 1.0, counts, timeouts, results.errors))
        return tuple(windows)
