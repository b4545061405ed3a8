"""API load: requests to the API servers of a step's nodes, as far as the decider grants them.

No pod and no program on a host: each server gets clients of its own, in threads of this process
(engine.api_clients), and its own account of the time is read before and after them.
"""

import math
import threading
from collections import Counter
from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass, field
from functools import partial

from stressor.core import effects as fx
from stressor.core import events as ev
from stressor.core.api_answers import Served
from stressor.core.api_load import asks_api_servers, total
from stressor.core.placement import bystander_flaws
from stressor.engine.api_clients import LOOK_S, Client, Grants, Line, Outcome, Tally
from stressor.engine.clock import Clock
from stressor.engine.dialling import NO_THREAD, in_thread
from stressor.engine.loop import EventQueue
from stressor.errors import KubeError
from stressor.findings.api_facts import TOPIC
from stressor.model import Inventory, LoadResult, Plan, Step, Verdict
from stressor.probes import api_requests
from stressor.probes.api_requests import ApiPage
from stressor.workloads import api

PAGE_S = 5.0
"""For a server's metrics, as in engine.sampler. A start may wait so long for each of them."""
BUSY_RATIO = 0.8
"""Clients that waited for answers for so much of their time were not held up by this machine."""


def steps_of(plan: Plan) -> tuple[Step, ...]:
    """The steps whose load is made of API requests."""
    return tuple(filter(asks_api_servers, plan.steps))


def flaws(plan: Plan, inventory: Inventory) -> Iterator[str]:
    """Why API load could not be carried out as it is planned, by the files alone."""
    steps = steps_of(plan)
    if steps:
        # Each creation and deletion is synced on a disk that another cluster's etcd may use, too.
        yield from bystander_flaws(inventory)
    for step in steps:
        start = f"step {step.index} ({step.phase}):"
        if step.warm_up_s:
            yield f"{start} API load has no warm_up: its connections are made before it counts"
        for node in step.nodes:
            if inventory.host(node).apiserver_url is None:
                yield f"{start} {node} has no API server: place it on `role: control_plane`"
        # Before the load each server's page is read in turn; after it the last answers may be late.
        needed_s = step.hold_s + api.REQUEST_S + PAGE_S * (len(step.nodes) + 1)
        if step.deadline_s < needed_s:
            yield f"{start} `deadline` must be {needed_s:g} s or more, for looks at the API servers"


@dataclass(slots=True)
class _Queues:
    """The most requests that waited in a server's flow control, by priority level, at so many
    looks that had an answer."""

    most: dict[str, int] = field(default_factory=dict)
    looks: int = 0


@dataclass(slots=True)
class ApiLoads:
    """Makes the requests of one plan. `lines` opens connections to the API server of a node: called
    once a step, because a login's token may have a short life. `page` reads a server's metrics.
    Both raise KubeError. `note` keeps a fact: its step's index, a topic, a record."""

    plan: Plan
    clock: Clock
    events: EventQueue
    lines: Callable[[str], Callable[[], Line]]
    page: Callable[[str], ApiPage | str]
    note: Callable[[int, str, Mapping[str, object]], None]
    _on: dict[tuple[int, str], Grants] = field(default_factory=dict, init=False)
    _queues: dict[str, _Queues] = field(default_factory=dict, init=False)

    def start(self, step: Step, node: str, halted: threading.Event, ordered_unix_s: float) -> str | None:
        """Have clients ready for the server of `node`; why not, in words. They ask nothing yet.
        A LoadFinished comes when all that was granted is done. Nothing is asked once `halted` is
        set, nor beyond the step's deadline; what is on its way is cut within LOOK_S of a stop."""
        try:
            connect = self.lines(node)
        except KubeError as error:
            return str(error)
        before = self._page(node)
        late_s = self.clock.unix_s() - ordered_unix_s
        grants = Grants(self.clock.now_s, halted, self.clock.now_s() + step.deadline_s - late_s)
        self._on[step.index, node] = grants
        self._queues[node] = _Queues()
        work = partial(self._run, step, node, grants, connect, before)
        return None if in_thread(work, f"api-load-{node}") else NO_THREAD

    def grant(self, effect: fx.GrantRequests) -> None:
        """Let each server's clients go on. Returns at once."""
        for (step, _), grants in self._on.items():
            if step == effect.step:
                grants.give(effect)

    def see(self, node: str, waiting: Mapping[str, int]) -> None:
        """What somebody has read of the queues of a server meanwhile; empty: it did not say."""
        queues = self._queues.get(node)
        if queues is not None and waiting:
            queues.looks += 1
            queues.most |= {n: max(w, queues.most.get(n, 0)) for n, w in waiting.items()}

    def _page(self, node: str) -> ApiPage | str:
        try:
            return self.page(node)
        except KubeError as error:
            return str(error)

    def _run(
        self,
        step: Step,
        node: str,
        grants: Grants,
        connect: Callable[[], Line],
        before: ApiPage | str,
    ) -> None:
        tally = Tally()
        mix, now_s = api.mix(step.params), self.clock.now_s
        run, namespace = self.plan.run, self.plan.namespace
        clients = [
            Client(api.config_map(run, namespace, step, node, n), mix, grants, tally, connect(), now_s)
            for n in range(api.clients(step.params))
        ]
        _all(clients, grants.halted)
        if grants.halted.is_set():
            return
        queues = self._queues[node]
        served = api_requests.difference(before, self._page(node))
        self.note(step.index, TOPIC, _fact(node, served, tally, queues))
        self.events.put(ev.LoadFinished(self.clock.now_s(), step.index, result(step, node, tally)))


