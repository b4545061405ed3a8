"""Drive API load from threads of this process, at the rate that the controller grants.

Each API server gets separate clients, and its metrics are read before and after the load.
"""

import math
import threading
from collections import Counter
from collections.abc import Callable, Iterator, Mapping
from contextlib import closing
from dataclasses import dataclass, field
from functools import partial

from stressor.access.kube.metadata import add_metadata
from stressor.access.ssh.dialer import NO_THREAD, try_start_thread
from stressor.base.common.clock import Clock
from stressor.base.errors import KubeError
from stressor.base.model.hosts import MetadataEntry
from stressor.base.model.outcomes import LoadResult, Verdict
from stressor.base.model.plans import ApiVerb, Plan, Step
from stressor.engine.controller import effects as fx
from stressor.engine.controller import events as ev
from stressor.engine.controller.events import EventQueue
from stressor.engine.controller.parts import format_result_source
from stressor.engine.controller.rate_limit import count_step_requests
from stressor.measure.workloads.api import spec
from stressor.measure.workloads.api.client import (
    WATCH_TIMEOUT_S,
    ApiConnection,
    ApiLoadClient,
    ClientStats,
    HttpsApiConnection,
    RequestOutcome,
)
from stressor.measure.workloads.api.rates import (
    BLOCKED_RATIO_METRIC,
    FAILED_RATIO_METRIC,
    MIN_WAITING_RATIO,
    WAITING_RATIO_METRIC,
)
from stressor.measure.workloads.api.step_stats import API_SERVED_TOPIC
from stressor.measure.workloads.base import api_metrics, api_rate
from stressor.measure.workloads.base.api_metrics import ApiMetricsScrape, ServedRequests
from stressor.measure.workloads.base.driver import STOP_POLL_PERIOD_S, FactRecorder, RequestGrants
from stressor.safety.cluster.api_servers import ApiServers

BUSY_RATIO = 0.8
"""Clients that spent this share of their time waiting for responses were not limited by this machine."""
MAX_SOAK_DENIED_RATIO = 0.01
"""A night outlasts many tokens, and one late renewal must not waste it. A measurement of a rate allows none."""


@dataclass(slots=True)
class _QueuePeaks:
    """The longest flow control queue of each priority level, over `polls` successful polls."""

    longest: dict[str, int] = field(default_factory=dict)
    polls: int = 0


