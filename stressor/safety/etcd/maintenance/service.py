"""Run `stressor etcd` status, snapshot, compact and defrag. Emergency commands (I6).

Compaction and defragmentation use the steps, script and journal of a recovery, with a full diagnosis between members.
They stop at the first failed step or unhealthy member.
"""

import os
import shutil
import sys
import time
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass, replace
from pathlib import Path

from stressor.access.ssh.connect import connect_with_fallback
from stressor.access.state.lifeline import get_state_dir
from stressor.base import wire
from stressor.base.errors import ExitCode, LockHeld, NoSnapshot, Refused
from stressor.base.model.hosts import Host
from stressor.engine.journal.writer import encode_value
from stressor.safety.cluster.lock import verify_hosts_unlocked
from stressor.safety.etcd.diagnose.collector import connect_host, create_diagnoser
from stressor.safety.etcd.diagnose.diagnosis import diagnose_cluster
from stressor.safety.etcd.diagnose.render import get_diagnosis_exit_code
from stressor.safety.etcd.maintenance.planner import (
    MaintenanceOperation,
    choose_snapshot_source,
    plan_maintenance,
    preview_maintenance,
)
from stressor.safety.etcd.maintenance.render import (
    format_confirm_command,
    format_preview_verdict,
    render_maintenance_plans,
    render_status_json,
    render_status_text,
)
from stressor.safety.etcd.maintenance.snapshot import (
    EtcdSnapshot,
    SnapshotDownloader,
    SnapshotProgress,
    get_snapshot_dir,
    read_snapshot_version,
    record_snapshot,
    require_unused_path,
)
from stressor.safety.etcd.model.diagnosis import ClusterState
from stressor.safety.etcd.model.facts import MemberFacts
from stressor.safety.etcd.output import print_progress, render_json, render_text, wrap_line
from stressor.safety.etcd.probes.database import DatabaseError, read_local_database
from stressor.safety.etcd.recover.advice import check_next_steps
from stressor.safety.etcd.recover.checkpoint import acquire_recovery_lock
from stressor.safety.etcd.recover.executor import DIAGNOSIS_INTERVAL_S, PlanResult, RecoveryExecutor
from stressor.safety.etcd.recover.model import (
    NoActionNeeded,
    RecoveryDecision,
    RecoveryOptions,
    RecoveryPlan,
    RecoveryRefusal,
    list_attempted_levels,
)
from stressor.safety.etcd.recover.render import format_recovery_next_step, get_preview_exit_code
from stressor.safety.etcd.recover.service import RecoveryRequest, print_stage_result, start_recovery_journal
from stressor.safety.etcd.recover.step_runner import SshStepRunner
from stressor.safety.etcd.recover.target import EtcdTarget
from stressor.safety.etcd.recover.verdict import render_failed_steps, serialize_decision
from stressor.safety.etcd.versions import describe_version, is_older

MAX_HEALTH_CHECKS = 3
"""Diagnoses between two members before the cluster counts as unhealthy. A pause may cause an election."""


@dataclass(frozen=True, slots=True)
class MaintenanceResult:
    """The result of a maintenance operation.

    `decision` is NoActionNeeded on success, a refusal if a member was unhealthy, or the plan whose step failed.
    `before` and `facts` are the first and last observations.
    """

    decision: RecoveryDecision
    plan_results: tuple[PlanResult, ...]
    before: tuple[MemberFacts, ...]
    facts: tuple[MemberFacts, ...]


def execute_maintenance(
    executor: RecoveryExecutor,
    operation: MaintenanceOperation,
    on_plan: Callable[[RecoveryPlan], None],
    has_load: Callable[[], bool],
) -> MaintenanceResult:
    """Apply `operation` until it is complete or cannot continue. Exceptions of `executor.observe` propagate.

    `on_plan` is called before each member. `has_load` is checked between members, for a run that started meanwhile.
    """
    plan_results, before = list[PlanResult](), tuple[MemberFacts, ...]()
    options, check_count = executor.options, 0
    while True:
        facts = tuple(executor.observe(True))
        before, check_count = before or facts, check_count + 1
        diagnosis = diagnose_cluster(facts, now_unix_s=executor.unix_s())
        decision = plan_maintenance(operation, facts, diagnosis, options)
        if isinstance(decision, RecoveryPlan) and plan_results and has_load():
            options = replace(options, abort=("stressor", "abort"))
            decision = plan_maintenance(operation, facts, diagnosis, options)
        if isinstance(decision, RecoveryRefusal) and plan_results and check_count < MAX_HEALTH_CHECKS:
            executor.sleep(DIAGNOSIS_INTERVAL_S)
            continue
        if isinstance(decision, RecoveryPlan):
            on_plan(decision)
            plan_results.append(executor.execute_plan(decision))
            options, check_count = options.with_attempted(list_attempted_levels(decision)), 0
            if plan_results[-1].is_complete:
                continue
            facts = tuple(executor.observe(True))
        return MaintenanceResult(decision, tuple(plan_results), before, facts)


