"""Test each host's fence command in its harmless form."""

from collections.abc import Callable, Iterable, Iterator, Sequence
from typing import Protocol

from stressor.engine.drill_crew import DrillWorkers
from stressor.engine.drill_trial import Backstop, BackstopResult, DrillVerdict
from stressor.model import Host

FENCE_CHECK_TIMEOUT_S = 30.0
"""ipmitool makes 4 attempts of a few seconds each; a cloud client fetches a token first."""


class FenceOutcome(Protocol):
    """The result of a fence check. `works` is None if there was nothing to test."""

    @property
    def works(self) -> bool | None: ...

    @property
    def detail(self) -> str: ...

    @property
    def took_s(self) -> float | None: ...


FenceCheck = Callable[[Host, float], FenceOutcome]
"""Runs a host's fence check with a timeout in seconds. Never raises."""


def run_fence_drill(hosts: Sequence[Host], check: FenceCheck | None, workers: DrillWorkers) -> Iterator[BackstopResult]:
    """Yield a result for each host that has a fence command. All are unknown if `check` is None."""

    def check_host(host: Host) -> Iterable[BackstopResult]:
        if check is None:
            detail = "not tested: no fence check is available"
            return (BackstopResult(host.name, Backstop.FENCE, DrillVerdict.UNKNOWN, detail=detail),)
        outcome = check(host, FENCE_CHECK_TIMEOUT_S)
        verdicts = {True: DrillVerdict.PROVEN, False: DrillVerdict.FAILED, None: DrillVerdict.UNKNOWN}
        verdict = verdicts[outcome.works]
        detail = "" if verdict is DrillVerdict.PROVEN else outcome.detail
        return (BackstopResult(host.name, Backstop.FENCE, verdict, outcome.took_s, detail),)

    yield from workers.stream_results(check_host, [host for host in hosts if host.fence])