@dataclass(slots=True)
class ApiLoadDriver:
    """Runs the API load of one plan.

    `make_connector` is called once per step and node. It and `fetch_metrics` raise KubeError. `uses_endpoint` says
    whether a node's requests go to the kubeconfig's endpoint instead of its own server.
    """

    plan: Plan
    clock: Clock
    events: EventQueue
    make_connector: Callable[[str], Callable[[], ApiConnection]]
    fetch_metrics: Callable[[str], ApiMetricsScrape | str]
    record_fact: FactRecorder
    uses_endpoint: Callable[[str], bool] = lambda _: False
    object_metadata: tuple[MetadataEntry, ...] = ()
    _grants: dict[tuple[int, str], RequestGrants] = field(default_factory=dict, init=False)
    _queues: dict[str, _QueuePeaks] = field(default_factory=dict, init=False)

    def start(self, step: Step, node: str, halted: threading.Event, requested_unix_s: float) -> str | None:
        """Start the clients for the server on `node`, or return an error message.

        They wait for grants, and LoadFinished follows the last one. No request starts after `halted` is set or the
        step's deadline passes. Pending requests are cut within STOP_POLL_PERIOD_S of a stop or an early end.
        """
        try:
            connect = self.make_connector(node)
        except KubeError as error:
            return str(error)
        before = self._read_metrics(node)
        late_s = self.clock.unix_s() - requested_unix_s
        grants = RequestGrants(self.clock.now_s, halted, self.clock.now_s() + step.deadline_s - late_s)
        self._grants[step.index, node] = grants
        self._queues[node] = _QueuePeaks()
        work = partial(self._run_step, step, node, grants, connect, before)
        return None if try_start_thread(work, f"api-load-{node}") else NO_THREAD

    def grant(self, effect: fx.GrantRequests) -> None:
        """Pass a grant to the step's clients, without blocking."""
        for (step, _), grants in self._grants.items():
            if step == effect.step:
                grants.add_grant(effect)

    def observe_queues(self, node: str, waiting: Mapping[str, int]) -> None:
        """Record the queue lengths that the sampler read from a server. Empty means unknown."""
        queues = self._queues.get(node)
        if queues is not None and waiting:
            queues.polls += 1
            queues.longest |= {n: max(w, queues.longest.get(n, 0)) for n, w in waiting.items()}

    def _read_metrics(self, node: str) -> ApiMetricsScrape | str:
        try:
            return self.fetch_metrics(node)
        except KubeError as error:
            return str(error)

    def _run_step(
        self,
        step: Step,
        node: str,
        grants: RequestGrants,
        connect: Callable[[], ApiConnection],
        before: ApiMetricsScrape | str,
    ) -> None:
        stats = ClientStats()
        mix, now_s = spec.build_verb_sequence(step.params), self.clock.now_s
        run, namespace = self.plan.run, self.plan.namespace
        owner = self._find_object_owner(step)
        clients = []
        for number in range(spec.get_client_count(step.params)):
            config_map = add_metadata(spec.build_config_map(run, namespace, owner, node, number), self.object_metadata)
            clients.append(ApiLoadClient(config_map, mix, grants, stats, connect(), now_s))
        _run_clients(clients, grants)
        if grants.halted.is_set():
            return
        source = format_result_source(node, step.part)
        if grants.is_withdrawn:
            # The requests that were cut say nothing about the server, which should not get a scrape now either.
            result = LoadResult(source, Verdict.UNKNOWN, {}, ("the step was ended early",))
            self.events.put(ev.LoadFinished(self.clock.now_s(), step.index, result))
            return
        queues = self._queues[node]
        served = api_metrics.diff_api_metrics(before, self._read_metrics(node))
        route = {"through_endpoint": True} if self.uses_endpoint(node) else {}
        self.record_fact(step.index, API_SERVED_TOPIC, {**_build_fact(node, served, stats, queues), **route})
        self.events.put(ev.LoadFinished(self.clock.now_s(), step.index, build_api_result(step, source, stats)))

    def _find_object_owner(self, step: Step) -> Step:
        """Return the step that the clients' ConfigMaps are named after.

        All steps of a capacity search share them. Otherwise each step's leftovers would enlarge the next one's lists.
        """
        ramp = self.plan.ramps.get(step.phase)
        if ramp is None or ramp.rules is None:
            return step
        return next(planned for planned in self.plan.steps if planned.phase == step.phase)


def _run_clients(clients: list[ApiLoadClient], grants: RequestGrants) -> None:
    """Run the clients to completion, cutting their connections on a stop or an early end. If threads run out, the
    started clients continue and the shortfall is reported."""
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
            thread.join(STOP_POLL_PERIOD_S)
            if grants.halted.is_set() or grants.is_withdrawn:
                for client in clients:
                    client.connection.abort()


def _build_fact(
    node: str, served: ServedRequests | str, stats: ClientStats, queues: _QueuePeaks
) -> Mapping[str, object]:
    has_metrics = isinstance(served, ServedRequests)
    return {
        "server": node,
        "why": "" if has_metrics else served,
        "served": served if has_metrics else None,
        "answers": dict(stats.responses),
        "inqueue": dict(queues.longest) if queues.polls else None,
        "looks": queues.polls,
    }


def build_api_result(step: Step, node: str, stats: ClientStats) -> LoadResult:
    """Build one server's result. PASS means that the server was measured, whatever it answered: errors and a rate that
    was not reached are results, which the analysis evaluates."""
    planned, outcomes = count_step_requests(step), stats.outcomes
    metrics = {
        "requests_made_count": float(stats.request_count),
        "requests_asked_count": float(planned),
        "requests_refused_count": float(outcomes[RequestOutcome.REFUSED]),
        "requests_failed_count": float(outcomes[RequestOutcome.FAILED]),
        "requests_denied_count": float(outcomes[RequestOutcome.DENIED]),
        FAILED_RATIO_METRIC: max(0, planned - outcomes[RequestOutcome.SERVED]) / planned,
        WAITING_RATIO_METRIC: _compute_waiting_ratio(step, stats),
        "objects_left_count": float(stats.leftover_objects),
        **dict(_summarize_latencies(stats)),
        **_compute_search_metrics(step, stats),
    }
    max_denied = MAX_SOAK_DENIED_RATIO * stats.request_count if step.part else 0
    is_measured = stats.request_count > 0 and outcomes[RequestOutcome.DENIED] <= max_denied
    return LoadResult(node, Verdict.PASS if is_measured else Verdict.UNKNOWN, metrics, (*_find_problems(step, stats),))