MAINTENANCE_BUDGET_S = 3600.0
"""Time limit for all members. One defragmentation may take 120 s."""


def show_maintenance_plans(target: EtcdTarget, operation: MaintenanceOperation, as_json: bool) -> ExitCode:
    """Print the plans without applying them."""
    print_progress(f"ETCD      {target.cluster}  {len(target.hosts)} hosts over SSH, read-only")
    options = target.create_options()
    diagnosis, facts = create_diagnoser(False, target.cluster_uid).diagnose(target.hosts)
    decisions = preview_maintenance(operation, facts, diagnosis, options)
    first, code = decisions[0], get_preview_exit_code(decisions[0])
    next_step = _format_next_step(first, options, operation)
    verdict = format_preview_verdict(first)
    if as_json:
        serialized = list(map(serialize_decision, decisions))
        sys.stdout.write(render_json(verdict, code, next_step, target.cluster, decisions=serialized))
    else:
        sys.stdout.write(render_text(render_maintenance_plans(decisions), verdict, next_step))
    return code


def run_maintenance(target: EtcdTarget, operation: MaintenanceOperation, as_json: bool) -> ExitCode:
    """Apply the operation and print the result.

    Raises LockHeld if a run or other work on this etcd is active, and JournalError, before anything is changed.
    """
    print_progress(f"ETCD      {target.cluster}  {len(target.hosts)} hosts over SSH, API not used")
    options, state = target.create_options(), get_state_dir(os.environ)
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
        performed, decision = encode_value(result.plan_results), serialize_decision(result.decision)
        sys.stdout.write(render_json(verdict, code, next_step, target.cluster, performed=performed, decision=decision))
    else:
        sys.stdout.write(render_text(_render_result(result), verdict, next_step))
    return code


def _format_next_step(decision: RecoveryDecision, options: RecoveryOptions, operation: MaintenanceOperation) -> str:
    if isinstance(decision, RecoveryPlan):
        return format_confirm_command(operation, options)
    return format_recovery_next_step(decision, options)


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
    for first, last in zip(result.before, result.facts, strict=True):
        before, after = first.db_usage.size, last.db_usage.size
        if result.plan_results and before is not None and after is not None:
            yield from wrap_line("    ", f"{last.host}: {before / 2**20:.1f} MiB before, {after / 2**20:.1f} MiB now")
    for plan_result in result.plan_results:
        yield from render_failed_steps("    ! ", plan_result.step_results)
    if isinstance(result.decision, RecoveryRefusal):
        for reason in result.decision.reasons:
            yield from wrap_line("    ! ", reason)


def _execute_with_journal(
    target: EtcdTarget, operation: MaintenanceOperation, options: RecoveryOptions, folder: Path
) -> MaintenanceResult:
    journal = start_recovery_journal(folder, options, f"etcd {operation}")
    runner = SshStepRunner(target.hosts, connect_host, options.script)

    def collect_facts(_thorough: bool) -> tuple[MemberFacts, ...]:
        return create_diagnoser(False, target.cluster_uid).collect_facts(target.hosts)

    try:
        executor = RecoveryExecutor(runner, journal, options, collect_facts, MAINTENANCE_BUDGET_S, print_stage_result)
        result = execute_maintenance(executor, operation, _announce_plan, lambda: _has_active_guard(target.hosts))
        journal.close(evaluate_maintenance(result, target.hosts, operation)[1])
        return result
    finally:
        runner.close()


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


def show_status(target: EtcdTarget, as_json: bool) -> ExitCode:
    """Diagnose all members and print the state of their databases."""
    print_progress(f"ETCD      {target.cluster}  {len(target.hosts)} hosts over SSH, read-only")
    diagnosis, facts = create_diagnoser(False, target.cluster_uid).diagnose(target.hosts)
    diagnosis = check_next_steps(diagnosis, facts, target.cluster)
    render = render_status_json if as_json else render_status_text
    sys.stdout.write(render(diagnosis, facts, _get_cluster_name(target), target.named_inventory))
    return get_diagnosis_exit_code(diagnosis)


