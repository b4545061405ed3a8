"""A host's load: a process tree with both of a run's marks, in a separate cgroup.

As in a container, it has a separate mount namespace, `STRESSOR_RUN` in its environment, and a volume named after the
run.
"""

import contextlib
import os
import shutil
import subprocess
from collections.abc import Iterator, Sequence
from pathlib import Path

from bench.abort.hosts import BenchCluster, BenchHost
from bench.abort.processes import poll_until, remove_cgroup

LIFE_S = 600
"""A tree exits by itself after this long."""
IDLE = "sleep {life}"
BUSY = "timeout {life} sh -c 'while :; do :; done'"
HOST_ONLY_MOUNTS = "/run/kubelet-pods"
"""A crowded host's extra mounts. The load detaches them, because a container does not see its host's mounts."""
_SCRIPT = f"""\
[ ! -d {HOST_ONLY_MOUNTS} ] || umount --lazy {HOST_ONLY_MOUNTS}
count=$1 volume=$2 scratch=$3 command=$4
shift 4
for group; do echo 0 >"$group/cgroup.procs"; done
mount --bind "$volume" "$scratch"
while [ "$count" -gt 1 ]; do
    sh -c "exec $command" &
    count=$((count - 1))
done
wait
"""


def choose_tree_size(hosts: int) -> int:
    """Return the processes per tree for this many hosts on one machine."""
    return 50 if hosts <= 16 else 5


@contextlib.contextmanager
def run_trees(
    bed: BenchCluster,
    run: str,
    count: int,
    *,
    hosts: Sequence[BenchHost] | None = None,
    command: str = IDLE,
    extra_cgroups: Sequence[Path] = (),
    life_s: int = LIFE_S,
) -> Iterator[None]:
    """Run `count` processes on each host. They also join the v1 cgroups in `extra_cgroups`."""
    targets = bed.hosts if hosts is None else tuple(hosts)
    leaders = [_start_tree(bed, host, run, count, command, extra_cgroups, life_s) for host in targets]
    try:
        for host in targets:
            if not poll_until(lambda h=host: count_processes(h.tree) >= count, within_s=60):  # type: ignore[misc]
                raise RuntimeError(f"the tree of {host.name} has {count_processes(host.tree)} processes")
        yield
    finally:
        for host in targets:
            reset_tree(host.tree)
        for leader in leaders:
            leader.wait(timeout=30)


def count_processes(tree: Path) -> int:
    return len((tree / "cgroup.procs").read_text().split())


def reset_tree(tree: Path) -> None:
    """Remove and recreate the cgroup."""
    if not remove_cgroup(tree):
        raise RuntimeError(f"{tree} does not become empty")
    tree.mkdir()


def _start_tree(
    bed: BenchCluster, host: BenchHost, run: str, count: int, command: str, extra_cgroups: Sequence[Path], life_s: int
) -> subprocess.Popen[bytes]:
    home = bed.folder / host.name
    volume = home / f"pods/0-1-2/volumes/kubernetes.io~empty-dir/stressor-{run}"
    scratch = home / "scratch"
    shutil.rmtree(home / "pods", ignore_errors=True)
    volume.mkdir(parents=True)
    scratch.mkdir(exist_ok=True)
    args = (str(count), str(volume), str(scratch), command.format(life=life_s))
    groups = (str(host.tree), *map(str, extra_cgroups))
    leave = ("unshare", "--mount", "--propagation", "private", "timeout", str(life_s + 5))
    return subprocess.Popen(
        (*host.enter_argv, *leave, "sh", "-ec", _SCRIPT, "sh", *args, *groups),
        env={"PATH": os.environ["PATH"], "STRESSOR_RUN": run},
        stdin=subprocess.DEVNULL,
        start_new_session=True,
        cwd="/",
    )
