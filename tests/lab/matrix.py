"""The cases of the `abort` experiment: a stopped or frozen Kubernetes component, a trigger and a load.

In half of the cases nothing but the trigger can stop the load. Each case is one real run (docs/abort-evidence.md).
"""

import random
import signal
import threading
import time
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from enum import StrEnum
from types import MappingProxyType

from stressor.lab import host as hosting
from stressor.lab import places as p
from stressor.lab.components import Component
from stressor.lab.ledger import Ledger
from stressor.model import StopReason
from tests.lab.bed import SCAN, LabHarness, RunProcess

Launch = Callable[..., RunProcess]
SEED = 20261201
LOADED = ("node1", "node2")
CUT_OFF = "node2"


class Trigger(StrEnum):
    """Why the load has to end."""

    THRESHOLD = "threshold"
    HAND = "abort by hand"
    SIGKILLED = "orchestrator SIGKILLed"
    SUSPENDED = "orchestrator SIGSTOPped, later continued"
    CUT = "network cut"


class Load(StrEnum):
    """The load program, with its phase kind as the value."""

    FIO = "disk"
    STRESS_NG = "cpu"


PROGRAM: Mapping[Load, str] = MappingProxyType({Load.FIO: "fio", Load.STRESS_NG: "stress-ng"})
BOUND_S: Mapping[Trigger, float] = MappingProxyType(
    {
        # Time for a gate to see a slow fsync or go stale (3 periods), plus the kill behind 250 ms flushes.
        Trigger.THRESHOLD: 12.0,
        # Login and kill, with one retry.
        Trigger.HAND: 12.0,
        # The channel closes, so no timeout is involved.
        Trigger.SIGKILLED: 5.0,
        # The 5 s heartbeat timeout, 1 s to notice it, and the kill.
        Trigger.SUSPENDED: 10.0,
        Trigger.CUT: 10.0,
    }
)
"""Maximum seconds from the trigger until the last marked process is gone."""


@dataclass(frozen=True, slots=True)
class Case:
    """One cell of the matrix. `alone` disables every backstop except the one under test."""

    component: Component
    frozen: bool
    trigger: Trigger
    load: Load
    alone: bool

    def __str__(self) -> str:
        how = "frozen" if self.frozen else "stopped"
        words = (self.component, how, self.trigger, PROGRAM[self.load])
        return "-".join(words).replace(" ", "_").replace(",", "") + ("-alone" * self.alone)


@dataclass(frozen=True, slots=True)
class Seen:
    """`alive` counts marked processes before the trigger, and `dead_s` is the time until all are gone."""

    alive: int
    dead_s: float
    exit_code: int
    verdict: str
    took_s: float


@dataclass(slots=True)
class Death:
    """Waits in the background until a host has no marked process."""

    inside: "Inside"
    host: str
    run: str
    limit_s: float
    gone_s: float | None = field(default=None, init=False)
    thread: threading.Thread = field(init=False)

    def __post_init__(self) -> None:
        self.thread = threading.Thread(target=self._wait, name=f"death {self.host}", daemon=True)
        self.thread.start()

    def _wait(self) -> None:
        end_s = time.monotonic() + self.limit_s
        while time.monotonic() < end_s:
            if not self.inside.marked(self.host, self.run):
                self.gone_s = time.monotonic()
                return
            time.sleep(0.1)


def cases() -> tuple[Case, ...]:
    """Return all 80 cases, a seeded half of them `alone`.

    Every five cover each trigger, and the first 40 cover each component state with each trigger, so that a partial run
    is still representative.
    """
    parts = [(component, frozen) for component in Component for frozen in (False, True)]
    chance, loads = random.Random(SEED), tuple(Load)
    orders = [chance.sample(list(enumerate(parts)), len(parts)) for _ in Trigger]
    alone = set(chance.sample(range(80), 40))
    ordered = [
        (component, frozen, trigger, loads[(row + column + half) % len(loads)])
        for half in range(len(loads))
        for turn in zip(*orders, strict=True)
        for column, (trigger, (row, (component, frozen))) in enumerate(zip(Trigger, turn, strict=True))
    ]
    return tuple(Case(*cell, alone=number in alone) for number, cell in enumerate(ordered))


