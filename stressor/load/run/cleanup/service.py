"""Kill a run's load on its hosts, then remove its files, API objects and etcd keys."""

import os
import time
from collections.abc import Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from dataclasses import dataclass, replace
from pathlib import Path

from stressor.access.ssh.connect import connect_with_fallback as connect
from stressor.access.state.lifeline import RunEntry, close_run, get_lifeline_path, get_state_dir, read_lifeline
from stressor.access.state.lookup import find_journal
from stressor.base.common.log import Logger
from stressor.base.common.text import format_name_list
from stressor.base.errors import ConfigError, ExitCode, JournalError, KubeError
from stressor.base.model.hosts import Host
from stressor.base.model.outcomes import PROVEN
from stressor.load.run.same_cluster import verify_same_cluster
from stressor.safety.abort.factory import create_ssh_killer
from stressor.safety.abort.kill import SshKiller
from stressor.safety.cluster.connect import open_run_cluster
from stressor.safety.guard.cleanup import clean_up_host

API_DEADLINE_S = 5.0


@dataclass(frozen=True, slots=True)
class CleanupResult:
    """The result of a cleanup. `host_problems` is None for a cleaned host. `deleted` counts API objects, or is None if
    the API did not answer. `leftovers` are remaining API objects and etcd keys. `other_hosts` are the cluster's hosts
    outside the run. Only the journal says where the run wrote etcd keys."""

    cluster: str
    run: str
    host_problems: Mapping[str, str | None]
    deleted: int | None
    leftovers: tuple[str, ...]
    other_hosts: tuple[str, ...] = ()
    has_journal: bool = True

    @property
    def problems(self) -> tuple[str, ...]:
        """One line for each thing that remains or may remain."""
        return (*(text for text in self.host_problems.values() if text is not None), *self.leftovers)

    @property
    def not_checked(self) -> tuple[str, ...]:
        """What a CLEAN verdict does not cover (I12)."""
        subjects = ["other runs"]
        if self.other_hosts:
            subjects.append(f"hosts outside the run ({format_name_list(self.other_hosts)})")
        if not self.has_journal:
            subjects.append("etcd keys (the run's journal cannot be read)")
        return tuple(subjects)

    @property
    def exit_code(self) -> ExitCode:
        return ExitCode.UNVERIFIED_HOSTS if self.problems else ExitCode.PASS

    @property
    def next_command(self) -> str:
        command = "cleanup --run" if self.problems else "report"
        return f"stressor {command} {self.run}"


@dataclass(frozen=True, slots=True)
class _HostResult:
    host: str
    problem: str | None
    boot_unix_s: float | None


def find_default_run() -> str:
    """Return the ID of the latest run, which `report` shows too. Raises ConfigError unless that run has ended."""
    # Imported late to keep `cleanup --suspend`, which abort calls, fast.
    from stressor.engine.journal.reader import read_journal
    from stressor.engine.journal.records import RecordKind

    path = find_journal(None)
    run, journal = path.parent.name, read_journal(path)
    has_verdict = any(journal.filter_records((RecordKind.FINISH, RecordKind.VERDICT)))
    has_exited = journal.header is not None and not os.path.exists(f"/proc/{journal.header.pid}")
    # A cleanup kills load and releases the cluster lock, so the operator must name a run that may be active.
    # After its verdict, a run may still be recovering etcd under that lock.
    if not (has_verdict and has_exited):
        problem = f"the latest run, {run}, may still be running. Nothing was changed."
        raise ConfigError((problem, f"  To kill its load and clean up: stressor cleanup {run}"))
    return run


def list_api_objects(entry: RunEntry, timeout_s: float) -> list[str]:
    """List what a cleanup would delete. API errors propagate, because an empty list would read as clean."""
    resources = open_run_cluster(entry).list_leftovers(entry.run, deadline_s=timeout_s)
    return [f"{resource.kind} {resource.namespace}/{resource.name}".replace(" /", " ") for resource in resources]


