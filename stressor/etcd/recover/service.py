"""Run `stressor recover`: show or apply the plan, monitor the quorum, and report the result (I6).

Text, JSON and the exit code all come from one verdict.
"""

import contextlib
import json
import os
import signal
import sys
import textwrap
import time
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace
from hashlib import sha256
from pathlib import Path
from typing import Protocol

from stressor import wire
from stressor.abort.factory import describe_origin, get_user_name
from stressor.errors import ConfigError, ExitCode, JournalError
from stressor.etcd.diagnose.collector import connect_host, create_diagnoser
from stressor.etcd.diagnose.diagnosis import diagnose_cluster
from stressor.etcd.model import Diagnosis, MemberFacts
from stressor.etcd.recover.checkpoint import (
    RecoveryJournal,
    acquire_recovery_lock,
    is_disk_responsive,
    load_checkpoint,
    open_recovery_journal,
)
from stressor.etcd.recover.cluster_view import evaluate_quorum, has_quorum, resolve_exclusions
from stressor.etcd.recover.executor import (
    MonitoringResult,
    PlanResult,
    RecoveryExecutor,
    RecoveryResult,
    monitor_quorum,
    verify_control_plane,
)
from stressor.etcd.recover.model import (
    FAILSAFE_S,
    NoActionNeeded,
    RecoveryDecision,
    RecoveryLevel,
    RecoveryOptions,
    RecoveryPlan,
    RecoveryRefusal,
    RecoveryStage,
    StepAction,
)
from stressor.etcd.recover.planner import preview_recovery
from stressor.etcd.recover.render import (
    LEVEL_TITLES,
    WIDTH,
    format_recovery_next_step,
    get_preview_exit_code,
    render_decisions,
)
from stressor.etcd.recover.replace_member import find_replacement_problems
from stressor.etcd.recover.step_runner import SshStepRunner, StepResult, StepRunner, StepState, load_recovery_script
from stressor.etcd.recover.steps import StepBuilder
from stressor.journal.reader import JournalHeader
from stressor.journal.writer import encode_value
from stressor.model import Host

SCHEMA_VERSION = 1
_HEALTHY = "healthy, nothing was done"
_PROBLEMS = {StepAction.READY: "the API server is not ready", StepAction.START: "the unit is not active"}


@dataclass(frozen=True, slots=True)
class RecoveryVerdict:
    """A short verdict and its exit code (docs/reference/cli.md)."""

    code: ExitCode
    verdict: str


def evaluate_recovery(result: RecoveryResult, monitoring: MonitoringResult | None) -> RecoveryVerdict:
    """Return the verdict. `monitoring` is None if there was no quorum to monitor, or nothing was done."""
    has_acted, quorum_state = bool(result.plan_results), evaluate_quorum(result.facts)
    if not result.is_within_budget:
        return RecoveryVerdict(ExitCode.BUDGET, "the time limit (--budget) was reached before the recovery finished")
    if monitoring is not None and monitoring.problems:
        return RecoveryVerdict(ExitCode.FAILED, f"etcd did not stay healthy: {monitoring.problems[0]}")
    if monitoring is not None and monitoring.unobserved_s:
        verdict = f"the quorum was back, but could not be verified for the last {monitoring.unobserved_s:.0f} s"
        return RecoveryVerdict(ExitCode.UNVERIFIED_HOSTS, verdict)
    if isinstance(result.decision, NoActionNeeded):
        return _evaluate_control_plane(monitoring) if has_acted else RecoveryVerdict(ExitCode.PASS, _HEALTHY)
    if not has_acted:
        return RecoveryVerdict(ExitCode.REFUSED, "refused, nothing was done")
    if quorum_state:
        return RecoveryVerdict(ExitCode.UNVERIFIED_HOSTS, "the quorum is back, but not every member is healthy")
    if quorum_state is None:
        return RecoveryVerdict(ExitCode.UNVERIFIED_HOSTS, "the quorum state is unknown")
    return RecoveryVerdict(ExitCode.FAILED, "no quorum")


