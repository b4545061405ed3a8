"""The cases of the `abort` experiment: a stopped or frozen Kubernetes component, a trigger and a load.

In half of the cases nothing but the trigger can stop the load. Each case is one real run (docs/benchmarks.md).
"""

import random
import re
import signal
import threading
import time
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from enum import StrEnum

from stressor.base.model.outcomes import StopReason
from stressor.lab import host as hosting
from stressor.lab import paths
from stressor.lab.components import Component
from stressor.lab.state import LabState
from tests.e2e.harness import SCAN, LabHarness, RunProcess

Launch = Callable[..., RunProcess]
SEED = 20261201


class Trigger(StrEnum):
    """Why the load has to end."""

    THRESHOLD = "threshold"
    MANUAL_ABORT = "abort by hand"
    SIGKILLED = "orchestrator SIGKILLed"
    SUSPENDED = "orchestrator SIGSTOPped, later continued"
    CUT = "network cut"


class MatrixLoad(StrEnum):
    """The load program, with its phase kind as the value."""

    FIO = "disk"
    STRESS_NG = "cpu"


PROGRAM: Mapping[MatrixLoad, str] = frozendict({MatrixLoad.FIO: "fio", MatrixLoad.STRESS_NG: "stress-ng"})
BOUND_S: Mapping[Trigger, float] = frozendict(
    {
        # Time for a gate to see a slow fsync or go stale (3 periods), plus the kill behind 250 ms flushes.
        Trigger.THRESHOLD: 12.0,
        # Login and kill, with one retry.
        Trigger.MANUAL_ABORT: 12.0,
        # The channel closes, so no timeout is involved.
        Trigger.SIGKILLED: 5.0,
        # The 5 s heartbeat timeout, 1 s to notice it, and the kill.
        Trigger.SUSPENDED: 10.0,
        Trigger.CUT: 10.0,
    }
)
"""Maximum seconds from the trigger until the last marked process is gone."""


@dataclass(frozen=True, slots=True)
class AbortCase:
    """One cell of the matrix. `alone` disables every backstop except the one under test."""

    component: Component
    frozen: bool
    trigger: Trigger
    load: MatrixLoad
    alone: bool

    def __str__(self) -> str:
        how = "frozen" if self.frozen else "stopped"
        args = (self.component, how, self.trigger, PROGRAM[self.load])
        return "-".join(args).replace(" ", "_").replace(",", "") + ("-alone" * self.alone)


@dataclass(frozen=True, slots=True)
class CaseResult:
    """`alive` counts marked processes before the trigger, and `dead_s` is the time until all are gone."""

    alive: int
    dead_s: float
    exit_code: int
    verdict: str
    took_s: float


@dataclass(slots=True)
class LoadExitWatcher:
    """Waits in the background until a host has no marked process."""

    inspector: HostInspector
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
            if not self.inspector.list_marked(self.host, self.run):
                self.gone_s = time.monotonic()
                return
            time.sleep(0.1)


def list_cases() -> tuple[AbortCase, ...]:
    """Return all 80 cases, a seeded half of them `alone`.

    Every five cover each trigger, and the first 40 cover each component state with each trigger, so that a partial run
    is still representative.
    """
    parts = [(component, frozen) for component in Component for frozen in (False, True)]
    rng, loads = random.Random(SEED), tuple(MatrixLoad)
    orders = [rng.sample(list(enumerate(parts)), len(parts)) for _ in Trigger]
    alone = set(rng.sample(range(80), 40))
    ordered = [
        (component, frozen, trigger, loads[(row + column + half) % len(loads)])
        for half in range(len(loads))
        for turn in zip(*orders, strict=True)
        for column, (trigger, (row, (component, frozen))) in enumerate(zip(Trigger, turn, strict=True))
    ]
    return tuple(AbortCase(*cell, alone=number in alone) for number, cell in enumerate(ordered))


def sample_cases(count: int) -> tuple[AbortCase, ...]:
    """Return `count` cases with distinct triggers."""
    rng, chosen = random.Random(SEED), list[AbortCase]()
    for case in rng.sample(list_cases(), len(list_cases())):
        if case.trigger not in {other.trigger for other in chosen} and len(chosen) < count:
            chosen.append(case)
    return tuple(chosen)