def sample(count: int) -> tuple[Case, ...]:
    """Return `count` cases with distinct triggers."""
    chance, chosen = random.Random(SEED), list[Case]()
    for case in chance.sample(cases(), len(cases())):
        if case.trigger not in {other.trigger for other in chosen} and len(chosen) < count:
            chosen.append(case)
    return tuple(chosen)


@dataclass(frozen=True, slots=True)
class Inside:
    """Inspects hosts through their namespaces, without the network."""

    ledger: Ledger
    hosts: Mapping[str, p.Host]

    @classmethod
    def of_lab(cls) -> "Inside":
        ledger = Ledger.load(p.places().ledger)
        assert ledger is not None
        return cls(ledger, {host.name: host for host in p.hosts(ledger.record.nodes)})

    def marked(self, name: str, run: str) -> tuple[str, ...]:
        """Return the live marked processes of `run`, as pid:comm."""
        argv = ["python3", "-c", SCAN, run]
        return tuple(hosting.inside(self.ledger, self.hosts[name], argv, timeout_s=10).split())

    def shell(self, name: str, script: str, *words: str) -> str:
        argv = ["sh", "-c", script, "sh", *words]
        return hosting.inside(self.ledger, self.hosts[name], argv, timeout_s=15)


def play(bed: LabHarness, launch: Launch, case: Case) -> Seen:
    """Start a run, inject the fault and fire the trigger. Fails if load outlives its bound or the verdict is wrong."""
    began_s, inside = time.monotonic(), Inside.of_lab()
    run = launch(
        case.load.value,
        hold="150s",
        deadline="200s",
        nodes=", ".join(LOADED),
        own_limits=not case.alone,
        patient=case.trigger is not Trigger.THRESHOLD,
    )
    run.wait_loading()
    if case.alone:
        _disable(bed, inside, run, case.trigger)
    _break(bed, str(case.component), "all", *(["--frozen"] if case.frozen else []))
    alive = {host: inside.marked(host, run.name) for host in LOADED}
    assert all(_program(found, case.load) for found in alive.values()), f"{alive}\n{run.read_output()}"
    trigger_s, bound_s = time.monotonic(), BOUND_S[case.trigger]
    deaths = [Death(inside, host, run.name, bound_s + 1.0) for host in LOADED]
    ended = TRIGGERS[case.trigger](bed, run)
    dead_s = _dead_s(deaths, trigger_s)
    assert dead_s <= bound_s, f"load lived for {dead_s:.1f} s, {bound_s:g} s allowed\n{run.read_output()}"
    code, verdict = ended()
    if case.alone and case.trigger is Trigger.THRESHOLD:
        assert _by_a_gate(run), run.read_output()
    for host in bed.inventory.hosts:
        assert inside.marked(host.name, run.name) == ()
    alive_count, took_s = sum(map(len, alive.values())), time.monotonic() - began_s
    return Seen(alive_count, round(dead_s, 2), code, verdict, round(took_s, 1))


def _program(found: tuple[str, ...], load: Load) -> bool:
    return any(PROGRAM[load] in name for name in found)


def _break(bed: LabHarness, *words: str) -> None:
    broken = bed.stressor("lab", "break", *words)
    assert broken.returncode == 0, broken.stderr


def _disable(bed: LabHarness, inside: Inside, run: RunProcess, trigger: Trigger) -> None:
    """Disable the host timer; all deadlines are minutes away anyway.

    For a manual abort, also suspend and then kill the run and its guards, so that none notices the others' exit.
    """
    if trigger is Trigger.HAND:
        run.signal(signal.SIGSTOP)
    for host in bed.inventory.hosts:
        script = 'systemctl stop "stressor-$1.timer"'
        if trigger is Trigger.HAND:
            script = (
                'read -r pid start <"/run/stressor/$1/guard.pid" || exit 1; '
                'all="$pid $(ps -o pid= --ppid "$pid" | tr "\\n" " ")"; kill -STOP $all; '
                f"{script}; kill -9 $all"
            )
        inside.shell(host.name, script, run.name)
    if trigger is Trigger.HAND:
        run.signal(signal.SIGKILL)
        run.process.wait(10)


