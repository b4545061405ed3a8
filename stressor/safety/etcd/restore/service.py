"""Run `stressor etcd restore`: show its plan, perform or continue it, or abandon it (I6)."""

import os
import shlex
import signal
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, closing, contextmanager, suppress
from dataclasses import dataclass, field, replace
from pathlib import Path

from stressor.base.errors import ExitCode, JournalError
from stressor.safety.etcd.model.facts import MemberFacts
from stressor.safety.etcd.output import print_progress
from stressor.safety.etcd.recover.checkpoint import acquire_recovery_lock
from stressor.safety.etcd.recover.restore_steps.etcdutl import build_release_step
from stressor.safety.etcd.recover.restore_steps.model import FileLocation, RestoreAction
from stressor.safety.etcd.recover.restore_steps.planner import build_restore_steps
from stressor.safety.etcd.restore import continuation, planner, refusals, results
from stressor.safety.etcd.restore.connections import HostConnections
from stressor.safety.etcd.restore.executor import RestoreExecutor, Stage, StageChecker, list_problems, run_stage
from stressor.safety.etcd.restore.host_checks import PERFORMED_DISTROS
from stressor.safety.etcd.restore.model import (
    RestoreChoice,
    RestorePlan,
    RestoreProgress,
    RestoreRefused,
    RestoreSource,
)
from stressor.safety.etcd.restore.render import (
    RestoreResult,
    describe_stage,
    describe_undo,
)
from stressor.safety.etcd.restore.scratch import ScratchSpace
from stressor.safety.etcd.restore.survey import RestoreRequest, inspect_hosts, survey_cluster


@dataclass(slots=True)
class RestoreSession:
    """One invocation: its connections, and the sources that it has found. `stack` removes temporary copies."""

    request: RestoreRequest
    connections: HostConnections
    stack: ExitStack
    sources: tuple[RestoreSource, ...] = ()
    lost_hosts: tuple[str, ...] = field(default=(), init=False)
    snapshot_path: Path | None = field(default=None, init=False)

    def open_snapshot(self, location: FileLocation) -> RestoreSource:
        """Verify a snapshot, and keep it for the upload. Raises RestoreRefused."""
        finder = self.request.create_source_finder(self.connections)
        snapshot = self.stack.enter_context(finder.open_snapshot(location, ScratchSpace.in_temp_dir()))
        self.snapshot_path = snapshot.path
        others = [source for source in self.sources if source.location != location]
        self.sources = planner.sort_sources((*others, snapshot.source))
        return snapshot.source

    def plan_new_restore(self, *, is_source_named: bool) -> RestorePlan:
        """Plan with the source on the command line, or else with the newest that passes. Raises RestoreRefused."""
        survey = survey_cluster(self.request, self.connections)
        self.sources, self.lost_hosts = survey.sources, survey.view.diagnosis.data.lost_hosts
        databases = [source.location for source in self.sources if source.is_member]
        self.request = replace(self.request, choice=planner.resolve_member_path(self.request.choice, databases))
        while True:
            choice = planner.add_default_source(self.request.choice, self.sources)
            try:
                source = self._open_source(choice)
                return planner.plan_restore(replace(survey, sources=self.sources), source, choice)
            except RestoreRefused as refusal:
                if refusal.code not in refusals.SOURCE_FAULT_CODES:
                    raise
                self.sources = planner.reject_source(self.sources, choice, refusal)
                if is_source_named:
                    raise
            self.request = replace(self.request, choice=choice.drop_source())

    def _open_source(self, choice: RestoreChoice) -> RestoreSource:
        if choice.snapshot is not None:
            return self.open_snapshot(choice.snapshot)
        self.snapshot_path = None
        return planner.find_member_source(self.sources, str(choice.from_member))

    def describe_plan(self, plan: RestorePlan, show_commands: bool) -> RestoreResult:
        # The command names every lost host: a member in a crash loop may be running when it is typed.
        plan = replace(plan, choice=replace(plan.choice, set_aside=self.lost_hosts))
        return results.describe_plan(self.request.target, plan, self.sources, show_commands)

    def refuse(self, refusal: RestoreRefused, verdict: str, *retry_args: str) -> RestoreResult:
        next_step = refusals.format_next_step(refusal, self.request.choice, self.request.target.cli_args, *retry_args)
        return RestoreResult(ExitCode.REFUSED, verdict, next_step, refusal.code, refusal.reasons, sources=self.sources)


@contextmanager
def open_session(request: RestoreRequest) -> Iterator[RestoreSession]:
    with ExitStack() as stack, closing(request.open_connections()) as connections:
        yield RestoreSession(request, connections, stack)


@contextmanager
def _hold_local_lock(request: RestoreRequest) -> Iterator[None]:
    lock_fd = acquire_recovery_lock(request.lock_folder)
    try:
        yield
    finally:
        os.close(lock_fd)