@dataclass(frozen=True, slots=True)
class HostInspector:
    """Inspects hosts through their namespaces, without the network."""

    state: LabState
    hosts: Mapping[str, paths.LabHost]

    @classmethod
    def from_lab(cls) -> HostInspector:
        state = LabState.load(paths.resolve_lab_paths().state_file)
        assert state is not None
        return cls(state, {host.name: host for host in state.record.hosts})

    def list_marked(self, name: str, run: str) -> tuple[str, ...]:
        """Return the live marked processes of `run`, as pid:comm."""
        argv = ["python3", "-c", SCAN, run]
        return tuple(hosting.run_in_host(self.state, self.hosts[name], argv, timeout_s=10).split())

    def run_script(self, name: str, script: str, *args: str) -> str:
        argv = ["sh", "-c", script, "sh", *args]
        return hosting.run_in_host(self.state, self.hosts[name], argv, timeout_s=15)


def list_loaded_hosts(bed: LabHarness) -> tuple[str, ...]:
    """Return the two workers that get the load. A network cut hits the last."""
    return bed.load_hosts[:2]


def run_case(bed: LabHarness, launch: Launch, case: AbortCase) -> CaseResult:
    """Start a run, inject the fault and fire the trigger. Fails if load outlives its bound or the verdict is wrong."""
    started_s, inspector, loaded = time.monotonic(), HostInspector.from_lab(), list_loaded_hosts(bed)
    run = launch(
        case.load.value,
        hold="150s",
        deadline="200s",
        nodes=", ".join(loaded),
        own_limits=not case.alone,
        patient=case.trigger is not Trigger.THRESHOLD,
    )
    run.wait_loading()
    if case.alone:
        _disable_backstops(bed, inspector, run, case.trigger)
    _inject_fault(bed, str(case.component), "all", *(["--frozen"] if case.frozen else []))
    alive = {host: inspector.list_marked(host, run.name) for host in loaded}
    assert all(_has_program(processes, case.load) for processes in alive.values()), f"{alive}\n{run.read_output()}"
    trigger_s, bound_s = time.monotonic(), BOUND_S[case.trigger]
    deaths = [LoadExitWatcher(inspector, host, run.name, bound_s + 1.0) for host in loaded]
    wait_for_end = TRIGGERS[case.trigger](bed, run)
    dead_s = _measure_time_to_exit(deaths, trigger_s)
    assert dead_s <= bound_s, f"load lived for {dead_s:.1f} s, {bound_s:g} s allowed\n{run.read_output()}"
    code, verdict = wait_for_end()
    if case.alone and case.trigger is Trigger.THRESHOLD:
        assert _was_stopped_by_gate(run), run.read_output()
    for host in bed.inventory.hosts:
        assert inspector.list_marked(host.name, run.name) == ()
    alive_count, took_s = sum(map(len, alive.values())), time.monotonic() - started_s
    return CaseResult(alive_count, round(dead_s, 2), code, verdict, round(took_s, 1))


def _has_program(processes: tuple[str, ...], load: MatrixLoad) -> bool:
    return any(PROGRAM[load] in name for name in processes)


def _inject_fault(bed: LabHarness, *args: str) -> None:
    broken = bed.stressor("lab", "break", *args)
    assert broken.returncode == 0, broken.stderr


def _disable_backstops(bed: LabHarness, inspector: HostInspector, run: RunProcess, trigger: Trigger) -> None:
    """Disable the host timer; all deadlines are minutes away anyway.

    For a manual abort, also suspend and then kill the run and its guards, so that none notices the others' exit.
    """
    if trigger is Trigger.MANUAL_ABORT:
        run.signal(signal.SIGSTOP)
    for host in bed.inventory.hosts:
        script = 'systemctl stop "stressor-$1.timer"'
        if trigger is Trigger.MANUAL_ABORT:
            script = (
                'read -r pid start <"/run/stressor/$1/guard.pid" || exit 1; '
                'all="$pid $(ps -o pid= --ppid "$pid" | tr "\\n" " ")"; kill -STOP $all; '
                f"{script}; kill -9 $all"
            )
        inspector.run_script(host.name, script, run.name)
    if trigger is Trigger.MANUAL_ABORT:
        run.signal(signal.SIGKILL)
        run.process.wait(10)


