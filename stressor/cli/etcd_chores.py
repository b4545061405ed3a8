import json
import os
import sys
import time
from collections.abc import Iterable, Iterator, Mapping, Sequence
from pathlib import Path

from stressor import wire
from stressor.cli.recover import ABORT_COMMAND, EtcdTarget, create_recovery_id
from stressor.cli.recover_flow import RecoveryRequest, print_progress, print_stage_result, start_recovery_journal
from stressor.cli.wiring_etcd import connect_host, create_diagnoser
from stressor.cluster.lock import verify_hosts_unlocked
from stressor.core.ladder import NoActionNeeded, RecoveryDecision, RecoveryOptions, RecoveryPlan, RecoveryRefusal
from stressor.core.member import MemberFacts
from stressor.core.upkeep import MaintenanceOperation, preview_maintenance
from stressor.engine.recover import RecoveryExecutor
from stressor.engine.recover_crew import SshStepRunner, StepState
from stressor.engine.recover_trail import acquire_recovery_lock
from stressor.engine.upkeep import MaintenanceResult, execute_maintenance
from stressor.errors import ExitCode, LockHeld
from stressor.journal import encode_value
from stressor.model import Host
from stressor.report.etcd import (
    build_json_header,
    format_confirm_command,
    format_preview_verdict,
    list_db_usages,
    render_maintenance_plans,
    wrap_line,
)
from stressor.report.recovery import format_recovery_next_step, get_preview_exit_code
from stressor.ssh.connect import connect_with_fallback
from stressor.state.lifeline import get_state_dir

MAINTENANCE_BUDGET_S = 3600.0
"""Time limit for all members. One defragmentation may take 120 s."""


def show_maintenance_plans(target: EtcdTarget, operation: MaintenanceOperation, as_json: bool) -> ExitCode:
    """Print the plans without applying them."""
    print_progress(f"ETCD      {target.cluster}  {len(target.hosts)} hosts over SSH, read-only")
    options = _build_options(target)
    diagnosis, facts = create_diagnoser(False).diagnose(target.hosts)
    decisions = preview_maintenance(operation, facts, diagnosis, options)
    first, code = decisions[0], get_preview_exit_code(decisions[0])
    next_step = _format_next_step(first, options, operation)
    if as_json:
        details = {"decisions": [{wire.get_tag(decision): encode_value(decision)} for decision in decisions]}
        _print_json(
            {**build_json_header(format_preview_verdict(first), int(code), next_step, target.cluster), **details}
        )
    else:
        _print_result(render_maintenance_plans(decisions), format_preview_verdict(first), next_step)
    return code


def run_maintenance(target: EtcdTarget, operation: MaintenanceOperation, as_json: bool) -> ExitCode:
    """Apply the operation and print the result.

    Raises LockHeld if a run or other work on this etcd is active, and JournalError, before anything is changed.
    """
    print_progress(f"ETCD      {target.cluster}  {len(target.hosts)} hosts over SSH, API not used")
    options, state = _build_options(target), get_state_dir(os.environ)
    folder = RecoveryRequest(target.hosts, options, state, MAINTENANCE_BUDGET_S, 0.0).folder
    lock_fd = acquire_recovery_lock(folder)
    try:
        verify_hosts_unlocked(target.hosts, connect_with_fallback)
        # Use a separate directory: a recovery would resume a journal that it finds in its own.
        result = _execute_with_journal(target, operation, options, state / "etcd" / folder.name)
    except KeyboardInterrupt:
        print_progress("interrupted. An operation that has started on a member will finish. Check with:")
        print_progress("stressor etcd status")
        return ExitCode.INTERRUPTED
    finally:
        os.close(lock_fd)
    code, verdict = evaluate_maintenance(result, target.hosts, operation)
    next_step = "" if code is ExitCode.PASS else _format_next_step(result.decision, options, operation)
    if as_json:
        details = {
            "performed": encode_value(result.plan_results),
            "decision": {wire.get_tag(result.decision): encode_value(result.decision)},
        }
        _print_json({**build_json_header(verdict, int(code), next_step, target.cluster), **details})
    else:
        _print_result(_render_result(result), verdict, next_step)
    return code