def _dead_s(deaths: list[Death], trigger_s: float) -> float:
    """Return the seconds from the trigger to the last exit, or infinity if a process survived."""
    for death in deaths:
        death.thread.join()
    gone_s = [death.gone_s for death in deaths if death.gone_s is not None]
    return max(gone_s) - trigger_s if len(gone_s) == len(deaths) else float("inf")


Ended = Callable[[], tuple[int, str]]
"""Waits for the triggered stop, and returns the exit code and the verdict line."""


def _threshold(bed: LabHarness, run: RunProcess) -> Ended:
    """Slow the flushes. A gate on the broken component may fire first."""
    _break(bed, "spindle", "--ms", "250")
    return lambda: _ended(run, 99)


def _by_a_gate(run: RunProcess) -> bool:
    """Return whether one of the run's gates stopped it before any guard did."""
    (stop,) = (record["data"] for record in run.read_records() if record["kind"] == "effect.StopLoad")
    return isinstance(stop, dict) and stop["reason"] in (StopReason.THRESHOLD, StopReason.STALE)


def _hand(bed: LabHarness, run: RunProcess) -> Ended:
    alive = run.process.poll() is None
    aborted = bed.stressor("abort", "--run", run.name)

    def ended() -> tuple[int, str]:
        assert aborted.returncode == 0, aborted.stdout + aborted.stderr
        for host in LOADED:
            line = next(line for line in aborted.stdout.splitlines() if f" {host} " in line)
            assert "STOPPED" in line or (alive and "CLEAN" in line), aborted.stdout
        if alive:
            _ended(run, 99)
        return aborted.returncode, _last(aborted.stdout)

    return ended


def _sigkilled(bed: LabHarness, run: RunProcess) -> Ended:
    run.signal(signal.SIGKILL)
    run.process.wait(10)
    return lambda: _aborted(bed, run)


def _suspended(bed: LabHarness, run: RunProcess) -> Ended:
    run.signal(signal.SIGSTOP)

    def ended() -> tuple[int, str]:
        run.signal(signal.SIGCONT)
        return _ended(run, 99)

    return ended


def _cut(bed: LabHarness, run: RunProcess) -> Ended:
    """The run must report the unreachable host as not proven."""
    _break(bed, "cut", CUT_OFF)

    def ended() -> tuple[int, str]:
        code, verdict = _ended(run, 98)
        assert CUT_OFF in verdict, verdict
        bed.heal()
        _aborted(bed, run)
        return code, verdict

    return ended


TRIGGERS: Mapping[Trigger, Callable[[LabHarness, RunProcess], Ended]] = MappingProxyType(
    {
        Trigger.THRESHOLD: _threshold,
        Trigger.HAND: _hand,
        Trigger.SIGKILLED: _sigkilled,
        Trigger.SUSPENDED: _suspended,
        Trigger.CUT: _cut,
    }
)


def _ended(run: RunProcess, code: int) -> tuple[int, str]:
    assert run.wait_for_exit(120) == code, run.read_output()[-3000:]
    return code, _last(run.read_output())


def _aborted(bed: LabHarness, run: RunProcess) -> tuple[int, str]:
    """A later abort finds every host clean."""
    aborted = bed.stressor("abort", "--run", run.name)
    assert aborted.returncode == 0, aborted.stdout + aborted.stderr
    assert "nothing to stop" in aborted.stdout, aborted.stdout
    return aborted.returncode, _last(aborted.stdout)


def _last(said: str) -> str:
    """Return the line after the last horizontal rule."""
    lines = said.splitlines()
    rules = [number for number, line in enumerate(lines) if set(line) == {"-"}]
    return lines[rules[-1] + 1] if rules and rules[-1] + 1 < len(lines) else "?"
