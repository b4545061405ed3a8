"""Test every SSH route of every host with a kill.

An abort uses the first route that answers, so a broken fallback route stays unnoticed until it is needed.
"""

from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import closing
from dataclasses import dataclass, field, replace

from stressor.access.ssh.base import Remote, Unreachable, UnreachableReason
from stressor.base.common.clock import Clock
from stressor.base.model.hosts import Host, Transport
from stressor.safety.abort.kill import SshKiller
from stressor.safety.drill.canary import is_canary_gone, start_canary
from stressor.safety.drill.model import Backstop, BackstopResult, DrillVerdict, KillReport, find_kill_problem
from stressor.safety.drill.records import format_route
from stressor.safety.drill.workers import INTERRUPTED_DETAIL, DrillWorkers
from stressor.safety.guard.cleanup import clean_up_host

LOGIN_DEADLINE_S = 5.0
"""A refusal comes sooner. A host that is silent is left to the kill's own check."""


def split_by_route(host: Host) -> tuple[Host, ...]:
    """Return one copy of the host per route, or none for the local machine."""
    if host.transport is Transport.LOCAL:
        return ()
    return tuple(replace(host, routes=(route,)) for route in host.routes)


def find_refused_login(connect: Callable[[Host], Remote], host: Host) -> str | None:
    """Return the refusal of the first route, over which the guard and the canaries start.

    A kill would try that route with two transports and no limit, which could make sshd block this machine.
    """
    with closing(connect(host)) as remote:
        outcome = remote.run(("id", "-u"), deadline_s=LOGIN_DEADLINE_S)
    if isinstance(outcome, Unreachable) and outcome.reason is UnreachableReason.AUTH:
        return f"{outcome.reason}: {outcome.detail}"
    return None


@dataclass(frozen=True, slots=True)
class RouteDrill:
    """Kills a canary over each route of the hosts that have several.

    `connect` limits the refused logins, which `killer` does not. So a kill uses only a route that has accepted a login.
    """

    name: str
    connect: Callable[[Host], Remote]
    killer: SshKiller
    clock: Clock
    workers: DrillWorkers = field(default_factory=DrillWorkers)

    def run(self, hosts: Sequence[Host]) -> Iterator[BackstopResult]:
        """Test hosts in parallel, but a host's routes in sequence, because they may share an sshd."""
        yield from self.workers.stream_results(self._test_host, [host for host in hosts if len(host.routes) > 1])

    def _test_host(self, host: Host) -> Iterable[BackstopResult]:
        for number, single in enumerate(split_by_route(host), 1):
            yield self._test_route(single, f"{self.name}r{number}")

    def _test_route(self, single: Host, run: str) -> BackstopResult:
        """Start, kill and check the canary over this route only."""
        result = BackstopResult(single.name, Backstop.ROUTE, DrillVerdict.FAILED, route=format_route(single.routes[0]))
        if not self.workers.register_run(single, run):
            return replace(result, verdict=DrillVerdict.UNKNOWN, detail=INTERRUPTED_DETAIL)
        with self.workers.track_remote(self.connect(single)) as remote:
            canary = start_canary(remote, run)
            if isinstance(canary, str):
                return replace(result, detail=canary)
            self.workers.register_canary(canary)
            began_s = self.clock.now_s()
            proof = self.killer.kill(single, run, "drill", 0.0)
            took_s = self.clock.now_s() - began_s
            gone = is_canary_gone(remote, canary)
            problem = find_kill_problem(KillReport(proof, took_s), gone)
            if gone:
                self.workers.unregister_run(single, run)
            if problem:
                return replace(result, took_s=took_s, detail=problem)
            clean_up_host(remote, single, run)
        return replace(result, verdict=DrillVerdict.PROVEN, took_s=took_s)
