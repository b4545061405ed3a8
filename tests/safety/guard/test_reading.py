"""Every shell, including those that read byte by byte, reads kernel files correctly."""

import subprocess
from pathlib import Path

import pytest

from stressor.safety.guard.script import build_guard_script
from tests.safety.guard.trees import (
    START_S,
    eventually,
    new_run_id,
    read_cmdline,
    read_process_state,
    start_process_tree,
)
from tests.support.paths import FIXTURE_DIR

pytestmark = pytest.mark.slow

SHELLS = (("dash",), ("busybox", "ash"), ("bash",))
STEADY = ("/proc/PID/mounts", "/proc/PID/cgroup", "/proc/PID/mountinfo", "/proc/PID/stat")


def run_guard_functions(script: str, shell: tuple[str, ...], *arguments: str) -> str:
    """Run `script` with the guard's functions defined, without starting the guard."""
    body, _, _ = build_guard_script("/nowhere").rpartition("case $0 in")
    argv = ["timeout", "20", *shell, "-c", f"{body}\n{script}", "functions", *arguments]
    return subprocess.run(argv, capture_output=True, text=True, check=True).stdout


@pytest.mark.parametrize("shell", SHELLS, ids=" ".join)
@pytest.mark.parametrize("name", STEADY)
def test_a_first_line_is_read_whole(shell: tuple[str, ...], name: str) -> None:
    with subprocess.Popen(["sleep", "20"]) as sleeper:
        path = name.replace("PID", str(sleeper.pid))
        # Its stat line changes until it sleeps.
        assert eventually(lambda: read_process_state(sleeper.pid) == "S", within_s=START_S)
        output = run_guard_functions('line "$1"; printf "%s\\n" "$LINE"', shell, path)
        expected = Path(path).read_text().splitlines()[0]
        sleeper.kill()
    assert output == f"{expected}\n"


@pytest.mark.parametrize("shell", SHELLS, ids=" ".join)
def test_the_hosts_task_limit_is_read_whole(shell: tuple[str, ...]) -> None:
    """Sysctl files give a byte-wise reader one digit."""
    files = [Path("/proc/sys/kernel") / name for name in ("threads-max", "pid_max")]
    smallest = min(int(path.read_text()) for path in files)
    assert run_guard_functions("tasks_max; echo $TASKS_MAX", shell) == f"{smallest}\n"


@pytest.mark.parametrize("shell", SHELLS, ids=" ".join)
@pytest.mark.parametrize(("limit", "answer"), [("20", "no"), ("4000000", "yes"), ("", "yes")])
def test_can_fork_respects_host_task_limit(shell: tuple[str, ...], limit: str, answer: str) -> None:
    script = f"find_cgroup_mounts; TASKS_MAX={limit}; if can_fork; then echo yes; else echo no; fi"
    assert run_guard_functions(script, shell) == f"{answer}\n"


@pytest.mark.parametrize("shell", SHELLS, ids=" ".join)
def test_mount_cache_distinguishes_roots(shell: tuple[str, ...]) -> None:
    """A scan without forks reads a table once for each namespace and root, not each namespace."""
    run = new_run_id()
    script = "r=$SCRATCH/r; mkdir $r; mount --bind / $r; sleep 50 & exec chroot $r sleep 51"
    with start_process_tree(volume_run=run, script=script) as load:
        assert eventually(lambda: len(find_sleepers(load.pids)) == 2)
        inside, outside = find_sleepers(load.pids)["51"], find_sleepers(load.pids)["50"]
        scan = "RUN=$1 ARMED=0; can_fork() { false; }; find_host_ns; scan; echo $MARKED"
        output = run_guard_functions(scan, shell, run)
        assert f"/proc/{outside}:" in output
        assert f"/proc/{inside}:" not in output


def find_sleepers(pids: list[int]) -> dict[str, int]:
    pids_by_duration = {}
    for pid in pids:
        args = read_cmdline(pid).split("\0")
        if args[0] == "sleep":
            pids_by_duration[args[1]] = pid
    return pids_by_duration


PENDING_RESULTS = {
    1: "survivor pid=7 comm=x state=D wchan=w age_s=1\nproof state=SURVIVORS stopped=0\nend 1",
    2: "watch processes=4 cgroups=1 comms=a\nend 10",
    3: "proof state=STOPPED stopped=4\nend 3",
    4: "proof state=CLEAN stopped=0",
}
QUEUED = "1:prove:21:0:0 2:watch:22:0:0 3:kill:23:0:0 4:prove:24:0:0"


@pytest.mark.parametrize("shell", SHELLS, ids=" ".join)
@pytest.mark.ci
def test_i4_each_result_is_matched_to_its_command(shell: tuple[str, ...], tmp_path: Path) -> None:
    """Four jobs finish before main reads. The second file is already overwritten, and the last is truncated."""
    for number, text in PENDING_RESULTS.items():
        (tmp_path / f"answer.{number}").write_text(f"{text}\n")
    script = 'DIR=$1 QUEUE=$2 NOW=50 TRIPPED="" OVERDUE_JOB=0; for i in 1 1 9 2 3 4; do forward_job_result $i; done'
    assert run_guard_functions(script, shell, str(tmp_path), QUEUED).splitlines() == [
        "! survivor 21 pid=7 comm=x state=D wchan=w age_s=1",
        "! proof 21 state=SURVIVORS stopped=0",
        "! watch 22 processes=- cgroups=- comms=-",
        "! proof 23 state=STOPPED stopped=4",
        "! proof 24 state=UNVERIFIED stopped=0 scans=0 took_ms=500 detail=answer-cut",
    ]


@pytest.mark.ci
@pytest.mark.parametrize("shell", SHELLS, ids=" ".join)
@pytest.mark.parametrize(("run", "status"), [("raa0dda", "0"), ("all", "0"), ("raa0dd", "1")])
def test_real_pod_with_the_systemd_driver_is_recognised(shell, run, status):
    script = 'RUN=$2; mountinfo_marked "$1"; echo $?; read_cgroup_paths "$1"; is_usable_path "$IN_V2" && echo "$IN_V2"'
    process = FIXTURE_DIR / "systemd_node/load-pod"
    cgroup = (process / "cgroup").read_text().strip().removeprefix("0::")
    assert run_guard_functions(script, shell, str(process), run).split() == [status, cgroup]