def _compute_search_metrics(step: Step, stats: ClientStats) -> dict[str, float]:
    """Return the metrics that a capacity search limits. They tell a slow server from a slow generator."""
    if not stats.request_count:
        return {}
    unsent_ratio = max(0.0, 1 - stats.request_count / count_step_requests(step))
    has_waited = _compute_waiting_ratio(step, stats) >= MIN_WAITING_RATIO
    errors = stats.request_count - stats.outcomes[RequestOutcome.SERVED]
    metrics = {
        api_rate.OFFERED: stats.request_count / step.hold_s,
        api_rate.ERROR_RATIO: errors / stats.request_count,
        BLOCKED_RATIO_METRIC: unsent_ratio if has_waited else 0.0,
    }
    if writes := stats.write_latencies_s.total():
        metrics[api_rate.WRITE_ERROR_RATIO] = stats.write_errors / writes
        metrics[api_rate.WRITE_P99] = _compute_quantile(stats.write_latencies_s, 0.99)
        metrics[api_rate.WRITE_P999] = _compute_quantile(stats.write_latencies_s, 0.999)
    return metrics


def _compute_waiting_ratio(step: Step, stats: ClientStats) -> float:
    """Return the share of the clients' time spent waiting for the server. An open watch is not waiting."""
    watches = stats.latencies_s[ApiVerb.WATCH].total() if ApiVerb.WATCH in stats.latencies_s else 0
    return max(0.0, stats.busy_s - watches * WATCH_TIMEOUT_S) / (spec.get_client_count(step.params) * step.hold_s)


def _find_problems(step: Step, stats: ClientStats) -> Iterator[str]:
    planned, clients = count_step_requests(step), spec.get_client_count(step.params)
    if unsent := stats.missing_credentials:
        yield f"{unsent} of {stats.request_count} requests were not sent, because the credential expired: log in again"
    if denied := stats.outcomes[RequestOutcome.DENIED] - unsent:
        yield f"{denied} of {stats.request_count} requests were denied (401 or 403): check the credentials' permissions"
    if stats.request_count >= planned:
        return
    made = f"{stats.request_count} of {planned} requests made"
    if _compute_waiting_ratio(step, stats) >= MIN_WAITING_RATIO:
        yield f"the server was the limit: {made}; all {clients} clients were waiting for answers"
    elif stats.busy_s / (clients * step.hold_s) >= BUSY_RATIO:
        yield f"the client was the limit: {made}; its {clients} clients were busy with watches"
    else:
        yield f"the client was the limit: {made}; this machine was too slow"


def _summarize_latencies(stats: ClientStats) -> Iterator[tuple[str, float]]:
    """Yield client-side latencies, which include the network round trip."""
    for verb, times in stats.latencies_s.items():
        yield f"client_{verb}_count", float(times.total())
        yield f"client_{verb}_p50_s", _compute_quantile(times, 0.5)
        yield f"client_{verb}_p99_s", _compute_quantile(times, 0.99)


def _compute_quantile(times: Counter[float], quantile: float) -> float:
    """Return the nearest-rank quantile."""
    late = times.total() - math.ceil(quantile * times.total())
    for took_s in sorted(times, reverse=True):
        late -= times[took_s]
        if late < 0:
            return took_s
    raise ValueError("no answers")


def build_api_driver(
    plan: Plan, servers: ApiServers, clock: Clock, events: EventQueue, record_fact: FactRecorder
) -> ApiLoadDriver:
    """Build the driver, which sends load with the kubeconfig's identity."""

    def make_connector(node: str) -> Callable[[], ApiConnection]:
        return partial(HttpsApiConnection, servers.get_load_target(node))

    def fetch_metrics(node: str) -> ApiMetricsScrape | str:
        probe = servers.select_access(servers.get_load_source(node)).probe
        with closing(probe.stream_metrics(spec.METRICS_TIMEOUT_S)) as response:
            return api_metrics.parse_api_metrics(response)

    def uses_endpoint(node: str) -> bool:
        return servers.select_access(servers.get_load_source(node)).target is None

    return ApiLoadDriver(plan, clock, events, make_connector, fetch_metrics, record_fact, uses_endpoint)
