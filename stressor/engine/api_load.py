"""Drive API load from threads of this process, at the rate that the controller grants.

Each API server gets separate clients, and its metrics are read before and after the load.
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
"""The timeout for one server's metrics. Starting a step may take this long per server."""
BUSY_RATIO = 0.8
"""Clients that spent this share of their time waiting for responses were not limited by this machine."""


def steps_of(plan: Plan) -> tuple[Step, ...]:
    """Return the steps that make API load."""
    return tuple(filter(asks_api_servers, plan.steps))


def flaws(plan: Plan, inventory: Inventory) -> Iterator[str]:
    """Yield the reasons why the planned API load cannot run, without contacting the cluster."""
    steps = steps_of(plan)
    if steps:
        # Every create and delete is synced to a disk that another cluster's etcd may share.
        yield from bystander_flaws(inventory)
    for step in steps:
        start = f"step {step.index} ({step.phase}):"
        if step.warm_up_s:
            yield f"{start} API load does not support `warm_up`: remove it"
        for node in step.nodes:
            if inventory.host(node).apiserver_url is None:
                yield f"{start} {node} has no API server: place it on `role: control_plane`"
        # Metrics are read from each server in turn before the load, and the last responses may be late.
        needed_s = step.hold_s + api.REQUEST_S + PAGE_S * (len(step.nodes) + 1)
        if step.deadline_s < needed_s:
            yield f"{start} `deadline` must be {needed_s:g} s or more, to allow time to read the API servers' metrics"


@dataclass(slots=True)
class _Queues:
    """The longest flow control queue of each priority level, over `polls` successful polls."""

    most: dict[str, int] = field(default_factory=dict)
    looks: int = 0


@dataclass(slots=True)
class ApiLoads:
    """Runs the API load of one plan.

    `make_connector` is called once per step and node, because tokens may be short-lived. It and `fetch_metrics` raise
    KubeError. `record_fact` takes a step index, a topic and a record.
    """

    plan: Plan
    clock: Clock
    events: EventQueue
    lines: Callable[[str], Callable[[], Line]]
    page: Callable[[str], ApiPage | str]
    note: Callable[[int, str, Mapping[str, object]], None]
    _on: dict[tuple[int, str], Grants] = field(default_factory=dict, init=False)
    _queues: dict[str, _Queues] = field(default_factory=dict, init=False)

    def start(self, step: Step, node: str, halted: threading.Event, ordered_unix_s: float) -> str | None:
        """Start the clients for the server on `node`, or return an error message.

        They wait for grants, and LoadFinished follows the last one. No request starts after `halted` is set or the
        step's deadline passes. Pending requests are cut within STOP_POLL_PERIOD_S of a stop.
        """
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
        """Pass a grant to the step's clients, without blocking."""
        for (step, _), grants in self._on.items():
            if step == effect.step:
                grants.give(effect)

    def see(self, node: str, waiting: Mapping[str, int]) -> None:
        """Record the queue lengths that the sampler read from a server. Empty means unknown."""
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
    """Run the clients to completion, cutting their connections on a stop. If threads run out, the started clients
    continue and the shortfall is reported."""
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
    """Build one server's result. PASS means that all planned requests were sent, whatever the responses."""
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
        yield f"{denied} of {tally.made} requests were denied (401 or 403): check the credentials' permissions"
    if tally.made < asked:
        busy = tally.busy_s / (clients * step.hold_s)
        why = "this machine was too slow"
        if busy >= BUSY_RATIO:
            why = f"its {clients} clients were waiting for answers: increase `clients`"
        yield f"the client was the limit: {tally.made} of {asked} requests made; {why}"


def _latencies(tally: Tally) -> Iterator[tuple[str, float]]:
    """Yield client-side latencies, which include the network round trip."""
    for verb, times in tally.took_s.items():
        yield f"client_{verb}_count", float(times.total())
        yield f"client_{verb}_p50_s", _within(times, 0.5)
        yield f"client_{verb}_p99_s", _within(times, 0.99)


def _within(times: Counter[float], share: float) -> float:
    """Return the nearest-rank quantile."""
    late = times.total() - math.ceil(share * times.total())
    for took_s in sorted(times, reverse=True):
        late -= times[took_s]
        if late < 0:
            return took_s
    raise ValueError("no answers")