def _evaluate_control_plane(monitoring: MonitoringResult | None) -> RecoveryVerdict:
    """Return the verdict once etcd is healthy again. Plain "recovered" needs a ready API server."""
    if monitoring is None or not monitoring.servers:
        verdict = "etcd is recovered; these hosts run no API server, so none was checked"
        return RecoveryVerdict(ExitCode.PASS, verdict)
    problems = [
        f"{problem} on {', '.join(hosts)}"
        for action, problem in _PROBLEMS.items()
        if (hosts := [result.host for result in monitoring.unready if result.action is action])
    ]
    if monitoring.unready:
        return RecoveryVerdict(ExitCode.UNVERIFIED_HOSTS, ", ".join(("etcd is recovered", *problems)))
    return RecoveryVerdict(ExitCode.PASS, "recovered")


def render_preview_text(decisions: Sequence[RecoveryDecision], options: RecoveryOptions) -> str:
    """Render a plan that was not applied, then the verdict and the next command."""
    lines = [render_decisions(decisions), *_wrap_line("VERDICT  ", _format_preview_verdict(decisions[0]))]
    next_step = format_recovery_next_step(decisions[0], options)
    return "\n".join([*lines, *(_wrap_line("next     ", next_step) if next_step else [])]) + "\n"


def render_preview_json(decisions: Sequence[RecoveryDecision], options: RecoveryOptions, diagnosis: Diagnosis) -> str:
    """Render a plan that was not applied as JSON. `text` holds the text output."""
    document = {
        **_build_json_header(
            _format_preview_verdict(decisions[0]), get_preview_exit_code(decisions[0]), decisions[0], options
        ),
        **_summarize_diagnosis(diagnosis),
        "decisions": [{wire.get_tag(decision): encode_value(decision)} for decision in decisions],
        "text": render_preview_text(decisions, options),
    }
    return json.dumps(document, indent=2) + "\n"


def _format_preview_verdict(decision: RecoveryDecision) -> str:
    match decision:
        case RecoveryPlan(level=level):
            return f"plan for {level}, nothing was done"
        case RecoveryRefusal():
            return "refused, nothing was done"
        case NoActionNeeded():
            return _HEALTHY


def render_stage_progress(stage: RecoveryStage, results: Sequence[StepResult]) -> Iterator[str]:
    """Render the progress lines of one stage."""
    level = stage.steps[0].level if stage.steps else "  "
    done = [step.host or "this machine" for step in results if step.state is StepState.DONE]
    if done or not results:
        yield from _wrap_line(f"{level}  ", f"{stage.name}: {', '.join(done) or 'checked'}")
    for step in results:
        if step.state is not StepState.DONE:
            line = f"{step.host or 'this machine'}: {step.action} {step.state}: {step.detail}"
            yield from _wrap_line(f"{level}  ", line)


def render_result_text(result: RecoveryResult, monitoring: MonitoringResult | None, options: RecoveryOptions) -> str:
    """Render the applied plans, the remaining problems, the verdict and the next command."""
    lines = [line for plan_result in result.plan_results for line in _render_plan_result(plan_result)]
    if monitoring is not None:
        lines.append(f"monitored for {monitoring.held_s:.0f} s")
        lines += [part for problem in monitoring.problems for part in _wrap_line("    ", problem)]
        for server in monitoring.servers:
            subject = "API server" if server.action is StepAction.READY else "unit"
            lines += _wrap_line("    ", f"{subject} of {server.host}: {server.detail}")
    if not isinstance(result.decision, NoActionNeeded):
        lines += ["", render_decisions((result.decision,))]
    lines += _wrap_line("VERDICT  ", evaluate_recovery(result, monitoring).verdict)
    next_step = _choose_next_command(result, monitoring, options)
    lines += _wrap_line("next     ", next_step) if next_step else []
    return "\n".join(lines) + "\n"


