"""Run `stressor recover`: show or apply the plan, monitor the quorum, and print the result (I6)."""

import os
import signal
import sys
import time
from collections.abc import Sequence
from dataclasses import dataclass, replace
from hashlib import sha256
from pathlib import Path
from typing import Protocol

from stressor.base.errors import ConfigError, ExitCode, JournalError
from stressor.base.model.hosts import Host
from stressor.engine.journal.reader import JournalHeader
from stressor.safety.abort.factory import describe_origin, get_user_name
from stressor.safety.etcd.diagnose.collector import connect_host, create_diagnoser
from stressor.safety.etcd.diagnose.diagnosis import diagnose_cluster
from stressor.safety.etcd.diagnose.member_data import classify_members
from stressor.safety.etcd.model.facts import MemberFacts
from stressor.safety.etcd.output import print_progress
from stressor.safety.etcd.recover.checkpoint import (
    RecoveryJournal,
    acquire_recovery_lock,
    is_disk_responsive,
    load_checkpoint,
    open_recovery_journal,
)
from stressor.safety.etcd.recover.cluster_view import has_quorum, resolve_exclusions
from stressor.safety.etcd.recover.executor import RecoveryExecutor, RecoveryResult
from stressor.safety.etcd.recover.model import (
    FAILSAFE_S,
    RecoveryDecision,
    RecoveryLevel,
    RecoveryOptions,
    RecoveryStage,
)
from stressor.safety.etcd.recover.planner import preview_recovery
from stressor.safety.etcd.recover.render import (
    get_preview_exit_code,
)
from stressor.safety.etcd.recover.step_runner import SshStepRunner, StepResult, StepRunner, load_recovery_script
from stressor.safety.etcd.recover.steps import StepBuilder
from stressor.safety.etcd.recover.verdict import (
    evaluate_preview_coverage,
    evaluate_recovery,
    is_refused_unchanged,
    render_preview_json,
    render_preview_text,
    render_result_json,
    render_result_text,
    render_stage_progress,
)
from stressor.safety.etcd.recover.verification import (
    MonitoringResult,
    add_member_health,
    find_replacement_problems,
    monitor_quorum,
    verify_control_plane,
)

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
    `plan_path` is the file for `--write-plan`. `cluster_uid` identifies the data that the members should have.
    """

    hosts: tuple[Host, ...]
    options: RecoveryOptions
    state: Path
    budget_s: float
    hold_s: float
    prove: bool = False
    transport: RecoveryTransport | None = None
    plan_path: str | None = None
    cluster_uid: str | None = None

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
            return classify_members(self.transport.collect_facts(self.hosts), self.cluster_uid)
        full = create_diagnoser(self.prove, self.cluster_uid)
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
    options = request.options
    if options.is_abort_precaution:
        # The exit code and the plan file are about etcd. The scope says that an abort comes first.
        options = options.with_attempted(frozenset({(RecoveryLevel.ABORT, "")}))
    decisions = preview_recovery(facts, diagnosis, options)
    coverage = evaluate_preview_coverage(decisions[0], diagnosis, facts)
    if request.plan_path is not None:
        _write_plan(Path(request.plan_path), decisions[0])
    if is_json:
        sys.stdout.write(render_preview_json(decisions, request.options, diagnosis, coverage))
    else:
        sys.stdout.write(render_preview_text(decisions, request.options, coverage))
    return get_preview_exit_code(decisions[0])


def _write_plan(path: Path, decision: RecoveryDecision) -> None:
    """Write the plan for playbooks/etcd-recover.yml, with mode 0600 because it runs as root. Raises ConfigError."""
    # Imported late: a recovery over SSH does not need it.
    from stressor.safety.etcd.recover.ansible import PLAN_VALID_S, render_playbook_plan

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
        print_progress("the playbook does not stop load: run `stressor abort` before it")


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
    if request.transport is None:
        return ssh_runner
    return request.transport.create_step_runner(request.options.cluster, ssh_runner)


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
    if not result.plan_results or is_refused_unchanged(result) or not has_quorum(result.facts):
        return None
    before = result.before
    replaced = [plan_result for plan_result in result.plan_results if plan_result.plan.level is RecoveryLevel.REPLACE]
    if replaced:
        # After a replacement, the new member list is the baseline.
        problems = find_replacement_problems(before, result.facts) if replaced[-1].is_complete else ()
        before = result.facts
        if problems:
            return MonitoringResult(0.0, problems)
    after = "" if result.quorum_after_s is None else f" after {result.quorum_after_s:.1f} s"
    print_progress(f"the quorum is back{after}; monitoring it for {request.hold_s:.0f} s")
    history = [*result.before, *result.facts]
    polls: list[tuple[MemberFacts, ...]] = []

    def poll_facts() -> tuple[MemberFacts, ...]:
        facts = request.collect_facts(True)
        history.extend(facts)
        polls.append(facts)
        return facts

    monitoring = monitor_quorum(before, poll_facts, request.hold_s, print_line=print_progress)
    monitoring = add_member_health(monitoring, polls, time.time())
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
