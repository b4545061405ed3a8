"""The steps after a run: check etcd quorum, reclaim etcd space, evaluate the results and record the verdict.

If a breach may have cost etcd its quorum, `stressor recover` diagnoses it, and recovers it if the phase file allows
that. This never changes the exit code. Each step runs the operator's own subcommand as a child process, so the run
imports none of its code and survives its failures.
"""

import contextlib
import json
import selectors
import signal
import subprocess
import sys
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from functools import partial
from pathlib import Path

from stressor import wire
from stressor.common.concurrency import Deadline, DeadlineExceeded, TimedCall
from stressor.common.results import PhaseResult
from stressor.common.verdict import exit_code_to_verdict
from stressor.controller import effects as fx
from stressor.controller import events as ev
from stressor.controller.effects import Finish
from stressor.controller.quorum import (
    QuorumAssessment,
    QuorumStatus,
    assess_quorum,
    can_recover_unattended,
    list_etcd_hosts,
)
from stressor.controller.state import RunState
from stressor.errors import ExitCode, StressorError
from stressor.model import Inventory, Plan, Sample, StopReason
from stressor.report import records
from stressor.report.json import SCHEMA_VERSION
from stressor.report.model import RecoveryFact
from stressor.report.verdict import COMPLETED, VERDICT_KIND, RunVerdict
from stressor.ssh.base import LineBuffer
from stressor.ssh.process import ChildProcess, kill_child, read_available, start_child
from stressor.state.mark_ended import run_detached_write
from stressor.workloads.base.driver import FactRecorder
from stressor.workloads.control_plane.analysis import DB_RECLAIMED_TOPIC
from stressor.workloads.control_plane.etcdctl_driver import list_etcd_write_steps

# Run a subcommand as a child process, with time limits on both its start (a disk may hang) and its end.

SPAWN_LIMIT_S = 5.0
"""A healthy disk starts an interpreter in a hundredth of this."""
INTERRUPT_GRACE_S = 45.0
"""Time for an interrupted recovery to restart the units that it stopped (a login plus 15 s). After that it is killed,
and the hosts' timers restart the units."""
_POLL_S = 0.5
"""The longest delay in noticing an interrupt or the child's exit."""


@dataclass(frozen=True, slots=True)
class SubcommandResult:
    """`exit_code` is None if the child was killed. `last_line` is from stderr."""

    exit_code: int | None
    stdout: bytes
    last_line: str = ""
    interrupted: bool = False


def run_subcommand(argv: Sequence[str], limit_s: float, on_line: Callable[[str], None]) -> SubcommandResult:
    """Run `argv`, passing each stderr line to `on_line`. Main thread only.

    SIGINT, SIGTERM and the expiry of `limit_s` all send the child SIGINT. Raises Overrun, OSError or RuntimeError if it
    cannot be started, and ChannelClosed for an overlong line.
    """
    supervisor = _ChildSupervisor(on_line, Deadline.after(limit_s))
    with _handle_interrupts(supervisor.interrupt_child):
        child = TimedCall(partial(start_child, argv), discard=kill_child).wait(Deadline.after(SPAWN_LIMIT_S))
        try:
            return supervisor.run(child)
        finally:
            kill_child(child)


@contextlib.contextmanager
def _handle_interrupts(interrupt: Callable[[], None]) -> Iterator[None]:
    previous = {
        number: signal.signal(number, lambda _signal, _frame: interrupt()) for number in (signal.SIGINT, signal.SIGTERM)
    }
    try:
        yield
    finally:
        for number, handler in previous.items():
            signal.signal(number, handler)


