"""Turn a plan, or the end of a restore, into the result that the command prints."""

import shlex
from collections.abc import Sequence
from dataclasses import replace

from stressor.base.errors import ExitCode
from stressor.safety.etcd.recover.restore_steps.model import RestoreAction
from stressor.safety.etcd.recover.restore_steps.planner import build_restore_steps
from stressor.safety.etcd.recover.restore_steps.render import INSTRUCTIONS
from stressor.safety.etcd.recover.target import EtcdTarget
from stressor.safety.etcd.restore import refusals
from stressor.safety.etcd.restore.executor import list_stages
from stressor.safety.etcd.restore.host_checks import PERFORMED_DISTROS
from stressor.safety.etcd.restore.model import RestoreChoice, RestorePlan, RestoreProgress, RestoreSource, StageFailure
from stressor.safety.etcd.restore.render import (
    ACTION_TITLES,
    ENCRYPTION_NOTE,
    STANDBY_SCOPE,
    STOPPED_HOSTS_NOTE,
    RestoreResult,
    describe_checks,
    describe_copy_dir,
    describe_old_data,
)


def format_confirmed_command(target: EtcdTarget, choice: RestoreChoice, *more: str) -> str:
    return refusals.format_restore_command(target.cli_args, choice, *more, "--confirm", target.cluster)


def describe_plan(
    target: EtcdTarget, plan: RestorePlan, sources: Sequence[RestoreSource], show_commands: bool
) -> RestoreResult:
    inputs, steps = plan.inputs, build_restore_steps(plan.inputs)
    source = f"member {plan.choice.from_member}" if inputs.has_survivor else f"snapshot {plan.choice.snapshot}"
    verdict = f"plan: restore {', '.join(member.host for member in inputs.members)} from {source}"
    result = RestoreResult(ExitCode.PASS, verdict, warnings=plan.warnings, sources=sources)
    if inputs.members[0].distro not in PERFORMED_DISTROS:
        advice = f"run the steps above yourself: stressor does not perform them on {inputs.members[0].distro}"
        next_step = f"{advice}. Then: {shlex.join(inputs.verify_command)}"
        return replace(result, next_step=next_step, notes=(INSTRUCTIONS,), manual_steps=steps)
    result = replace(result, next_step=format_confirmed_command(target, plan.choice))
    if show_commands:
        return replace(result, manual_steps=steps)
    return replace(result, stages=list_stages(steps))


def describe_unfinished(target: EtcdTarget, progress: RestoreProgress, show_commands: bool) -> RestoreResult:
    steps = [step for step in build_restore_steps(progress.plan.inputs) if step.action not in progress.done]
    return RestoreResult(
        ExitCode.PASS,
        f"plan: continue the unfinished restore {progress.plan.inputs.restore_id}",
        format_confirmed_command(target, progress.plan.choice),
        warnings=progress.plan.warnings,
        stages=() if show_commands else list_stages(steps),
        manual_steps=steps if show_commands else (),
    )


def report_early_failure(target: EtcdTarget, progress: RestoreProgress, failure: StageFailure) -> RestoreResult:
    inputs = progress.plan.inputs
    notes = []
    if RestoreAction.COPY_SNAPSHOT in progress.started:
        notes.append(f"{inputs.restore_id} in each data directory may hold every Secret. Remove it if you give up")
        notes += describe_copy_dir(inputs)
    return RestoreResult(
        ExitCode.REFUSED,
        f"could not {ACTION_TITLES[failure.action]}; etcd and Kubernetes were not stopped",
        f"correct this, then: {format_confirmed_command(target, progress.plan.choice)}",
        failure.action,
        failure.problems,
        notes=notes,
    )


def report_late_failure(target: EtcdTarget, progress: RestoreProgress, failure: StageFailure) -> RestoreResult:
    is_etcd_restored = RestoreAction.VERIFY in progress.done
    exit_code = ExitCode.UNVERIFIED_HOSTS if is_etcd_restored else ExitCode.FAILED
    summary = f"could not {ACTION_TITLES[failure.action]}"
    if is_etcd_restored:
        summary = f"etcd is restored, but stressor {summary}"
    result = report_unfinished(target, progress, exit_code, summary)
    notes = list(result.notes)
    inputs = progress.plan.inputs
    copy_dir = inputs.get_copy_dir(inputs.members[0])
    if failure.action is RestoreAction.SAVE_SNAPSHOT:
        notes.append(f"the log of the temporary etcd is {copy_dir}/etcd.log")
        notes.append(
            "if etcd cannot run on this data, add --accept checksum=REASON to restore its database alone. "
            "Writes that are only in the WAL are then lost"
        )
    if failure.action is RestoreAction.COPY_DATA:
        notes.append(f"if the disk is full, {copy_dir}/earlier-* holds only copies to remove")
    if failure.action is RestoreAction.STAGE:
        notes.append(f"if the disk is full, {inputs.restore_id}/earlier-* holds only copies to remove")
    if failure.action is RestoreAction.SUSPEND_JOBS:
        notes.append("if an admission webhook is down and rejects the change, remove that webhook or those Jobs")
    if is_etcd_restored:
        notes.append("to continue without a host that has died since, power it off and add --powered-off")
    if RestoreAction.SWAP not in progress.started:
        notes.append("to continue from a snapshot instead, replace the source with --snapshot FILE")
    return replace(result, code=failure.action, problems=failure.problems, notes=notes)


def report_unfinished(
    target: EtcdTarget, progress: RestoreProgress, exit_code: ExitCode, summary: str
) -> RestoreResult:
    notes = [STOPPED_HOSTS_NOTE] if progress.has_stopped_something else []
    if RestoreAction.SWAP in progress.started:
        notes += describe_old_data(progress.plan.inputs)
    next_step = f"to continue: {format_confirmed_command(target, progress.plan.choice)}"
    verdict = f"{summary}. The restore is unfinished"
    return RestoreResult(exit_code, verdict, next_step, notes=notes, warnings=progress.warnings)


def report_restored(target: EtcdTarget, progress: RestoreProgress, failure: StageFailure | None) -> RestoreResult:
    plan, inputs = progress.plan, progress.plan.inputs
    hosts = [member.host for member in inputs.members if member.host not in plan.choice.powered_off]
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
        scope=(STANDBY_SCOPE,),
        manual_steps=[step for step in build_restore_steps(inputs) if step.action is RestoreAction.REJOIN],
        details={"restore_id": inputs.restore_id, "members": hosts, "source_revision": plan.revision},
    )
    if failure is None:
        return result
    if failure.action is RestoreAction.CHECK_SECRETS:
        result = replace(result, notes=(*result.notes, ENCRYPTION_NOTE))
    host_names = [host.name for host in (*target.hosts, *target.other_hosts)]
    verify_choice = RestoreChoice(powered_off=tuple(name for name in plan.choice.powered_off if name in host_names))
    verify_command = refusals.format_restore_command(target.cli_args, verify_choice, "--verify")
    return replace(
        result,
        exit_code=ExitCode.UNVERIFIED_HOSTS,
        verdict=f"etcd is restored, but stressor could not {ACTION_TITLES[failure.action]}",
        next_step=f"correct this, then: {verify_command}",
        code=failure.action,
        problems=failure.problems,
        scope=(),
    )
