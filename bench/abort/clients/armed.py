"""stressor's guards, armed before the kill as in a run, over one transport.

Runs in a separate process, so that its CPU and memory use are the guard pool's alone.
"""

import os
import queue
import sys
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from functools import partial

from bench.abort.clients.base import KillFunction, KillTask
from bench.abort.clients.libraries import parse_kill_result
from bench.abort.clients.resident import (
    ClientMessage,
    build_kill_response,
    read_own_cpu_s,
    serve_commands,
    start_resident_client,
)
from bench.abort.hosts import PORT
from bench.abort.processes import list_descendants, read_pss_mib
from bench.abort.processes import read_cpu_s as process_cpu_s
from stressor.access.ssh.connect import connect, preload_abort_modules
from stressor.base.model.hosts import Host, Route, Transport
from stressor.base.model.outcomes import PROVEN, StopReason
from stressor.base.model.signals import TRIP_LIMITS
from stressor.engine.controller import events as ev
from stressor.engine.controller.events import EventQueue
from stressor.engine.controller.schedule import resolve_trip_limits
from stressor.safety.guard.pool import GuardPool
from stressor.safety.guard.script import GuardShell, build_guard_command

AT_ONCE = 32
"""Hosts that are armed at the same time: a run refuses slow logins, and all share two cores."""
ARM_S = 60.0
SCAN_AT_ONCE, SCAN_ATTEMPTS, SCAN_S = 8, 10, 6.0
ACK_S = 20.0
PROOF_S = 40.0
SLOW_FSYNC_S = 0.5
GUARD_LIFETIME_S = 300.0
"""Guards of an interrupted client exit after this long."""


def build_armed_job(
    task: KillTask,
    transport: Transport,
    *,
    beat_s: float = 600.0,
    shell: GuardShell = GuardShell.AUTO,
    has_limits: bool = False,
) -> ClientMessage:
    """Describe the job for the client process. `beat_s` is long, because a trial sends no heartbeats.

    `has_limits` arms the guards with a run's default limits.
    """
    bed = task.bed
    return {
        "hosts": {host.name: [host.address, host.host_key] for host in bed.hosts},
        "key": str(bed.key_path),
        "transport": str(transport),
        "run": task.run,
        "processes": task.processes,
        "beat_s": beat_s,
        "shell": str(shell),
        "has_limits": has_limits,
        "awaited": None if task.awaited is None else sorted(task.awaited),
    }


@contextmanager
def start_armed_client(job: ClientMessage) -> Iterator[Callable[[str], ClientMessage]]:
    """Start the client process, and wait until every guard is armed and has seen its whole tree."""
    argv = (sys.executable, "-m", "bench.abort.clients.armed")
    with start_resident_client(argv, job) as request:
        yield request


@contextmanager
def prepare_client(task: KillTask, transport: Transport) -> Iterator[KillFunction]:
    with start_armed_client(build_armed_job(task, transport)) as request:
        yield lambda: parse_kill_result(request("fire"))


@dataclass(frozen=True, slots=True)
class MonotonicClock:
    """The clock that all processes of the bench share."""

    def now_s(self) -> float:
        return time.monotonic()

    def unix_s(self) -> float:
        return time.time()