@dataclass(slots=True)
class _ChildSupervisor:
    on_line: Callable[[str], None]
    deadline: Deadline
    interrupted: bool = False
    _child: ChildProcess | None = field(default=None, init=False)
    _out: bytearray = field(default_factory=bytearray, init=False)
    _lines: LineBuffer = field(default_factory=LineBuffer, init=False)
    _last_line: str = field(default="", init=False)

    def interrupt_child(self) -> None:
        """Send the child SIGINT. Safe in a signal handler and before the child exists."""
        if not self.interrupted:
            self.deadline = Deadline.after(INTERRUPT_GRACE_S)
        self.interrupted = True
        if self._child is not None:
            self._child.send_signal(signal.SIGINT)

    def run(self, child: ChildProcess) -> SubcommandResult:
        """Read the child's output until it exits."""
        assert child.stdout is not None
        assert child.stderr is not None
        self._child = child
        if self.interrupted:
            self.interrupt_child()
        with selectors.DefaultSelector() as selector:
            selector.register(child.stdout, selectors.EVENT_READ, self._out.extend)
            selector.register(child.stderr, selectors.EVENT_READ, self._handle_stderr)
            while selector.get_map() and not self._check_deadline():
                ready = selector.select(_POLL_S)
                for key, _ in ready:
                    _read_ready_pipe(selector, key)
                if not ready and child.poll() is not None:
                    break  # A descendant still holds the pipes.
        with contextlib.suppress(subprocess.TimeoutExpired):
            child.wait(_POLL_S)
        # A negative code means death by signal.
        code = None if child.returncode is None or child.returncode < 0 else child.returncode
        return SubcommandResult(code, bytes(self._out), self._last_line, self.interrupted)

    def _check_deadline(self) -> bool:
        """Interrupt the child at its deadline. Return True once the grace period has also passed."""
        if not self.deadline.is_expired():
            return False
        if not self.interrupted:
            self.interrupt_child()
            return False
        return True

    def _handle_stderr(self, data: bytes) -> None:
        for line in self._lines.feed(data):
            if line.strip():
                self._last_line = line
                self.on_line(line)


def _read_ready_pipe(selector: selectors.BaseSelector, key: selectors.SelectorKey) -> None:
    data = read_available(key.fd)
    if data:
        key.data(data)
    elif data is not None:
        selector.unregister(key.fileobj)


DIAGNOSE_LIMIT_S = 60.0
"""A 20 s diagnosis, plus process startup and exit on a busy machine."""
RECOVERY_HOLD_S = 300.0
"""The longest time that a recovery watches the quorum, as in a manual one."""
RECOVERY_OVERRUN_S = 180.0
"""A recovery starts no step after its budget. Its longest step takes 125 s, and stopped units are then restarted."""
_OPERATOR_STOPS = frozenset({StopReason.OPERATOR, StopReason.TERMINATED, StopReason.ABORTED_ELSEWHERE})

Watch = Callable[[RunState, ev.Event, tuple[fx.Effect, ...]], None]
SubcommandRunner = Callable[[tuple[str, ...], float, Callable[[str], None]], SubcommandResult]