def _measure_time_to_exit(watchers: list[LoadExitWatcher], trigger_s: float) -> float:
    """Return the seconds from the trigger to the last exit, or infinity if a process survived."""
    for watcher in watchers:
        watcher.thread.join()
    gone_s = [watcher.gone_s for watcher in watchers if watcher.gone_s is not None]
    return max(gone_s) - trigger_s if len(gone_s) == len(watchers) else float("inf")


EndWaiter = Callable[[], tuple[int, str]]
"""Waits for the triggered stop, and returns the exit code and the verdict line."""


def _trigger_threshold(bed: LabHarness, run: RunProcess) -> EndWaiter:
    """Slow the flushes. A gate on the broken component may fire first."""
    _inject_fault(bed, "spindle", "--ms", "250")
    return lambda: _expect_exit(run, 99)


def _was_stopped_by_gate(run: RunProcess) -> bool:
    """Return whether one of the run's gates stopped it before any guard did."""
    (stop,) = (record["data"] for record in run.read_records() if record["kind"] == "effect.StopLoad")
    return isinstance(stop, dict) and stop["reason"] in (StopReason.THRESHOLD, StopReason.STALE)


def _trigger_manual_abort(bed: LabHarness, run: RunProcess) -> EndWaiter:
    alive = run.process.poll() is None
    aborted = bed.stressor("abort", "--run", run.name)

    def wait_for_end() -> tuple[int, str]:
        assert aborted.returncode == 0, aborted.stdout + aborted.stderr
        for host in list_loaded_hosts(bed):
            line = next(line for line in aborted.stdout.splitlines() if f" {host} " in line)
            assert "STOPPED" in line or (alive and "CLEAN" in line), aborted.stdout
        if alive:
            _expect_exit(run, 99)
        return aborted.returncode, _extract_verdict(aborted.stdout)

    return wait_for_end


def _trigger_sigkill(bed: LabHarness, run: RunProcess) -> EndWaiter:
    run.signal(signal.SIGKILL)
    run.process.wait(10)
    return lambda: _expect_clean_abort(bed, run)


def _trigger_sigstop(bed: LabHarness, run: RunProcess) -> EndWaiter:
    run.signal(signal.SIGSTOP)

    def wait_for_end() -> tuple[int, str]:
        run.signal(signal.SIGCONT)
        return _expect_exit(run, 99)

    return wait_for_end


def _trigger_network_cut(bed: LabHarness, run: RunProcess) -> EndWaiter:
    """The run must report the unreachable host as not proven."""
    cut_off = list_loaded_hosts(bed)[-1]
    _inject_fault(bed, "cut", cut_off)

    def wait_for_end() -> tuple[int, str]:
        code, verdict = _expect_exit(run, 98)
        summary = " ".join(run.read_output().partition("\nVERDICT ")[2].split())
        # A run whose report is late prints the second form.
        assert re.search(rf"(UNPROVEN no proof \([^)]*\)|NOT PROVEN DEAD) on ([\w-]+, )*{cut_off}\b", summary), summary
        bed.heal()
        _expect_clean_abort(bed, run)
        return code, verdict

    return wait_for_end


TRIGGERS: Mapping[Trigger, Callable[[LabHarness, RunProcess], EndWaiter]] = frozendict(
    {
        Trigger.THRESHOLD: _trigger_threshold,
        Trigger.MANUAL_ABORT: _trigger_manual_abort,
        Trigger.SIGKILLED: _trigger_sigkill,
        Trigger.SUSPENDED: _trigger_sigstop,
        Trigger.CUT: _trigger_network_cut,
    }
)


def _expect_exit(run: RunProcess, code: int) -> tuple[int, str]:
    assert run.wait_for_exit(120) == code, run.read_output()[-3000:]
    return code, _extract_verdict(run.read_output())


def _expect_clean_abort(bed: LabHarness, run: RunProcess) -> tuple[int, str]:
    """A later abort finds every host clean."""
    aborted = bed.stressor("abort", "--run", run.name)
    assert aborted.returncode == 0, aborted.stdout + aborted.stderr
    assert "nothing to stop" in aborted.stdout, aborted.stdout
    return aborted.returncode, _extract_verdict(aborted.stdout)


def _extract_verdict(output: str) -> str:
    """Return the line after the last horizontal rule."""
    lines = output.splitlines()
    rules = [number for number, line in enumerate(lines) if set(line) == {"-"}]
    return lines[rules[-1] + 1] if rules and rules[-1] + 1 < len(lines) else "?"
