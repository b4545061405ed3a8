"""etcd steps after a run: check its quorum, and reclaim the space that the load's writes used.

If a breach may have cost etcd its quorum, `stressor recover` diagnoses it, and recovers it if the phase file allows
that. This never changes the exit code. Each step runs the operator's own subcommand as a child process, so the run
imports none of its code and survives its failures.
"""

import sys
from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass, field

from stressor.base import wire
from stressor.base.common.concurrency import DeadlineExceeded
from stressor.base.common.lenient_json import parse_json_object
from stressor.base.errors import ExitCode, StressorError
from stressor.base.model.hosts import Inventory
from stressor.base.model.outcomes import StopReason
from stressor.base.model.plans import Plan
from stressor.base.model.signals import Sample
from stressor.engine.controller import effects as fx
from stressor.engine.controller import events as ev
from stressor.engine.controller.effects import Finish
from stressor.engine.controller.quorum import (
    QuorumAssessment,
    QuorumStatus,
    assess_quorum,
    can_recover_unattended,
    list_etcd_hosts,
)
from stressor.engine.controller.state import RunState
from stressor.engine.journal.records import RecordKind
from stressor.load.run.child_output import (
    EtcdStatusOutput,
    PerformedLevel,
    RecoverOutput,
    decode_output,
)
from stressor.load.run.subcommand import SubcommandResult, SubcommandRunner, run_subcommand
from stressor.measure.report.model import RecoveryFact
from stressor.measure.workloads.base.driver import FactRecorder
from stressor.measure.workloads.control_plane.analysis import DB_RECLAIMED_TOPIC
from stressor.measure.workloads.control_plane.planning import list_etcd_write_steps

DIAGNOSE_LIMIT_S = 60.0
"""A 20 s diagnosis, plus process startup and exit on a busy machine."""
RECOVERY_HOLD_S = 300.0
"""The longest time that a recovery watches the quorum, as in a manual one."""
RECOVERY_OVERRUN_S = 180.0
"""A recovery starts no step after its budget. Its longest step takes 125 s, and stopped units are then restarted."""
_OPERATOR_STOPS = frozenset({StopReason.OPERATOR, StopReason.TERMINATED, StopReason.ABORTED_ELSEWHERE})


@dataclass(slots=True)
class EtcdHealthObserver:
    """Records each signal's latest value and the reasons for which the load was stopped."""

    latest: dict[tuple[str, str], Sample] = field(default_factory=dict)
    stopped: bool = False
    is_automatic_abort: bool = False
    reasons: set[StopReason] = field(default_factory=set)

    def observe_event(self, _state: RunState, event: ev.Event, effects: tuple[fx.Effect, ...]) -> None:
        self.record_event(event, effects)

    def record_event(self, event: ev.Event, effects: tuple[fx.Effect, ...]) -> None:
        if isinstance(event, ev.SampleTaken) and event.sample.value is not None:
            self.latest[event.sample.signal, event.sample.source] = event.sample
        if isinstance(event, ev.StopRequested):
            self.reasons.add(event.reason)
        for effect in effects:
            if isinstance(effect, fx.StopLoad):
                self.stopped = True
                self.is_automatic_abort = effect.is_automatic
                self.reasons.add(effect.reason)


@dataclass(frozen=True, slots=True)
class PostRunRecovery:
    """Diagnoses or recovers etcd after a stopped run. `disk_hangs`: the local disk accepted no write at the
    run's end."""

    plan: Plan
    inventory: Inventory
    now_s: Callable[[], float]
    append_record: Callable[[str, Mapping[str, object]], None]
    print_line: Callable[[str], None]
    print_text: Callable[[str], object]
    disk_hangs: bool = False
    run_child: SubcommandRunner = run_subcommand

    def check_quorum(self, finish: Finish, observer: EtcdHealthObserver) -> RecoveryFact | None:
        """Run `stressor recover` if a stopped run could not confirm quorum. Return None if that is not needed."""
        if self.plan.workers_only:
            if observer.stopped:
                self.print_line("quorum was not checked: the provider runs this cluster's etcd (workers-only mode)")
            return None
        members = [host.name for host in list_etcd_hosts(self.inventory.hosts)]
        assessment = assess_quorum(members, observer.latest, self.plan.periods_s, self.now_s())
        if not observer.stopped or assessment.quorum is QuorumStatus.HOLDS:
            return None
        skip_reason = self._find_skip_reason(finish, observer)
        fact = self._record_start(assessment, skip_reason)
        if skip_reason:
            return self._record_end(fact, {"verdict": f"not checked: {skip_reason}"})
        try:
            return self._record_end(fact, self._run_recover(fact))
        except Exception as error:  # noqa: BLE001  the abort's exit code must survive any failure
            verdict = f"not checked: {type(error).__name__} {error}".rstrip()
            return self._record_end(fact, {"verdict": verdict})

    def _find_skip_reason(self, finish: Finish, observer: EtcdHealthObserver) -> str:
        """Return why nothing is done automatically, or ""."""
        if finish.exit_code == ExitCode.NOT_PROVEN_DEAD:
            # This exit code pages an operator and must not be delayed.
            return "load may still be running, abort first"
        if observer.is_automatic_abort:
            # That process may be a recovery, and a second one must not start beside it.
            return "another process stopped the run"
        if observer.reasons & _OPERATOR_STOPS:
            return "an operator stopped the run"
        if self.disk_hangs or StopReason.LATE_JOURNAL in observer.reasons:
            return "the local disk is not responding"
        return ""

    def _record_start(self, assessment: QuorumAssessment, skip_reason: str) -> RecoveryFact:
        """Journal the decision before acting on it."""
        allowed = not skip_reason and can_recover_unattended(self.inventory)
        command = "diagnose" if skip_reason else "recover"
        data: dict[str, object] = {
            "quorum": assessment.quorum.value,
            "why": assessment.reason,
            "budget_s": self.plan.recover_s if allowed else None,
            "next_command": f"stressor {command} --cluster {self.plan.cluster}",
        }
        self.append_record(RecordKind.RECOVERY_BEGUN, data)
        return decode_output(RecoveryFact, data)

    def _record_end(self, fact: RecoveryFact, data: Mapping[str, object]) -> RecoveryFact:
        self.append_record(RecordKind.RECOVERY_ENDED, data)
        return decode_output(RecoveryFact, {**wire.to_dict(fact), **data})

    def _run_recover(self, fact: RecoveryFact) -> Mapping[str, object]:
        budget_s = fact.budget_s
        action = "diagnosing etcd" if budget_s is None else f"recovering etcd (limit {budget_s:.0f} s)"
        self.print_line(f"quorum {fact.quorum}: {fact.reason}")
        self.print_line(f"{action}; the load has stopped, Ctrl-C cancels this step")
        limit_s = DIAGNOSE_LIMIT_S if budget_s is None else budget_s + RECOVERY_OVERRUN_S
        result = self.run_child(build_recover_command(self.plan.cluster, budget_s), limit_s, self._relay_line)
        output = decode_output(RecoverOutput, parse_json_object(result.stdout))
        self.print_text("" if output.text is None else f"\n{output.text}\n")
        return summarize_recovery(result, output)

    def _relay_line(self, line: str) -> None:
        self.append_record(RecordKind.RECOVERY_MESSAGE, {"text": line})
        self.print_line(line)


