"""Run `stressor etcd restore`: show its plan, perform or continue it, or abandon it (I6)."""

import os
import shlex
import signal
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, closing, contextmanager, suppress
from dataclasses import dataclass, field, replace
from pathlib import Path

from stressor.errors import ExitCode, JournalError
from stressor.etcd.model import MemberFacts
from stressor.etcd.output import print_progress
from stressor.etcd.recover.checkpoint import acquire_recovery_lock
from stressor.etcd.recover.restore_steps.etcdutl import build_release_step
from stressor.etcd.recover.restore_steps.model import FileLocation, RestoreAction, RestoreInputs
from stressor.etcd.recover.restore_steps.planner import build_restore_steps
from stressor.etcd.recover.restore_steps.render import INSTRUCTIONS
from stressor.etcd.restore import continuation, planner, refusals
from stressor.etcd.restore.connections import HostConnections
from stressor.etcd.restore.executor import RestoreExecutor, Stage, StageChecker, list_problems, list_stages, run_stage
from stressor.etcd.restore.host_checks import PERFORMED_DISTROS
from stressor.etcd.restore.model import (
    RestoreChoice,
    RestorePlan,
    RestoreProgress,
    RestoreRefused,
    RestoreSource,
    StageFailure,
)
from stressor.etcd.restore.render import (
    ACTION_TITLES,
    STOPPED_HOSTS_NOTE,
    RestoreResult,
    describe_checks,
    describe_old_data,
    describe_stage,
    describe_undo,
)
from stressor.etcd.restore.scratch import ScratchSpace
from stressor.etcd.restore.survey import RestoreRequest, inspect_hosts, survey_cluster


@dataclass(slots=True)
class RestoreSession:
    """One invocation: its connections, and the sources that it has found. `stack` removes temporary copies."""

    request: RestoreRequest
    connections: HostConnections
    stack: ExitStack
    sources: tuple[RestoreSource, ...] = ()
    snapshot_path: Path | None = field(default=None, init=False)

    def format_command(self, choice: RestoreChoice, *more: str) -> str:
        target = self.request.target
        return refusals.format_restore_command(target.cli_args, choice, *more, "--confirm", target.cluster)

    def open_snapshot(self, location: FileLocation) -> RestoreSource:
        """Verify a snapshot, and keep it for the upload. Raises RestoreRefused."""
        finder = self.request.create_source_finder(self.connections)
        snapshot = self.stack.enter_context(finder.open_snapshot(location, ScratchSpace.in_temp_dir()))
        self.snapshot_path = snapshot.path
        others = [source for source in self.sources if source.location != location]
        self.sources = planner.sort_sources((*others, snapshot.source))
        return snapshot.source

    def plan_new_restore(self) -> RestorePlan:
        """Raises RestoreRefused."""
        survey = survey_cluster(self.request, self.connections)
        self.sources = survey.sources
        choice = planner.add_default_source(self.request.choice, survey.sources)
        if choice.snapshot is not None:
            source = self.open_snapshot(choice.snapshot)
        else:
            source = planner.find_member_source(survey.sources, str(choice.from_member))
        return planner.plan_restore(survey, source, choice)

    def refuse(self, refusal: RestoreRefused, verdict: str) -> RestoreResult:
        return RestoreResult(
            ExitCode.REFUSED, verdict, refusal.next_step, refusal.code, refusal.reasons, sources=self.sources
        )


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
            return _describe_unfinished(session, progress, show_commands)
        if progress is not None:
            session.request = _take_over(request, progress)
        try:
            return _describe_plan(session, session.plan_new_restore(), show_commands)
        except RestoreRefused as refusal:
            return session.refuse(refusal, "refused")


def _describe_plan(session: RestoreSession, plan: RestorePlan, show_commands: bool) -> RestoreResult:
    inputs, steps = plan.inputs, build_restore_steps(plan.inputs)
    source = f"member {plan.choice.from_member}" if inputs.has_survivor else f"snapshot {plan.choice.snapshot}"
    verdict = f"plan: restore {', '.join(member.host for member in inputs.members)} from {source}"
    result = RestoreResult(ExitCode.PASS, verdict, warnings=plan.warnings, sources=session.sources)
    if inputs.members[0].distro not in PERFORMED_DISTROS:
        next_step = f"run the steps above yourself: stressor does not perform them on {inputs.members[0].distro}"
        return replace(result, next_step=next_step, notes=(INSTRUCTIONS,), manual_steps=steps)
    result = replace(result, next_step=session.format_command(plan.choice))
    if show_commands:
        return replace(result, manual_steps=steps)
    return replace(result, stages=list_stages(steps))