def save_snapshot(target: EtcdTarget, out: Path | None, as_json: bool) -> ExitCode:
    """Take a snapshot and print its path. Raises Refused and NoSnapshot."""
    if out is not None:
        require_unused_path(out)
    print_progress(f"SNAPSHOT  {target.cluster}  {len(target.hosts)} hosts over SSH, API not used")
    diagnosis, facts = create_diagnoser(False, target.cluster_uid).diagnose(target.hosts)
    source = choose_snapshot_source(facts, diagnosis)
    if isinstance(source, RecoveryRefusal):
        raise Refused("\n".join(("REFUSED: no member to take a snapshot from", *source.reasons)), code=source.code)
    if diagnosis.cluster is not ClusterState.HEALTHY:
        print_progress(f"NOTE      the cluster is {diagnosis.cluster}: other members may have newer writes")
    if target.may_have_load:
        print_progress("NOTE      a run may be loading the cluster; reading the whole db adds to that load")
    print_progress(f"from      {source.host}")
    records_dir = get_snapshot_dir(get_state_dir(os.environ), target.cluster)
    try:
        saved = _download_snapshot(target, source, out or _create_default_path(records_dir))
    except KeyboardInterrupt:
        print_progress("interrupted: no snapshot was saved")
        return ExitCode.INTERRUPTED
    require_cluster_snapshot(saved, target.cluster_uid)
    version = read_snapshot_version(Path(saved.path))
    if older_hosts := [member.host for member in facts if is_older(member.installed_version, version)]:
        hosts, needed = ", ".join(older_hosts), describe_version(version)
        print_progress(f"NOTE      the etcd on {hosts} is too old for this snapshot: install {needed} before a restore")
    try:
        record_snapshot(records_dir, saved)
    except OSError as error:
        print_progress(f"NOTE      preflight will not find this snapshot: cannot write {records_dir}: {error.strerror}")
    # Scripts match this released value.
    document = render_json("taken and proven", 0, "", _get_cluster_name(target), **wire.to_dict(saved))
    sys.stdout.write(document if as_json else _render_snapshot(saved))
    return ExitCode.PASS


def require_cluster_snapshot(saved: EtcdSnapshot, cluster_uid: str | None) -> None:
    """Raise NoSnapshot if the file is empty or another cluster's. The member may have changed since its diagnosis."""
    if cluster_uid is None:
        return
    try:
        database = read_local_database(Path(saved.path), wanted_uid=cluster_uid)
    except (OSError, DatabaseError) as error:
        raise NoSnapshot(f"{saved.path} is not recorded as a backup: {error}. Run: stressor diagnose") from error
    problem = "it has no keys" if database.revision == 0 else database.describe_other_cluster(cluster_uid)
    if not problem:
        return
    raise NoSnapshot(
        f"{saved.path} is not recorded as a backup: {problem}. If data was lost, run `stressor diagnose`. "
        "If the cluster was rebuilt on purpose, run `stressor preflight --replace-cluster`"
    )


def _download_snapshot(target: EtcdTarget, source: MemberFacts, path: Path) -> EtcdSnapshot:
    downloader = SnapshotDownloader(connect_host, SnapshotProgress().report_progress, shutil.which("etcdutl"))
    host = next(candidate for candidate in target.hosts if candidate.name == source.host)
    return downloader.download_snapshot(host, source, path.absolute())


def _create_default_path(folder: Path) -> Path:
    folder.mkdir(mode=0o700, parents=True, exist_ok=True)
    return folder / time.strftime("%Y%m%dT%H%M%SZ.db", time.gmtime())


def _get_cluster_name(target: EtcdTarget) -> str | None:
    """Return the name for `--cluster`, or None if the hosts were given with `--host`."""
    return target.cluster if "--cluster" in target.cli_args else None


def _render_snapshot(saved: EtcdSnapshot) -> str:
    verification = "checksum matches" if saved.keys is None else "checksum matches, etcdutl can read it"
    exact = "" if saved.keys is not None else " or later"
    keys = "" if saved.keys is None else f", {saved.keys} keys with their history"
    lines = [
        saved.path,
        *wrap_line("    ", f"{saved.size_bytes} bytes, revision {saved.revision}{exact}{keys}"),
        *wrap_line("    ", f"sha256 of the db: {saved.sha256}"),
        *wrap_line("VERDICT ", f"taken from {saved.host} and verified: {verification}"),
        *wrap_line("        ", "the file contains every Secret of the cluster: store it securely"),
    ]
    return "\n".join(lines) + "\n"
