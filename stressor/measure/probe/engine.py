"""Send the probe's requests in an open loop, and time each from the moment at which it was due.

The schedule never waits for a response. Each connection has a thread, which gets its request shortly before it is due
and sleeps until then, so a latency includes only one wake-up. Nothing is sent without a current grant (I2).
"""

import errno
import math
import random
import secrets
import threading
import time
from collections import defaultdict, deque
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass
from functools import partial
from itertools import cycle, islice
from typing import NamedTuple

from stressor.access.kube.connection import ApiTarget
from stressor.access.kube.dialers import TunnelDeniedError, TunnelLostError
from stressor.base.model.plans import DEFAULT_OBJECTIVE
from stressor.base.model.signals import ProbeVerb, ProbeWindow
from stressor.measure.probe import spec
from stressor.measure.probe.connection import REQUEST_ERRORS, ProbeConnection, shorten_error
from stressor.measure.probe.messages import Grant
from stressor.measure.probe.pool import ConnectionPool
from stressor.measure.probe.windows import RequestResult, TimedRequest, WindowRecorder

LEAD_S = 0.005
"""How long before its time a request is passed to a connection."""
_POLL_PERIOD_S = 0.05
_STALL_S = 0.02
"""If the schedule wakes up this late, the process was not running."""


@dataclass(frozen=True, slots=True)
class ProbeServer:
    """An API server, and the existing ConfigMaps that the probe writes through it. It reads the first."""

    name: str
    target: ApiTarget
    namespace: str
    object_names: Sequence[str]


@dataclass(frozen=True, slots=True)
class ProbeSettings:
    """`rate_per_s` and `max_in_flight` are per server. Requests follow `verbs`, shuffled anew for each round.

    `limits_s` are the latencies that the run's objectives allow.
    """

    rate_per_s: float
    verbs: Sequence[ProbeVerb] = spec.VERB_MIX
    timeout_s: float = DEFAULT_OBJECTIVE.within_s
    max_in_flight: int = spec.MAX_IN_FLIGHT
    limits_s: Sequence[float] = ()

    @property
    def give_up_s(self) -> float:
        """When a request's connection is closed, which makes the API server cancel it. A longer wait would fill the
        cap during a hang, and hide its end. The server never has more open requests than the cap."""
        return self.timeout_s + spec.MAX_PROBE_DELAY_S

    @property
    def max_shared_writes(self) -> int:
        """The cap on writes in flight if there are fewer ConfigMaps than this. The default rate gets four."""
        needed = max(4, math.ceil(0.4 * self.rate_per_s))
        return min(needed, spec.OBJECTS_PER_SERVER)


class _DueRequest(NamedTuple):
    due_s: float
    verb: ProbeVerb


def read_boot_time_s() -> float:
    """Return CLOCK_BOOTTIME, which all processes share and which includes suspend."""
    return time.clock_gettime(time.CLOCK_BOOTTIME)


def generate_schedule(
    verbs: Sequence[ProbeVerb], get_rate_per_s: Callable[[], float], start_s: float, rng: random.Random
) -> Iterator[_DueRequest]:
    """Yield requests at intervals of 0.5 to 1.5 times the mean, so that they cannot lock onto a periodic stall."""
    due_s = start_s
    while True:
        for verb in rng.sample(verbs, len(verbs)):
            due_s += rng.uniform(0.5, 1.5) / get_rate_per_s()
            yield _DueRequest(due_s, verb)


class ProbeEngine:
    """Probes several servers. Times are those of `read_boot_time_s`. Any thread may set `grant` or call `stop`."""

    def __init__(self, servers: Sequence[ProbeServer], settings: ProbeSettings) -> None:
        self.grant = Grant(-math.inf, may_write=False)
        self.settings = settings
        self.stopped = threading.Event()
        self._recorder = WindowRecorder(settings.timeout_s, settings.limits_s)
        self._clients = tuple(_ServerClient(self, server) for server in servers)

    def warm_up(self) -> None:
        """Open the first connections to each server, without sending a request. Failed ones are retried later."""
        for client in self._clients:
            client.pool.open_warm_connections()
        for client in self._clients:
            client.pool.wait_until_warm()

    def run(self, report: Callable[[tuple[ProbeWindow, ...]], None]) -> None:
        """Send the granted requests and `report` each finished second, until `stop` is called."""
        rng = random.Random()
        now_s = wake_s = read_boot_time_s()
        schedules = {
            client: generate_schedule(self.settings.verbs, self._get_rate_per_s, now_s, rng) for client in self._clients
        }
        upcoming = {client: next(schedule) for client, schedule in schedules.items()}
        while not self.stopped.is_set():
            previous_s, now_s = now_s, read_boot_time_s()
            if now_s - wake_s > _STALL_S:
                self._recorder.record_stall(previous_s, now_s)
            for client, schedule in schedules.items():
                client.pool.open_warm_connections()
                while upcoming[client].due_s - LEAD_S <= now_s:
                    self._dispatch_request(client, upcoming[client], now_s)
                    upcoming[client] = next(schedule)
            windows = self._recorder.take_finished(now_s)
            # Requests that `stop` cut did not fail at the server.
            if windows and not self.stopped.is_set():
                report(windows)
            wake_s = min(now_s + _POLL_PERIOD_S, *(request.due_s - LEAD_S for request in upcoming.values()))
            _sleep_until(wake_s)

    def stop(self) -> None:
        """Send nothing more, and cut the pending requests. This is final (I3)."""
        self.stopped.set()
        for client in self._clients:
            client.pool.close()

    def is_granted(self, verb: ProbeVerb, at_s: float) -> bool:
        grant = self.grant
        return not self.stopped.is_set() and at_s < grant.until_s and (grant.may_write or verb is not ProbeVerb.WRITE)

    def _get_rate_per_s(self) -> float:
        return min(self.settings.rate_per_s, self.grant.rate_per_s or math.inf)

    def _dispatch_request(self, client: _ServerClient, due: _DueRequest, now_s: float) -> None:
        verb = ProbeVerb.GET if due.verb is ProbeVerb.WRITE and not self.grant.may_write else due.verb
        if not self.is_granted(verb, due.due_s):
            return
        request = TimedRequest(client.server.name, verb, due.due_s)
        self._recorder.record_request(request)
        # After a stall of this process, the backlog is not sent as a burst.
        is_late = now_s - due.due_s > spec.MAX_PROBE_DELAY_S
        if is_late or not client.submit_request(request):
            request.is_skipped = True


