"""Schedules SSH connections: concurrency limits, staggered routes, retries and guard channels.

It works within three limits: concurrent handshakes (sshd's MaxStartups), failed logins (PerSourcePenalties) and the
abort's budget. `ssh.routing` decides which routes are tried.
"""

import queue
import random
import threading
import time
from collections import deque
from collections.abc import Callable, Collection, Iterator, Sequence
from contextlib import AbstractContextManager, ExitStack, contextmanager
from dataclasses import dataclass, field

from stressor.access.ssh.base import Channel, Remote, TimedOut, Unreachable, UnreachableReason, list_hops
from stressor.access.ssh.handshake_limit import HandshakeLimited
from stressor.access.ssh.routing import RouteCache, RouteCandidate, list_direct_routes
from stressor.base.common.concurrency import ConcurrencyLimiter, Deadline
from stressor.base.model.hosts import Host, Route

MAX_HANDSHAKES = 32
MAX_JUMP_HANDSHAKES = 8
"""With the default MaxStartups of 10:30:100, sshd randomly drops connections above 10 unauthenticated ones. In a test,
37 to 51 of 64 concurrent handshakes through one jump host succeeded."""
SLOT_LEASE_S = 1.5
"""A LAN handshake takes a tenth of this. A slower one stops counting against the limit."""
STALL_FACTOR = 3.0
"""A route counts as stalled only after this multiple of the mean login time. If every login is slow, more handshakes
would make it worse."""
STAGGER_S = 1.5
"""How long a route may stall before the next is also tried. A login at 100 ms RTT was measured at 0.9 s."""
LOGGED_IN_STALL_FACTOR = 3.0
"""Extra patience after login: the kill has started, so another route helps only if the host froze."""
QUEUE_TIMEOUT_S = 60.0
"""Maximum wait for the first slot, equal to the default abort budget. It is not charged to the host's deadline, which
the last of 200 hosts would use up in the queue."""
RETRY_S = 1.5
AUTH_RETRY_S = 5.0
"""Delay per refused login. OpenSSH 9.8 and later add a 5 s penalty for each and block the address at 15 s
(sshd_config(5), PerSourcePenalties), so the penalties expire before the retry."""
MIN_AUTH_FAILURES = 2
"""Assume one refused login per transport, because the other transport is tried too."""
MAX_LOST_RETRY_S = 6.0
JITTER = 0.2
ARMING_TRIES = 3


NO_THREAD = "cannot start a thread on this machine"


def try_start_thread(work: Callable[[], object], name: str) -> bool:
    """Run `work` in a daemon thread. Return False if none can be started (ulimit -u, a container's PID limit)."""
    try:
        threading.Thread(target=work, name=name, daemon=True).start()
    except RuntimeError:
        return False
    return True


def compute_retry_delay_s(reasons: Sequence[UnreachableReason], attempt: int, jitter: float) -> float:
    """Return the delay after failed attempt number `attempt` (from 1), given each route's failure reason.

    `jitter` is in [0, 1) and spreads out connections that were dropped together.
    """
    if UnreachableReason.AUTH in reasons:
        base_s = AUTH_RETRY_S * max(MIN_AUTH_FAILURES, reasons.count(UnreachableReason.AUTH))
    elif UnreachableReason.LOST in reasons:
        # MaxStartups or a penalty block: back off exponentially.
        base_s = min(RETRY_S * 2 ** (attempt - 1), MAX_LOST_RETRY_S)
    else:
        base_s = RETRY_S
    return base_s * (1.0 + JITTER * jitter)


def can_retry_arming(reasons: Collection[UnreachableReason], attempt: int) -> bool:
    """Return whether arming retries. Only lost connections are retried, not timeouts or refused logins."""
    return attempt < ARMING_TRIES and bool(reasons) and set(reasons) <= {UnreachableReason.LOST}