def suspend_run(entry: RunEntry, timeout_s: float) -> tuple[Sequence[str], Sequence[str]]:
    """Suspend the run's Jobs and delete their pods, so that waiting pods never start even if the Job controller is
    down. Return the names of both.

    This is not proof that load has stopped. Abort calls this, so it reads no config file and opens no log.
    """
    kube, end_s = open_run_cluster(entry), time.monotonic() + timeout_s
    jobs = kube.suspend_jobs(entry.run, deadline_s=timeout_s)
    return jobs, kube.delete_pods(entry.run, deadline_s=max(0.1, end_s - time.monotonic()))


def clean_up_run(cluster: str, entry: RunEntry, timeout_s: float, log: Logger, *, keep_lock: bool) -> CleanupResult:
    """Kill the load, then remove API objects, host files and etcd keys. Close the lifeline entry if nothing is left."""
    state_dir = get_state_dir(os.environ)
    hosts = read_lifeline(get_lifeline_path(state_dir, cluster)).hosts
    log.info("cleanup started", cluster=cluster, hosts=entry.hosts, timeout_s=timeout_s)
    # Only a run that has completed keeps its lock, and it has no pod that could still start.
    may_load_start = not keep_lock
    host_problems = _clean_up_hosts(hosts, entry, log, remove_files=not may_load_start)
    deleted, leftovers = _delete_api_objects(cluster, entry, timeout_s)
    if may_load_start:
        # A pending pod can start until its Job is deleted, so only a later scan proves the host clean (I12).
        proven = tuple(name for name, problem in host_problems.items() if problem is None)
        # The files include the timer and the late-start loop, which must outlast a Job that could not be deleted (I3).
        keep_files = bool(leftovers) and _is_within_start_deadline(entry)
        host_problems |= _clean_up_hosts(
            hosts, replace(entry, hosts=proven), log, remove_files=not keep_files, record_boots=True
        )
        for name in proven if keep_files else ():
            host_problems[name] = host_problems[name] or f"{name}: files kept, because a pod can still start"
    # As in `unlock`, keep the lock while load may be alive. It expires on its own.
    keep_lock = keep_lock or any(host_problems.values())
    if not keep_lock and deleted is not None:
        leftovers += _release_stale_lease(entry)
    log.info("api cleaned", deleted=deleted, left=leftovers, keep_lock=keep_lock)
    # Imported late to keep `cleanup --suspend`, which abort calls, fast.
    from stressor.load.preflight.etcd_access import remove_leftover_keys

    keys = remove_leftover_keys(entry.run, Path(entry.journal_path), hosts)
    other_hosts = tuple(host.name for host in hosts if host.name not in entry.hosts)
    has_journal = os.access(entry.journal_path, os.R_OK)
    result = CleanupResult(cluster, entry.run, host_problems, deleted, (*leftovers, *keys), other_hosts, has_journal)
    if not result.problems:
        close_run(state_dir, cluster, entry.run, time.time())
        # Only the second scan is a proof: it came after the last pod that could start was deleted.
        if may_load_start:
            _record_proof(entry, log)
    log.info("cleanup ended", exit_code=int(result.exit_code), problems=result.problems)
    return result


def _is_within_start_deadline(entry: RunEntry) -> bool:
    """A run writes to its journal while it creates Jobs. If that is unreadable, any Job may be recent (I11)."""
    from stressor.engine.controller.stop import START_BY_S

    try:
        return time.time() - os.path.getmtime(entry.journal_path) < START_BY_S
    except OSError:
        return time.time() < entry.deadline_unix_s


