"""Fill a benchmark host with unmarked sleeping processes and mounts, in imitation of a full-size node."""

import contextlib
import os
import subprocess
from collections.abc import Iterator
from pathlib import Path

from bench.abort.hosts import LIFE_S, BenchCluster, BenchHost
from bench.abort.processes import poll_until, remove_cgroup
from bench.abort.trees import HOST_ONLY_MOUNTS, count_processes

PROCESSES_PER_CONTAINER = 14
START_LIMIT_S = 120.0
_CONTAINER_SCRIPT = """\
cgroup=$1 count=$2 life_s=$3
echo 0 >"$cgroup/cgroup.procs"
while [ "$count" -gt 1 ]; do
    sleep "$life_s" &
    count=$((count - 1))
done
exec sleep "$life_s"
"""


@contextlib.contextmanager
def crowd_host(bed: BenchCluster, host: BenchHost, processes: int, mounts: int = 0) -> Iterator[None]:
    """Run `processes` in groups that each have a mount namespace and a cgroup, and add `mounts` to the host.

    The mounts last as long as the host. Raises RuntimeError if a process is missing at the end.
    """
    containers: dict[Path, subprocess.Popen[bytes]] = {}

    def count_running() -> int:
        return sum(map(count_processes, containers))

    try:
        for started in range(0, processes, PROCESSES_PER_CONTAINER):
            cgroup = bed.group / f"{host.name}-container-{len(containers)}"
            bed.resources.create_cgroup(cgroup)
            containers[cgroup] = _start_container(host, cgroup, min(PROCESSES_PER_CONTAINER, processes - started))
        if not poll_until(lambda: count_running() == processes, within_s=START_LIMIT_S, every_s=0.2):
            raise RuntimeError(f"{count_running()} of {processes} processes started on {host.name}. Check `ulimit -u`.")
        # Mount last, because a container does not have a copy of its host's mount table.
        if mounts:
            _add_mounts(bed, host, mounts)
        yield
        if count_running() != processes:
            raise RuntimeError(
                f"{count_running()} of {processes} unmarked processes survived on {host.name}. Check what killed them."
            )
    finally:
        for cgroup in containers:
            (cgroup / "cgroup.kill").write_text("1")
        for cgroup, container in containers.items():
            remove_cgroup(cgroup)
            container.wait(timeout=30)


def _start_container(host: BenchHost, cgroup: Path, count: int) -> subprocess.Popen[bytes]:
    unshare = ("unshare", "--mount", "--propagation", "private")
    script = ("sh", "-ec", _CONTAINER_SCRIPT, "sh", str(cgroup), str(count), str(LIFE_S))
    return subprocess.Popen(
        (*host.enter_argv, *unshare, *script),
        env={"PATH": os.environ["PATH"]},
        stdin=subprocess.DEVNULL,
        start_new_session=True,
    )


def _add_mounts(bed: BenchCluster, host: BenchHost, count: int) -> None:
    """Mount tmpfs volumes on paths that are as long as the kubelet's."""
    points = [HOST_ONLY_MOUNTS]
    for index in range(1, count):
        points.append(f"{HOST_ONLY_MOUNTS}/{index:036}/volumes/kubernetes.io~projected/kube-api-access")
    fstab = bed.folder / host.name / "fstab"
    fstab.write_text("".join(f"tmpfs {point} tmpfs size=4k,X-mount.mkdir\n" for point in points))
    argv = (*host.enter_argv, "mount", "--all", "--no-mtab", "--fstab", str(fstab))
    subprocess.run(argv, check=True, timeout=START_LIMIT_S)
