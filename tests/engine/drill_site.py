"""A fake host for drills, with simulated canary processes."""

import time
from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass, field
from typing import TypeVar

from stressor.engine.abort import ColdKiller
from stressor.engine.drill_crew import Crew
from stressor.model import Host, Role, Route
from stressor.remote.base import Channel, Completed, Outcome, Remote, TimedOut, Unreachable
from stressor.testing.remote import Command, FakeHost, FakeRemote

PROOF = "! proof {} state={} stopped={} scans=2 took_ms=300 detail=grep"
HOST = Host("n1", (Route("10.0.0.1"),), frozenset({Role.WORKER}))
SLEEP_S = 60.0

A = TypeVar("A")
T = TypeVar("T")


class Leaping:
    """A real-time clock that tests can also advance."""

    def __init__(self, epoch_s: float = 1_800_000_000.0) -> None:
        self._began_s, self._leapt_s, self._epoch_s = time.monotonic(), 0.0, epoch_s

    @property
    def at_s(self) -> float:
        return self.now_s()

    def now_s(self) -> float:
        return time.monotonic() - self._began_s + self._leapt_s

    def unix_s(self) -> float:
        return self._epoch_s + self.now_s()

    def advance(self, span_s: float) -> None:
        self._leapt_s += span_s


class InOrder(Crew):
    """Runs work sequentially, because the fake clock is shared."""

    def stream(self, work: Callable[[A], Iterable[T]], items: Sequence[A]) -> Iterator[T]:
        for item in items:
            yield from work(item)


@dataclass(slots=True)
class DrillSite:
    """A fake host. A canary lives until a mechanism kills it at a time on `clock`.

    `broken` lists the backstops that do nothing. `timer` is the host timer state that the guard reports, and `refusal`
    is why it does not arm. `status_override` replaces the canary status.
    """

    broken: frozenset[str] = frozenset()
    timer: str = "ok"
    refusal: str = ""
    looks: str = ""
    clock: Leaping = field(default_factory=Leaping)
    dies_at_s: list[float] = field(default_factory=list)
    sleeps: dict[str, list[int]] = field(default_factory=dict)
    late_runs: set[str] = field(default_factory=set)
    tidied: list[str] = field(default_factory=list)
    orders: list[str] = field(default_factory=list)
    stopped_units: list[str] = field(default_factory=list)
    ended_guards: list[str] = field(default_factory=list)
    armed: dict[str, float] = field(default_factory=dict)

    def connect(self, host: Host, route: int = 0) -> Remote:
        del route
        commands: dict[tuple[str, ...], Outcome | Command] = {
            ("id", "-u"): Completed(0, b"0\n", b"", 0.0),
            ("sh",): self._command,
            ("systemctl",): self._systemctl,
        }
        return _Guarded(self, FakeHost(host, commands, {("sh",): self._guard}))

    @property
    def killer(self) -> ColdKiller:
        return ColdKiller(self.connect)

    def alive(self, run: str) -> int:
        """Count the live canaries of `run`."""
        return sum(self.clock.at_s < self.dies_at_s[pid] for pid in self.sleeps.get(run, ()))

    def kill(self, run: str, after_s: float = 0.0) -> int:
        """Kill the canaries of `run` after `after_s`, and return the process count."""
        alive = self.alive(run)
        for pid in self.sleeps.get(run, ()):
            self.dies_at_s[pid] = min(self.clock.at_s + after_s, self.dies_at_s[pid])
        return 2 * alive

    def pause(self, span_s: float) -> None:
        self.clock.advance(span_s)

    def hung_up(self, run: str) -> None:
        """Simulate the loss of the guard's channel."""
        if "dead-man" not in self.broken and run not in self.ended_guards:
            self.kill(run, 0.5)

    def _guard(self, line: str) -> Sequence[str]:
        number, verb, *rest = line.split()
        self.orders.append(verb)
        if verb == "arm":
            return self._arm(number, rest[0], float(rest[1]))
        run = next(reversed(self.armed), "")
        if verb == "watch":
            seen = f"! watch {number} processes={2 * self.alive(run)} cgroups=1 comms=sleep"
            return (f"{number} ok watch", seen)
        if verb == "kill" and "guard" not in self.broken:
            return (f"{number} ok kill", self._proof(number, self.kill(run)))
        return (f"{number} ok {verb}",)

    def _arm(self, number: str, run: str, left_s: float) -> Sequence[str]:
        if self.refusal:
            return (f"{number} err arm {self.refusal}",)
        self.armed[run] = self.clock.at_s + left_s
        said = [f"{number} ok arm cgroup=v2 timer={self.timer}"]
        if run.endswith("l") and "deadline" not in self.broken:
            self.clock.advance(left_s)
            said += ["! tripped deadline", self._proof("0", self.kill(run))]
        return said

    def _proof(self, number: str, killed: int) -> str:
        return PROOF.format(number, "STOPPED" if killed else "CLEAN", killed)

    def _systemctl(self, argv: tuple[str, ...], stdin: bytes) -> Completed:
        del stdin
        self.stopped_units.append(argv[-1])
        return Completed(0, b"", b"", 0.0)

    def _command(self, argv: tuple[str, ...], stdin: bytes) -> Completed:
        del stdin
        if argv[1].endswith("/kill.sh"):
            run = argv[1].split("/")[-2]
            return self._said(self._proof("0", 0 if "console" in self.broken else self.kill(run)))
        if argv[3] == "stressor-tidy":
            self.tidied.append(argv[4])
            return self._said("")
        if argv[3] == "stressor-kill":
            if float(argv[8]) > 0 and "late" not in self.broken:
                self.late_runs.add(argv[6])
            return self._said(self._proof("0", self.kill(argv[6])))
        return self._said(f"stressor-facts drill\n{self._facts(argv[2], argv[4])}\nend drill")

    def _said(self, text: str) -> Completed:
        return Completed(0, f"{text}\n".encode(), b"", 0.0)

    def _facts(self, script: str, word: str) -> str:
        if "guard.pid" in script:
            self.ended_guards.append(word)
            if "timer" not in self.broken:
                self.kill(word, max(0.0, self.armed[word] + 0.2 - self.clock.at_s))
            return "guard=ended"
        if "systemd-run" not in script:
            alive = self.clock.at_s < self.dies_at_s[int(word)]
            return self.looks or f"sleep={'alive' if alive else 'gone'}"
        pid = len(self.dies_at_s)
        self.sleeps.setdefault(word, []).append(pid)
        self.dies_at_s.append(self.clock.at_s + (5.0 if word in self.late_runs else SLEEP_S))
        return f"place=scope\npid={pid}\nstart=7"


class _Guarded(FakeRemote):
    """A remote that reports closed guard channels to its host."""

    def __init__(self, site: DrillSite, machine: FakeHost) -> None:
        super().__init__(machine)
        self._site = site

    def open_channel(self, argv: Sequence[str], *, deadline_s: float) -> Channel | Unreachable | TimedOut:
        channel = super().open_channel(argv, deadline_s=deadline_s)
        if isinstance(channel, Unreachable | TimedOut):
            return channel
        return _Channel(self._site, channel)


@dataclass(slots=True)
class _Channel:
    site: DrillSite
    inner: Channel
    run: str = ""

    def fileno(self) -> int:
        return self.inner.fileno()

    def send(self, line: str) -> None:
        words = line.split()
        if words[1] == "arm":
            self.run = words[2]
        self.inner.send(line)

    def receive(self) -> tuple[str, ...]:
        return self.inner.receive()

    def close(self) -> None:
        self.inner.close()
        if self.run:
            self.site.hung_up(self.run)
            self.run = ""