def _clean_up_hosts(
    stored_hosts: Sequence[Host], entry: RunEntry, log: Logger, *, remove_files: bool, record_boots: bool = False
) -> dict[str, str | None]:
    """Return each host's problem, or None if it was proven clean and, with `remove_files`, its files were removed."""
    hosts = tuple(host for host in stored_hosts if host.name in entry.hosts)
    unrouted = sorted(set(entry.hosts) - {host.name for host in hosts})
    killer = create_ssh_killer()  # Shared, so that it limits the handshakes on a jump host.
    with ThreadPoolExecutor(max_workers=max(1, min(len(hosts), 32))) as pool:
        results = tuple(pool.map(lambda host: _clean_up_host(killer, host, entry.run, log, remove_files), hosts))
    if record_boots:
        _record_boots(entry, results, log)
    by_host = {result.host: result.problem for result in results}
    return by_host | {name: f"{name}: no route in the lifeline file; not cleaned up" for name in unrouted}


def _record_boots(entry: RunEntry, results: Sequence[_HostResult], log: Logger) -> None:
    # Imported late to keep `cleanup --suspend`, which abort calls, fast.
    from stressor.load.run.cleanup.reboots import record_uptimes

    boots_unix_s = {result.host: result.boot_unix_s for result in results if result.boot_unix_s is not None}
    if not boots_unix_s:
        return
    try:
        record_uptimes(Path(entry.journal_path), boots_unix_s)
    except (JournalError, OSError) as error:
        log.info("uptimes not recorded", detail=str(error))


def _record_proof(entry: RunEntry, log: Logger) -> None:
    from stressor.load.run.cleanup.reboots import record_verified_hosts

    try:
        record_verified_hosts(Path(entry.journal_path), entry.hosts)
    except (JournalError, OSError) as error:
        log.info("proof not recorded", detail=str(error))


def _clean_up_host(killer: SshKiller, host: Host, run: str, log: Logger, remove_files: bool) -> _HostResult:
    host_log = log.bind(node=host.name)
    # Only this run: a colleague's run may have load on the same host.
    proof = killer.kill(host, run, "cleanup", 0.0)
    host_log.info("host scanned", state=proof.state, stopped=proof.stopped, took_s=proof.took_s)
    boot_unix_s = None if proof.uptime_s is None else time.time() - proof.uptime_s
    if proof.state not in PROVEN:
        return _HostResult(host.name, f"{host.name} {proof.state}: {proof.detail}; not cleaned up", boot_unix_s)
    if not remove_files:
        return _HostResult(host.name, None, boot_unix_s)
    with closing(connect(host)) as remote:
        problem = clean_up_host(remote, host, run)
    host_log.info("host cleaned up" if problem is None else "host not cleaned up", detail=problem or "")
    return _HostResult(host.name, problem, boot_unix_s)


def _release_stale_lease(entry: RunEntry) -> tuple[str, ...]:
    """Release the cluster lock if a killed process of this run still holds it. Return a line if it may remain."""
    try:
        kube = open_run_cluster(entry)
        lease = kube.read_lease(deadline_s=API_DEADLINE_S)
        if lease is None or lease.run != entry.run:
            return ()
        kube.release_lease(lease, deadline_s=API_DEADLINE_S)
        # A Lease that was renewed since it was read is not deleted.
        lease = kube.read_lease(deadline_s=API_DEADLINE_S)
    except (ConfigError, KubeError) as error:
        return (f"API objects: {error}",)
    if lease is not None and lease.run == entry.run:
        return (f"Lease: renewed by {lease.holder}, so the run is still active; wait for it to end",)
    return ()


def _delete_api_objects(cluster: str, entry: RunEntry, timeout_s: float) -> tuple[int | None, tuple[str, ...]]:
    """Return the number of objects found, and descriptions of those that remain."""
    try:
        kube = open_run_cluster(entry)
        deletion = kube.delete_run(entry.run, deadline_s=timeout_s)
        if not deletion.object_count:
            verify_same_cluster(cluster, kube)
    except (ConfigError, KubeError) as error:
        return None, (f"API objects: {error}",)
    leftovers = tuple(f"{o.kind} {o.namespace}/{o.name} {o.detail}" for o in deletion.remaining)
    return deletion.object_count, leftovers
