"""Create over SSH the scratch directories that disk phases write to.

An empty directory allows no load: the isolation check decides that before every run, wherever the directory is.
"""

from collections.abc import Callable, Iterable, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from functools import partial
from pathlib import PurePosixPath

from stressor.access.kube.job import UNPRIVILEGED_UID
from stressor.access.ssh.base import Remote, TimedOut, Unreachable
from stressor.access.ssh.query import (
    QueryFailure,
    query_host,
)
from stressor.base.common.framing import ScriptFacts, build_script_query
from stressor.base.common.host_scripts import load_scripts
from stressor.base.model.hosts import Host, Inventory, Role

DEFAULT_SCRATCH_DIR = "/var/lib/stressor-scratch"
"""The `host_path` of the built-in suites."""
CREATE_DEADLINE_S = 15.0
MAX_CONCURRENT_HOSTS = 8
_OWNER = f"{UNPRIVILEGED_UID}:{UNPRIVILEGED_UID}"
_PROBLEMS_BY_RESULT = {
    "parent-missing": "its parent directory is missing",
    "symbolic-link": "its path contains a symbolic link",
    "not-a-directory": "a file of that name exists",
}


@dataclass(frozen=True, slots=True)
class ScratchDirectory:
    host: Host
    path: str


@dataclass(frozen=True, slots=True)
class ScratchResult:
    """What happened to one directory. If it neither was created nor has a `problem`, it already existed."""

    directory: ScratchDirectory
    is_created: bool = False
    problem: str = ""


def list_worker_directories(inventory: Inventory) -> tuple[ScratchDirectory, ...]:
    """Return each worker's `scratch_dir`, or else that of the built-in suites."""
    workers = inventory.list_hosts_with_role(Role.WORKER)
    return tuple(ScratchDirectory(host, host.scratch_dir or DEFAULT_SCRATCH_DIR) for host in workers)


def list_planned_directories(inventory: Inventory, paths: Mapping[str, Iterable[str]]) -> tuple[ScratchDirectory, ...]:
    """Return those of a plan's `host_path` values, given by host name, that stressor may create."""
    directories = []
    for name, host_paths in paths.items():
        host = inventory.get_host(name)
        for path in host_paths:
            # Any other path may be a typing error or a missing mount, and must fail instead of appearing.
            if path in (host.scratch_dir, DEFAULT_SCRATCH_DIR):
                directories.append(ScratchDirectory(host, path))
    return tuple(directories)


def create_scratch_directories(
    directories: Sequence[ScratchDirectory], connect: Callable[[Host], Remote]
) -> tuple[ScratchResult, ...]:
    """Create the missing directories for the user of load pods. Existing ones are never changed."""
    with ThreadPoolExecutor(MAX_CONCURRENT_HOSTS, thread_name_prefix="scratch") as pool:
        return tuple(pool.map(lambda directory: _create_directory(directory, connect), directories))


def _create_directory(directory: ScratchDirectory, connect: Callable[[Host], Remote]) -> ScratchResult:
    path, etcd_data_dir = PurePosixPath(directory.path), directory.host.etcd_data_dir
    if ".." in path.parts:
        return ScratchResult(directory, problem="its path contains `..`")
    if etcd_data_dir is not None and path.is_relative_to(etcd_data_dir):
        return ScratchResult(directory, problem=f"it is in etcd's data directory {etcd_data_dir}")
    arguments = (str(path.parent), path.name, _OWNER)
    query = build_script_query(
        "scratch",
        load_scripts("stressor.safety.storage", "scratch"),
        *arguments,
        parse=partial(_parse_result, directory),
    )
    reading = query_host(connect, directory.host, query, CREATE_DEADLINE_S)
    if not isinstance(reading, QueryFailure):
        return reading
    if isinstance(reading.outcome, Unreachable):
        return ScratchResult(directory, problem=f"the host is unreachable ({reading.outcome.detail})")
    if isinstance(reading.outcome, TimedOut):
        return ScratchResult(directory, problem=f"the host did not answer within {CREATE_DEADLINE_S:g} s")
    return ScratchResult(directory, problem=reading.reason)


def _parse_result(directory: ScratchDirectory, facts: ScriptFacts) -> ScratchResult:
    result = facts.get_last("result") or ""
    if result in ("created", "exists"):
        return ScratchResult(directory, is_created=result == "created")
    problem = _PROBLEMS_BY_RESULT.get(result) or facts.get_last("error") or "the host gave no reason"
    return ScratchResult(directory, problem=problem)
