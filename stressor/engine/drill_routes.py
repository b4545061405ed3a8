"""Test every SSH route of every host, with a kill or (`stressor drill lifeline`) with a login only.

An abort uses the first route that answers, so a broken fallback route stays unnoticed until it is needed.
"""

from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass, field, replace

from stressor import wire
from stressor.abort.kill import SshKiller
from stressor.common.clock import Clock
from stressor.engine import sleeper as sleeping
from stressor.engine.drill_crew import INTERRUPTED_DETAIL, DrillWorkers
from stressor.engine.drill_trial import Backstop, BackstopResult, DrillVerdict, KillReport, find_kill_problem
from stressor.guard.cleanup import clean_up_host
from stressor.model import Host, Route, Transport
from stressor.ssh.base import list_hops


def format_route(route: Route) -> str:
    """Format as USER@ADDRESS:PORT, preceded by any jump hosts."""
    return " > ".join(f"{hop.user}@{_bracket_ipv6(hop.address)}:{hop.port}" for hop in list_hops(route))


def _bracket_ipv6(address: str) -> str:
    return f"[{address}]" if ":" in address else address


def split_by_route(host: Host) -> tuple[Host, ...]:
    """Return one copy of the host per route, or none for the local machine."""
    if host.transport is Transport.LOCAL:
        return ()
    return tuple(replace(host, routes=(route,)) for route in host.routes)


@dataclass(frozen=True, slots=True)
class RouteDrill:
    """Kills a canary over each route of the hosts that have several."""

    name: str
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
        with self.workers.track_remote(self.killer.connect(single, 0)) as remote:
            canary = sleeping.start_canary(remote, run)
            if isinstance(canary, str):
                return replace(result, detail=canary)
            self.workers.register_canary(canary)
            began_s = self.clock.now_s()
            proof = self.killer.kill(single, run, "drill", 0.0)
            took_s = self.clock.now_s() - began_s
            gone = sleeping.is_canary_gone(remote, canary)
            problem = find_kill_problem(KillReport(proof, took_s), gone)
            if gone:
                self.workers.unregister_run(single, run)
            if problem:
                return replace(result, took_s=took_s, detail=problem)
            clean_up_host(remote, single, run)
        return replace(result, verdict=DrillVerdict.PROVEN, took_s=took_s)


@wire.names("host number route why took_s pinned")
@dataclass(frozen=True, slots=True)
class RouteLogin:
    """The result of a login over one route. `problem` is None if it reached root. `pinned` means that all host keys are
    in the lifeline file, so no known_hosts file is needed."""

    host: str
    number: int
    route: str
    problem: str | None
    took_s: float
    pinned: bool


def check_route_logins(
    hosts: Sequence[Host], killer: SshKiller, clock: Clock, workers: DrillWorkers
) -> Iterator[RouteLogin]:
    """Log in over every route of every host. Nothing is started or killed."""

    def check_host(host: Host) -> Iterable[RouteLogin]:
        for number, single in enumerate(split_by_route(host), 1):
            began_s = clock.now_s()
            problem = killer.verify_abort_route(single)
            took_s = clock.now_s() - began_s
            route = single.routes[0]
            pinned = all(hop.host_key is not None for hop in list_hops(route))
            yield RouteLogin(host.name, number, format_route(route), problem, took_s, pinned)

    yield from workers.stream_results(check_host, list(hosts))
