"""`stressor etcd restore --rehearse`: restore a snapshot into a temporary etcd on this machine."""

import json
import shutil
from collections.abc import Sequence
from contextlib import closing
from pathlib import Path
from tempfile import TemporaryDirectory

from stressor.access.ssh.base import Completed
from stressor.access.ssh.local import LocalRemote
from stressor.base.common.host_scripts import load_scripts
from stressor.base.errors import ExitCode
from stressor.safety.etcd.diagnose.log import MIN_FREE_BYTES
from stressor.safety.etcd.maintenance.snapshot import read_tool_version
from stressor.safety.etcd.output import print_progress
from stressor.safety.etcd.recover.restore_steps.model import FileLocation
from stressor.safety.etcd.recover.step_runner import LOCAL_HOST
from stressor.safety.etcd.restore import refusals
from stressor.safety.etcd.restore.connections import describe_failure
from stressor.safety.etcd.restore.model import RestoreChoice, RestoreRefused, RestoreSource
from stressor.safety.etcd.restore.render import RestoreResult
from stressor.safety.etcd.restore.scratch import ScratchSpace
from stressor.safety.etcd.restore.sources import SourceFinder, VerifiedSnapshot
from stressor.safety.etcd.versions import describe_version, is_older

DATA_LIMIT_S = 3600.0
"""Time limit for restoring the whole database: 8 GiB at 3 MiB/s."""
_OTHER_DIR = "choose a directory on a disk that no etcd uses, with --work-dir DIR"


def rehearse_restore(
    finder: SourceFinder,
    location: FileLocation | None,
    cluster_uid: str | None,
    work_dir: Path | None,
    target_args: Sequence[str] = (),
    checksum_reason: str = "",
) -> RestoreResult:
    """Rehearse `location`, or else the newest snapshot that stressor took. The cluster is left alone."""
    try:
        tools = _find_tools()
        # Any disk may share its storage with a live etcd, even if none runs on this machine.
        scratch = ScratchSpace.in_memory(_OTHER_DIR) if work_dir is None else ScratchSpace(work_dir, _OTHER_DIR)
        location = location or _find_newest_snapshot(finder)
        print_progress(f"REHEARSE  {location} in {scratch.folder}")
        with closing(finder.connections), finder.open_snapshot(location, scratch, needs_local_copy=True) as snapshot:
            refusals.require_usable_source(snapshot.source, cluster_uid)
            _require_current_tools(snapshot.source, tools)
            choice = RestoreChoice(snapshot=location, checksum_reason=checksum_reason)
            refusals.require_checksum_reason(snapshot.source, choice, target_args, *_list_options(work_dir))
            scratch.require_space(snapshot.source.size_bytes + MIN_FREE_BYTES)
            with TemporaryDirectory(prefix="stressor-rehearsal-", dir=scratch.folder) as folder:
                return _run_temporary_etcd(folder, snapshot, tools, cluster_uid)
    except RestoreRefused as refusal:
        choice = RestoreChoice(snapshot=location, checksum_reason=checksum_reason)
        next_step = refusal.next_step if refusal.command else _format_next_step(refusal, choice, work_dir, target_args)
        return RestoreResult(ExitCode.REFUSED, "not rehearsed", next_step, refusal.code, refusal.reasons)


def _format_next_step(
    refusal: RestoreRefused, choice: RestoreChoice, work_dir: Path | None, target_args: Sequence[str]
) -> str:
    """End the advice with the command to retry, in which a placeholder replaces what was refused."""
    if refusal.code in refusals.SOURCE_FAULT_CODES:
        choice = RestoreChoice(snapshot=FileLocation("", "FILE"))
    if refusal.code in ("no-space", "no-memory-dir"):
        work_dir = Path("DIR")
    command = refusals.format_restore_command(target_args, choice, *_list_options(work_dir))
    return f"{refusal.next_step}, then: {command}"


def _list_options(work_dir: Path | None) -> tuple[str, ...]:
    return ("--rehearse",) if work_dir is None else ("--rehearse", "--work-dir", str(work_dir))


def _require_current_tools(source: RestoreSource, tools: Sequence[str]) -> None:
    """An older etcd would crash, and a good backup would get the blame."""
    assert source.database is not None
    stored = source.database.version
    server, _, restorer = tools
    for tool in (server, restorer):
        version = read_tool_version(tool)
        if is_older(version, stored):
            needed = describe_version(stored)
            reason = f"{source.location} is from {needed}, which {tool} of version {version} cannot read"
            raise RestoreRefused("tool-too-old", reason, next_step=f"put the programs of {needed} first on PATH")


def _find_tools() -> list[str]:
    paths = {name: shutil.which(name) for name in ("etcd", "etcdctl", "etcdutl")}
    if missing := [name for name, path in paths.items() if path is None]:
        reason = f"not found on this machine's PATH: {', '.join(missing)}"
        raise RestoreRefused("tool-missing", reason, next_step="install the etcd release that the cluster runs")
    return [str(Path(str(path)).absolute()) for path in paths.values()]


def _find_newest_snapshot(finder: SourceFinder) -> FileLocation:
    records = finder.list_records()
    if not records:
        next_step = "take one with `stressor etcd snapshot`, or name one with --snapshot FILE"
        raise RestoreRefused("no-source", "this machine has no snapshot of the cluster", next_step=next_step)
    return FileLocation("", records[0].path)


def _run_temporary_etcd(
    folder: str, snapshot: VerifiedSnapshot, tools: list[str], cluster_uid: str | None
) -> RestoreResult:
    assert snapshot.path is not None
    # An ETCD_ variable of the operator's shell could add a listener or a data directory.
    clean_env = ("env", "-i", "PATH=/usr/bin:/bin")
    shell = ("sh", "-c", load_scripts("stressor.safety.etcd.restore", "rehearse"), "stressor-rehearsal")
    source = snapshot.source
    hash_option = f"--skip-hash-check={str(source.is_database_only).lower()}"
    argv = (*clean_env, *shell, folder, str(snapshot.path.absolute()), *tools, hash_option)
    outcome = LocalRemote(LOCAL_HOST).run(argv, deadline_s=DATA_LIMIT_S)
    if not isinstance(outcome, Completed) or outcome.returncode != 0:
        verdict, problems = "the snapshot could not be restored", (describe_failure(outcome),)
        return RestoreResult(ExitCode.FAILED, verdict, code="rehearsal-failed", problems=problems, sources=(source,))
    response = json.loads(outcome.stdout)
    revision, key_count = int(response["header"]["revision"]), int(response.get("count", 0))
    scope = ["one member on this machine: the time on the cluster's disks will differ"]
    if not refusals.is_origin_proven(source, cluster_uid):
        scope.append("nothing proves which cluster the snapshot is from")
    if source.is_database_only:
        scope.append("the file has no checksum, so a damaged value would go unnoticed")
    return RestoreResult(
        ExitCode.PASS,
        f"rehearsed: revision {revision}, {key_count} keys, restored and served in {outcome.took_s:.1f} s",
        warnings=refusals.describe_quota_alarm(source),
        scope=scope,
        sources=(source,),
        details={"revision": revision, "keys": key_count, "took_s": round(outcome.took_s, 2)},
    )