def _load_progress(request: RestoreRequest) -> tuple[RestoreProgress | None, Sequence[MemberFacts]]:
    """Return the unfinished restore, and if it has stopped anything, the members' present state."""
    progress = request.journal.load()
    if progress is None or not progress.has_stopped_something:
        return progress, ()
    return progress, request.collect_facts(request.target.hosts, False)


def show_restore_plan(request: RestoreRequest, show_commands: bool) -> RestoreResult:
    """Return the plan, or the rest of an unfinished restore. Nothing is changed."""
    print_progress(f"RESTORE   {request.target.cluster}  {len(request.target.hosts)} hosts over SSH, read-only")
    with open_session(request) as session:
        progress, facts = _load_progress(request)
        if progress is not None and continuation.is_outdated(progress, facts):
            progress = None
        if progress is not None and progress.has_stopped_something:
            return results.describe_unfinished(request.target, progress, show_commands)
        if progress is not None:
            session.request = _take_over(request, progress)
        try:
            plan = session.plan_new_restore(is_source_named=request.choice.has_source)
        except RestoreRefused as refusal:
            return session.refuse(refusal, "refused")
        return session.describe_plan(plan, show_commands)


def run_restore(request: RestoreRequest) -> RestoreResult:
    """Perform a restore, or continue the unfinished one. Raises LockHeld and JournalError."""
    # The terminal may be lost with the network that is being repaired.
    signal.signal(signal.SIGHUP, signal.SIG_IGN)
    print_progress(f"RESTORE   {request.target.cluster}  {len(request.target.hosts)} hosts over SSH")
    with _hold_local_lock(request), open_session(request) as session:
        progress, facts = _load_progress(request)
        if progress is not None and continuation.is_outdated(progress, facts):
            request.journal.close(progress.plan.inputs.restore_id)
            progress = None
        if progress is not None and progress.has_stopped_something:
            try:
                progress = _prepare_continuation(session, progress, facts)
            except RestoreRefused as refusal:
                verdict = "refused; the restore is still unfinished"
                return session.refuse(refusal, verdict, "--confirm", request.target.cluster)
            return _perform(session, progress)

        # While nothing has been stopped, every check is made again.
        if progress is not None:
            session.request = _take_over(request, progress)
        try:
            plan = session.plan_new_restore(is_source_named=request.choice.has_source)
        except RestoreRefused as refusal:
            if progress is not None:
                _release_hosts(session, progress)
            return session.refuse(refusal, "refused; nothing was stopped")
        # The newest source is only a suggestion. The operator decides which writes are lost.
        if not session.request.choice.has_source or plan.inputs.members[0].distro not in PERFORMED_DISTROS:
            result = session.describe_plan(plan, show_commands=False)
            return replace(result, exit_code=ExitCode.REFUSED, code="not-performed", verdict="nothing was changed")
        return _perform(session, RestoreProgress(plan))


def _take_over(request: RestoreRequest, progress: RestoreProgress) -> RestoreRequest:
    """Keep the ID of a restore that ended before it stopped anything, because it may have claimed hosts."""
    recovery_id = progress.plan.inputs.restore_id.removeprefix("stressor-")
    choice = request.choice
    if not choice.has_source:
        # The stored names may be out of date, and nothing is stopped yet, so only the typed ones count.
        choice = replace(continuation.merge_choices(progress.plan, choice), set_aside=choice.set_aside)
    return replace(request, options=replace(request.options, recovery_id=recovery_id), choice=choice)


def _prepare_continuation(
    session: RestoreSession, progress: RestoreProgress, facts: Sequence[MemberFacts]
) -> RestoreProgress:
    """Return the progress from which to continue, if that is still safe. Raises RestoreRefused."""
    plan = progress.plan
    print_progress(f"continuing restore {plan.inputs.restore_id}")
    databases = [FileLocation(member.host, f"{member.data_dir}/member/snap/db") for member in plan.inputs.members]
    choice = continuation.merge_choices(plan, planner.resolve_member_path(session.request.choice, databases))
    abandon_command = continuation.format_abandon_command(session.request.options)
    continuation.require_safe_continuation(progress, choice, facts, session.connections.hosts, session.request.options)
    if RestoreAction.SWAP not in progress.started:
        members = [
            MemberFacts(member.host, distro=member.distro, data_dir=member.data_dir) for member in plan.inputs.members
        ]
        # Read first, so that a slow inspection makes the journal look younger and not older.
        journal_age_s = session.request.journal.read_age_s()
        inspections, _ = inspect_hosts(session.connections, members, ())
        continuation.require_unchanged_data(progress, inspections, journal_age_s, abandon_command)
    if not continuation.has_same_source(choice, plan.choice):
        return replace(progress, plan=_switch_source(session, progress, choice), done=[])
    is_save_unfinished = (
        RestoreAction.SAVE_SNAPSHOT in progress.started and RestoreAction.SAVE_SNAPSHOT not in progress.done
    )
    if is_save_unfinished and choice.from_member and choice.checksum_reason and not plan.inputs.is_database_only:
        return replace(progress, plan=planner.switch_to_database(plan, choice), done=[])
    if choice.snapshot is not None and RestoreAction.COPY_SNAPSHOT not in progress.done:
        source = session.open_snapshot(choice.snapshot)
        if source.digest != plan.digest:
            reason = f"{choice.snapshot} has changed since the restore was planned"
            raise RestoreRefused("source-differs", reason, next_step="name another snapshot, or put the file back")
    return replace(progress, plan=replace(plan, choice=choice), done=continuation.list_lasting_actions(progress, facts))