@dataclass(slots=True)
class EtcdHealthObserver:
    """Records each signal's latest value and the reasons for which the load was stopped."""

    latest: dict[tuple[str, str], Sample] = field(default_factory=dict)
    stopped: bool = False
    reasons: set[StopReason] = field(default_factory=set)

    def wrap_observer(self, observer: Watch) -> Watch:
        """Wrap `observer` to record each event after it."""

        def observe_both(state: RunState, event: ev.Event, effects: tuple[fx.Effect, ...]) -> None:
            observer(state, event, effects)
            self.record_event(event, effects)

        return observe_both

    def record_event(self, event: ev.Event, effects: tuple[fx.Effect, ...]) -> None:
        if isinstance(event, ev.SampleTaken) and event.sample.value is not None:
            self.latest[event.sample.signal, event.sample.source] = event.sample
        if isinstance(event, ev.StopRequested):
            self.reasons.add(event.reason)
        for effect in effects:
            if isinstance(effect, fx.StopLoad):
                self.stopped = True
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
        self.append_record("note.RecoveryBegun", data)
        return records.parse_recovery_start(data)

    def _record_end(self, fact: RecoveryFact, data: Mapping[str, object]) -> RecoveryFact:
        self.append_record("note.RecoveryEnded", data)
        return records.parse_recovery_end(fact, data)

    def _run_recover(self, fact: RecoveryFact) -> Mapping[str, object]:
        budget_s = fact.budget_s
        action = "diagnosing etcd" if budget_s is None else f"recovering etcd (limit {budget_s:.0f} s)"
        self.print_line(f"quorum {fact.quorum}: {fact.reason}")
        self.print_line(f"{action}; the load has stopped, Ctrl-C cancels this step")
        limit_s = DIAGNOSE_LIMIT_S if budget_s is None else budget_s + RECOVERY_OVERRUN_S
        result = self.run_child(build_recover_command(self.plan.cluster, budget_s), limit_s, self._relay_line)
        document = _parse_json_object(result.stdout)
        self.print_text(f"\n{records.get_text(document, 'text')}\n" if "text" in document else "")
        return summarize_recovery(result, document)

    def _relay_line(self, line: str) -> None:
        self.append_record("note.RecoveryTold", {"text": line})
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


def summarize_recovery(result: SubcommandResult, document: Mapping[str, object]) -> dict[str, object]:
    """Return the journal record. Without JSON output, the child's last line serves as the verdict."""
    if document.get("verdict") == "refused":
        # The recovery did not start, and its last line says why.
        document = {}
    members = records.get_mapping(document, "members")
    fallback = "interrupted" if result.interrupted else result.last_line or "no output"
    data: dict[str, object] = {
        "exit_code": result.exit_code,
        "verdict": records.get_text(document, "verdict") or fallback,
        "members": [f"{host}: {state}" for host, state in members.items()],
        "rungs": [_describe_recovery_step(step) for step in records.get_mappings(document, "performed")],
    }
    # If the recovery did not finish, the command suggested at its start still applies.
    return {**data, "next_command": document["next_command"]} if "next_command" in document else data


def _describe_recovery_step(performed: Mapping[str, object]) -> str:
    plan = records.get_mapping(performed, "plan")
    hosts = ", ".join(records.get_texts(plan, "hosts"))
    status = "done" if performed.get("whole") is True else "incomplete"
    return f"{records.get_text(plan, 'rung')} {hosts}: {status}"


def _parse_json_object(stdout: bytes) -> Mapping[str, object]:
    try:
        document = json.loads(stdout)
    except ValueError:
        return {}
    return document if isinstance(document, dict) else {}


# Reclaim the etcd space that a load's writes used, if the phase file asks for it. Members are processed one at a time,
# each after the previous one is healthy, and the leader last.

MAINTENANCE_LIMIT_S = 900.0
"""Per subcommand. After it no further member starts; one in progress finishes."""

MaintenanceRunner = Callable[[tuple[str, ...], float, Callable[[str], None]], SubcommandResult]


@dataclass(frozen=True, slots=True)
class SpaceReclaimer:
    """Compacts and defragments etcd after a run."""

    plan: Plan
    record_fact: FactRecorder
    print_line: Callable[[str], None]
    run_child: MaintenanceRunner = run_subcommand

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
            self.print_line(f"{operation} did not finish; run stressor etcd {operation}")
        return result.exit_code == ExitCode.PASS

    def _run_etcd_command(self, operation: str, *args: str) -> SubcommandResult:
        options = ("--cluster", self.plan.cluster, *args, "--output", "json")
        return self.run_child(
            (sys.executable, "-m", "stressor", "etcd", operation, *options), MAINTENANCE_LIMIT_S, self.print_line
        )


