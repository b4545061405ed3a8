"""Execute the controller's effects without blocking the event loop.

Guard commands are non-blocking writes. Everything else runs in threads that report back with events.
"""

import os
import subprocess
from collections.abc import Callable
from dataclasses import dataclass
from functools import partial
from typing import Protocol, assert_never

from stressor.core import effects as fx
from stressor.core import events as ev
from stressor.engine.abort import SshKiller
from stressor.engine.clock import Clock
from stressor.engine.dialling import NO_THREAD, try_start_thread
from stressor.engine.fleet import GuardPool
from stressor.engine.loop import EventQueue
from stressor.engine.reports import backdate_proof
from stressor.engine.start import Starter
from stressor.guard.script import build_unseen_args
from stressor.model import Breach, Host, HostProof, HostState, Plan

DISARM_DEADLINE_S = 3.0
"""After a kill, a guard first starts its late-load loop through PID 1, which takes a moment."""
SUSPEND_BUDGET_S = 10.0
"""How long a stopped run waits for its cleanup process. The verdict does not depend on it."""
CLEANUP_BUDGET_S = 35.0


class Leading(Protocol):
    """Transfers etcd leadership without blocking."""

    def move(self, effect: fx.MoveLeader) -> None: ...


@dataclass(slots=True)
class Performer:
    """Executes the effects of one run. `leader_mover` is None if no step needs a specific etcd leader."""

    plan: Plan
    hosts: dict[str, Host]
    clock: Clock
    events: EventQueue
    fleet: GuardPool
    starter: Starter
    killer: SshKiller
    cleanup_argv: Callable[[bool], tuple[str, ...]]
    warn: Callable[[Breach], None]
    leadership: Leading | None = None

    def perform(self, effect: fx.Effect) -> None:
        """Start one effect without waiting for its outcome."""
        match effect:
            case fx.ArmGuards() | fx.Beat() | fx.WatchLoad() | fx.ProveClean():
                self._tell_guards(effect)
            case fx.StartLoad() | fx.GrantRequests():
                self._load(effect)
            case fx.MoveLeader():
                assert self.leadership is not None
                self.leadership.move(effect)
            case fx.WarnOperator():
                self.warn(effect.breach)
            case fx.StopLoad():
                self._stop(effect)
            case fx.ColdKill():
                self._go_cold(effect)
            case fx.CleanUp():
                # If no thread can be started, the controller's cleanup limit applies.
                try_start_thread(partial(self._clean_up, effect.suspend_only), "clean-up")
            case fx.Disarm():
                self._disarm()
            case fx.Finish() | fx.SkipPhase():
                pass
            case _:
                assert_never(effect)

    def _tell_guards(self, effect: fx.ArmGuards | fx.Beat | fx.WatchLoad | fx.ProveClean) -> None:
        match effect:
            case fx.ArmGuards():
                self._arm(effect.hosts)
            case fx.Beat():
                self.fleet.send_command("beat")
                self.fleet.send_command("sample")
            case fx.WatchLoad():
                self.fleet.send_command("watch", effect.hosts)
            case fx.ProveClean():
                self.fleet.send_command("prove", effect.hosts)

    def _arm(self, names: tuple[str, ...]) -> None:
        hosts = tuple(self.hosts[name] for name in names)
        left_s = self.plan.deadline_s - self.clock.now_s()
        beat_s, limits = self.plan.beat_timeout_s, self.plan.limits
        self.fleet.arm(hosts, left_s=left_s, heartbeat_timeout_s=beat_s, limits=limits)

    def _load(self, effect: fx.StartLoad | fx.GrantRequests) -> None:
        if isinstance(effect, fx.StartLoad):
            self.starter.start(effect)
        else:
            self.starter.grant(effect)

    def _stop(self, effect: fx.StopLoad) -> None:
        self.starter.halted.set()
        self.fleet.send_command(f"kill {effect.reason}")

    def _go_cold(self, effect: fx.ColdKill) -> None:
        """Always produce a HostProven, because the controller counts pending kills."""
        if not try_start_thread(partial(self._cold_kill, effect), "cold-kill"):
            proof = HostProof(effect.host, HostState.UNREACHABLE, detail=NO_THREAD)
            self.events.put(ev.HostProven(self.clock.now_s(), proof, cold=True))

    def _cold_kill(self, effect: fx.ColdKill) -> None:
        left_s = max(0.0, self.plan.deadline_s - self.clock.now_s())
        asked_s = self.clock.now_s()
        unseen = build_unseen_args(effect.pod_uids, effect.unverified_s)
        proof = self.killer.kill(self.hosts[effect.host], self.plan.run, "cold", left_s, unseen)
        at_s = self.clock.now_s()
        self.events.put(ev.HostProven(at_s, backdate_proof(proof, asked_s, at_s), cold=True))

    def _clean_up(self, suspend_only: bool) -> None:
        self.starter.idle.wait(SUSPEND_BUDGET_S)
        budget_s = SUSPEND_BUDGET_S if suspend_only else CLEANUP_BUDGET_S
        ok, detail = run_child(self.cleanup_argv(suspend_only), budget_s)
        self.events.put(ev.CleanupDone(self.clock.now_s(), ok, detail))

    def _disarm(self) -> None:
        self.starter.halted.set()
        self.fleet.quit()
        self.fleet.wait_for_quit(DISARM_DEADLINE_S)
        self.fleet.close()


def run_child(argv: tuple[str, ...], budget_s: float) -> tuple[bool, str]:
    """Run a cleanup for at most `budget_s`. Return whether it succeeded, with its first LEFT line and its last line.

    A slower child is left to its own timeout, because killing it would leave the API objects behind.
    """
    child = subprocess.Popen(
        argv,
        stdin=subprocess.DEVNULL,
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        start_new_session=True,
        env={**os.environ, "NO_COLOR": "1"},
    )
    try:
        output, _ = child.communicate(timeout=budget_s)
    except subprocess.TimeoutExpired:
        return False, f"still running after {budget_s:g} s"
    lines = output.decode("utf-8", "replace").strip().splitlines()
    left = [line for line in lines[:-1] if line.startswith("LEFT")]
    return child.returncode == 0, "; ".join((*left[:1], *lines[-1:]))
