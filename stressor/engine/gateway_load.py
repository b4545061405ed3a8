"""The driver. The clients share a dedicated SSH connection, so no guard or scrape waits behind them, and closing it
cuts them all. Guards cannot see this load, so it is verified by counting its keys."""

import contextlib
import threading
from collections.abc import Callable, Iterator, Mapping
from contextlib import closing
from dataclasses import dataclass, field, replace
from functools import partial

from stressor import wire
from stressor.core import effects as fx
from stressor.core import events as ev
from stressor.core.write_capacity import LOADS, Timed, client_limit, load_of
from stressor.engine import gateway
from stressor.engine.api_clients import Grants
from stressor.engine.api_processes import api_processes
from stressor.engine.clock import Clock
from stressor.engine.dialling import NO_THREAD, in_thread
from stressor.engine.gateway import Gateway
from stressor.engine.gateway_clients import Writers
from stressor.engine.host_load import prefix
from stressor.engine.loop import EventQueue
from stressor.findings.etcd_room import KEYS
from stressor.model import Host, LoadResult, Plan, Step, Verdict
from stressor.remote.base import Remote, Stream

READY_S = 20.0
"""For opening all connections before the measurement: two round trips each."""


@dataclass(slots=True)
class GatewayLoads:
    """Runs the gateway writes of one plan. `record_fact` takes a step index, a topic and a record."""

    plan: Plan
    clock: Clock
    events: EventQueue
    gateways: Mapping[str, Gateway]
    connect: Callable[[Host], Remote]
    note: Callable[[int, str, Mapping[str, object]], None]
    _on: dict[int, Grants] = field(default_factory=dict, init=False)

    def start(self, step: Step, node: str, halted: threading.Event, ordered_unix_s: float) -> str | None:
        """Start the clients for the member on `node`, or return an error message. They wait for grants."""
        if node not in self.gateways:
            return f"no etcd endpoint is known for {node}"
        end_s = self.clock.now_s() + step.deadline_s - (self.clock.unix_s() - ordered_unix_s)
        self._measure(step, "before")
        to, load = self.gateways[node], LOADS[load_of(step.params)]
        remote = self.connect(to.host)
        lines = list[Stream]()
        why = self._open(remote, to, lines, load.clients + 1, halted)
        grants = self._on[step.index] = Grants(self.clock.now_s, halted, end_s)
        writers = Writers(self._folder(step), load.writes_per_s, grants, self.clock.now_s)
        work = partial(self._run, step, node, remote, writers, lines)
        if why is None and in_thread(work, f"load-{node}"):
            return None
        remote.close()
        for line in lines:
            line.close()
        return why or NO_THREAD

    def grant(self, effect: fx.GrantRequests) -> None:
        """Pass a grant to the step's clients, without blocking."""
        if effect.step in self._on:
            self._on[effect.step].give(effect)

    def _open(
        self, remote: Remote, to: Gateway, lines: list[Stream], count: int, halted: threading.Event
    ) -> str | None:
        end_s = self.clock.now_s() + READY_S
        while len(lines) < count:
            if halted.is_set():
                return "the run was stopped while connecting"
            if self.clock.now_s() >= end_s:
                return f"{to.host.name}: opened only {len(lines)} of {count} connections in {READY_S:g} s"
            line = gateway.opened(remote, to, gateway.ASK_S)
            if isinstance(line, str):
                return f"{to.host.name}: {line}"
            lines.append(line)
        return None

    def _run(self, step: Step, node: str, remote: Remote, writers: Writers, lines: list[Stream]) -> None:
        with closing(remote):
            timed = writers.run(lines[0], lines[1:])
        halted = writers.grants.halted
        # The run may have been stopped to protect etcd, or is no longer monitored: write nothing more.
        if halted.is_set() or self.clock.now_s() >= writers.grants.end_s:
            return
        # An unanswered write may still arrive, so an empty prefix proves nothing. `stressor cleanup` checks later.
        found = None
        # The same applies if no thread can be started.
        with contextlib.suppress(RuntimeError):
            found = None if writers.broken else self._clear(step, node, halted)
        ended = result(step, node, timed, writers.broken, found)
        self.events.put(ev.LoadFinished(self.clock.now_s(), step.index, ended))

    def _clear(self, step: Step, node: str, halted: threading.Event) -> int | None:
        """Delete the run's keys, and return how many this step wrote."""
        by, below = self.gateways[node], prefix(self.plan.run)
        with closing(self.connect(by.host)) as remote:
            found = gateway.count(remote, by, self._folder(step))
            left = gateway.emptied(remote, by, below, halted.is_set)
        self.note(step.index, KEYS, {"prefix": below, "left": left})
        if not halted.is_set():
            self._measure(step, "after")
        return found

    def _folder(self, step: Step) -> str:
        return f"{prefix(self.plan.run)}{step.index}/"

    def _measure(self, step: Step, when: str) -> None:
        """Record the database sizes and the API server processes, if threads can be started."""
        with contextlib.suppress(RuntimeError):
            found = [wire.to_dict(one) for one in gateway.sizes(self.gateways.values(), self.connect)]
            about = {"cluster": self.plan.cluster, "run": self.plan.run}
            self.note(step.index, f"etcd_db_{when}", {**about, "members": found})
            members = tuple(one.host for one in self.gateways.values())
            self.note(step.index, f"apiserver_starts_{when}", api_processes(members, self.connect))


def result(step: Step, node: str, timed: Timed, broken: str, keys: int | None) -> LoadResult:
    """PASS means that the measurement reflects etcd, good or bad. `keys` is how many it held afterwards."""
    timed = replace(timed, span_s=max(timed.span_s, step.hold_s))
    problems = tuple(_problems(load_of(step.params), timed, broken, keys))
    return LoadResult(node, Verdict.UNKNOWN if problems else Verdict.PASS, timed.metrics, problems)


def _problems(load: str, timed: Timed, broken: str, keys: int | None) -> Iterator[str]:
    done = len(timed.writes_s)
    if broken:
        yield f"etcd or the route to it failed after {done} writes: {broken}"
        return
    if why := client_limit(load, timed):
        yield why
    if keys is None:
        yield "the written keys could not be counted"
    elif keys < done:
        yield f"{done} writes were acknowledged, but etcd has only {keys} of the keys"
