"""Runs an abort: the kill, Job suspension and the verdict. Imported only after the first line is printed."""

import os
import queue
import signal
import sys
import time
from collections.abc import Callable
from dataclasses import dataclass, field
from functools import partial

from stressor.cli import abort_json, wiring_ssh
from stressor.cli import fence as fencing
from stressor.cli.abort_ending import (
    Backstops,
    Outcome,
    backstops_of,
    others,
    told,
    unknown,
)
from stressor.cli.abort_lines import Once, Teller
from stressor.cli.abort_race import Race
from stressor.cli.abort_screen import DRAIN_S, WIDTH, Screen
from stressor.cli.abort_task import Task, hosts_of
from stressor.cli.closing import close_aside
from stressor.engine.dialling import in_thread
from stressor.lifeline import state_dir
from stressor.model import PROVEN, Host, HostProof

SUSPEND_WAIT_S = 2.0
"""How long to wait for Job suspension after the kill. It never changes the verdict."""
SUSPENDED_AT_ONCE = 4
"""Each child costs 100 MB and a second of CPU. A cluster has one run at a time, so older open runs are left over from
crashes, and their Jobs have reached their deadline."""
KILLED_S = 3.0
"""Responsive hosts have received the kill by then, so Job suspension stops waiting for the others."""
_WIDEST = 39
"""The length of a full IPv6 address."""


@dataclass(slots=True)
class Suspension:
    """Suspends the Jobs of each known run in a child process, after the kill is sent. Does nothing with --host."""

    task: Task
    asked: int = field(default=0, init=False)
    _ended: "queue.SimpleQueue[int]" = field(default_factory=queue.SimpleQueue, init=False)
    _started_s: float = field(default=0.0, init=False)

    def start(self) -> None:
        """Start the children from threads, because exec can block on a disk. A failure to start is not fatal."""
        for entry in self.task.runs()[-SUSPENDED_AT_ONCE:]:
            self.asked += in_thread(partial(self._run, entry.run), "suspend")
        self._started_s = time.monotonic()

    def _run(self, run: str) -> None:
        try:
            self._ended.put(wiring_ssh.start_suspend(run).wait())
        except OSError:
            self._ended.put(-1)

    def wait(self, screen: Screen) -> bool | None:
        """Return whether suspension succeeded, or None if there is no result within SUSPEND_WAIT_S of its start."""
        if not self.asked:
            return None
        end_s = self._started_s + SUSPEND_WAIT_S
        try:
            codes = [self._ended.get(timeout=max(0.0, end_s - time.monotonic())) for _ in range(self.asked)]
        except queue.Empty:
            screen.say("api    still suspending jobs in the background (up to 20 s)")
            return None
        good = "api    jobs suspended"
        screen.say("api    jobs not suspended: run `stressor cleanup` later" if any(codes) else good)
        return not any(codes)


def run(screen: Screen, task: Task) -> None:
    """Run the abort and exit with the verdict's code."""
    suspension = Suspension(task)
    race = _stop(screen, task, suspension.start)
    _finish(screen, task, race, suspension)


def _stop(screen: Screen, task: Task, clean_api: Callable[[], None]) -> Race:
    """Kill the load and print progress. `suspend_jobs` is called once, after the kill is sent."""
    hosts, known = hosts_of(task)
    screen.column = min(_WIDEST, max(screen.column, *map(len, known)))
    left_s = task.left_s(time.time())
    sweep = wiring_ssh.cold_sweep(screen.now_s, task.budget_s, task.run, task.reason, left_s)
    asks = wiring_ssh.asks_of(task.runs(), task.reason, task.budget_s)
    # Proofs relayed by several runs do not prove that all runs are stopped.
    race = Race(sweep, asks, screen.now_s, task.budget_s, counts=task.entry is not None)
    wiring_ssh.preload_aside(hosts)
    _on_signals(race.leave)
    teller, names = Teller(screen), frozenset(host.name for host in hosts)
    killed = Once(clean_api, names, screen.now_s, KILLED_S)
    for happened in race.run(hosts):
        teller.show(happened)
        killed.look(happened)
    killed.finish()
    return race