def _choose_next_command(result: RecoveryResult, monitoring: MonitoringResult | None, options: RecoveryOptions) -> str:
    """Return the next command from the last decision, or else from the monitoring result."""
    next_step = format_recovery_next_step(result.decision, options)
    if next_step or monitoring is None:
        return next_step
    if monitoring.problems or monitoring.unobserved_s:
        return format_recovery_next_step(RecoveryRefusal((), "stressor diagnose", code="etcd-unverified"), options)
    if not monitoring.servers:
        return "kubectl get --raw /readyz"
    units = {member.host: member.unit for member in result.facts}
    hosts = [server.host for server in monitoring.unready]
    return f"on {hosts[0]}: journalctl -n 200 -u {units.get(hosts[0])}" if hosts else ""


def render_result_json(result: RecoveryResult, monitoring: MonitoringResult | None, options: RecoveryOptions) -> str:
    """Render the result as JSON. `text` holds the text output."""
    outcome = evaluate_recovery(result, monitoring)
    document = {
        **_build_json_header(outcome.verdict, outcome.code, result.decision, options),
        "next_command": _choose_next_command(result, monitoring, options),
        **_summarize_diagnosis(result.diagnosis),
        "performed": encode_value(result.plan_results),
        "watched": encode_value(monitoring),
        "decision": {wire.get_tag(result.decision): encode_value(result.decision)},
        "text": render_result_text(result, monitoring, options),
    }
    return json.dumps(document, indent=2) + "\n"


def _build_json_header(
    verdict: str, code: ExitCode, decision: RecoveryDecision, options: RecoveryOptions
) -> dict[str, object]:
    return {
        "schema_version": SCHEMA_VERSION,
        "verdict": verdict,
        "exit_code": int(code),
        "next_command": format_recovery_next_step(decision, options),
        "cluster": options.cluster,
    }


def _summarize_diagnosis(diagnosis: Diagnosis) -> dict[str, object]:
    members = {finding.host: finding.state for finding in diagnosis.members}
    return {"state": diagnosis.cluster, "members": members}


def _render_plan_result(plan_result: PlanResult) -> Iterator[str]:
    yield f"{plan_result.plan.level}  {LEVEL_TITLES[plan_result.plan.level]}: {'done' if plan_result.is_complete else 'incomplete'}"
    for step in plan_result.step_results:
        if step.state is not StepState.DONE:
            line = f"{step.host or 'this machine'}: {step.action} {step.state}: {step.detail}"
            yield from _wrap_line("    ", line)


def _wrap_line(prefix: str, line: str) -> list[str]:
    plain = "".join(char if char.isprintable() else "?" for char in line)
    parts = textwrap.wrap(plain, WIDTH - len(prefix), break_on_hyphens=False) or [""]
    return [(prefix if index == 0 else " " * len(prefix)) + part for index, part in enumerate(parts)]


QUICK_DIAGNOSIS_S = 10.0
"""Time limit for a quick diagnosis: a login, and two samples 5 s apart. A thorough one follows before any refusal."""


class RecoveryTransport(Protocol):
    """An alternative to stressor's SSH for reaching the hosts, such as Ansible."""

    def collect_facts(self, hosts: Sequence[Host]) -> tuple[MemberFacts, ...]: ...

    def create_step_runner(self, cluster: str, local_runner: SshStepRunner) -> StepRunner: ...


@dataclass(frozen=True, slots=True)
class RecoveryRequest:
    """The inputs of one `stressor recover` invocation.

    `state` is the state directory. `budget_s` excludes the monitoring, which lasts `hold_s`. `transport` replaces SSH.
    `plan_path` is the file for `--write-plan`.
    """

    hosts: tuple[Host, ...]
    options: RecoveryOptions
    state: Path
    budget_s: float
    hold_s: float
    prove: bool = False
    transport: RecoveryTransport | None = None
    plan_path: str | None = None

    @property
    def folder(self) -> Path:
        """The cluster's journal directory. `--host` clusters share one name, so a hash of the hosts is appended."""
        name = self.options.cluster
        if "--host" in self.options.target_args:
            hosts = " ".join(sorted(host.name for host in self.hosts))
            name = f"{name}-{sha256(hosts.encode()).hexdigest()[:12]}"
        return self.state / "recover" / name

    def collect_facts(self, thorough: bool) -> tuple[MemberFacts, ...]:
        """Collect facts from all members, within QUICK_DIAGNOSIS_S unless `thorough`."""
        if self.transport is not None:
            return self.transport.collect_facts(self.hosts)
        full = create_diagnoser(self.prove)
        selected = full if thorough else replace(full, prove=False, budget_s=QUICK_DIAGNOSIS_S)
        return selected.collect_facts(self.hosts)


