"""Drive etcd write load through a member's JSON gateway, for hosts without etcdctl.

The client certificate is read from the host once, and is kept only in memory.
"""

import contextlib
import json
import os
import threading
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from dataclasses import dataclass, field, replace
from functools import partial

from stressor.access.net.http import TlsStream, http_request
from stressor.access.net.tunnel import FetchedPage, HostEndpoint, request_endpoint
from stressor.access.ssh.base import LOOPBACK, Remote, Stream, TimedOut, Unreachable
from stressor.access.ssh.dialer import NO_THREAD, try_start_thread
from stressor.base.common.checks import ALLOW_FORWARDING
from stressor.base.common.clock import Clock
from stressor.base.errors import RemoteError
from stressor.base.model.hosts import Host
from stressor.base.model.outcomes import LoadResult, Verdict
from stressor.base.model.plans import Plan, Step
from stressor.engine.controller import effects as fx
from stressor.engine.controller import events as ev
from stressor.engine.controller.events import EventQueue
from stressor.engine.controller.rate_limit import PERF_LOADS, get_load_name
from stressor.measure.workloads.base.driver import FactRecorder, RequestGrants, identify_api_servers
from stressor.measure.workloads.control_plane import parse
from stressor.measure.workloads.control_plane.analysis import KEYS_TOPIC
from stressor.measure.workloads.control_plane.etcdctl_driver import EtcdAccessProblem, build_db_fact, build_key_prefix
from stressor.measure.workloads.control_plane.spec import ECHO_PERIOD_S, DbSize, WriteTimings, explain_client_bottleneck
from stressor.safety.etcd.model.facts import MemberFacts
from stressor.safety.etcd.probes.api import RANGE_PATH, STATUS_PATH
from stressor.safety.etcd.tls import load_client_tls

GATEWAY_QUERY_TIMEOUT_S = 6.0
"""For one query, including the SSH login."""
GATEWAY_DELETE_TIMEOUT_S = 20.0
"""With the default election timeout, etcd itself gives up after 7 s."""
_EMPTY_PREFIX = "/stressor/-/"


@dataclass(frozen=True, slots=True)
class EtcdGateway:
    """The JSON gateway of the member on `host`: its address as seen from there, and the TLS settings."""

    host: Host
    endpoint: HostEndpoint


def locate_gateway(remote: Remote, member: MemberFacts) -> EtcdGateway | EtcdAccessProblem:
    """Return the member's gateway once it has answered through an SSH port forward."""
    if member.client_files is None or member.gateway is None:
        reason = member.problem or "no client certificate for etcd was found"
        return EtcdAccessProblem(member.host, reason, "stressor diagnose")
    tls = load_client_tls(remote, member.client_files)
    if isinstance(tls, str):
        return EtcdAccessProblem(member.host, tls, "stressor diagnose")
    gateway = EtcdGateway(remote.host, HostEndpoint(member.gateway.address, member.gateway.port, tls))
    stream = open_gateway_stream(remote, gateway, GATEWAY_QUERY_TIMEOUT_S)
    if isinstance(stream, str):
        return EtcdAccessProblem(member.host, stream, f"{ALLOW_FORWARDING} in sshd_config")
    stream.close()
    if count_gateway_keys(remote, gateway, _EMPTY_PREFIX) is None:
        return EtcdAccessProblem(member.host, f"cannot read keys at {member.gateway}", "stressor diagnose")
    return gateway


def open_gateway_stream(remote: Remote, gateway: EtcdGateway, deadline_s: float) -> Stream | str:
    """Return an open connection, or an error message."""
    failure = f"cannot connect to etcd port {gateway.endpoint.port}"
    stream = gateway.endpoint.open_tunnel(remote, deadline_s)
    if isinstance(stream, Unreachable):
        return f"{failure}: {stream.reason}: {stream.detail}"
    if isinstance(stream, TimedOut):
        return f"{failure} within {stream.after_s:.0f} s"
    if gateway.endpoint.tls is None:
        return stream
    try:
        stream.settimeout(deadline_s)
        inner = TlsStream(stream, gateway.endpoint.tls)
        inner.do_handshake()
    except (RemoteError, TimeoutError) as error:
        stream.close()
        return f"{failure}: {str(error) or 'TLS handshake timed out'}"
    return inner