def _on_signals(leave: Callable[[], None]) -> None:
    """Make Ctrl-C and SIGTERM print the verdict immediately. Kills that were already sent continue."""
    for number in (signal.SIGINT, signal.SIGTERM):
        signal.signal(number, lambda _signal, _frame: leave())


def _finish(screen: Screen, task: Task, race: Race, suspension: Suspension) -> None:
    hosts, known = hosts_of(task)
    proofs, spared = race.proofs(known), _spared(hosts, race)
    proofs = fencing.last_resort(task.fence, hosts, proofs, screen.say, spared)
    suspended = suspension.wait(screen)
    over = task.over(proofs)
    if over and task.cluster is not None:
        close_aside(state_dir(os.environ), task.cluster, *over)
    screen.say_of_log()
    outcome = _outcome(screen, task, race, proofs)
    for head, text in told(outcome, screen.column):
        screen.say_all(head, text)
    took_s = screen.now_s()
    screen.say(f"exit {int(outcome.code)}   {took_s:.1f} s")
    if screen.as_json:
        command = _next_command(task, outcome)
        ending = abort_json.Ending(
            outcome.code,
            task.cluster,
            task.run,
            proofs,
            took_s,
            suspended,
            command,
            outcome.late_until_unix_s,
        )
        screen.put_object(abort_json.render(ending))
    screen.drain(max(DRAIN_S, task.budget_s - screen.now_s()))
    sys.exit(int(outcome.code))


def _outcome(screen: Screen, task: Task, race: Race, proofs: dict[str, HostProof]) -> Outcome:
    now_unix_s = time.time()
    began_unix_s = now_unix_s - screen.now_s()
    # Heartbeats stop once the run accepts the request or one of its guards finds the tombstone.
    reached = race.accepted or any(proof.state in PROVEN for proof in race.own.values())
    silent_unix_s = began_unix_s if reached else None
    stops: dict[str, Backstops] = {
        name: backstops_of(task.lifeline, task.entry, name, silent_unix_s) for name in proofs
    }
    late_unix_s = {name: began_unix_s + until_s for name, until_s in race.late_until_s.items()}
    where = "   where the run started" if task.cluster is None else ""
    strange = task.entry is None and task.run != "all" and unknown(proofs.values())
    again = _instead(task, others(proofs.values())) if strange else _again(task)
    typed, fences = (_cleanup(task) + where, again), _fences(task, race, proofs)
    name = task.run if strange else None
    return Outcome(proofs, stops, late_unix_s, now_unix_s, *typed, fences, name)


def _next_command(task: Task, outcome: Outcome) -> str:
    """Return a runnable command for the JSON result."""
    if outcome.unproven:
        return abort_json.repeated()
    if outcome.unknown is None:
        return _cleanup(task)
    return outcome.again if task.cluster is not None else abort_json.of_all_runs()


def _instead(task: Task, there: tuple[str, ...]) -> str:
    """Suggest a command when the requested run is unknown."""
    if task.cluster is None:
        return "repeat without --run to stop all runs"
    named = f" --run {there[0]}" if len(there) == 1 else ""
    return f"stressor abort --cluster {task.cluster}{named}"


def _spared(hosts: tuple[Host, ...], race: Race) -> frozenset[str]:
    """Return the hosts that must not be fenced automatically, because no attempt on them has finished."""
    return frozenset(host.name for host in hosts if not race.tried(host.name))


def _fences(task: Task, race: Race, proofs: dict[str, HostProof]) -> tuple[str, ...]:
    lines: list[str] = []
    hosts = hosts_of(task)[0]
    fencing.say_ready(task.fence, hosts, proofs, lines.append, _spared(hosts, race))
    return tuple(lines)


def _again(task: Task) -> str:
    """Return the retry command. One with fingerprints would not fit, and is in the shell history anyway."""
    if task.cluster is None:
        return "run the same command again"
    typed = abort_json.repeated()
    return typed if len(typed) <= WIDTH - 32 else "stressor abort"


def _cleanup(task: Task) -> str:
    runs = task.lifeline.runs
    run = task.run if task.run != "all" else (runs[-1].run if runs else "RUN")
    return f"stressor cleanup --run {run}"