def _sleep_until(at_s: float) -> None:
    if (wait_s := at_s - read_boot_time_s()) > 0:
        time.sleep(wait_s)


class _ServerClient:
    """Sends the requests to one server, with one write in flight on each ConfigMap if there are enough.

    An API server repeats a patch, with its webhooks, if another changed the object first. Overlapping writes would
    therefore slow each other down, and multiply the load on an etcd that is already slow. With too few ConfigMaps, a
    few writes share one: otherwise ordinary latency would cause enough skips to leave a soak without a verdict.
    """

    def __init__(self, engine: ProbeEngine, server: ProbeServer) -> None:
        self._engine, self.server = engine, server
        self.pool = ConnectionPool(server.target, engine.settings.max_in_flight, read_boot_time_s)
        self._free_objects = deque[str]()
        self._has_objects = False
        self._writes_lock = threading.Lock()
        self._writes_in_flight = defaultdict[str, list[TimedRequest]](list)

    def submit_request(self, request: TimedRequest) -> bool:
        """Pass the request to a connection. Return False if the most requests allowed are in flight."""
        name = self._take_free_object(request) if request.verb is ProbeVerb.WRITE else self.server.object_names[0]
        if name is None:
            return False
        is_submitted = self.pool.submit_task(partial(self._run_request, request, name))
        if not is_submitted:
            self._release_object(request, name)
        return is_submitted

    def _take_free_object(self, request: TimedRequest) -> str | None:
        """Take the object that has been free the longest, which gives a cancelled write time to end."""
        if not self._has_objects:
            self._add_granted_objects()
        with self._writes_lock:
            if not self._free_objects:
                return None
            name = self._free_objects.popleft()
            self._writes_in_flight[name].append(request)
            return name

    def _add_granted_objects(self) -> None:
        """List each object once for every write that it may have in flight. All grants of a run name the same ones."""
        names = self.server.object_names[: self._engine.grant.object_count]
        write_count = max(len(names), self._engine.settings.max_shared_writes)
        self._free_objects.extend(islice(cycle(names), write_count))
        self._has_objects = bool(names)

    def _release_object(self, request: TimedRequest, name: str) -> None:
        if request.verb is not ProbeVerb.WRITE:
            return
        has_changed_object = request.result is not None and request.result.sent_s is not None
        with self._writes_lock:
            self._writes_in_flight[name].remove(request)
            if has_changed_object:
                for other in self._writes_in_flight[name]:
                    other.has_conflict = True
            self._free_objects.append(name)

    def _run_request(self, request: TimedRequest, name: str, connection: ProbeConnection) -> None:
        try:
            self._send_request(request, name, connection)
        except (TunnelDeniedError, TunnelLostError) as error:
            request.result = RequestResult(read_boot_time_s(), error=shorten_error(str(error)), lacks_access=True)
        except REQUEST_ERRORS as error:
            ended_s = read_boot_time_s()
            # TLS, tunnels and proxies each report a passed deadline with another type of error.
            is_overdue = ended_s - request.due_s >= self._engine.settings.give_up_s
            if is_overdue or isinstance(error, TimeoutError):
                request.result = RequestResult(ended_s)
            elif connection.is_expired_certificate_error(error):
                request.result = connection.build_expired_result(ended_s)
            else:
                text = shorten_error(str(error)) or type(error).__name__
                has_no_route = isinstance(error, OSError) and error.errno in (errno.EHOSTUNREACH, errno.ENETUNREACH)
                request.result = RequestResult(ended_s, error=text, has_no_route=has_no_route)
            connection.close()
        finally:
            self._release_object(request, name)

    def _send_request(self, request: TimedRequest, name: str, connection: ProbeConnection) -> None:
        """Send the request once and store its result. Raises REQUEST_ERRORS."""
        content = spec.build_request(request.verb, self.server.namespace, name, secrets.token_hex(8))
        encoded = connection.encode_request(content)
        _sleep_until(request.due_s)
        request.started_s = read_boot_time_s()
        until_s = request.due_s + self._engine.settings.give_up_s
        connection.discard_if_unusable()
        if not connection.is_open():
            connection.connect(until_s)
        if self._engine.is_granted(request.verb, read_boot_time_s()):
            request.result = connection.exchange(encoded, until_s)
        else:
            request.is_cancelled = True