class HandshakeLimiter:
    """Limits concurrent handshakes to MAX_JUMP_HANDSHAKES per jump host and MAX_HANDSHAKES for direct routes."""

    def __init__(self, now_s: Callable[[], float] = time.monotonic) -> None:
        self._now_s = now_s
        self._lock = threading.Lock()
        self._direct = ConcurrencyLimiter(MAX_HANDSHAKES, SLOT_LEASE_S, now_s)
        self._by_jump_host: dict[tuple[str, int], ConcurrencyLimiter] = {}
        self._logins, self._logins_s = 0, 0.0

    @property
    def mean_login_s(self) -> float:
        """The mean login time so far, or 0."""
        with self._lock:
            return self._logins_s / max(1, self._logins)

    def record_login(self, duration_s: float) -> None:
        """Record a login time, measured from when the slot was granted."""
        with self._lock:
            self._logins, self._logins_s = self._logins + 1, self._logins_s + duration_s

    @contextmanager
    def hold_slot(self, route: Route, wait_s: float) -> Iterator[None]:
        """Hold a handshake slot. Raises TimeoutError after `wait_s`."""
        until_s = self._now_s() + wait_s
        with ExitStack() as stack:
            success_callbacks = [
                stack.enter_context(limiter.acquire_slot(max(0.0, until_s - self._now_s())))
                for limiter in self._get_limiters(route)
            ]
            yield
            for report_success in success_callbacks:
                report_success()

    def _get_limiters(self, route: Route) -> tuple[ConcurrencyLimiter, ...]:
        """Return the limiters for `route`, sorted so that two jump chains cannot deadlock."""
        *jumps, _ = hops = list_hops(route)
        # A proxy program counts as a jump host: it is often an ssh to a bastion, or slow to start.
        proxies = {(hop.proxy_command[0], 0) for hop in hops if hop.proxy_command}
        endpoints = sorted({(jump.address, jump.port) for jump in jumps} | proxies)
        if not endpoints:
            return (self._direct,)
        with self._lock:
            fresh = (ConcurrencyLimiter(MAX_JUMP_HANDSHAKES, SLOT_LEASE_S, self._now_s) for _ in endpoints)
            return tuple(self._by_jump_host.setdefault(d, new) for d, new in zip(endpoints, fresh, strict=True))


@dataclass(frozen=True, slots=True)
class Dialer:
    """Connection state shared within one run or abort: handshake limits and known working routes."""

    route_cache: RouteCache = field(default_factory=RouteCache)
    handshakes: HandshakeLimiter = field(default_factory=HandshakeLimiter)
    sleep: Callable[[float], None] = time.sleep
    jitter: Callable[[], float] = random.random


class RouteProgress:
    """The progress of one route: waiting for a slot, connecting or logged in."""

    def __init__(self, handshakes: HandshakeLimiter, is_needed: Callable[[], bool]) -> None:
        self._handshakes, self._is_needed = handshakes, is_needed
        self.waiting = self.logged_in = False
        self.since_s = time.monotonic()
        self.advanced_s: float | None = None
        self._reserved_slot: ExitStack | None = None

    @contextmanager
    def reserve_slot(self, route: Route) -> Iterator[None]:
        """Reserve a slot for the next `hold_slot` call. Raises TimeoutError after QUEUE_TIMEOUT_S."""
        self._reserved_slot = self._acquire_slot(route, QUEUE_TIMEOUT_S)
        try:
            yield
        finally:
            if self._reserved_slot is not None:
                self._reserved_slot.close()

    @contextmanager
    def hold_slot(self, route: Route, wait_s: float) -> Iterator[None]:
        """Hold a handshake slot and track progress. The slot is released at once if another route has won."""
        reserved, self._reserved_slot = self._reserved_slot, None
        with reserved or self._acquire_slot(route, wait_s):
            began_s = self.since_s
            yield
            self._set_state(logged_in=True)
            self._handshakes.record_login(self.since_s - began_s)

    @contextmanager
    def wait_in_queue(self, turn: AbstractContextManager[object]) -> Iterator[None]:
        """Hold `turn` after the login. A route that waits for it is neither stalled nor overdue."""
        self._set_state(waiting=True, logged_in=True)
        with turn:
            self._set_state(logged_in=True)
            yield

    def record_progress(self) -> None:
        """The host is working on the command, so this route is neither stalled nor overdue."""
        self._set_state(logged_in=True)
        self.advanced_s = self.since_s

    def _acquire_slot(self, route: Route, wait_s: float) -> ExitStack:
        self._set_state(waiting=True)
        with ExitStack() as stack:
            stack.enter_context(self._handshakes.hold_slot(route, wait_s))
            if not self._is_needed():
                raise TimeoutError("another route already answered")
            self._set_state()
            return stack.pop_all()

    def _set_state(self, *, waiting: bool = False, logged_in: bool = False) -> None:
        self.since_s = time.monotonic()
        self.waiting, self.logged_in = waiting, logged_in

    def is_stalled(self, stagger_s: float) -> bool:
        """Return whether another route should be tried in parallel."""
        if self.waiting:
            return False
        threshold_s = max(stagger_s, STALL_FACTOR * self._handshakes.mean_login_s)
        threshold_s *= LOGGED_IN_STALL_FACTOR if self.logged_in else 1.0
        return time.monotonic() - self.since_s >= threshold_s


