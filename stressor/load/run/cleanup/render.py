"""Text and JSON output of `stressor cleanup`."""

from collections.abc import Sequence

from stressor.access.state.lifeline import RunEntry
from stressor.base.common.text import escape_unprintable, render_json_document
from stressor.base.errors import ExitCode
from stressor.load.run.cleanup.service import CleanupResult


def format_cleanup_text(result: CleanupResult) -> str:
    lines = []
    if result.deleted is not None:
        summary = f"{result.deleted} objects deleted" if result.deleted else "nothing found"
        lines.append(f"api    {summary}")
    lines += [f"LEFT   {escape_unprintable(problem)}" for problem in result.problems]
    if result.problems:
        lines.append(f"NEXT   {result.next_command}")
    else:
        lines += [f"scope  not checked: {escape_unprintable(subject)}" for subject in result.not_checked]
        lines.append(f"CLEAN  nothing of run {result.run} is left")
    return "\n".join(lines) + "\n"


def format_cleanup_json(result: CleanupResult) -> str:
    data = {
        "cluster": result.cluster,
        "run": result.run,
        "hosts": [
            {"host": host, "tidied": text is None, "detail": text} for host, text in result.host_problems.items()
        ],
        "objects_deleted": result.deleted,
        "objects_left": list(result.leftovers),
        "not_checked": list(result.not_checked),
    }
    verdict = "fail" if result.problems else "pass"
    return render_json_document(verdict, result.exit_code, result.next_command, data)


def format_preview(cluster: str, entry: RunEntry, objects: Sequence[str], *, as_json: bool) -> str:
    next_command = f"stressor cleanup --run {entry.run}"
    if as_json:
        data = {"cluster": cluster, "run": entry.run, "hosts": entry.hosts, "objects": objects}
        return render_json_document("unknown", ExitCode.PASS, next_command, data)
    lines = (
        *(f"host   {name}: its load, units, folder and scratch files" for name in entry.hosts),
        *(f"api    {resource}" for resource in objects or ("nothing found",)),
        "also   the run's lock and etcd keys, if any",
        "DRY    nothing was changed",
        f"NEXT   {next_command}",
    )
    return "\n".join(map(escape_unprintable, lines)) + "\n"


def format_suspension(cluster: str, run: str, jobs: Sequence[str], pods: Sequence[str], *, as_json: bool) -> str:
    """The verdict is unknown, because suspended Jobs do not prove that load has stopped."""
    if not as_json:
        return f"Jobs suspended: {len(jobs)}; pods deleted: {len(pods)}\n"
    data = {"cluster": cluster, "run": run, "suspended": jobs, "pods_deleted": pods}
    return render_json_document("unknown", ExitCode.PASS, f"stressor abort --cluster {cluster} --run {run}", data)
