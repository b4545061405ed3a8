"""stressor's guards, armed before the kill as in a run, over one transport.

Runs in a separate process, so that its CPU and memory use are the guard pool's alone.
"""

import os
import queue
import sys
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from functools import partial

from bench.abort.clients.base import Fire, Task
from bench.abort.clients.libraries import shot_of
from bench.abort.clients.resident import Answer, cpu_s, resident, serve, shot
from bench.abort.hosts import PORT
from bench.abort.processes import children, pss_mib
from bench.abort.processes import cpu_s as process_cpu_s
from stressor.core import events as ev
from stressor.engine.fleet import GuardPool
from stressor.engine.loop import EventQueue
from stressor.guard.script import build_guard_command
from stressor.model import PROVEN, Host, Route, Transport
from stressor.remote.connect import connect, preload_abort_modules

AT_ONCE = 32
"""Hosts that are armed at the same time: a run refuses slow logins, and all share two cores."""
ARM_S = 60.0
LOOK_AT_ONCE, LOOKS, LOOK_S = 8, 10, 6.0
ACK_S = 20.0
PROOF_S = 40.0
LEFT_S = 300.0
"""Guards of an interrupted client exit after this long."""


def job_of(task: Task, transport: Transport, *, beat_s: float = 600.0) -> Answer:
    """Describe the job for the client process. `beat_s` is long, because a trial sends no heartbeats."""
    bed = task.bed
    return {
        "hosts": {host.name: [host.address, host.host_key] for host in bed.hosts},
        "key": str(bed.key_path),
        "transport": str(transport),
        "run": task.run,
        "processes": task.processes,
        "beat_s": beat_s,
        "awaited": None if task.awaited is None else sorted(task.awaited),
    }


@contextmanager
def armed(job: Answer) -> Iterator[Callable[[str], Answer]]:
    """Start the client process, and wait until every guard is armed and has seen its whole tree."""
    argv = (sys.executable, "-m", "bench.abort.clients.armed")
    with resident(argv, job) as ask:
        yield ask


@contextmanager
def ready(task: Task, transport: Transport) -> Iterator[Fire]:
    with armed(job_of(task, transport)) as ask:
        yield lambda: shot_of(ask("fire"))


@dataclass(frozen=True, slots=True)
class Monotonic:
    """The clock that all processes of the bench share."""

    def now_s(self) -> float:
        return time.monotonic()

    def unix_s(self) -> float:
        return time.time()


