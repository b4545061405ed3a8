"""`stressor cleanup`: remove what a run left in the cluster and on its hosts."""

import json
import os
import time
from collections.abc import Mapping
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from pathlib import Path

import click

from stressor.cli import wiring_ssh
from stressor.cli.clusters import open_cluster_of
from stressor.cli.logs import start_anyway
from stressor.cli.output import output_option
from stressor.cli.runs import find_run_entry
from stressor.engine.tidy import clean_up_host
from stressor.errors import ConfigError, ExitCode, KubeError
from stressor.known_clusters import get_uid_path, read_known_uid
from stressor.kube.base import Kube
from stressor.lifeline import RunEntry, close_run, get_lifeline_path, get_state_dir, read_lifeline
from stressor.log import Log
from stressor.model import PROVEN, Host
from stressor.remote.connect import connect_with_fallback as connect
from stressor.report.lines import ascii_only

API_DEADLINE_S = 5.0
SCHEMA_VERSION = 1


@dataclass(frozen=True, slots=True)
class Outcome:
    """The result of a cleanup. `host_problems` is None for a cleaned host. `deleted` counts API objects, or is None if
    the API did not answer. `leftovers` are remaining API objects and etcd keys."""

    cluster: str
    run: str
    troubles: Mapping[str, str | None]
    deleted: int | None
    left: tuple[str, ...]

    @property
    def remains(self) -> tuple[str, ...]:
        """One line for each thing that remains or may remain."""
        return (*(text for text in self.troubles.values() if text is not None), *self.left)

    @property
    def exit_code(self) -> ExitCode:
        return ExitCode.UNVERIFIED_HOSTS if self.remains else ExitCode.PASS

    @property
    def next_command(self) -> str:
        verb = "cleanup --run" if self.remains else "report"
        return f"stressor {verb} {self.run}"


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
        _preview(cluster, entry, timeout, output)
        return
    if suspend:
        _suspend(cluster, entry, timeout, output)
        return
    with start_anyway() as log:
        outcome = _clean(cluster, entry, timeout, log.bind(run=run_name), keep_lock)
    if not outcome.remains:
        close_run(get_state_dir(os.environ), cluster, run_name, time.time())
    click.echo(as_json(outcome) if output == "json" else as_text(outcome), nl=False)
    raise SystemExit(int(outcome.exit_code))


def _preview(cluster: str, entry: RunEntry, timeout: float, output: str) -> None:
    """List what would be removed. API errors propagate, because an empty list would read as clean."""
    found = open_cluster_of(entry).list_leftovers(entry.run, deadline_s=timeout)
    objects = [f"{one.kind} {one.namespace}/{one.name}".replace(" /", " ") for one in found]
    next_command = f"stressor cleanup --run {entry.run}"
    if output == "json":
        data = {"cluster": cluster, "run": entry.run, "hosts": entry.hosts, "objects": objects}
        click.echo(_document("unknown", ExitCode.PASS, next_command, data), nl=False)
        return
    lines = (
        *(f"host   {name}: its load, units, folder and scratch files" for name in entry.hosts),
        *(f"api    {one}" for one in objects or ("nothing found",)),
        "also   the run's lock and etcd keys, if any",
        "DRY    nothing was changed",
        f"NEXT   {next_command}",
    )
    click.echo("\n".join(map(ascii_only, lines)))


def _suspend(cluster: str, entry: RunEntry, timeout: float, output: str) -> None:
    """Suspend the run's Jobs and delete their pods, so that waiting pods never start even if the Job controller is
    down.

    This is not proof that load has stopped, so the verdict is unknown. Abort calls this, so it reads no config file and
    opens no log.
    """
    kube, end_s = open_cluster_of(entry), time.monotonic() + timeout
    names = kube.suspend_jobs(entry.run, deadline_s=timeout)
    pods = kube.delete_pods(entry.run, deadline_s=max(0.1, end_s - time.monotonic()))
    if output == "text":
        click.echo(f"{len(names)} jobs suspended, {len(pods)} pods deleted")
        return
    next_command = f"stressor abort --cluster {cluster} --run {entry.run}"
    data = {
        "cluster": cluster,
        "run": entry.run,
        "suspended": list(names),
        "pods_deleted": list(pods),
    }
    click.echo(_document("unknown", ExitCode.PASS, next_command, data), nl=False)


def _clean(cluster: str, entry: RunEntry, timeout: float, log: Log, keep_lock: bool) -> Outcome:
    troubles = _tidy_hosts(cluster, entry, log)
    # As in `unlock`, keep the lock while load may be alive. It expires on its own.
    keep_lock = keep_lock or any(troubles.values())
    deleted, left = _delete(cluster, entry, timeout, keep_lock)
    log.info("api cleaned", deleted=deleted, left=left)
    hosts = read_lifeline(get_lifeline_path(get_state_dir(os.environ), cluster)).hosts
    # Imported late to keep `cleanup --suspend`, which abort calls, fast.
    from stressor.cli.hosted import remove_leftover_keys

    keys = remove_leftover_keys(entry.run, Path(entry.journal_path), hosts)
    return Outcome(cluster, entry.run, troubles, deleted, (*left, *keys))


