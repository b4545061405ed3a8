"""`stressor cleanup`: remove what a run left in the cluster and on its hosts."""

import json
import os
import time
from collections.abc import Mapping
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from pathlib import Path

import click

from stressor.abort import factory as abort_factory
from stressor.cluster.connect import open_run_cluster
from stressor.common.log import Logger
from stressor.common.options import output_option
from stressor.common.text import escape_to_ascii
from stressor.config.cli import start_logging_best_effort
from stressor.errors import ConfigError, ExitCode, KubeError
from stressor.guard.cleanup import clean_up_host
from stressor.kube.model import Kube
from stressor.model import PROVEN, Host
from stressor.ssh.connect import connect_with_fallback as connect
from stressor.state.known_clusters import get_uid_path, read_known_uid
from stressor.state.lifeline import RunEntry, close_run, get_lifeline_path, get_state_dir, read_lifeline
from stressor.state.lookup import find_run_entry

API_DEADLINE_S = 5.0
SCHEMA_VERSION = 1


@dataclass(frozen=True, slots=True)
class CleanupResult:
    """The result of a cleanup. `host_problems` is None for a cleaned host. `deleted` counts API objects, or is None if
    the API did not answer. `leftovers` are remaining API objects and etcd keys."""

    cluster: str
    run: str
    host_problems: Mapping[str, str | None]
    deleted: int | None
    leftovers: tuple[str, ...]

    @property
    def problems(self) -> tuple[str, ...]:
        """One line for each thing that remains or may remain."""
        return (*(text for text in self.host_problems.values() if text is not None), *self.leftovers)

    @property
    def exit_code(self) -> ExitCode:
        return ExitCode.UNVERIFIED_HOSTS if self.problems else ExitCode.PASS

    @property
    def next_command(self) -> str:
        command = "cleanup --run" if self.problems else "report"
        return f"stressor {command} {self.run}"


@click.command()
@click.option("--run", "run_name", required=True, help="Name of the run to clean up.")
@click.option("--suspend", is_flag=True, help="Only suspend the run's Jobs; do not connect to hosts.")
@click.option("--dry-run", is_flag=True, help="List what would be removed. Queries only the API.")
@click.option("--keep-lock", is_flag=True, hidden=True, help="Keep the cluster lock, which the run still needs.")
@click.option("--timeout", default=60.0, show_default=True, help="Time limit for API deletions, in seconds.")
@output_option
def cleanup(run_name: str, suspend: bool, dry_run: bool, keep_lock: bool, timeout: float, output: str) -> None:
    """Remove what a run left in the cluster and on its hosts.

    Kills the run's load on each host first, and removes files only from hosts that are proven clean.
    Exits with 0 if nothing is left.

    \b
    Example:
      stressor cleanup --run r4f09c2 --dry-run
    """
    if dry_run and suspend:
        raise click.UsageError("--dry-run cannot be combined with --suspend")
    cluster, entry = find_run_entry(run_name)
    if dry_run:
        _preview_cleanup(cluster, entry, timeout, output)
        return
    if suspend:
        _suspend_run(cluster, entry, timeout, output)
        return
    with start_logging_best_effort() as log:
        outcome = _clean_up_run(cluster, entry, timeout, log.bind(run=run_name), keep_lock)
    if not outcome.problems:
        close_run(get_state_dir(os.environ), cluster, run_name, time.time())
    click.echo(format_cleanup_json(outcome) if output == "json" else format_cleanup_text(outcome), nl=False)
    raise SystemExit(int(outcome.exit_code))


def _preview_cleanup(cluster: str, entry: RunEntry, timeout: float, output: str) -> None:
    """List what would be removed. API errors propagate, because an empty list would read as clean."""
    resources = open_run_cluster(entry).list_leftovers(entry.run, deadline_s=timeout)
    objects = [f"{resource.kind} {resource.namespace}/{resource.name}".replace(" /", " ") for resource in resources]
    next_command = f"stressor cleanup --run {entry.run}"
    if output == "json":
        data = {"cluster": cluster, "run": entry.run, "hosts": entry.hosts, "objects": objects}
        click.echo(_format_document("unknown", ExitCode.PASS, next_command, data), nl=False)
        return
    lines = (
        *(f"host   {name}: its load, units, folder and scratch files" for name in entry.hosts),
        *(f"api    {resource}" for resource in objects or ("nothing found",)),
        "also   the run's lock and etcd keys, if any",
        "DRY    nothing was changed",
        f"NEXT   {next_command}",
    )
    click.echo("\n".join(map(escape_to_ascii, lines)))


def _suspend_run(cluster: str, entry: RunEntry, timeout: float, output: str) -> None:
    """Suspend the run's Jobs and delete their pods, so that waiting pods never start even if the Job controller is
    down.

    This is not proof that load has stopped, so the verdict is unknown. Abort calls this, so it reads no config file and
    opens no log.
    """
    kube, end_s = open_run_cluster(entry), time.monotonic() + timeout
    names = kube.suspend_jobs(entry.run, deadline_s=timeout)
    pods = kube.delete_pods(entry.run, deadline_s=max(0.1, end_s - time.monotonic()))
    if output == "text":
        click.echo(f"{len(names)} jobs suspended, {len(pods)} pods deleted")
        return
    next_command = f"stressor abort --cluster {cluster} --run {entry.run}"
    data = {"cluster": cluster, "run": entry.run, "suspended": list(names), "pods_deleted": list(pods)}
    click.echo(_format_document("unknown", ExitCode.PASS, next_command, data), nl=False)


