"""Test each host's fence command in its harmless form."""

from collections.abc import Callable, Iterable, Iterator, Sequence
from typing import Protocol

from stressor.engine.drill_crew import Crew
from stressor.engine.drill_trial import Backstop, Evidence, Rehearsal
from stressor.model import Host

DEADLINE_S = 30.0
"""ipmitool makes 4 attempts of a few seconds each; a cloud client fetches a token first."""


class FenceWord(Protocol):
    """The result of a fence check. `works` is None if there was nothing to test."""

    @property
    def works(self) -> bool | None: ...

    @property
    def detail(self) -> str: ...

    @property
    def took_s(self) -> float | None: ...


FenceCheck = Callable[[Host, float], FenceWord]
"""Runs a host's fence check with a timeout in seconds. Never raises."""


def rehearse(hosts: Sequence[Host], check: FenceCheck | None, crew: Crew) -> Iterator[Rehearsal]:
    """Yield a result for each host that has a fence command. All are unknown if `check` is None."""

    def one(host: Host) -> Iterable[Rehearsal]:
        if check is None:
            why = "not tested: no fence check is available"
            return (Rehearsal(host.name, Backstop.FENCE, Evidence.UNKNOWN, detail=why),)
        word = check(host, DEADLINE_S)
        evidence = {True: Evidence.PROVEN, False: Evidence.FAILED, None: Evidence.UNKNOWN}
        found = evidence[word.works]
        why = "" if found is Evidence.PROVEN else word.detail
        return (Rehearsal(host.name, Backstop.FENCE, found, word.took_s, why),)

    yield from crew.stream(one, [host for host in hosts if host.fence])