def build_recover_command(cluster: str, budget_s: float | None) -> tuple[str, ...]:
    """Never passes --yes or --majority-gone, so recovery stops at level R4. A third of the budget watches the
    quorum."""
    argv = (sys.executable, "-m", "stressor", "recover", "--cluster", cluster, "--output", "json")
    if budget_s is None:
        return argv
    hold_s = min(RECOVERY_HOLD_S, budget_s / 3)
    limits = ("--budget", f"{budget_s - hold_s:.0f}", "--hold", f"{hold_s:.0f}")
    return (*argv, "--confirm", cluster, *limits)


def summarize_recovery(result: SubcommandResult, output: RecoverOutput) -> dict[str, object]:
    """Return the journal record. Without JSON output, the child's last line serves as the verdict."""
    if output.verdict == "refused":
        # The recovery did not start, and its last line says why.
        output = RecoverOutput()
    fallback = "interrupted" if result.interrupted else result.last_line or "no output"
    data: dict[str, object] = {
        "exit_code": result.exit_code,
        "verdict": output.verdict or fallback,
        "members": [f"{host}: {state}" for host, state in output.members.items()],
        "rungs": [_describe_recovery_step(step) for step in output.performed],
    }
    # If the recovery did not finish, the command suggested at its start still applies.
    return {**data, "next_command": output.next_command} if output.verdict else data


def _describe_recovery_step(step: PerformedLevel) -> str:
    return f"{step.plan.level} {', '.join(step.plan.hosts)}: {'done' if step.is_complete else 'incomplete'}"


MAINTENANCE_LIMIT_S = 900.0
"""Per subcommand. After it no further member starts; one in progress finishes."""


@dataclass(frozen=True, slots=True)
class SpaceReclaimer:
    """Compacts and defragments etcd after a run, if the phase file asks for it.

    Members are processed one at a time, each after the previous one is healthy, and the leader last.
    """

    plan: Plan
    record_fact: FactRecorder
    print_line: Callable[[str], None]
    run_child: SubcommandRunner = run_subcommand

    def reclaim_space(self, finish: Finish) -> None:
        """Compact, defragment and record the database sizes. Skipped after a stop, whose cause needs attention
        first."""
        steps = [step.index for step in list_etcd_write_steps(self.plan) if step.params.get("defrag") is True]
        if not steps or finish.exit_code != ExitCode.PASS:
            return
        try:
            if all(self._apply_operation(operation) for operation in ("compact", "defrag")):
                members = list(_parse_db_sizes(self._run_etcd_command("status").stdout))
                self.record_fact(steps[-1], DB_RECLAIMED_TOPIC, {"members": members})
        except (StressorError, DeadlineExceeded, OSError, RuntimeError) as error:
            self.print_line(f"space was not reclaimed: {type(error).__name__} {error}".rstrip())

    def _apply_operation(self, operation: str) -> bool:
        result = self._run_etcd_command(operation, "--confirm", self.plan.cluster)
        if result.exit_code != ExitCode.PASS:
            self.print_line(f"{operation} did not finish; run `stressor etcd {operation}`")
        return result.exit_code == ExitCode.PASS

    def _run_etcd_command(self, operation: str, *args: str) -> SubcommandResult:
        options = ("--cluster", self.plan.cluster, *args, "--output", "json")
        return self.run_child(
            (sys.executable, "-m", "stressor", "etcd", operation, *options), MAINTENANCE_LIMIT_S, self.print_line
        )


def _parse_db_sizes(stdout: bytes) -> Iterator[dict[str, object]]:
    """Yield each member's sizes from the output of `stressor etcd status`."""
    for member in decode_output(EtcdStatusOutput, parse_json_object(stdout)).members:
        yield {"member": member.host, "size_bytes": member.db_size_bytes, "in_use_bytes": member.db_in_use_bytes}
