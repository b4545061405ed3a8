"""The driver. The clients share a dedicated SSH connection, so no guard or scrape waits behind them, and closing it
cuts them all. Guards cannot see this load, so it is verified by counting its keys."""

import contextlib
import threading
from collections.abc import Callable, Iterator, Mapping
from contextlib import closing
from dataclasses import dataclass, field, replace
from functools import partial

from stressor import wire
from stressor.common.clock import Clock
from stressor.controller import effects as fx
from stressor.controller import events as ev
from stressor.controller.events import EventQueue
from stressor.controller.rate_limit import PERF_LOADS, get_load_name
from stressor.core.write_capacity import WriteTimings, explain_client_bottleneck
from stressor.engine import gateway
from stressor.engine.api_clients import RequestGrants
from stressor.engine.api_processes import identify_api_servers
from stressor.engine.gateway import EtcdGateway
from stressor.engine.gateway_clients import GatewayWriters
from stressor.engine.host_load import build_key_prefix
from stressor.findings.etcd_room import KEYS_TOPIC
from stressor.model import Host, LoadResult, Plan, Step, Verdict
from stressor.ssh.base import Remote, Stream
from stressor.ssh.dialer import NO_THREAD, try_start_thread

CONNECT_ALL_TIMEOUT_S = 20.0
"""For opening all connections before the measurement: two round trips each."""


@dataclass(slots=True)
class GatewayLoadDriver:
    """Runs the gateway writes of one plan. `record_fact` takes a step index, a topic and a record."""

    plan: Plan
    clock: Clock
    events: EventQueue
    gateways: Mapping[str, EtcdGateway]
    connect: Callable[[Host], Remote]
    record_fact: Callable[[int, str, Mapping[str, object]], None]
    _grants: dict[int, RequestGrants] = field(default_factory=dict, init=False)

    def start(self, step: Step, node: str, halted: threading.Event, requested_unix_s: float) -> str | None:
        """Start the clients for the member on `node`, or return an error message. They wait for grants."""
        if node not in self.gateways:
            return f"no etcd endpoint is known for {node}"
        end_s = self.clock.now_s() + step.deadline_s - (self.clock.unix_s() - requested_unix_s)
        self._record_state(step, "before")
        target, load = self.gateways[node], PERF_LOADS[get_load_name(step.params)]
        remote = self.connect(target.host)
        streams = list[Stream]()
        reason = self._open_streams(remote, target, streams, load.clients + 1, halted)
        grants = self._grants[step.index] = RequestGrants(self.clock.now_s, halted, end_s)
        writers = GatewayWriters(self._build_step_prefix(step), load.writes_per_s, grants, self.clock.now_s)
        work = partial(self._run_step, step, node, remote, writers, streams)
        if reason is None and try_start_thread(work, f"load-{node}"):
            return None
        remote.close()
        for stream in streams:
            stream.close()
        return reason or NO_THREAD

    def grant(self, effect: fx.GrantRequests) -> None:
        """Pass a grant to the step's clients, without blocking."""
        if effect.step in self._grants:
            self._grants[effect.step].add_grant(effect)

    def _open_streams(
        self, remote: Remote, target: EtcdGateway, streams: list[Stream], count: int, halted: threading.Event
    ) -> str | None:
        end_s = self.clock.now_s() + CONNECT_ALL_TIMEOUT_S
        while len(streams) < count:
            if halted.is_set():
                return "the run was stopped while connecting"
            if self.clock.now_s() >= end_s:
                return f"{target.host.name}: opened only {len(streams)} of {count} connections in {CONNECT_ALL_TIMEOUT_S:g} s"
            stream = gateway.open_gateway_stream(remote, target, gateway.GATEWAY_QUERY_TIMEOUT_S)
            if isinstance(stream, str):
                return f"{target.host.name}: {stream}"
            streams.append(stream)
        return None

    def _run_step(self, step: Step, node: str, remote: Remote, writers: GatewayWriters, streams: list[Stream]) -> None:
        with closing(remote):
            timings = writers.run(streams[0], streams[1:])
        halted = writers.grants.halted
        # The run may have been stopped to protect etcd, or is no longer monitored: write nothing more.
        if halted.is_set() or self.clock.now_s() >= writers.grants.end_s:
            return
        # An unanswered write may still arrive, so an empty prefix proves nothing. `stressor cleanup` checks later.
        key_count = None
        # The same applies if no thread can be started.
        with contextlib.suppress(RuntimeError):
            key_count = None if writers.error else self._delete_run_keys(step, node, halted)
        load_result = build_gateway_result(step, node, timings, writers.error, key_count)
        self.events.put(ev.LoadFinished(self.clock.now_s(), step.index, load_result))

    def _delete_run_keys(self, step: Step, node: str, halted: threading.Event) -> int | None:
        """Delete the run's keys, and return how many this step wrote."""
        target, key_prefix = self.gateways[node], build_key_prefix(self.plan.run)
        with closing(self.connect(target.host)) as remote:
            key_count = gateway.count_gateway_keys(remote, target, self._build_step_prefix(step))
            remaining = gateway.delete_gateway_keys(remote, target, key_prefix, halted.is_set)
        self.record_fact(step.index, KEYS_TOPIC, {"prefix": key_prefix, "left": remaining})
        if not halted.is_set():
            self._record_state(step, "after")
        return key_count

    def _build_step_prefix(self, step: Step) -> str:
        return f"{build_key_prefix(self.plan.run)}{step.index}/"

    def _record_state(self, step: Step, when: str) -> None:
        """Record the database sizes and the API server processes, if threads can be started."""
        with contextlib.suppress(RuntimeError):
            db_sizes = [
                wire.to_dict(entry) for entry in gateway.query_gateway_db_sizes(self.gateways.values(), self.connect)
            ]
            context = {"cluster": self.plan.cluster, "run": self.plan.run}
            self.record_fact(step.index, f"etcd_db_{when}", {**context, "members": db_sizes})
            members = tuple(entry.host for entry in self.gateways.values())
            self.record_fact(step.index, f"apiserver_starts_{when}", identify_api_servers(members, self.connect))


def build_gateway_result(step: Step, node: str, timings: WriteTimings, error: str, keys: int | None) -> LoadResult:
    """PASS means that the measurement reflects etcd, good or bad. `keys` is how many it held afterwards."""
    timings = replace(timings, span_s=max(timings.span_s, step.hold_s))
    problems = tuple(_find_problems(get_load_name(step.params), timings, error, keys))
    return LoadResult(node, Verdict.UNKNOWN if problems else Verdict.PASS, timings.metrics, problems)


def _find_problems(load: str, timings: WriteTimings, error: str, keys: int | None) -> Iterator[str]:
    done = len(timings.writes_s)
    if error:
        yield f"etcd or the route to it failed after {done} writes: {error}"
        return
    if reason := explain_client_bottleneck(load, timings):
        yield reason
    if keys is None:
        yield "the written keys could not be counted"
    elif keys < done:
        yield f"{done} writes were acknowledged, but etcd has only {keys} of the keys"