def _format_next_step(decision: RecoveryDecision, options: RecoveryOptions, operation: MaintenanceOperation) -> str:
    if isinstance(decision, RecoveryPlan):
        return format_confirm_command(operation, options)
    return format_recovery_next_step(decision, options)


def _print_result(lines: Iterable[str], verdict: str, next_step: str) -> None:
    footer = [*wrap_line("VERDICT ", verdict), *(wrap_line("next    ", next_step) if next_step else [])]
    sys.stdout.write("\n".join((*lines, *footer)) + "\n")


def _print_json(document: Mapping[str, object]) -> None:
    sys.stdout.write(json.dumps(document, indent=2) + "\n")


def evaluate_maintenance(
    result: MaintenanceResult, hosts: Sequence[Host], operation: MaintenanceOperation
) -> tuple[ExitCode, str]:
    """Return the exit code and the verdict, based only on steps that the hosts confirmed."""
    done = [plan_result.plan.hosts[0] for plan_result in result.plan_results if plan_result.is_complete]
    if isinstance(result.decision, NoActionNeeded):
        return ExitCode.PASS, f"{result.decision.reasons}: {', '.join(done)}"
    if not result.plan_results:
        return ExitCode.REFUSED, "refused, nothing was done"
    remaining = [host.name for host in hosts if host.name not in done and operation is MaintenanceOperation.DEFRAG]
    verdict = f"stopped before completion; done: {', '.join(done) or 'none'}"
    return ExitCode.UNVERIFIED_HOSTS, verdict + (f"; not done: {', '.join(remaining)}" if remaining else "")


def _render_result(result: MaintenanceResult) -> Iterator[str]:
    """Yield each member's size change, then the reasons for stopping."""
    sizes = zip(result.facts, list_db_usages(result.before), list_db_usages(result.facts), strict=True)
    for member, before, after in sizes:
        if result.plan_results and before.size is not None and after.size is not None:
            change = f"{before.size / 2**20:.1f} MiB before, {after.size / 2**20:.1f} MiB now"
            yield from wrap_line("    ", f"{member.host}: {change}")
    for step in (step for plan_result in result.plan_results for step in plan_result.step_results):
        if step.state is not StepState.DONE:
            yield from wrap_line("    ! ", f"{step.host}: {step.action} {step.state}: {step.detail}")
    if isinstance(result.decision, RecoveryRefusal):
        for reason in result.decision.reasons:
            yield from wrap_line("    ! ", reason)


def _execute_with_journal(
    target: EtcdTarget, operation: MaintenanceOperation, options: RecoveryOptions, folder: Path
) -> MaintenanceResult:
    journal = start_recovery_journal(folder, options, f"etcd {operation}")
    runner = SshStepRunner(target.hosts, connect_host, options.script)

    def collect_facts(_thorough: bool) -> tuple[MemberFacts, ...]:
        return create_diagnoser(False).collect_facts(target.hosts)

    try:
        executor = RecoveryExecutor(runner, journal, options, collect_facts, MAINTENANCE_BUDGET_S, print_stage_result)
        result = execute_maintenance(executor, operation, _announce_plan, lambda: _has_active_guard(target.hosts))
        journal.close(evaluate_maintenance(result, target.hosts, operation)[1])
        return result
    finally:
        runner.close()


def _build_options(target: EtcdTarget) -> RecoveryOptions:
    abort = (*ABORT_COMMAND, target.cluster) if target.may_have_load else ()
    return RecoveryOptions(
        target.cluster, create_recovery_id(time.time(), os.urandom(3)), target_args=target.cli_args, abort=abort
    )


def _has_active_guard(hosts: Sequence[Host]) -> bool:
    """Return whether a run's guard is active on any of the hosts."""
    try:
        verify_hosts_unlocked(hosts, connect_with_fallback)
    except LockHeld:
        return True
    return False


def _announce_plan(plan: RecoveryPlan) -> None:
    limit_s = max(step.limit_s for step in plan.stages[0].steps)
    print_progress(f"    {plan.stages[0].name}, {limit_s:.0f} s at most ...")