def _tidy_hosts(cluster: str, entry: RunEntry, log: Log) -> dict[str, str | None]:
    """Return each host's problem, or None if it was proven clean and its files were removed."""
    lifeline = read_lifeline(get_lifeline_path(get_state_dir(os.environ), cluster))
    hosts = tuple(host for host in lifeline.hosts if host.name in entry.hosts)
    lost = sorted(set(entry.hosts) - {host.name for host in hosts})
    with ThreadPoolExecutor(max_workers=max(1, min(len(hosts), 32))) as pool:
        said = tuple(pool.map(lambda host: _tidy_host(host, entry.run, log), hosts))
    told = {host.name: text for host, text in zip(hosts, said, strict=True)}
    return told | {name: f"{name}: no route in the lifeline file; not cleaned up" for name in lost}


def _tidy_host(host: Host, run: str, log: Log) -> str | None:
    here = log.bind(node=host.name)
    proof = wiring_ssh.create_ssh_killer().kill(host, run, "cleanup", 0.0)
    here.info("host scanned", state=proof.state, stopped=proof.stopped, took_s=proof.took_s)
    if proof.state not in PROVEN:
        return f"{host.name} {proof.state}: {proof.detail}; not cleaned up"
    remote = connect(host)
    try:
        trouble = clean_up_host(remote, host, run)
    finally:
        remote.close()
    here.info("host cleaned up" if trouble is None else "host not cleaned up", detail=trouble or "")
    return trouble


def _require_same(cluster: str, kube: Kube) -> None:
    """Raise KubeError for a different cluster, which would look clean because it never had the run."""
    state = get_state_dir(os.environ)
    if (known := read_known_uid(state, cluster)) is None:
        return
    if (uid := kube.get_cluster_uid(deadline_s=API_DEADLINE_S)) != known:
        gone = f"if that cluster no longer exists, remove {get_uid_path(state, cluster)}"
        raise KubeError(f"wrong cluster: UID is {uid}, but {cluster} had {known}; {gone}")


def _unlock(kube: Kube, run: str) -> None:
    """Release the cluster lock if a killed process of this run still holds it."""
    lease = kube.read_lease(deadline_s=API_DEADLINE_S)
    if lease is not None and lease.run == run:
        kube.release_lease(lease, deadline_s=API_DEADLINE_S)


def _delete(cluster: str, entry: RunEntry, timeout: float, keep_lock: bool) -> tuple[int | None, tuple[str, ...]]:
    """Return the number of objects found, and descriptions of those that remain."""
    try:
        kube = open_cluster_of(entry)
        deletion = kube.delete_run(entry.run, deadline_s=timeout)
        if not deletion.object_count:
            _require_same(cluster, kube)
        if not keep_lock:
            _unlock(kube, entry.run)
    except (ConfigError, KubeError) as error:
        return None, (f"API objects: {error}",)
    left = tuple(f"{o.kind} {o.namespace}/{o.name} {o.detail}" for o in deletion.remaining)
    return deletion.object_count, left


def as_text(outcome: Outcome) -> str:
    """A run that calls cleanup itself keeps the first LEFT line and the last line."""
    lines = []
    if outcome.deleted is not None:
        found = f"{outcome.deleted} objects deleted" if outcome.deleted else "nothing found"
        lines.append(f"api    {found}")
    lines += [f"LEFT   {ascii_only(trouble)}" for trouble in outcome.remains]
    ending = f"CLEAN  nothing of run {outcome.run} is left"
    lines.append(f"NEXT   {outcome.next_command}" if outcome.remains else ending)
    return "\n".join(lines) + "\n"


def as_json(outcome: Outcome) -> str:
    data = {
        "cluster": outcome.cluster,
        "run": outcome.run,
        "hosts": [{"host": host, "tidied": text is None, "detail": text} for host, text in outcome.troubles.items()],
        "objects_deleted": outcome.deleted,
        "objects_left": list(outcome.left),
    }
    verdict = "fail" if outcome.remains else "pass"
    return _document(verdict, outcome.exit_code, outcome.next_command, data)


def _document(verdict: str, code: ExitCode, next_command: str, data: Mapping[str, object]) -> str:
    head = {
        "schema_version": SCHEMA_VERSION,
        "verdict": verdict,
        "exit_code": int(code),
        "next_command": next_command,
    }
    return json.dumps({**head, **data}, indent=2, allow_nan=False) + "\n"
