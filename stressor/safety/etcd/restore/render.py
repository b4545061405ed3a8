"""Render the result of `stressor etcd restore` as 80-column text or as JSON."""

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field

from stressor.base import wire
from stressor.base.common.text import format_name_list
from stressor.base.errors import ExitCode
from stressor.safety.etcd.model.diagnosis import Coverage
from stressor.safety.etcd.output import render_json, render_text, wrap_line
from stressor.safety.etcd.recover.render import render_manual_steps
from stressor.safety.etcd.recover.restore_steps import services
from stressor.safety.etcd.recover.restore_steps.model import RestoreAction, RestoreInputs, RestoreStep
from stressor.safety.etcd.recover.restore_steps.render import format_restore_steps
from stressor.safety.etcd.restore.model import RestoreProgress, RestoreSource

ACTION_TITLES = {
    RestoreAction.STOP_LOAD: "stop all load",
    RestoreAction.CLAIM: "claim the hosts",
    RestoreAction.INSTALL_TOOLS: "copy etcd's tools from its image",
    RestoreAction.CHECK_HOST: "check the tools",
    RestoreAction.CANCEL_TIMERS: "cancel the timers of earlier recoveries",
    RestoreAction.STOP_CONTROL_PLANE: "stop the API servers and controllers",
    RestoreAction.STOP_ETCD: "stop etcd",
    RestoreAction.COPY_DATA: "copy the survivor's data",
    RestoreAction.SAVE_SNAPSHOT: "take a snapshot of the copy",
    RestoreAction.COPY_SNAPSHOT: "send the snapshot to the members",
    RestoreAction.CHECK_SNAPSHOT: "compare the copies of the snapshot",
    RestoreAction.STAGE: "restore it beside the old data",
    RestoreAction.SWAP: "swap the old and the restored data",
    RestoreAction.START_ETCD: "start etcd",
    RestoreAction.VERIFY: "wait for equal hashes and a new cluster ID",
    RestoreAction.START_API_SERVERS: "start the API servers",
    RestoreAction.SUSPEND_JOBS: "suspend restored stressor Jobs",
    RestoreAction.START_CONTROLLERS: "start the controllers",
    RestoreAction.RESTART_KUBELETS: "restart the kubelets",
    RestoreAction.RELEASE: "release the hosts",
    RestoreAction.CHECK_WRITE: "write through each API server",
    RestoreAction.CHECK_SECRETS: "list the Secrets through each API server",
    RestoreAction.CHECK_READY: "confirm that each API server passes /readyz",
    RestoreAction.CHECK_NODES: "wait for Ready nodes",
    RestoreAction.CHECK_CONTROLLERS: "confirm that the controller manager and the scheduler run",
}
"""The actions that stressor performs."""
STOPPED_HOSTS_NOTE = (
    f"kubelets may be stopped, manifests may be in {services.PARKED_DIR}, and units may be blocked by a drop-in "
    f"{services.DROP_IN}. Nothing undoes that by itself"
)
ENCRYPTION_NOTE = (
    "if the Secrets cannot be decrypted, give each API server the keys from the time of the source: add them to the "
    "file of --encryption-provider-config, or repair its KMS plugin, and restart it"
)
STANDBY_SCOPE = "not checked: standby instances of the controller manager and the scheduler"
_LABEL_WIDTH = 8
_AGE_UNITS = ((2 * 86400, 86400, "days"), (2 * 3600, 3600, "hours"), (120, 60, "minutes"))


@dataclass(frozen=True, slots=True)
class RestoreResult:
    """Everything that the command prints. `code` identifies a refusal or the action that failed.

    `stages` are listed by title, and `manual_steps` with their commands. `details` are further keys of the JSON.
    """

    exit_code: ExitCode
    verdict: str
    next_step: str = ""
    code: str = ""
    problems: Sequence[str] = ()
    warnings: Sequence[str] = ()
    notes: Sequence[str] = ()
    scope: Sequence[str] = ()
    sources: Sequence[RestoreSource] = ()
    stages: Sequence[Sequence[RestoreStep]] = ()
    manual_steps: Sequence[RestoreStep] = ()
    details: Mapping[str, object] = field(default_factory=dict)


def render_result_text(result: RestoreResult) -> str:
    lines = list(render_manual_steps(format_restore_steps(result.manual_steps)))
    if result.stages:
        lines.append("Steps (--show-commands prints their commands):")
    for number, stage in enumerate(result.stages, 1):
        lines += wrap_line(f"{number:>6}. ", describe_stage(stage))
    if result.sources:
        lines.append("Sources, newest first:")
    for source in result.sources:
        lines += wrap_line("    ", _describe_source(source))
    for label, texts in (("note", result.notes), ("problem", result.problems)):
        for text in texts:
            lines += wrap_line(label.ljust(_LABEL_WIDTH), text)
    coverage = Coverage(tuple(result.scope), tuple(result.warnings))
    return render_text(lines, result.verdict, result.next_step, _LABEL_WIDTH, coverage)


