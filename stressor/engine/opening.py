"""Guard channels are opened only during arming, so routes are tried one at a time. The transport was fixed by the abort
route check. There is no fallback here, because an abort must be able to use the same transport."""

from collections import deque
from collections.abc import Callable
from dataclasses import dataclass

from stressor.engine.dialling import Dialling, retry_after_s, worth_another_try
from stressor.engine.reach import Way, own_ways
from stressor.model import Host
from stressor.remote.base import Channel, Remote, TimedOut, Unreachable
from stressor.remote.deadline import Deadline
from stressor.remote.gate import Gated

Failed = Unreachable | TimedOut


@dataclass(frozen=True, slots=True)
class Opened:
    """An open channel and the route that it uses."""

    way: Way
    remote: Remote
    channel: Channel


@dataclass(frozen=True, slots=True)
class Opener:
    """Opens a channel to `argv`. `connect` takes a host with a single route."""

    connect: Callable[[Host], Remote]
    dialling: Dialling
    argv: tuple[str, ...]

    def open(self, host: Host, deadline_s: float) -> Opened | str:
        """Return the channel, or an error message. `deadline_s` covers all routes.

        The known working route is tried first. Lost connections are retried, because sshd drops some above MaxStartups.
        """
        deadline, attempt = Deadline.after(deadline_s), 1
        while True:
            found = self._by_any_way(host, deadline)
            if isinstance(found, Opened):
                return found
            reasons = [one.reason for one in found if isinstance(one, Unreachable)]
            wait_s = retry_after_s(reasons, attempt, self.dialling.chance())
            silent = any(isinstance(one, TimedOut) for one in found)
            again = worth_another_try(reasons, attempt) and not silent
            if not again or wait_s >= deadline.remaining_s():
                return _why(found[-1]) if found else "no route"
            self.dialling.pause(wait_s)
            attempt += 1

    def _by_any_way(self, host: Host, deadline: Deadline) -> Opened | list[Failed]:
        """Return the channel, or each route's failure."""
        left, said = deque(own_ways(host, self.dialling.reach.proven(host))), list[Failed]()
        while left and not deadline.passed():
            way = left.popleft()
            # Leave half of the remaining time for the later routes.
            found = self._by(way, deadline.remaining_s() / (2 if left else 1))
            if isinstance(found, Opened):
                return found
            said.append(found)
        return said

    def _by(self, way: Way, deadline_s: float) -> Opened | Failed:
        host = way.alone()
        remote = self.connect(host)
        if isinstance(remote, Gated):
            remote.turn = self.dialling.handshakes.turn
        channel = remote.open_channel(self.argv, deadline_s=deadline_s)
        if not isinstance(channel, Unreachable | TimedOut):
            return Opened(way, remote, channel)
        remote.close()
        return channel


def _why(failed: Failed) -> str:
    if isinstance(failed, Unreachable):
        return f"{failed.reason}: {failed.detail}"
    return f"the guard did not start within {failed.after_s:.0f} s"