def _describe_unfinished(session: RestoreSession, progress: RestoreProgress, show_commands: bool) -> RestoreResult:
    steps = [step for step in build_restore_steps(progress.plan.inputs) if step.action not in progress.done]
    return RestoreResult(
        ExitCode.PASS,
        f"plan: continue the unfinished restore {progress.plan.inputs.restore_id}",
        session.format_command(progress.plan.choice),
        warnings=progress.plan.warnings,
        stages=() if show_commands else list_stages(steps),
        manual_steps=steps if show_commands else (),
    )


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
                return session.refuse(refusal, "refused; the restore is still unfinished")
            return _perform(session, progress)

        # While nothing has been stopped, every check is made again.
        if progress is not None:
            session.request = _take_over(request, progress)
        try:
            plan = session.plan_new_restore()
        except RestoreRefused as refusal:
            if progress is not None:
                _release_hosts(session, progress.plan.inputs)
            return session.refuse(refusal, "refused; nothing was stopped")
        # The newest source is only a suggestion. The operator decides which writes are lost.
        if not session.request.choice.has_source or plan.inputs.members[0].distro not in PERFORMED_DISTROS:
            result = _describe_plan(session, plan, show_commands=False)
            return replace(result, exit_code=ExitCode.REFUSED, code="not-performed", verdict="nothing was changed")
        return _perform(session, RestoreProgress(plan))


def _take_over(request: RestoreRequest, progress: RestoreProgress) -> RestoreRequest:
    """Keep the ID of a restore that ended before it stopped anything, because it may have claimed hosts."""
    recovery_id = progress.plan.inputs.restore_id.removeprefix("stressor-")
    choice = request.choice
    if not choice.has_source:
        choice = continuation.merge_choices(progress.plan.choice, choice)
    return replace(request, options=replace(request.options, recovery_id=recovery_id), choice=choice)


def _prepare_continuation(
    session: RestoreSession, progress: RestoreProgress, facts: Sequence[MemberFacts]
) -> RestoreProgress:
    """Return the progress from which to continue, if that is still safe. Raises RestoreRefused."""
    plan = progress.plan
    print_progress(f"continuing restore {plan.inputs.restore_id}")
    choice = continuation.merge_choices(plan.choice, session.request.choice)
    abandon_command = session.format_command(RestoreChoice(), "--abandon")
    continuation.require_safe_continuation(progress, choice, facts, session.connections.hosts, abandon_command)
    if not continuation.has_same_source(choice, plan.choice):
        return replace(progress, plan=_switch_source(session, progress, choice), done=[])
    if choice.snapshot is not None and RestoreAction.COPY_SNAPSHOT not in progress.done:
        source = session.open_snapshot(choice.snapshot)
        if source.digest != plan.digest:
            reason = f"{choice.snapshot} has changed since the restore was planned"
            raise RestoreRefused("source-differs", reason, next_step="put the file back, or name another snapshot")
    return replace(progress, plan=replace(plan, choice=choice), done=continuation.list_lasting_actions(progress, facts))


def _switch_source(session: RestoreSession, progress: RestoreProgress, choice: RestoreChoice) -> RestorePlan:
    # After a swap, another source would give the members different data under one cluster ID.
    if RestoreAction.SWAP in progress.started or choice.snapshot is None:
        reason = "the source of an unfinished restore can only change to a snapshot, and only before the swap"
        raise RestoreRefused("source-differs", reason, next_step=session.format_command(progress.plan.choice))
    source = session.open_snapshot(choice.snapshot)
    return planner.switch_to_snapshot(progress.plan, source, choice, session.request.target.cluster_uid)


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
        return _report_unfinished(session, progress, ExitCode.INTERRUPTED, "interrupted")
    except JournalError as error:
        result = _report_unfinished(session, progress, ExitCode.FAILED, "the journal cannot be written")
        return replace(result, problems=(str(error),))

    if failure is None or RestoreAction.RELEASE in progress.done:
        request.journal.save(progress)
        request.journal.close(inputs.restore_id)
        return _report_restored(session, progress, failure)
    if not progress.has_stopped_something:
        return _report_early_failure(session, progress, failure)
    return _report_late_failure(session, progress, failure)


def _announce_stage(number: int, count: int, stage: Stage) -> None:
    print_progress(f"{number:>2} of {count}  {describe_stage(stage)}")


def _release_hosts(session: RestoreSession, inputs: RestoreInputs) -> list[str]:
    """End a restore that has stopped nothing. If a host keeps its claim, so does the journal, for the next attempt."""
    hosts = [member.host for member in (*inputs.members, *inputs.dropped) if member.host in session.connections.hosts]
    problems = list_problems(run_stage(session.connections, [build_release_step(inputs.restore_id, hosts)]))
    if not problems:
        session.request.journal.close(inputs.restore_id)
    return problems


def _report_early_failure(session: RestoreSession, progress: RestoreProgress, failure: StageFailure) -> RestoreResult:
    inputs = progress.plan.inputs
    notes = []
    if RestoreAction.COPY_SNAPSHOT in progress.started:
        notes.append(f"{inputs.restore_id} in each data directory may hold every Secret. Remove it")
    return RestoreResult(
        ExitCode.REFUSED,
        f"could not {ACTION_TITLES[failure.action]}; etcd and Kubernetes were not stopped",
        f"correct this, then: {session.format_command(progress.plan.choice)}",
        failure.action,
        (*failure.problems, *_release_hosts(session, inputs)),
        notes=notes,
    )