def render_result_json(result: RestoreResult, cluster: str | None) -> str:
    return render_json(
        result.verdict,
        result.exit_code,
        result.next_step,
        cluster,
        code=result.code or None,
        problems=list(result.problems),
        warnings=list(result.warnings),
        notes=list(result.notes),
        scope=list(result.scope),
        sources=[_serialize_source(source) for source in result.sources],
        steps=[{"action": stage[0].action, "hosts": _list_hosts(stage)} for stage in result.stages],
        by_hand=[wire.to_dict(command) for command in format_restore_steps(result.manual_steps)],
        **result.details,
    )


def _serialize_source(source: RestoreSource) -> dict[str, object]:
    return {
        "kind": "member" if source.is_member else "snapshot",
        "host": source.location.host or None,
        "path": source.location.path,
        "age_s": round(source.age_s),
        "revision": source.revision,
        "size_bytes": source.size_bytes,
        "problem": source.problem or None,
        "database_only": source.is_database_only,
    }


def _list_hosts(stage: Sequence[RestoreStep]) -> list[str]:
    return [host for step in stage for host in step.hosts]


def describe_stage(stage: Sequence[RestoreStep]) -> str:
    return f"{ACTION_TITLES[stage[0].action]} ({format_name_list(_list_hosts(stage))})"


def describe_checks(members: Sequence[str], api_server_count: int, node_count: int) -> str:
    return (
        f"equal hashes on {', '.join(members)}; ready API servers that accept a write and read Secrets: "
        f"{api_server_count}; the controller manager and the scheduler run; Ready nodes: {node_count}"
    )


def describe_undo(progress: RestoreProgress | None, claims: Sequence[str]) -> Iterator[str]:
    """Say what the operator does after abandoning a restore. `progress` is None if this machine has no journal."""
    if progress is not None and not progress.has_stopped_something:
        yield "the restore had not stopped anything"
        return
    yield STOPPED_HOSTS_NOTE
    if progress is None:
        yield (
            f"how far {', '.join(claims) or 'the restore'} came is unknown, and the restored etcd may already hold new "
            "writes. Move no data before you have diagnosed the members. Start none whose data directory is empty"
        )
    elif RestoreAction.START_API_SERVERS in progress.started:
        yield "etcd is restored. To start Kubernetes, put the manifests back, or remove the drop-ins and start it"
    else:
        yield (
            "start nothing yet, because a member without data may form a new cluster. With the kubelets stopped, put "
            "the manifests back and remove the drop-ins"
        )
        if RestoreAction.SWAP in progress.started:
            name = progress.plan.inputs.restore_id
            yield (
                f"old and restored members must not run together. Where {name}/staged in the data directory has no "
                f"`member`, stop etcd and move the directory's own `member` aside. Then, on every member, move any "
                f"{name}/old-member back to `member`, and the files of any {name}/old-wal back to the WAL directory"
            )


def format_age(age_s: float) -> str:
    for from_s, unit_s, unit in _AGE_UNITS:
        if age_s >= from_s:
            return f"{age_s / unit_s:.0f} {unit}"
    return f"{age_s:.0f} s"


def _describe_source(source: RestoreSource) -> str:
    if source.is_member:
        name, age = f"member {source.location.host}", f"last written {format_age(source.age_s)} ago"
    else:
        name, age = f"snapshot {source.location}", f"{format_age(source.age_s)} old"
    if source.problem:
        return f"{name}: {age}, unusable: {source.problem}"
    revision = "unknown" if source.revision is None else source.revision
    role = ", learner" if source.is_learner else ""
    extent = ", database only" if source.is_database_only else ""
    return f"{name}: {age}, revision {revision}{role}{extent}"


def describe_old_data(inputs: RestoreInputs) -> Iterator[str]:
    """Say where a swap has put the old data, and how to go back to it."""
    hosts_by_dir: dict[str, list[str]] = {}
    for member in inputs.members:
        hosts_by_dir.setdefault(inputs.get_work_dir(member), []).append(member.host)
    for work_dir, hosts in hosts_by_dir.items():
        yield f"the old data is kept in {work_dir}/old-member on {', '.join(hosts)}, if the host had any"
    wal = ", and the files of `old-wal` back into the WAL directory" if any(m.wal_dir for m in inputs.members) else ""
    yield (
        "to go back, stop the API servers and all members. In each data directory, move `member` aside and "
        f"`old-member` into its place{wal}. The old cluster still has no quorum"
    )
    yield f"{inputs.restore_id} in each data directory holds every Secret. Remove it when you no longer need it"
    yield from describe_copy_dir(inputs)


def describe_copy_dir(inputs: RestoreInputs) -> Iterator[str]:
    if inputs.copy_dir:
        yield f"the copies in {inputs.copy_dir}/{inputs.restore_id}-* hold every Secret. Remove them afterwards"