def query_gateway_db_sizes(members: Iterable[EtcdGateway], connect: Callable[[Host], Remote]) -> tuple[DbSize, ...]:
    """Return the database size of each member that answers. Each is queried through its host, because RKE2 and k3s bind
    the gateway to loopback."""
    with ThreadPoolExecutor() as pool:
        return tuple(size for size in pool.map(partial(_query_db_size, connect), members) if size is not None)


def _query_db_size(connect: Callable[[Host], Remote], gateway: EtcdGateway) -> DbSize | None:
    with closing(connect(gateway.host)) as remote:
        return parse.parse_gateway_db_size(
            gateway.host.name, _post_json(remote, gateway, STATUS_PATH, {}, GATEWAY_QUERY_TIMEOUT_S)
        )


def delete_gateway_keys(
    remote: Remote, gateway: EtcdGateway, prefix: str, is_stopped: Callable[[], bool] = lambda: False
) -> int | None:
    """Delete all keys under `prefix` unless the run is stopped. Return how many remain by a new read, or None."""
    remaining = count_gateway_keys(remote, gateway, prefix)
    if not remaining or is_stopped():
        return remaining
    _post_json(remote, gateway, parse.DELETE_RANGE_PATH, parse.build_prefix_range(prefix), GATEWAY_DELETE_TIMEOUT_S)
    return count_gateway_keys(remote, gateway, prefix)


def count_gateway_keys(remote: Remote, gateway: EtcdGateway, prefix: str) -> int | None:
    """Count the keys under `prefix` with a quorum read. Return None if unknown."""
    request = {**parse.build_prefix_range(prefix), "count_only": True}
    return parse.parse_gateway_key_count(_post_json(remote, gateway, RANGE_PATH, request, GATEWAY_QUERY_TIMEOUT_S))


def _post_json(remote: Remote, gateway: EtcdGateway, path: str, body: Mapping[str, object], timeout_s: float) -> bytes:
    """Return the response body, which is empty on any failure."""
    response = request_endpoint(remote, gateway.endpoint, path, json.dumps(body).encode(), deadline_s=timeout_s)
    return response.body if isinstance(response, FetchedPage) and response.status == 200 else b""


# The writers. A grant expires after a second, so no write is sent once the controller hangs or stops (I2). Each client
# has one write in flight and never retries. The first unanswered write ends them all, so a frozen route delays at most
# one write per client.

WRITE_TIMEOUT_S = 10.0
"""With the default election timeout, etcd itself rejects a write after 7 s."""
WRITER_POLL_PERIOD_S = 0.05
"""How often to check for a stop or an overdue write."""
CATCH_UP_S = 0.05
"""After a late wake-up, the writes of this much time may be sent at once."""
ECHO_PATH = "/stressor-echo"
"""A path that etcd answers with 404 without touching its log, its database or their locks."""
_MAX_RESPONSE_BYTES = 65536
_KEY_NAME_BYTES = 10