@dataclass(slots=True)
class ArmedClient:
    """The job's guard pool and its events."""

    job: ClientMessage
    pool: GuardPool
    events: EventQueue
    unarmed_mib: float = 0.0
    lost: dict[str, str] = field(default_factory=dict)

    @classmethod
    def from_job(cls, job: ClientMessage) -> ArmedClient:
        events: EventQueue = queue.SimpleQueue()
        argv = build_guard_command(GuardShell(job["shell"]))
        pool = GuardPool(job["run"], MonotonicClock(), events, connect, lambda _: None, argv, "bench")
        return cls(job, pool, events)

    def arm_guards(self) -> None:
        """Arm all guards in batches, then wait until each sees its load."""
        preload_abort_modules()
        self.unarmed_mib = round(read_pss_mib(os.getpid()), 1)
        self.pool.start()
        hosts = _build_hosts(self.job)
        limits = resolve_trip_limits(TRIP_LIMITS, SLOW_FSYNC_S) if self.job["has_limits"] else ()
        for start in range(0, len(hosts), AT_ONCE):
            batch = hosts[start : start + AT_ONCE]
            self.pool.arm(batch, left_s=GUARD_LIFETIME_S, heartbeat_timeout_s=self.job["beat_s"], limits=limits)
            armed = self._collect_events({host.name for host in batch}, ARM_S, _match_armed)
            if len(armed) < len(batch):
                raise RuntimeError(f"armed {len(armed)} of {len(batch)}: {self.lost}")
        if self.job["processes"]:
            self._wait_for_load(hosts)

    def _wait_for_load(self, hosts: tuple[Host, ...]) -> None:
        for start in range(0, len(hosts), SCAN_AT_ONCE):
            names = {host.name for host in hosts[start : start + SCAN_AT_ONCE]}
            for _ in range(SCAN_ATTEMPTS):
                # As in a run, a guard whose scan did not finish is asked again.
                self.pool.send_command("watch", names)
                names -= set(self._collect_events(names, SCAN_S, self._match_load_seen))
                if not names:
                    break
            if names:
                raise RuntimeError(f"no load seen on {len(names)} hosts: {self.lost}")

    def kill_load(self) -> ClientMessage:
        """Kill the load and time the responses. CPU is counted until the last acknowledgement."""
        names = set(self.job["awaited"] or self.pool.connections)
        beaten_ms = self._time_heartbeat_ms(names)
        before_s, started_s = read_own_cpu_s(), time.monotonic()
        self.pool.send_kill("bench")
        proven: dict[str, float] = {}

        def match_event(event: ev.Event) -> str | None:
            if isinstance(event, ev.HostProven) and event.proof.state in PROVEN:
                proven[event.proof.host] = event.at_s
            return _match_kill(event)

        acked = self._collect_events(names, ACK_S, match_event)
        answer = build_kill_response(started_s, acked, before_s)
        unproven = names - set(proven)
        proven |= self._collect_events(unproven, PROOF_S, _match_proof) if unproven else {}
        return {**answer, "proven": proven, "failed": self.lost, "beaten_ms": beaten_ms}

    def kill_on_trip(self) -> None:
        """Kill through all guards once one has tripped, as a run does."""
        while not isinstance(self.events.get(), ev.GuardTripped):
            pass
        self.pool.send_kill(StopReason.ABORTED_ELSEWHERE)

    def _time_heartbeat_ms(self, names: set[str]) -> dict[str, float]:
        started_s = time.monotonic()
        self.pool.send_command("beat", names)
        arrivals = self._collect_events(names, ACK_S, _match_heartbeat)
        return {name: (at_s - started_s) * 1000 for name, at_s in arrivals.items()}

    def measure_heartbeats(self, seconds: float) -> ClientMessage:
        """Send heartbeats at 1 Hz, and return their cost and how many were acknowledged."""
        before_s, started_s, answered, sent = _read_tree_cpu_s(), time.monotonic(), 0, 0
        slowest_s = 0.0
        while (next_s := started_s + sent) < started_s + seconds:
            time.sleep(max(0.0, next_s - time.monotonic()))
            self.pool.send_command("beat")
            sent += 1
        time.sleep(max(0.0, next_s + 1.0 - time.monotonic()))
        took_s = time.monotonic() - started_s
        used_s = _read_tree_cpu_s() - before_s
        while not self.events.empty():
            event = self.events.get()
            if isinstance(event, ev.GuardAcknowledged):
                answered += 1
                slowest_s = max(slowest_s, event.round_trip_s)
        return {
            "took_s": round(took_s, 2),
            "core_share": round(used_s / took_s, 5),
            "pss_mib": round(read_pss_mib(os.getpid()) + sum(map(read_pss_mib, list_descendants(os.getpid()))), 1),
            "pss_before_arming_mib": self.unarmed_mib,
            "child_processes": len(list_descendants(os.getpid())),
            "sent": sent * len(self.pool.connections),
            "answered": answered,
            "slowest_ms": round(slowest_s * 1000, 1),
        }

    def prove_hosts(self) -> ClientMessage:
        """Request one proof from each guard. Raises RuntimeError unless all are clean."""
        names = set(self.job["hosts"])
        self.pool.send_command("prove")
        proven = self._collect_events(names, PROOF_S, _match_proof)
        if len(proven) < len(names):
            raise RuntimeError(f"{len(proven)} of {len(names)} hosts were verified within {PROOF_S:.0f} s")
        return {}

    def watch_steady_load(self, seconds: float) -> ClientMessage:
        """Send what a run sends while load holds. Raises RuntimeError if a guard stops reporting the load."""
        # Imported here, so that they do not count as the pool's memory in the part `cost`.
        from stressor.engine.controller.machine import LOADING_SCAN_PERIOD_S
        from stressor.load.run.loop import HEARTBEAT_INTERVAL_S

        started_s, next_watch_s, watches = time.monotonic(), 0.0, 0
        for tick in range(round(seconds / HEARTBEAT_INTERVAL_S)):
            offset_s = tick * HEARTBEAT_INTERVAL_S
            self.pool.send_heartbeat()
            if offset_s >= next_watch_s:
                self.pool.send_command("watch")
                next_watch_s += LOADING_SCAN_PERIOD_S
                watches += len(self.job["hosts"])
            time.sleep(max(0.0, started_s + offset_s + HEARTBEAT_INTERVAL_S - time.monotonic()))
        reports = 0
        while not self.events.empty():
            if self._match_load_seen(self.events.get()):
                reports += 1
        # A guard that has tripped or hangs uses little CPU, which must not count as meeting the target.
        if reports < watches:
            raise RuntimeError(f"{reports} of {watches} watches reported the load")
        return {}

    def disarm_guards(self) -> ClientMessage:
        members = tuple(self.pool.connections.values())
        self.pool.send_command("quit")
        self.pool.wait_for_quit(60)
        self.pool.close()
        for member in members:
            member.remote.close()
        return {}

    def handle_request(self, command: str) -> ClientMessage:
        if command == "fire":
            return self.kill_load()
        if command == "follow":
            threading.Thread(target=self.kill_on_trip, daemon=True).start()
            return {}
        if command == "prove":
            return self.prove_hosts()
        if command.startswith("steady "):
            return self.watch_steady_load(float(command.removeprefix("steady ")))
        if command == "end":
            return self.disarm_guards()
        return self.measure_heartbeats(float(command.removeprefix("beat ")))

    def _match_load_seen(self, event: ev.Event) -> str | None:
        if isinstance(event, ev.LoadSeen) and event.processes >= self.job["processes"]:
            return event.host
        return None

    def _collect_events(
        self, names: set[str], within_s: float, match_event: Callable[[ev.Event], str | None]
    ) -> dict[str, float]:
        """Return the arrival time of each host's matching event, within the time limit."""
        until_s, arrivals = time.monotonic() + within_s, dict[str, float]()
        while len(arrivals) < len(names) and (left_s := until_s - time.monotonic()) > 0:
            try:
                event = self.events.get(timeout=left_s)
            except queue.Empty:
                break
            if isinstance(event, ev.GuardRefused | ev.GuardLost | ev.GuardTripped):
                self.lost[event.host] = event.reason
            name = match_event(event)
            if name in names:
                arrivals.setdefault(name, event.at_s)
        return arrivals