@dataclass(slots=True)
class Armed:
    """The job's guard pool and its events."""

    job: Answer
    fleet: GuardPool
    events: EventQueue
    unarmed_mib: float = 0.0
    lost: dict[str, str] = field(default_factory=dict)

    @classmethod
    def of(cls, job: Answer) -> "Armed":
        events: EventQueue = queue.SimpleQueue()
        argv = build_guard_command()
        fleet = GuardPool(job["run"], Monotonic(), events, connect, lambda _: None, argv, "bench")
        return cls(job, fleet, events)

    def arm(self) -> None:
        """Arm all guards in batches, then wait until each sees its load."""
        preload_abort_modules()
        self.unarmed_mib = round(pss_mib(os.getpid()), 1)
        self.fleet.start()
        hosts = _hosts(self.job)
        for start in range(0, len(hosts), AT_ONCE):
            some = hosts[start : start + AT_ONCE]
            self.fleet.arm(some, left_s=LEFT_S, heartbeat_timeout_s=self.job["beat_s"])
            armed = self._gather({host.name for host in some}, ARM_S, _armed)
            if len(armed) < len(some):
                raise RuntimeError(f"armed {len(armed)} of {len(some)}: {self.lost}")
        if self.job["processes"]:
            self._look(hosts)

    def _look(self, hosts: tuple[Host, ...]) -> None:
        for start in range(0, len(hosts), LOOK_AT_ONCE):
            names = {host.name for host in hosts[start : start + LOOK_AT_ONCE]}
            for _ in range(LOOKS):
                # As in a run, a guard whose scan takes over 2 s reports that and is asked again.
                self.fleet.send_command("watch", names)
                names -= set(self._gather(names, LOOK_S, self._seen))
                if not names:
                    break
            if names:
                raise RuntimeError(f"no load seen on {len(names)} hosts: {self.lost}")

    def fire(self) -> Answer:
        """Kill the load and time the responses. CPU is counted until the last acknowledgement."""
        names = set(self.job["awaited"] or self.fleet.connections)
        beaten_ms = self._beaten_ms(names)
        before_s, started_s = cpu_s(), time.monotonic()
        self.fleet.send_command("kill bench")
        proven: dict[str, float] = {}

        def word(event: ev.Event) -> str | None:
            if isinstance(event, ev.HostProven) and event.proof.state in PROVEN:
                proven[event.proof.host] = event.at_s
            return _killing(event)

        acked = self._gather(names, ACK_S, word)
        answer = shot(started_s, acked, before_s)
        left = names - set(proven)
        proven |= self._gather(left, PROOF_S, _proof) if left else {}
        return {**answer, "proven": proven, "failed": self.lost, "beaten_ms": beaten_ms}

    def _beaten_ms(self, names: set[str]) -> dict[str, float]:
        started_s = time.monotonic()
        self.fleet.send_command("beat", names)
        moments = self._gather(names, ACK_S, _beating)
        return {name: (at_s - started_s) * 1000 for name, at_s in moments.items()}

    def beat(self, seconds: float) -> Answer:
        """Send heartbeats at 1 Hz, and return their cost and how many were acknowledged."""
        before_s, started_s, answered, sent = _whole_cpu_s(), time.monotonic(), 0, 0
        slowest_s = 0.0
        while (at := started_s + sent) < started_s + seconds:
            time.sleep(max(0.0, at - time.monotonic()))
            self.fleet.send_command("beat")
            sent += 1
        time.sleep(max(0.0, at + 1.0 - time.monotonic()))
        took_s = time.monotonic() - started_s
        used_s = _whole_cpu_s() - before_s
        while not self.events.empty():
            event = self.events.get()
            if isinstance(event, ev.GuardAcknowledged):
                answered += 1
                slowest_s = max(slowest_s, event.round_trip_s)
        return {
            "took_s": round(took_s, 2),
            "core_share": round(used_s / took_s, 5),
            "pss_mib": round(pss_mib(os.getpid()) + sum(map(pss_mib, children(os.getpid()))), 1),
            "pss_before_arming_mib": self.unarmed_mib,
            "child_processes": len(children(os.getpid())),
            "sent": sent * len(self.fleet.connections),
            "answered": answered,
            "slowest_ms": round(slowest_s * 1000, 1),
        }

    def end(self) -> Answer:
        members = tuple(self.fleet.connections.values())
        self.fleet.send_command("quit")
        self.fleet.wait_for_quit(60)
        self.fleet.close()
        for member in members:
            member.remote.close()
        return {}

    def answer(self, word: str) -> Answer:
        if word == "fire":
            return self.fire()
        if word == "end":
            return self.end()
        return self.beat(float(word.removeprefix("beat ")))

    def _seen(self, event: ev.Event) -> str | None:
        if isinstance(event, ev.LoadSeen) and event.processes >= self.job["processes"]:
            return event.host
        return None

    def _gather(self, names: set[str], within_s: float, word: Callable[[ev.Event], str | None]) -> dict[str, float]:
        """Return the arrival time of each host's matching event, within the time limit."""
        until_s, found = time.monotonic() + within_s, dict[str, float]()
        while len(found) < len(names) and (left_s := until_s - time.monotonic()) > 0:
            try:
                event = self.events.get(timeout=left_s)
            except queue.Empty:
                break
            if isinstance(event, ev.GuardRefused | ev.GuardLost | ev.GuardTripped):
                self.lost[event.host] = event.reason
            name = word(event)
            if name in names:
                found.setdefault(name, event.at_s)
        return found


def _whole_cpu_s() -> float:
    """CPU seconds of this process and of all that live below it."""
    return time.process_time() + sum(map(process_cpu_s, children(os.getpid())))


def _hosts(job: Answer) -> tuple[Host, ...]:
    transport = Transport(job["transport"])
    return tuple(
        Host(name, (Route(at, PORT, "root", job["key"], key),), transport=transport)
        for name, (at, key) in job["hosts"].items()
    )


def _armed(event: ev.Event) -> str | None:
    return event.host if isinstance(event, ev.GuardArmed) else None


def _acknowledging(verb: str, event: ev.Event) -> str | None:
    if isinstance(event, ev.GuardAcknowledged) and event.command == verb:
        return event.host
    return None


_beating = partial(_acknowledging, "beat")
_killing = partial(_acknowledging, "kill")


def _proof(event: ev.Event) -> str | None:
    if isinstance(event, ev.HostProven) and event.proof.state in PROVEN:
        return event.proof.host
    return None


def _prepare(job: Answer) -> Callable[[str], Answer]:
    one = Armed.of(job)
    one.arm()
    return one.answer


if __name__ == "__main__":
    serve(_prepare)
