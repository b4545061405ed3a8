"""A fake host for drills, with simulated canary processes."""

import time
from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass, field

from stressor.access.ssh.base import Channel, CommandOutcome, Completed, Remote, TimedOut, Unreachable
from stressor.base.model.hosts import Host, Role, Route
from stressor.safety.abort.kill import SshKiller
from stressor.safety.drill.workers import DrillWorkers
from tests.support.fake_ssh import CommandHandler, FakeHost, FakeRemote

PROOF = "! proof {} state={} stopped={} scans=2 took_ms=300 detail=grep"
HOST = Host("n1", (Route("10.0.0.1"),), frozenset({Role.WORKER}))
SLEEP_S = 60.0
BOOT_ID = "0f8fad5b-d9cb-469f-a165-70867728950e"


class JumpingClock:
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


class SequentialPool(DrillWorkers):
    """Runs work sequentially, because the fake clock is shared."""

    def stream_results[A, T](self, work: Callable[[A], Iterable[T]], items: Sequence[A]) -> Iterator[T]:
        for item in items:
            yield from work(item)


@dataclass(slots=True)
class FakeDrillHost:
    """A fake host. A canary lives until a mechanism kills it at a time on `clock`.

    `broken` lists the backstops that do nothing. `timer` is the host timer state that the guard reports, and `refusal`
    is why it does not arm. `status_override` replaces the canary status.
    """

    broken: frozenset[str] = frozenset()
    timer: str = "ok"
    refusal: str = ""
    status_override: str = ""
    clock: JumpingClock = field(default_factory=JumpingClock)
    dies_at_s: list[float] = field(default_factory=list)
    sleeps: dict[str, list[int]] = field(default_factory=dict)
    late_runs: set[str] = field(default_factory=set)
    cleaned_runs: list[str] = field(default_factory=list)
    orders: list[str] = field(default_factory=list)
    stopped_units: list[str] = field(default_factory=list)
    ended_guards: list[str] = field(default_factory=list)
    armed: dict[str, float] = field(default_factory=dict)

    def connect(self, host: Host, route: int = 0) -> Remote:
        del route
        commands: dict[tuple[str, ...], CommandOutcome | CommandHandler] = {
            ("id", "-u"): Completed(0, b"0\n", b"", 0.0),
            ("sh",): self._run_command,
            ("systemctl",): self._systemctl,
        }
        return _ObservedRemote(self, FakeHost(host, commands, {("sh",): self._answer_guard}))

    @property
    def killer(self) -> SshKiller:
        return SshKiller(self.connect)

    def count_alive(self, run: str) -> int:
        """Count the live canaries of `run`."""
        return sum(self.clock.at_s < self.dies_at_s[pid] for pid in self.sleeps.get(run, ()))

    def kill(self, run: str, after_s: float = 0.0) -> int:
        """Kill the canaries of `run` after `after_s`, and return the process count."""
        alive = self.count_alive(run)
        for pid in self.sleeps.get(run, ()):
            self.dies_at_s[pid] = min(self.clock.at_s + after_s, self.dies_at_s[pid])
        return 2 * alive

    def pause(self, span_s: float) -> None:
        self.clock.advance(span_s)

    def handle_hangup(self, run: str) -> None:
        """Simulate the loss of the guard's channel."""
        if "dead-man" not in self.broken and run not in self.ended_guards:
            self.kill(run, 0.5)

    def _answer_guard(self, line: str) -> Sequence[str]:
        number, command, *rest = line.split()
        self.orders.append(command)
        if command == "arm":
            return self._arm(number, rest[0], float(rest[1]))
        run = next(reversed(self.armed), "")
        if command == "watch":
            seen = f"! watch {number} processes={2 * self.count_alive(run)} cgroups=1 comms=sleep"
            return (f"{number} ok watch", seen)
        if command == "kill" and "guard" not in self.broken:
            return (f"{number} ok kill", self._format_proof(number, self.kill(run)))
        return (f"{number} ok {command}",)

    def _arm(self, number: str, run: str, left_s: float) -> Sequence[str]:
        if self.refusal:
            return (f"{number} err arm {self.refusal}",)
        self.armed[run] = self.clock.at_s + left_s
        output = [f"{number} ok arm cgroup=v2 timer={self.timer} boot_id={BOOT_ID}"]
        if run.endswith("l") and "deadline" not in self.broken:
            self.clock.advance(left_s)
            output += ["! tripped deadline", self._format_proof("0", self.kill(run))]
        return output

    def _format_proof(self, number: str, killed: int) -> str:
        return PROOF.format(number, "STOPPED" if killed else "CLEAN", killed)

    def _systemctl(self, argv: tuple[str, ...], stdin: bytes) -> Completed:
        del stdin
        self.stopped_units.append(argv[-1])
        return Completed(0, b"", b"", 0.0)

    def _run_command(self, argv: tuple[str, ...], stdin: bytes) -> Completed:
        del stdin
        if argv[1].endswith("/kill.sh"):
            run = argv[1].split("/")[-2]
            return self._make_result(self._format_proof("0", 0 if "console" in self.broken else self.kill(run)))
        if argv[3] == "stressor-tidy":
            self.cleaned_runs.append(argv[4])
            return self._make_result("")
        if argv[3] == "stressor-kill":
            if float(argv[8]) > 0 and "late" not in self.broken:
                self.late_runs.add(argv[6])
            return self._make_result(self._format_proof("0", self.kill(argv[6])))
        return self._make_result(f"stressor-facts drill\n{self._format_facts(argv[2], argv[4])}\nend drill")

    def _make_result(self, text: str) -> Completed:
        return Completed(0, f"{text}\n".encode(), b"", 0.0)

    def _format_facts(self, script: str, arg: str) -> str:
        if "guard.pid" in script:
            self.ended_guards.append(arg)
            if "timer" not in self.broken:
                self.kill(arg, max(0.0, self.armed[arg] + 0.2 - self.clock.at_s))
            return "guard=ended"
        if "systemd-run" not in script:
            alive = self.clock.at_s < self.dies_at_s[int(arg)]
            return self.status_override or f"sleep={'alive' if alive else 'gone'}"
        pid = len(self.dies_at_s)
        self.sleeps.setdefault(arg, []).append(pid)
        self.dies_at_s.append(self.clock.at_s + (5.0 if arg in self.late_runs else SLEEP_S))
        return f"place=scope\npid={pid}\nstart=7"


class _ObservedRemote(FakeRemote):
    """A remote that reports closed guard channels to its host."""

    def __init__(self, site: FakeDrillHost, machine: FakeHost) -> None:
        super().__init__(machine)
        self._site = site

    def open_channel(self, argv: Sequence[str], *, deadline_s: float) -> Channel | Unreachable | TimedOut:
        channel = super().open_channel(argv, deadline_s=deadline_s)
        if isinstance(channel, Unreachable | TimedOut):
            return channel
        return _ObservedChannel(self._site, channel)


@dataclass(slots=True)
class _ObservedChannel:
    site: FakeDrillHost
    inner: Channel
    run: str = ""

    def fileno(self) -> int:
        return self.inner.fileno()

    def send(self, line: str) -> None:
        args = line.split()
        if args[1] == "arm":
            self.run = args[2]
        self.inner.send(line)

    def receive(self) -> tuple[str, ...]:
        return self.inner.receive()

    def close(self) -> None:
        self.inner.close()
        if self.run:
            self.site.handle_hangup(self.run)
            self.run = ""