def _all(clients: list[Client], halted: threading.Event) -> None:
    """Let all run to their end; a stop cuts what they wait for. Where this machine has no thread
    for one, the others go on, and what they do not manage is told."""
    threads = []
    for client in clients:
        thread = threading.Thread(target=client.run, name="api-client", daemon=True)
        try:
            thread.start()
        except RuntimeError:
            break
        threads.append(thread)
    for thread in threads:
        while thread.is_alive():
            thread.join(LOOK_S)
            if halted.is_set():
                for client in clients:
                    client.line.sever()


def _fact(node: str, served: Served | str, tally: Tally, queues: _Queues) -> Mapping[str, object]:
    known = isinstance(served, Served)
    return {
        "server": node,
        "why": "" if known else served,
        "served": served if known else None,
        "answers": dict(tally.answers),
        "inqueue": dict(queues.most) if queues.looks else None,
        "looks": queues.looks,
    }


def result(step: Step, node: str, tally: Tally) -> LoadResult:
    """What the clients of one server came to. PASS: they made all requests that the phase asks for,
    whatever the answers were. Fewer are no measurement of the server."""
    problems = tuple(_problems(step, tally))
    metrics = {
        "requests_made_count": float(tally.made),
        "requests_asked_count": float(total(step)),
        "requests_refused_count": float(tally.outcomes[Outcome.REFUSED]),
        "requests_failed_count": float(tally.outcomes[Outcome.FAILED]),
        "objects_left_count": float(tally.left),
        **dict(_latencies(tally)),
    }
    return LoadResult(node, Verdict.UNKNOWN if problems else Verdict.PASS, metrics, problems)


def _problems(step: Step, tally: Tally) -> Iterator[str]:
    asked, clients = total(step), api.clients(step.params)
    if denied := tally.outcomes[Outcome.DENIED]:
        yield f"{denied} of {tally.made} requests were not allowed to this login"
    if tally.made < asked:
        busy = tally.busy_s / (clients * step.hold_s)
        why = "this machine was too slow"
        if busy >= BUSY_RATIO:
            why = f"its {clients} clients were waiting for answers: more `clients` may show more"
        yield f"the client was the limit: {tally.made} of {asked} requests made; {why}"


def _latencies(tally: Tally) -> Iterator[tuple[str, float]]:
    """As the clients saw them, the way there and back included."""
    for verb, times in tally.took_s.items():
        yield f"client_{verb}_count", float(times.total())
        yield f"client_{verb}_p50_s", _within(times, 0.5)
        yield f"client_{verb}_p99_s", _within(times, 0.99)


def _within(times: Counter[float], share: float) -> float:
    """The shortest time within which that share of the answers came: of few, the longest."""
    late = times.total() - math.ceil(share * times.total())
    for took_s in sorted(times, reverse=True):
        late -= times[took_s]
        if late < 0:
            return took_s
    raise ValueError("no answers")
