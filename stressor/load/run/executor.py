"""Execute the controller's effects without blocking the event loop.

Guard commands are non-blocking writes. Everything else runs in threads that report back with events.
"""

from collections.abc import Callable
from dataclasses import dataclass
from functools import partial
from typing import assert_never

from stressor.access.ssh.dialer import NO_THREAD, try_start_thread
from stressor.base.common.clock import Clock
from stressor.base.model.hosts import Host
from stressor.base.model.outcomes import HostProof, HostState
from stressor.base.model.plans import Plan
from stressor.base.model.signals import Breach
from stressor.engine.controller import effects as fx
from stressor.engine.controller import events as ev
from stressor.engine.controller.events import EventQueue
from stressor.load.run.cleanup_process import run_cleanup_process
from stressor.load.run.latency_probe import LatencyProbe
from stressor.load.run.launcher import LoadLauncher
from stressor.load.run.stage_judge import StageJudge
from stressor.safety.abort.kill import SshKiller
from stressor.safety.guard.pool import GuardPool, backdate_proof
from stressor.safety.guard.script import build_unseen_args

DISARM_DEADLINE_S = 3.0
"""After a kill, a guard first starts its late-load loop through PID 1, which takes a moment."""
SUSPEND_BUDGET_S = 10.0
"""How long a stopped run waits for its cleanup process. The verdict does not depend on it."""
CLEANUP_BUDGET_S = 35.0


@dataclass(slots=True)
class EffectExecutor:
    """Executes the effects of one run."""

    plan: Plan
    hosts: dict[str, Host]
    clock: Clock
    events: EventQueue
    guards: GuardPool
    launcher: LoadLauncher
    killer: SshKiller
    build_cleanup_command: Callable[[bool], tuple[str, ...]]
    warn: Callable[[Breach], None]
    probe: LatencyProbe | None = None
    judge: StageJudge | None = None

    def execute_effect(self, effect: fx.Effect) -> None:
        """Start one effect without waiting for its outcome."""
        match effect:
            case fx.ArmGuards() | fx.SendHeartbeat() | fx.WatchLoad() | fx.EndStep() | fx.ProveClean():
                self._command_guards(effect)
            case fx.StartLoad() | fx.GrantRequests() | fx.GrantProbe() | fx.StopProbe():
                self._dispatch_load(effect)
            case fx.AddLoad():
                self.launcher.start(fx.StartLoad(effect.step, effect.issued_at_s))
            case fx.JudgeStage():
                # Without a judge, the controller's time limit ends the phase.
                if self.judge is not None:
                    self.judge.start(effect)
            case fx.WarnOperator():
                self.warn(effect.breach)
            case fx.StopLoad():
                self._stop_load(effect)
            case fx.KillOverSsh():
                self._start_ssh_kill(effect)
            case fx.CleanUp():
                # If no thread can be started, the controller's cleanup limit applies.
                try_start_thread(partial(self._clean_up, effect.suspend_only), "clean-up")
            case fx.Disarm():
                self._disarm_guards()
            case fx.Finish() | fx.SkipPhase() | fx.RecordDecision() | fx.RecordSilence():
                pass
            case _:
                assert_never(effect)

    def _command_guards(
        self, effect: fx.ArmGuards | fx.SendHeartbeat | fx.WatchLoad | fx.EndStep | fx.ProveClean
    ) -> None:
        match effect:
            case fx.ArmGuards():
                self._arm_guards(effect.hosts)
            case fx.SendHeartbeat():
                self.guards.send_heartbeat()
            case fx.WatchLoad():
                self.guards.send_command("watch", effect.hosts)
            case fx.EndStep():
                self.guards.send_command(f"end {effect.step}", effect.hosts)
            case fx.ProveClean():
                self.guards.send_command("prove", effect.hosts)

    def _arm_guards(self, names: tuple[str, ...]) -> None:
        hosts = tuple(self.hosts[name] for name in names)
        remaining_s = self.plan.deadline_s - self.clock.now_s()
        heartbeat_s, limits = self.plan.beat_timeout_s, self.plan.limits
        self.guards.arm(
            hosts,
            left_s=remaining_s,
            heartbeat_timeout_s=heartbeat_s,
            limits=limits,
            election_timeout_s=self.plan.election_timeout_s,
        )

    def _dispatch_load(self, effect: fx.StartLoad | fx.GrantRequests | fx.GrantProbe | fx.StopProbe) -> None:
        if isinstance(effect, fx.StartLoad):
            self.launcher.start(effect)
        elif isinstance(effect, fx.GrantRequests):
            self.launcher.grant(effect)
        elif self.probe is not None:
            self.probe.execute_effect(effect)

    def _stop_load(self, effect: fx.StopLoad) -> None:
        self.launcher.halted.set()
        self.guards.send_kill(effect.reason)

    def _start_ssh_kill(self, effect: fx.KillOverSsh) -> None:
        """A HostProven always follows, because the controller counts pending kills."""
        has_new_arguments = bool(effect.pod_uids) or effect.unverified_s > 0
        if not has_new_arguments and self.killer.history.is_scanning(effect.host):
            # A second scan would only slow the first, which will report.
            return
        if not try_start_thread(partial(self._kill_over_ssh, effect), "cold-kill"):
            proof = HostProof(effect.host, HostState.UNREACHABLE, detail=NO_THREAD)
            self.events.put(ev.HostProven(self.clock.now_s(), proof, over_new_connection=True))

    def _kill_over_ssh(self, effect: fx.KillOverSsh) -> None:
        remaining_s = max(0.0, self.plan.deadline_s - self.clock.now_s())
        requested_s = self.clock.now_s()
        unseen = build_unseen_args(effect.pod_uids, effect.unverified_s)
        proof = self.killer.kill(self.hosts[effect.host], self.plan.run, "cold", remaining_s, unseen)
        at_s = self.clock.now_s()
        self.events.put(ev.HostProven(at_s, backdate_proof(proof, requested_s, at_s), over_new_connection=True))

    def _clean_up(self, suspend_only: bool) -> None:
        self.launcher.idle.wait(SUSPEND_BUDGET_S)
        budget_s = SUSPEND_BUDGET_S if suspend_only else CLEANUP_BUDGET_S
        ok, detail = run_cleanup_process(self.build_cleanup_command(suspend_only), budget_s)
        self.events.put(ev.CleanupDone(self.clock.now_s(), ok, detail))

    def _disarm_guards(self) -> None:
        self.launcher.halted.set()
        self.guards.quit()
        self.guards.wait_for_quit(DISARM_DEADLINE_S)
        self.guards.close()