@dataclass
class RouteRace[T]:
    """Tries routes in order, starting the next when one stalls or fails, until a result is decisive.

    Losing routes run on until their deadline, because killing twice is harmless. `next_route` may return more routes
    after a None. `attempt` must enforce its own deadline. `on_timeout` provides the result for a route that never
    returns.
    """

    next_route: Callable[[], RouteCandidate | None]
    attempt: Callable[[RouteCandidate, RouteProgress], T]
    is_decisive: Callable[[RouteCandidate, T], bool]
    on_timeout: Callable[[RouteCandidate], T]
    _results: queue.SimpleQueue[tuple[int, T]] = field(default_factory=queue.SimpleQueue, init=False)
    _in_flight: dict[int, tuple[RouteCandidate, RouteProgress]] = field(default_factory=dict, init=False)
    _started: int = field(default=0, init=False)
    _decided: bool = field(default=False, init=False)

    def run(self, handshakes: HandshakeLimiter, stagger_s: float, limit_s: float) -> None:
        """Run until a result is decisive or no route is left. Abandon a route after `limit_s` without progress."""
        self._start_next_route(handshakes)
        while self._in_flight and not self._decided:
            try:
                number, result = self._results.get(timeout=stagger_s / 3)
            except queue.Empty:
                self._abandon_overdue(limit_s)
                should_start_next = all(progress.is_stalled(stagger_s) for _, progress in self._in_flight.values())
            else:
                self._handle_result(number, result)
                should_start_next = True
            if should_start_next and not self._decided:
                self._start_next_route(handshakes)

    def _start_next_route(self, handshakes: HandshakeLimiter) -> None:
        candidate = self.next_route()
        if candidate is None:
            return
        number = self._started = self._started + 1
        progress = RouteProgress(handshakes, lambda: not self._decided)
        self._in_flight[number] = candidate, progress

        def run_attempt() -> None:
            self._results.put((number, self.attempt(candidate, progress)))

        if not try_start_thread(run_attempt, f"route-{candidate.inventory_host.name}"):
            # No thread is available. Run inline: routes are no longer parallel, but the kill is sent.
            run_attempt()

    def _handle_result(self, number: int, result: T) -> None:
        entry = self._in_flight.pop(number, None)
        if entry is not None:
            self._decided = self.is_decisive(entry[0], result)

    def _abandon_overdue(self, limit_s: float) -> None:
        """Give up on backends that overran their deadline, so that they cannot delay the verdict."""
        now_s = time.monotonic()
        for number, (candidate, progress) in tuple(self._in_flight.items()):
            if not progress.waiting and now_s - progress.since_s > limit_s and not self._decided:
                self._handle_result(number, self.on_timeout(candidate))


# Guard channels are opened only during arming, so routes are tried one at a time. The transport was fixed by the abort
# route check. There is no fallback here, because an abort must be able to use the same transport.

OpenFailure = Unreachable | TimedOut


@dataclass(frozen=True, slots=True)
class OpenChannel:
    """An open channel and the route that it uses."""

    candidate: RouteCandidate
    remote: Remote
    channel: Channel


@dataclass(frozen=True, slots=True)
class ChannelOpener:
    """Opens a channel to `argv`. `connect` takes a host with a single route."""

    connect: Callable[[Host], Remote]
    dialer: Dialer
    argv: tuple[str, ...]

    def open(self, host: Host, deadline_s: float) -> OpenChannel | str:
        """Return the channel, or an error message. `deadline_s` covers all routes.

        The known working route is tried first. Lost connections are retried, because sshd drops some above MaxStartups.
        """
        deadline, attempt = Deadline.after(deadline_s), 1
        while True:
            result = self._try_routes(host, deadline)
            if isinstance(result, OpenChannel):
                return result
            reasons = [failure.reason for failure in result if isinstance(failure, Unreachable)]
            wait_s = compute_retry_delay_s(reasons, attempt, self.dialer.jitter())
            timed_out = any(isinstance(failure, TimedOut) for failure in result)
            should_retry = can_retry_arming(reasons, attempt) and not timed_out
            if not should_retry or wait_s >= deadline.remaining_s():
                return _describe_open_failure(result[-1]) if result else "no route"
            self.dialer.sleep(wait_s)
            attempt += 1

    def _try_routes(self, host: Host, deadline: Deadline) -> OpenChannel | list[OpenFailure]:
        """Return the channel, or each route's failure."""
        pending = deque(list_direct_routes(host, self.dialer.route_cache.get_working_route(host)))
        failures: list[OpenFailure] = []
        while pending and not deadline.is_expired():
            candidate = pending.popleft()
            # Leave half of the remaining time for the later routes.
            result = self._try_route(candidate, deadline.remaining_s() / (2 if pending else 1))
            if isinstance(result, OpenChannel):
                return result
            failures.append(result)
        return failures

    def _try_route(self, candidate: RouteCandidate, deadline_s: float) -> OpenChannel | OpenFailure:
        host = candidate.to_single_route_host()
        remote = self.connect(host)
        if isinstance(remote, HandshakeLimited):
            remote.handshake_slot = self.dialer.handshakes.hold_slot
        channel = remote.open_channel(self.argv, deadline_s=deadline_s)
        if not isinstance(channel, Unreachable | TimedOut):
            return OpenChannel(candidate, remote, channel)
        remote.close()
        return channel


def _describe_open_failure(failure: OpenFailure) -> str:
    if isinstance(failure, Unreachable):
        return f"{failure.reason}: {failure.detail}"
    return f"the guard did not start within {failure.after_s:.0f} s"