def _switch_source(session: RestoreSession, progress: RestoreProgress, choice: RestoreChoice) -> RestorePlan:
    # After a swap, another source would give the members different data under one cluster ID.
    if RestoreAction.SWAP in progress.started or choice.snapshot is None:
        reason = "the source of an unfinished restore can only change to a snapshot, and only before the swap"
        command = results.format_confirmed_command(session.request.target, progress.plan.choice)
        next_step = "give up with --abandon in place of the source, or continue"
        raise RestoreRefused("source-differs", reason, next_step=next_step, command=command)
    source = session.open_snapshot(choice.snapshot)
    request = session.request
    return planner.switch_to_snapshot(progress.plan, source, choice, request.target.cluster_uid, request.options)


def _perform(session: RestoreSession, progress: RestoreProgress) -> RestoreResult:
    request, inputs = session.request, progress.plan.inputs
    print_progress(f"journal   {request.journal.path}")
    for warning in progress.plan.warnings:
        print_progress(f"WARNING   {warning}")
    checker = StageChecker(session.connections, request.start_limit_s)
    executor = RestoreExecutor(
        checker, progress, lambda: request.journal.save(progress), session.snapshot_path, _announce_stage
    )
    try:
        failure = executor.run(build_restore_steps(inputs))
    except KeyboardInterrupt:
        return results.report_unfinished(request.target, progress, ExitCode.INTERRUPTED, "interrupted")
    except JournalError as error:
        result = results.report_unfinished(request.target, progress, ExitCode.FAILED, "the journal cannot be written")
        return replace(result, problems=(str(error),))

    if failure is None or RestoreAction.RELEASE in progress.done:
        request.journal.save(progress)
        request.journal.close(inputs.restore_id)
        return results.report_restored(request.target, progress, failure)
    if not progress.has_stopped_something:
        problems = (*failure.problems, *_release_hosts(session, progress))
        return results.report_early_failure(request.target, progress, replace(failure, problems=problems))
    return results.report_late_failure(request.target, progress, failure)


def _announce_stage(number: int, count: int, stage: Stage) -> None:
    print_progress(f"{number:>2} of {count}  {describe_stage(stage)}")


def _release_hosts(session: RestoreSession, progress: RestoreProgress) -> list[str]:
    """End a restore that has stopped nothing. If a host keeps its claim, so does the journal, for the next attempt."""
    inputs = progress.plan.inputs
    hosts = [member.host for member in (*inputs.members, *inputs.dropped) if member.host in session.connections.hosts]
    problems = list_problems(run_stage(session.connections, [build_release_step(inputs.restore_id, hosts)]))
    if RestoreAction.COPY_SNAPSHOT in progress.started and RestoreAction.COPY_SNAPSHOT not in progress.done:
        # The partial copies are stored under the restore's ID, so it is kept. The choice is not: by the next attempt,
        # this snapshot may no longer be the newest source.
        session.request.journal.save(replace(progress, plan=replace(progress.plan, choice=RestoreChoice())))
    elif not problems:
        session.request.journal.close(inputs.restore_id)
    return problems


def abandon_restore(request: RestoreRequest) -> RestoreResult:
    """Forget the unfinished restore, here and on the hosts. Nothing is started or moved back. Raises LockHeld."""
    with _hold_local_lock(request), open_session(request) as session:
        hosts = [host.name for host in request.target.hosts]
        inspections, failures = inspect_hosts(session.connections, (), hosts)
        claims = {host: inspection.claim for host, inspection in inspections.items() if inspection.claim is not None}
        steps = [build_release_step(claim, (host,)) for host, claim in claims.items()]
        if problems := list_problems(run_stage(session.connections, steps)):
            return RestoreResult(ExitCode.FAILED, "a host could not be released", problems=problems)
        has_journal, progress = request.journal.path.exists(), None
        # This is also the way out of a journal that cannot be read.
        with suppress(JournalError):
            progress = request.journal.load()
        request.journal.close(f"abandoned-{request.options.recovery_id}")
    warnings = [f"{host} was not checked for a claim: {failure}" for host, failure in failures.items()]
    if not claims and not has_journal:
        return RestoreResult(ExitCode.PASS, "no unfinished restore was found", warnings=warnings)
    next_step = f"follow the notes, then: {shlex.join(('stressor', 'diagnose', *request.target.cli_args))}"
    notes = list(describe_undo(progress, sorted(set(claims.values()))))
    return RestoreResult(ExitCode.PASS, "the restore is abandoned", next_step, notes=notes, warnings=warnings)
