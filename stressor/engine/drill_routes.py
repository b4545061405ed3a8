"""Test every SSH route of every host, with a kill or (`stressor drill lifeline`) with a login only.

An abort uses the first route that answers, so a broken fallback route stays unnoticed until it is needed.
"""

from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass, field, replace

from stressor import wire
from stressor.engine import sleeper as sleeping
from stressor.engine.abort import SshKiller
from stressor.engine.clock import Clock
from stressor.engine.drill_crew import INTERRUPTED, Crew
from stressor.engine.drill_trial import Backstop, Evidence, Kill, Rehearsal, flaw
from stressor.engine.tidy import clean_up_host
from stressor.model import Host, Route, Transport
from stressor.remote.fault import list_hops


def label(route: Route) -> str:
    """Format as USER@ADDRESS:PORT, preceded by any jump hosts."""
    return " > ".join(f"{hop.user}@{_literal(hop.address)}:{hop.port}" for hop in list_hops(route))


def _literal(address: str) -> str:
    return f"[{address}]" if ":" in address else address


def by_routes(host: Host) -> tuple[Host, ...]:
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
    crew: Crew = field(default_factory=Crew)

    def run(self, hosts: Sequence[Host]) -> Iterator[Rehearsal]:
        """Test hosts in parallel, but a host's routes in sequence, because they may share an sshd."""
        yield from self.crew.stream(self._host, [host for host in hosts if len(host.routes) > 1])

    def _host(self, host: Host) -> Iterable[Rehearsal]:
        for number, single in enumerate(by_routes(host), 1):
            yield self._route(single, f"{self.name}r{number}")

    def _route(self, single: Host, run: str) -> Rehearsal:
        """Start, kill and check the canary over this route only."""
        found = Rehearsal(single.name, Backstop.ROUTE, Evidence.FAILED, of=label(single.routes[0]))
        if not self.crew.begin(single, run):
            return replace(found, evidence=Evidence.UNKNOWN, detail=INTERRUPTED)
        with self.crew.visit(self.killer.connect(single, 0)) as remote:
            sleeper = sleeping.begin(remote, run)
            if isinstance(sleeper, str):
                return replace(found, detail=sleeper)
            self.crew.asleep(sleeper)
            began_s = self.clock.now_s()
            proof = self.killer.kill(single, run, "drill", 0.0)
            took_s = self.clock.now_s() - began_s
            gone = sleeping.gone(remote, sleeper)
            why = flaw(Kill(proof, took_s), gone)
            if gone:
                self.crew.ended(single, run)
            if why:
                return replace(found, took_s=took_s, detail=why)
            clean_up_host(remote, single, run)
        return replace(found, evidence=Evidence.PROVEN, took_s=took_s)


@wire.names("host number route why took_s pinned")
@dataclass(frozen=True, slots=True)
class Dialled:
    """The result of a login over one route. `problem` is None if it reached root. `pinned` means that all host keys are
    in the lifeline file, so no known_hosts file is needed."""

    host: str
    number: int
    route: str
    why: str | None
    took_s: float
    pinned: bool


def dial(hosts: Sequence[Host], killer: SshKiller, clock: Clock, crew: Crew) -> Iterator[Dialled]:
    """Log in over every route of every host. Nothing is started or killed."""

    def routes(host: Host) -> Iterable[Dialled]:
        for number, single in enumerate(by_routes(host), 1):
            began_s = clock.now_s()
            why = killer.verify_abort_route(single)
            took_s = clock.now_s() - began_s
            route = single.routes[0]
            pinned = all(hop.host_key is not None for hop in list_hops(route))
            yield Dialled(host.name, number, label(route), why, took_s, pinned)

    yield from crew.stream(routes, list(hosts))