def _report_late_failure(session: RestoreSession, progress: RestoreProgress, failure: StageFailure) -> RestoreResult:
    is_etcd_restored = RestoreAction.VERIFY in progress.done
    exit_code = ExitCode.UNVERIFIED_HOSTS if is_etcd_restored else ExitCode.FAILED
    summary = f"could not {ACTION_TITLES[failure.action]}"
    if is_etcd_restored:
        summary = f"etcd is restored, but stressor {summary}"
    result = _report_unfinished(session, progress, exit_code, summary)
    notes = list(result.notes)
    if failure.action is RestoreAction.SAVE_SNAPSHOT:
        inputs = progress.plan.inputs
        notes.append(f"the log of the temporary etcd is {inputs.get_work_dir(inputs.members[0])}/etcd.log")
    if failure.action is RestoreAction.SUSPEND_JOBS:
        notes.append("if an admission webhook is down and rejects the change, remove that webhook or those Jobs")
    if is_etcd_restored:
        notes.append("to continue without a host that has died since, power it off and add --powered-off")
    if RestoreAction.SWAP not in progress.started:
        notes.append("to continue from a snapshot instead, replace the source with --snapshot FILE")
    return replace(result, code=failure.action, problems=failure.problems, notes=notes)


def _report_unfinished(
    session: RestoreSession, progress: RestoreProgress, exit_code: ExitCode, summary: str
) -> RestoreResult:
    notes = [STOPPED_HOSTS_NOTE] if progress.has_stopped_something else []
    if RestoreAction.SWAP in progress.started:
        notes += describe_old_data(progress.plan.inputs)
    next_step = f"to continue: {session.format_command(progress.plan.choice)}"
    verdict = f"{summary}. The restore is unfinished"
    return RestoreResult(exit_code, verdict, next_step, notes=notes, warnings=progress.warnings)


def _report_restored(session: RestoreSession, progress: RestoreProgress, failure: StageFailure | None) -> RestoreResult:
    plan, inputs = progress.plan, progress.plan.inputs
    hosts = [member.host for member in inputs.members]
    warnings = [*plan.warnings, *progress.warnings]
    if plan.choice.powered_off:
        warnings.append(
            f"keep {', '.join(plan.choice.powered_off)} off until their old etcd and API server are stopped"
        )
    api_hosts = [api_host for api_host in inputs.api_hosts if api_host.host not in plan.choice.powered_off]
    result = RestoreResult(
        ExitCode.PASS,
        f"restored: {describe_checks(hosts, len(api_hosts), len(progress.list_reachable_nodes()))}",
        warnings=warnings,
        notes=list(describe_old_data(inputs)),
        manual_steps=[step for step in build_restore_steps(inputs) if step.action is RestoreAction.REJOIN],
        details={"restore_id": inputs.restore_id, "members": hosts, "source_revision": plan.revision},
    )
    if failure is None:
        return result
    verify_choice = RestoreChoice(
        powered_off=tuple(h for h in plan.choice.powered_off if h in session.connections.hosts)
    )
    verify_command = refusals.format_restore_command(session.request.target.cli_args, verify_choice, "--verify")
    return replace(
        result,
        exit_code=ExitCode.UNVERIFIED_HOSTS,
        verdict=f"etcd is restored, but stressor could not {ACTION_TITLES[failure.action]}",
        next_step=f"repair these hosts, then: {verify_command}",
        code=failure.action,
        problems=failure.problems,
    )


def abandon_restore(request: RestoreRequest) -> RestoreResult:
    """Forget the unfinished restore, here and on the hosts. Nothing is started or moved back. Raises LockHeld."""
    with _hold_local_lock(request), open_session(request) as session:
        hosts = [host.name for host in request.target.hosts]
        inspections, failures = inspect_hosts(session.connections, (), hosts)
        claims = {host: inspection.claim for host, inspection in inspections.items() if inspection.claim is not None}
        steps = [build_release_step(claim, (host,)) for host, claim in claims.items()]
        if problems := list_problems(run_stage(session.connections, steps)):
            return RestoreResult(ExitCode.FAILED, "a host could not be released", problems=problems)
        has_journal, is_etcd_restored = request.journal.path.exists(), False
        # This is also the way out of a journal that cannot be read.
        with suppress(JournalError):
            progress = request.journal.load()
            is_etcd_restored = progress is not None and RestoreAction.VERIFY in progress.done
        request.journal.close(f"abandoned-{request.options.recovery_id}")
    warnings = [f"{host} was not checked for a claim: {failure}" for host, failure in failures.items()]
    if not claims and not has_journal:
        return RestoreResult(ExitCode.PASS, "no unfinished restore was found", warnings=warnings)
    next_step = f"follow the notes, then: {shlex.join(('stressor', 'diagnose', *request.target.cli_args))}"
    notes = list(describe_undo(is_etcd_restored))
    return RestoreResult(ExitCode.PASS, "the restore is abandoned", next_step, notes=notes, warnings=warnings)