def _read_tree_cpu_s() -> float:
    """CPU seconds of this process and of all that live below it."""
    return time.process_time() + sum(map(process_cpu_s, list_descendants(os.getpid())))


def _build_hosts(job: ClientMessage) -> tuple[Host, ...]:
    transport = Transport(job["transport"])
    return tuple(
        Host(name, (Route(address, PORT, "root", job["key"], key),), transport=transport)
        for name, (address, key) in job["hosts"].items()
    )


def _match_armed(event: ev.Event) -> str | None:
    return event.host if isinstance(event, ev.GuardArmed) else None


def _match_acknowledged(verb: str, event: ev.Event) -> str | None:
    if isinstance(event, ev.GuardAcknowledged) and event.command == verb:
        return event.host
    return None


_match_heartbeat = partial(_match_acknowledged, "beat")
_match_kill = partial(_match_acknowledged, "kill")


def _match_proof(event: ev.Event) -> str | None:
    if isinstance(event, ev.HostProven) and event.proof.state in PROVEN:
        return event.proof.host
    return None


def _prepare_handler(job: ClientMessage) -> Callable[[str], ClientMessage]:
    client = ArmedClient.from_job(job)
    client.arm_guards()
    return client.handle_request


if __name__ == "__main__":
    serve_commands(_prepare_handler)