@dataclass(slots=True)
class GatewayWriters:
    """The clients of one step. `error` says why they ended early, if they did."""

    prefix: str
    rate_per_s: int
    grants: RequestGrants
    now_s: Callable[[], float]
    error: str = field(default="", init=False)
    _finished: threading.Event = field(default_factory=threading.Event, init=False)
    _pace_lock: threading.Lock = field(default_factory=threading.Lock, init=False)
    _next_s: float = field(default=0.0, init=False)
    _sent_s: dict[int, float] = field(default_factory=dict, init=False)
    _done: list[tuple[float, float]] = field(default_factory=list, init=False)
    _refused: list[int] = field(default_factory=list, init=False)
    _echoes_s: list[float] = field(default_factory=list, init=False)

    def run(self, echo: Stream, streams: Sequence[Stream]) -> WriteTimings:
        """Write until the grants end, the run stops or an error occurs. Stuck clients are not joined: closing the SSH
        connection frees them."""
        ended = [self._start_thread(partial(self._write_keys, stream), stream) for stream in streams]
        self._start_thread(partial(self._measure_route, echo), echo)
        while not all(event.is_set() for event in ended) and not self._finished.is_set():
            if self.grants.halted.wait(WRITER_POLL_PERIOD_S):
                self._fail("the run was stopped")
            elif any(self.now_s() - at_s > WRITE_TIMEOUT_S for at_s in self._sent_s.copy().values()):
                self._fail(f"no answer within {WRITE_TIMEOUT_S:g} s")
        self._finished.set()
        done = tuple(self._done)
        span_s = max(end for _, end in done) - min(sent for sent, _ in done) if done else 0.0
        writes_s = tuple(end - sent for sent, end in done)
        return WriteTimings(writes_s, len(self._refused), span_s, tuple(self._echoes_s))

    def _start_thread(self, work: Callable[[], None], stream: Stream) -> threading.Event:
        ended = threading.Event()

        def run() -> None:
            with closing(stream):
                try:
                    work()
                except (RemoteError, TimeoutError) as error:
                    self._fail(str(error) or f"no answer within {WRITE_TIMEOUT_S:g} s")
                finally:
                    ended.set()

        if not try_start_thread(run, "etcd-client"):
            self._fail(NO_THREAD)
        return ended

    def _fail(self, reason: str) -> None:
        if not self._finished.is_set():
            self.error = self.error or reason
            self._finished.set()

    def _wait_for_slot(self) -> int | None:
        """Spread writes evenly, as `check perf` does: bursts would let a slow disk batch its fsyncs. Pause first, so
        that no grant ages during the pause."""
        with self._pace_lock:
            if self._finished.wait(max(0.0, self._next_s - self.now_s())):
                return None
            number = self.grants.acquire_request()
            if number is None or self._finished.is_set():
                return None
            self._next_s = max(self._next_s + 1 / self.rate_per_s, self.now_s() - CATCH_UP_S)
            return number

    def _write_keys(self, stream: Stream) -> None:
        while (number := self._wait_for_slot()) is not None:
            sent_s = self._sent_s[number] = self.now_s()
            body = parse.build_put_body(self.prefix, os.urandom(_KEY_NAME_BYTES))
            response = http_request(
                stream,
                "POST",
                parse.PUT_PATH,
                body,
                host=LOOPBACK,
                deadline_s=WRITE_TIMEOUT_S,
                limit_bytes=_MAX_RESPONSE_BYTES,
            )
            if response.status == 200 and parse.is_write_acknowledged(response.body):
                self._done.append((sent_s, self.now_s()))
            elif response.status != 200 and parse.is_etcd_error(response.body):
                self._refused.append(number)
            else:
                raise RemoteError(f"an HTTP {response.status} response that is not from etcd")
            del self._sent_s[number]

    def _measure_route(self, stream: Stream) -> None:
        """Time the route alone while writes use it. Late wake-ups count, because they delay writes too."""
        writes_seen, due_s = 0, self.now_s() + ECHO_PERIOD_S
        while not self._finished.wait(ECHO_PERIOD_S):
            if self._sent_s or len(self._done) > writes_seen:
                writes_seen = len(self._done)
                http_request(
                    stream, "GET", ECHO_PATH, host=LOOPBACK, deadline_s=WRITE_TIMEOUT_S, limit_bytes=_MAX_RESPONSE_BYTES
                )
                self._echoes_s.append(max(0.0, self.now_s() - due_s))
            due_s = self.now_s() + ECHO_PERIOD_S


# The driver. The clients share a dedicated SSH connection, so no guard or scrape waits behind them, and closing it
# cuts them all. Guards cannot see this load, so it is verified by counting its keys.

CONNECT_ALL_TIMEOUT_S = 20.0
"""For opening all connections before the measurement: two round trips each."""


@dataclass(slots=True)
class GatewayLoadDriver:
    """Runs the gateway writes of one plan."""

    plan: Plan
    clock: Clock
    events: EventQueue
    gateways: Mapping[str, EtcdGateway]
    connect: Callable[[Host], Remote]
    record_fact: FactRecorder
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
                opened = f"{len(streams)} of {count} connections"
                return f"{target.host.name}: opened only {opened} in {CONNECT_ALL_TIMEOUT_S:g} s"
            stream = open_gateway_stream(remote, target, GATEWAY_QUERY_TIMEOUT_S)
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
            key_count = count_gateway_keys(remote, target, self._build_step_prefix(step))
            remaining = delete_gateway_keys(remote, target, key_prefix, halted.is_set)
        self.record_fact(step.index, KEYS_TOPIC, {"prefix": key_prefix, "left": remaining})
        if not halted.is_set():
            self._record_state(step, "after")
        return key_count

    def _build_step_prefix(self, step: Step) -> str:
        return f"{build_key_prefix(self.plan.run)}{step.index}/"

    def _record_state(self, step: Step, when: str) -> None:
        """Record the database sizes and the API server processes, if threads can be started."""
        with contextlib.suppress(RuntimeError):
            db_sizes = query_gateway_db_sizes(self.gateways.values(), self.connect)
            self.record_fact(step.index, f"etcd_db_{when}", build_db_fact(self.plan, db_sizes))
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