def _clean_up_run(cluster: str, entry: RunEntry, timeout: float, log: Logger, keep_lock: bool) -> CleanupResult:
    host_problems = _clean_up_hosts(cluster, entry, log)
    # As in `unlock`, keep the lock while load may be alive. It expires on its own.
    keep_lock = keep_lock or any(host_problems.values())
    deleted, leftovers = _delete_api_objects(cluster, entry, timeout, keep_lock)
    log.info("api cleaned", deleted=deleted, left=leftovers)
    hosts = read_lifeline(get_lifeline_path(get_state_dir(os.environ), cluster)).hosts
    # Imported late to keep `cleanup --suspend`, which abort calls, fast.
    from stressor.preflight.etcd_access import remove_leftover_keys

    keys = remove_leftover_keys(entry.run, Path(entry.journal_path), hosts)
    return CleanupResult(cluster, entry.run, host_problems, deleted, (*leftovers, *keys))


def _clean_up_hosts(cluster: str, entry: RunEntry, log: Logger) -> dict[str, str | None]:
    """Return each host's problem, or None if it was proven clean and its files were removed."""
    lifeline = read_lifeline(get_lifeline_path(get_state_dir(os.environ), cluster))
    hosts = tuple(host for host in lifeline.hosts if host.name in entry.hosts)
    unrouted = sorted(set(entry.hosts) - {host.name for host in hosts})
    with ThreadPoolExecutor(max_workers=max(1, min(len(hosts), 32))) as pool:
        problems = tuple(pool.map(lambda host: _clean_up_host(host, entry.run, log), hosts))
    by_host = {host.name: text for host, text in zip(hosts, problems, strict=True)}
    return by_host | {name: f"{name}: no route in the lifeline file; not cleaned up" for name in unrouted}


def _clean_up_host(host: Host, run: str, log: Logger) -> str | None:
    host_log = log.bind(node=host.name)
    proof = abort_factory.create_ssh_killer().kill(host, run, "cleanup", 0.0)
    host_log.info("host scanned", state=proof.state, stopped=proof.stopped, took_s=proof.took_s)
    if proof.state not in PROVEN:
        return f"{host.name} {proof.state}: {proof.detail}; not cleaned up"
    remote = connect(host)
    try:
        problem = clean_up_host(remote, host, run)
    finally:
        remote.close()
    host_log.info("host cleaned up" if problem is None else "host not cleaned up", detail=problem or "")
    return problem


def _verify_same_cluster(cluster: str, kube: Kube) -> None:
    """Raise KubeError for a different cluster, which would look clean because it never had the run."""
    state_path = get_state_dir(os.environ)
    if (expected := read_known_uid(state_path, cluster)) is None:
        return
    if (uid := kube.get_cluster_uid(deadline_s=API_DEADLINE_S)) != expected:
        hint = f"if that cluster no longer exists, remove {get_uid_path(state_path, cluster)}"
        raise KubeError(f"wrong cluster: UID is {uid}, but {cluster} had {expected}; {hint}")


def _release_stale_lease(kube: Kube, run: str) -> None:
    """Release the cluster lock if a killed process of this run still holds it."""
    lease = kube.read_lease(deadline_s=API_DEADLINE_S)
    if lease is not None and lease.run == run:
        kube.release_lease(lease, deadline_s=API_DEADLINE_S)


def _delete_api_objects(
    cluster: str, entry: RunEntry, timeout: float, keep_lock: bool
) -> tuple[int | None, tuple[str, ...]]:
    """Return the number of objects found, and descriptions of those that remain."""
    try:
        kube = open_run_cluster(entry)
        deletion = kube.delete_run(entry.run, deadline_s=timeout)
        if not deletion.object_count:
            _verify_same_cluster(cluster, kube)
        if not keep_lock:
            _release_stale_lease(kube, entry.run)
    except (ConfigError, KubeError) as error:
        return None, (f"API objects: {error}",)
    leftovers = tuple(f"{o.kind} {o.namespace}/{o.name} {o.detail}" for o in deletion.remaining)
    return deletion.object_count, leftovers


def format_cleanup_text(outcome: CleanupResult) -> str:
    """A run that calls cleanup itself keeps the first LEFT line and the last line."""
    lines = []
    if outcome.deleted is not None:
        summary = f"{outcome.deleted} objects deleted" if outcome.deleted else "nothing found"
        lines.append(f"api    {summary}")
    lines += [f"LEFT   {escape_to_ascii(problem)}" for problem in outcome.problems]
    clean_line = f"CLEAN  nothing of run {outcome.run} is left"
    lines.append(f"NEXT   {outcome.next_command}" if outcome.problems else clean_line)
    return "\n".join(lines) + "\n"


def format_cleanup_json(outcome: CleanupResult) -> str:
    data = {
        "cluster": outcome.cluster,
        "run": outcome.run,
        "hosts": [
            {"host": host, "tidied": text is None, "detail": text} for host, text in outcome.host_problems.items()
        ],
        "objects_deleted": outcome.deleted,
        "objects_left": list(outcome.leftovers),
    }
    verdict = "fail" if outcome.problems else "pass"
    return _format_document(verdict, outcome.exit_code, outcome.next_command, data)


def _format_document(verdict: str, code: ExitCode, next_command: str, data: Mapping[str, object]) -> str:
    head = {"schema_version": SCHEMA_VERSION, "verdict": verdict, "exit_code": int(code), "next_command": next_command}
    return json.dumps({**head, **data}, indent=2, allow_nan=False) + "\n"
