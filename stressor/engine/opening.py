"""Guard channels are opened only during arming, so routes are tried one at a time. The transport was fixed by the abort
route check. There is no fallback here, because an abort must be able to use the same transport."""

from collections import deque
from collections.abc import Callable
from dataclasses import dataclass

from stressor.engine.dialling import Dialer, can_retry_arming, compute_retry_delay_s
from stressor.engine.reach import RouteCandidate, list_direct_routes
from stressor.model import Host
from stressor.remote.base import Channel, Remote, TimedOut, Unreachable
from stressor.remote.deadline import Deadline
from stressor.remote.gate import HandshakeLimited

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
        pending, failures = (
            deque(list_direct_routes(host, self.dialer.route_cache.get_working_route(host))),
            list[OpenFailure](),
        )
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