def print_script() -> None:
    """Print the recovery script, for running the steps manually."""
    sys.stdout.write(load_recovery_script().decode())


def show_recovery_plan(request: RecoveryRequest, is_json: bool) -> ExitCode:
    """Print the plan and its fallbacks without applying them."""
    print_progress(f"RECOVER   {request.options.cluster}  {len(request.hosts)} hosts, read-only")
    facts = request.collect_facts(True)
    diagnosis = diagnose_cluster(facts, now_unix_s=time.time())
    decisions = preview_recovery(facts, diagnosis, request.options)
    if request.plan_path is not None:
        _write_plan(Path(request.plan_path), decisions[0])
    if is_json:
        sys.stdout.write(render_preview_json(decisions, request.options, diagnosis))
    else:
        sys.stdout.write(render_preview_text(decisions, request.options))
    return get_preview_exit_code(decisions[0])


def _write_plan(path: Path, decision: RecoveryDecision) -> None:
    """Write the plan for playbooks/etcd-recover.yml, with mode 0600 because it runs as root. Raises ConfigError."""
    # Imported late: a recovery over SSH does not need it.
    from stressor.etcd.recover.ansible import PLAN_VALID_S, render_playbook_plan

    try:
        text = render_playbook_plan(decision, time.time())
        with open(os.open(path, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600), "w") as file:
            file.write(text)
    except ValueError as error:
        print_progress(f"no plan file: {error}")
    except OSError as error:
        raise ConfigError((f"{path}: cannot be written: {error.strerror}",)) from error
    else:
        print_progress(f"plan file {path}, valid for {PLAN_VALID_S / 60:.0f} min")


def run_recovery(request: RecoveryRequest, is_json: bool) -> ExitCode:
    """Run the recovery and print the result. Raises LockHeld before any change. A failing local disk does not
    stop it."""
    # The terminal may be lost with the network that is being repaired.
    signal.signal(signal.SIGHUP, signal.SIG_IGN)
    print_progress(f"RECOVER   {request.options.cluster}  {len(request.hosts)} hosts over SSH, API not used")
    is_disk_ok = is_disk_responsive(request.folder)
    lock_fd = _try_lock(request.folder) if is_disk_ok else None
    try:
        result, monitoring = _recover_and_monitor(request, is_disk_ok)
    except KeyboardInterrupt:
        print_progress(f"interrupted. Fail-safe timers restart any stopped units within {FAILSAFE_S:.0f} s.")
        print_progress("Run the same command to diagnose again and continue.")
        return ExitCode.INTERRUPTED
    finally:
        if lock_fd is not None:
            os.close(lock_fd)
    render = render_result_json if is_json else render_result_text
    sys.stdout.write(render(result, monitoring, request.options))
    return evaluate_recovery(result, monitoring).code


def _try_lock(folder: Path) -> int | None:
    """Take the local recovery lock. Raises LockHeld. None if the disk is full; the hosts' leases still apply."""
    try:
        return acquire_recovery_lock(folder)
    except JournalError:
        return None


def _recover_and_monitor(request: RecoveryRequest, is_disk_ok: bool) -> tuple[RecoveryResult, MonitoringResult | None]:
    checkpoint = load_checkpoint(request.folder, time.time()) if is_disk_ok else None
    if checkpoint is not None:
        action = "resuming" if checkpoint.plan is not None else "taking over from"
        print_progress(f"{action} interrupted recovery {checkpoint.recovery_id}")
        request = replace(request, options=replace(request.options, recovery_id=checkpoint.recovery_id))
    journal = _open_journal_if_possible(request, is_disk_ok)
    runner = _create_step_runner(request)
    executor = RecoveryExecutor(
        runner, journal, request.options, request.collect_facts, request.budget_s, print_stage_result
    )
    try:
        result = executor.run(checkpoint)
        monitoring = _monitor_recovery(request, result, runner)
        journal.record_monitoring(monitoring)
        journal.close(evaluate_recovery(result, monitoring).verdict)
        return result, monitoring
    except KeyboardInterrupt:
        journal.record_interrupt()
        raise
    finally:
        runner.close()