def _parse_db_sizes(stdout: bytes) -> Iterator[dict[str, object]]:
    """Yield each member's sizes from the output of `stressor etcd status`."""
    try:
        document = json.loads(stdout)
    except ValueError:
        return
    for member in records.get_mappings(document if isinstance(document, dict) else {}, "members"):
        yield {
            "member": records.get_text(member, "host"),
            "size_bytes": records.get_int(member, "db_size_bytes"),
            "in_use_bytes": records.get_int(member, "db_in_use_bytes"),
        }


# Evaluate a completed run's measurements with `stressor report`. A stopped run already has its exit code.

RECORD_LIMIT_S = 5.0
_REPORT_ERRORS = (StressorError, DeadlineExceeded, OSError, RuntimeError, ValueError, LookupError, TypeError)
"""Errors that mean that the report is missing or incomplete."""
REPORT_LIMIT_S = 60.0
REPORT_LIMIT_SHARE = 0.1
"""The report may take REPORT_LIMIT_S plus this share of the run's length. Extrapolating from ten hosts, a journal of
200 needs about half of that."""


def evaluate_run(
    run: str, finish: Finish, run_child: Callable[..., SubcommandResult] = run_subcommand, length_s: float = 0.0
) -> tuple[Finish, tuple[PhaseResult, ...]]:
    """Return `finish` with the exit code that the phase results imply, and those results.

    Without a report the run is inconclusive, or stays failed. The journal can be evaluated again later.
    """
    if finish.exit_code not in COMPLETED:
        return finish, ()
    try:
        report = json.loads(
            run_child(_build_report_command(run), REPORT_LIMIT_S + REPORT_LIMIT_SHARE * length_s, _discard_line).stdout
        )
        code, phases = int(report["exit_code"]), tuple(map(records.parse_phase_result, report["phases"]))
        summary = records.get_text(report, "summary") or finish.summary
        return replace(finish, exit_code=code, summary=summary), phases
    except _REPORT_ERRORS as error:
        detail = f"{finish.summary}; not evaluated: {type(error).__name__} {error}"
        failed = finish.exit_code == ExitCode.FAILED
        code = ExitCode.FAILED if failed else ExitCode.INCONCLUSIVE
        return replace(finish, exit_code=code, summary=detail), ()


def record_verdict(journal: Path, finish: Finish) -> bool:
    """Append the evaluated verdict to the journal; False if that failed. A stopped run needs no
    record, because the exit code in its `effect.Finish` is final."""
    if finish.exit_code not in COMPLETED:
        return True
    data = json.dumps(wire.to_dict(RunVerdict(int(finish.exit_code), finish.summary)))
    argv = (sys.executable, "-m", "stressor.journal.append", str(journal), VERDICT_KIND, data)
    return run_detached_write(argv, RECORD_LIMIT_S) is True


def fetch_json_report(
    run: str, finish: Finish, run_child: Callable[..., SubcommandResult] = run_subcommand, length_s: float = 0.0
) -> bytes:
    """Return the JSON report, or only the verdict if it is unavailable. A child process builds it, so that a hung disk
    or a damaged journal cannot delay the exit code."""
    with contextlib.suppress(*_REPORT_ERRORS):
        result = run_child(_build_report_command(run), REPORT_LIMIT_S + REPORT_LIMIT_SHARE * length_s, _discard_line)
        if json.loads(result.stdout)["exit_code"] == finish.exit_code:
            return result.stdout
    unproven = finish.exit_code == ExitCode.NOT_PROVEN_DEAD
    verdict = {
        "schema_version": SCHEMA_VERSION,
        "verdict": exit_code_to_verdict(finish.exit_code),
        "exit_code": finish.exit_code,
        "next_command": f"stressor {'abort --run' if unproven else 'report'} {run}",
        "run": run,
        "summary": finish.summary,
    }
    return json.dumps(verdict, indent=2).encode() + b"\n"


def _build_report_command(run: str) -> tuple[str, ...]:
    return (sys.executable, "-m", "stressor", "report", run, "--output", "json")


def _discard_line(_: str) -> None:
    """Ignore the child's progress output."""