def _open_journal_if_possible(request: RecoveryRequest, is_disk_ok: bool) -> RecoveryJournal:
    """Open the journal. If the local disk is full or hung, continue without one: etcd cannot wait for it."""
    problem = "the disk does not respond"
    if is_disk_ok:
        try:
            return start_recovery_journal(request.folder, request.options, "recover")
        except JournalError as error:
            problem = str(error)
    _warn_no_journal(problem)
    return RecoveryJournal(None, time.monotonic)


def _warn_no_journal(problem: str) -> None:
    print_progress(f"WARNING   cannot write the journal on this machine: {problem}")
    print_progress("          The recovery continues but CANNOT BE RESUMED. If it is killed, hosts")
    print_progress(f"          restart their units within {FAILSAFE_S:.0f} s. Then run the same command again.")


def _create_step_runner(request: RecoveryRequest) -> StepRunner:
    ssh_runner = SshStepRunner(request.hosts, connect_host, request.options.script)
    return (
        ssh_runner
        if request.transport is None
        else request.transport.create_step_runner(request.options.cluster, ssh_runner)
    )


def start_recovery_journal(folder: Path, options: RecoveryOptions, subcommand: str) -> RecoveryJournal:
    """Create a journal in `folder` and print its path. Raises JournalError."""
    start_s = time.monotonic()
    header = JournalHeader(
        run=options.recovery_id,
        cluster=options.cluster,
        suite=subcommand,
        anchor_unix_s=time.time(),
        anchor_boot_s=time.clock_gettime(time.CLOCK_BOOTTIME),
        user=get_user_name(os.environ),
        host=os.uname().nodename,
        argv=tuple(sys.argv),
        reason=subcommand,
        pid=os.getpid(),
        origin=describe_origin(os.environ),
    )
    journal, path = open_recovery_journal(
        folder, header, lambda: time.monotonic() - start_s, _warn_no_journal, use_child=True
    )
    print_progress(f"journal   {path}")
    return journal


def _monitor_recovery(request: RecoveryRequest, result: RecoveryResult, runner: StepRunner) -> MonitoringResult | None:
    """Monitor the quorum, then check that the hosts' API servers are ready."""
    if not result.plan_results or not has_quorum(result.facts):
        return None
    before = result.before
    replaced = [plan_result for plan_result in result.plan_results if plan_result.plan.level is RecoveryLevel.REPLACE]
    if replaced:
        # After a replacement, the new member list is the baseline.
        problems = find_replacement_problems(before, result.facts) if replaced[-1].is_complete else ()
        before = result.facts
        if problems:
            return MonitoringResult(0.0, problems)
    print_progress(f"the quorum is back; monitoring it for {request.hold_s:.0f} s")
    history = [*result.before, *result.facts]

    def poll_facts() -> tuple[MemberFacts, ...]:
        facts = request.collect_facts(True)
        history.extend(facts)
        return facts

    monitoring = monitor_quorum(before, poll_facts, request.hold_s)
    if monitoring.problems:
        return monitoring
    excluded_hosts = resolve_exclusions(result.facts, request.options.without).hosts
    included = [member for member in history if member.host not in excluded_hosts]
    build_ready_step = StepBuilder(request.options, RecoveryLevel.RESTART_ALL).check_api_ready
    server_results = verify_control_plane(
        included, lambda: request.collect_facts(False), build_ready_step, lambda steps: runner.run_steps(steps, 10.0)
    )
    return replace(monitoring, servers=server_results)


def print_stage_result(stage: RecoveryStage, results: Sequence[StepResult]) -> None:
    for line in render_stage_progress(stage, results):
        print_progress(line)


def print_progress(line: str) -> None:
    """Print a progress line to stderr; stdout carries the result. A closed terminal is ignored."""
    with contextlib.suppress(OSError):
        print(line, file=sys.stderr, flush=True)
