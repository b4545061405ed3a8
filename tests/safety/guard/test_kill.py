"""Which real processes a kill ends or spares, and the resulting proof."""

import os
import shlex
import signal
import subprocess
import time
from pathlib import Path

import pytest

from stressor.base.model.outcomes import HostState
from stressor.safety.guard.protocol import ProofLine, WatchReport, parse_guard_line, parse_kill_output
from stressor.safety.guard.script import GuardShell, build_guard_script, build_kill_command
from tests.safety.guard.client import TIME_LIMIT, run_one_shot_kill, start_guard
from tests.safety.guard.trees import (
    FREEZER,
    PIDS,
    UNIFIED,
    eventually,
    is_alive,
    new_run_id,
    start_process_tree,
    temporary_cgroup,
)
from tests.support.load_tools import unpack_load_image

pytestmark = pytest.mark.slow


def read_comm(pid: int) -> str:
    try:
        return Path(f"/proc/{pid}/comm").read_text()
    except FileNotFoundError, ProcessLookupError:
        return ""


@pytest.mark.serial
@pytest.mark.ci
def test_i5_marked_tree_is_stopped_and_second_kill_is_clean(state: Path, shell: GuardShell) -> None:
    run = new_run_id()
    with temporary_cgroup(FREEZER) as group, start_process_tree(env_run=run, volume_run=run, cgroups=[group]) as load:
        with start_guard(state, shell) as client:
            client.arm(run)
            assert client.request("2 beat") == "2 ok beat"
            client.request("3 watch")
            report = parse_guard_line(client.wait_for("! watch 3 "))
            assert isinstance(report, WatchReport)
            assert (report.processes, report.cgroups) == (8, 1)
            assert set(report.commands) == {"timeout", "sleep", "sh"}
            client.request("4 prove")
            assert client.wait_for_proof(4).state is HostState.SURVIVORS
            assert len(client.list_survivors(4)) == 8
            assert len(load.pids) == 8
            proof = client.kill(5)
            assert (proof.state, load.pids) == (HostState.STOPPED, [])
            assert proof.stopped >= 7
            assert 0.25 <= proof.took_s < 2.5
            assert (group / "freezer.state").read_text() == "THAWED\n"
            again = client.kill(6)
            assert (again.state, again.stopped) == (HostState.CLEAN, 0)
            assert client.request("7 beat") == "7 err beat tripped test"
            assert client.request("8 quit").startswith("8 ok quit late_s=")
            assert client.process.wait(timeout=5) == 0
        assert (state / run / "tombstone").exists()


def test_i11_guard_and_cold_kill_date_their_scans_by_the_same_clock(state, shell):
    run = new_run_id()
    with start_process_tree(env_run=run), start_guard(state, shell) as client:
        client.arm(run)
        before_s = time.clock_gettime(time.CLOCK_BOOTTIME) - 0.01
        client.request("2 prove")
        survivors = client.wait_for_proof(2)
        clean = parse_kill_output("host", run_one_shot_kill(state, run, shell)[1])
    assert (survivors.state, clean.state) == (HostState.SURVIVORS, HostState.STOPPED)
    assert before_s < survivors.uptime_s < clean.uptime_s < time.clock_gettime(time.CLOCK_BOOTTIME)


@pytest.mark.parametrize("is_watched", [True, False], ids=["watched", "unseen"])
def test_either_mark_is_enough_with_or_without_watch(state: Path, shell: GuardShell, is_watched: bool) -> None:
    run = new_run_id()
    with (
        start_process_tree(env_run=run) as by_environment,
        start_process_tree(volume_run=run) as by_volume,
        start_guard(state, shell) as client,
    ):
        client.arm(run)
        if is_watched:
            client.request("2 watch")
            client.wait_for("! watch 2 processes=16")
        assert client.kill(3).state is HostState.STOPPED
        assert (by_environment.pids, by_volume.pids) == ([], [])


def test_v2_load_is_killed_through_its_cgroup(state: Path, shell: GuardShell) -> None:
    run = new_run_id()
    with temporary_cgroup(UNIFIED) as group, start_process_tree(env_run=run, cgroups=[group]) as load:
        with start_guard(state, shell) as client:
            client.arm(run)
            client.request("2 watch")
            client.wait_for("! watch 2 processes=8 cgroups=1 ")
            assert client.kill(3).state is HostState.STOPPED
        assert load.pids == []
        assert "populated 0" in (group / "cgroup.events").read_text()


@pytest.mark.lab
@pytest.mark.no_cluster
def test_complaint_01_workers_without_environ_are_found_by_volume(state: Path, shell: GuardShell) -> None:
    run = new_run_id()
    script = 'cd "$SCRATCH"; stress-ng --cpu 2 --cpu-load 1 --timeout 50 >/dev/null 2>&1'
    with start_process_tree(env_run=run, volume_run=run, script=script, image_root=unpack_load_image()) as load:

        def list_workers() -> list[int]:
            names = {p: Path(f"/proc/{p}/comm").read_text() for p in load.pids if is_alive(p)}
            return [p for p, name in names.items() if name.startswith("stress-ng-cpu")]

        assert eventually(lambda: len(list_workers()) == 2, within_s=15)
        bare = f"STRESSOR_RUN={run}".encode()
        seen = list_workers()
        assert all(bare not in Path(f"/proc/{p}/environ").read_bytes() for p in seen)
        with start_guard(state, shell) as client:
            client.arm(run)
            assert client.kill(2).state is HostState.STOPPED
        assert not any(is_alive(p) for p in seen)


@pytest.mark.ci
def test_i7_unmarked_and_other_runs_processes_survive(state: Path, shell: GuardShell) -> None:
    run = new_run_id()
    with (
        start_process_tree(env_run=run) as load,
        start_process_tree(env_run=f"{run}d", volume_run=f"{run}d") as longer_name,
        start_process_tree(env_run=run[:-1], volume_run=run[:-1]) as shorter_name,
        start_process_tree() as unmarked,
        start_process_tree(env={"NOT_STRESSOR_RUN": run, "OTHER": f"x\nSTRESSOR_RUN={run}\n"}) as look_alike,
        start_process_tree(env_run=run, own_namespace=False) as operators_shell,
        start_guard(state, shell) as client,
    ):
        client.arm(run)
        assert client.kill(2).state is HostState.STOPPED
        assert load.pids == []
        for other in (longer_name, shorter_name, unmarked, look_alike, operators_shell):
            assert len(other.pids) == 8


@pytest.mark.ci
def test_i7_daemon_with_kubelet_mounts_survives(state: Path, shell: GuardShell) -> None:
    """node-exporter and CSI plugins mount the host's tree, and so see subPath and Memory volumes."""
    run = new_run_id()
    script = f"""
      kubelet=$SCRATCH/kubelet
      volume=$kubelet/pods/1/volumes/kubernetes.io~empty-dir/stressor-{run}
      mkdir -p "$volume" "$kubelet/pods/1/volume-subpaths/x"
      mount --bind "$volume" "$kubelet/pods/1/volume-subpaths/x"
      mount -t tmpfs none "$volume"
      touch "$SCRATCH/mounted"; timeout 60 sleep 50; exit"""
    with start_process_tree(script=script) as daemon, start_guard(state, shell) as client:
        assert daemon.scratch is not None
        mounted = daemon.scratch / "scratch" / "mounted"
        assert eventually(mounted.exists)
        client.arm(run)
        before = daemon.pids
        assert client.kill(2).state is HostState.CLEAN
        assert daemon.pids == before


@pytest.mark.parametrize("is_watched", [True, False], ids=["watched", "unseen"])
def test_only_marked_processes_die_in_shared_cgroup(state: Path, shell: GuardShell, is_watched: bool) -> None:
    run = new_run_id()
    with (
        temporary_cgroup(FREEZER) as group,
        start_process_tree(env_run=run, volume_run=run, cgroups=[group]) as load,
        start_process_tree(cgroups=[group], own_namespace=False) as host_processes,
        start_process_tree(cgroups=[group], env_run=f"{run}x") as foreign,
        start_guard(state, shell) as client,
    ):
        client.arm(run)
        if is_watched:
            client.request("2 watch")
            client.wait_for("! watch 2 ")
        assert client.kill(3).state is HostState.STOPPED
        assert load.pids == []
        assert (len(host_processes.pids), len(foreign.pids)) == (8, 8)
        assert (group / "freezer.state").read_text() == "THAWED\n"


def test_process_that_joined_cgroup_after_watch_survives(state: Path, shell: GuardShell) -> None:
    run = new_run_id()
    with (
        temporary_cgroup(FREEZER) as group,
        start_process_tree(env_run=run, volume_run=run, cgroups=[group]) as load,
        start_guard(state, shell) as client,
    ):
        client.arm(run)
        client.request("2 watch")
        client.wait_for("! watch 2 ")
        with start_process_tree(cgroups=[group], own_namespace=False) as late:
            assert client.kill(3).state is HostState.STOPPED
            assert (load.pids, len(late.pids)) == ([], 8)


def test_frozen_load_is_thawed_and_killed(state: Path, shell: GuardShell) -> None:
    run = new_run_id()
    with temporary_cgroup(FREEZER) as group, start_process_tree(env_run=run, volume_run=run, cgroups=[group]) as load:
        with start_guard(state, shell) as client:
            client.arm(run)
            client.request("2 watch")
            client.wait_for("! watch 2 ")
            (group / "freezer.state").write_text("FROZEN")
            assert client.kill(3).state is HostState.STOPPED
        assert load.pids == []
        assert (group / "freezer.state").read_text() == "THAWED\n"


def test_nested_cgroups_die_with_their_parent(state: Path, shell: GuardShell) -> None:
    run = new_run_id()
    with temporary_cgroup(FREEZER) as group:
        inner = group / "inner"
        inner.mkdir()
        with (
            start_process_tree(env_run=run, volume_run=run, cgroups=[group]) as outer_load,
            start_process_tree(volume_run=run, cgroups=[inner]) as inner_load,
            start_guard(state, shell) as client,
        ):
            (inner / "freezer.state").write_text("FROZEN")
            client.arm(run)
            assert client.kill(2).state is HostState.STOPPED
            assert (outer_load.pids, inner_load.pids) == ([], [])
            assert (inner / "freezer.state").read_text() == "THAWED\n"


def test_reused_pid_is_not_killed() -> None:
    """Every kill of a single process goes through `kill_if_same`, which compares start times."""
    library = build_guard_script().rpartition("case $0 in\nstressor-guard)")[0]
    sleeper = subprocess.Popen(["timeout", "60", "sleep", "50"])
    start = Path(f"/proc/{sleeper.pid}/stat").read_text().rpartition(") ")[2].split()[19]
    try:
        for shell in (["dash"], ["busybox", "ash"], ["bash"]):
            call = f"{library}\nkill_if_same /proc/{sleeper.pid} {int(start) - 1}"
            subprocess.run([*shell, "-c", call], check=False, timeout=10)
            assert is_alive(sleeper.pid)
        call = f"{library}\nkill_if_same /proc/{sleeper.pid} {start}"
        subprocess.run(["dash", "-c", call], check=False, timeout=10)
        assert sleeper.wait(timeout=5) == -9
    finally:
        sleeper.kill()
        sleeper.wait(timeout=5)


def test_special_characters_in_process_name_are_harmless(state: Path, shell: GuardShell) -> None:
    run = new_run_id()
    name = "x) Z 1 \n! proof"
    rename = f"import ctypes, time; ctypes.CDLL(None).prctl(15, {name!r}.encode()); time.sleep(50)"
    script = f"exec python3 -c {shlex.quote(rename)}"
    with start_process_tree(env_run=run, script=script) as load, start_guard(state, shell) as client:
        assert eventually(lambda: any("! proof" in read_comm(pid) for pid in load.pids))
        client.arm(run)
        client.request("2 prove")
        assert client.wait_for_proof(2).state is HostState.SURVIVORS
        assert any(line.survivor.comm.startswith("x__Z_1") for line in client.list_survivors(2))
        assert client.kill(3).state is HostState.STOPPED
        assert load.pids == []


@pytest.mark.ci
def test_one_shot_kill_proves_writes_tombstone_and_returns(state: Path, shell: GuardShell) -> None:
    run = new_run_id()
    with (
        temporary_cgroup(FREEZER) as group,
        start_process_tree(env_run=run, volume_run=run, cgroups=[group]) as load,
        start_process_tree() as unmarked,
        start_process_tree(env_run=run, own_namespace=False) as operators_shell,
    ):
        code, lines, took_s = run_one_shot_kill(state, run, shell, left_s=20)
        assert (code, load.pids) == (0, [])
        assert lines[0].startswith(f"! hello kill {run} boot=")
        assert "state=STOPPED" in lines[-2]
        assert lines[-1] in ("! late left_s=19", "! late left_s=20")
        assert (state / run / "tombstone").read_text() == "test\n"
        assert took_s < 5
        assert (len(unmarked.pids), len(operators_shell.pids)) == (8, 8)
        pid_file = state / run / "late.pid"
        assert eventually(pid_file.exists)
        late = int(pid_file.read_text().split()[0])
        assert is_alive(late)
        code, lines, _ = run_one_shot_kill(state, run, shell, left_s=20)
        assert (code, "state=CLEAN stopped=0" in lines[-2]) == (0, True)
        assert int(pid_file.read_text().split()[0]) == late
        os.kill(late, 9)


ALL_RUNS = """
for run in a-1 b; do unshare -m env STRESSOR_RUN=$run timeout 60 sleep 50 & done
unshare -m env STRESSOR_RUN=NOT_A_RUN timeout 60 sleep 51 &
unshare -m env STRESSOR_RUNNER=a timeout 60 sleep 52 &
env STRESSOR_RUN=a-1 timeout 60 sleep 53 &
until [ "$(pgrep -cx sleep)" -eq 5 ]; do sleep 0.05; done
"$@"
echo "exit $?"
for p in /proc/[0-9]*; do tr '\\0' ' ' <$p/cmdline; echo; done | grep '^sleep 5'
"""


def test_complaint_16_all_kills_only_valid_runs(state: Path, shell: GuardShell) -> None:
    """Runs in a PID namespace, because `all` would also kill the load of other tests."""
    argv = build_kill_command("all", "test", 0, shell=shell, state_dir=str(state))
    inside = ["unshare", "--pid", "--fork", "--kill-child", "--mount-proc", "sh", "-c", ALL_RUNS]
    done = subprocess.run(["timeout", "40", *inside, "sh", *argv], capture_output=True, text=True, check=False)
    lines = done.stdout.splitlines()
    assert "state=STOPPED stopped=" in next(x for x in lines if x.startswith("! proof 0"))
    after = lines[lines.index("exit 0") + 1 :]
    assert sorted(line.strip() for line in after) == ["sleep 51", "sleep 52", "sleep 53"]


@pytest.mark.ci
def test_i3_tombstone_blocks_only_its_run(state: Path, shell: GuardShell) -> None:
    run = new_run_id()
    assert run_one_shot_kill(state, run, shell)[0] == 0
    with start_guard(state, shell) as client:
        assert client.request(f"1 arm {run} 20 5") == "1 err arm tombstone"
        assert client.request(f"2 arm {run}2 20 5", within_s=15).startswith("2 ok arm ")


def test_console_kill_script_needs_no_arguments(state: Path, shell: GuardShell) -> None:
    run = new_run_id()
    with start_guard(state, shell) as client:
        client.arm(run)
        with start_process_tree(env_run=run) as load:
            script = state / run / "kill.sh"
            done = subprocess.run(["sh", str(script)], capture_output=True, timeout=20, check=False)
            assert done.returncode == 0
            assert b"! proof 0 state=STOPPED" in done.stdout
            assert load.pids == []
        client.wait_for("! tripped tombstone", within_s=3)


def test_host_timer_kill_works_without_forks(state: Path) -> None:
    """dash kills the recorded cgroups and then execs a better shell. Both counts are added. No guard is running."""
    run = new_run_id()
    with (
        temporary_cgroup(FREEZER) as frozen,
        temporary_cgroup(PIDS) as group,
        start_process_tree(env_run=run, volume_run=run, cgroups=[frozen]) as watched_load,
    ):
        with start_guard(state, GuardShell.AUTO) as client:
            client.arm(run)
            client.request("2 watch")
            client.wait_for("! watch 2 processes=8 cgroups=1 ")
        no_forks = f'echo $$ > {group}/cgroup.procs; echo 1 > {group}/pids.max; exec "$@"'
        timer = ["dash", str(state / run / "kill.sh"), run, "deadline", "0"]
        with start_process_tree(env_run=run, count=1) as unseen:
            done = subprocess.run(["sh", "-c", no_forks, "sh", *timer], capture_output=True, timeout=30, check=False)
            hello, *_, proof, _stopped = done.stdout.decode().splitlines()
            assert (done.returncode, watched_load.pids, unseen.pids) == (0, [], [])
        assert hello.startswith(f"! hello kill {run} boot=")
        assert done.stdout.count(b"! hello") == 1
        last = parse_guard_line(proof)
        assert isinstance(last, ProofLine)
        assert (last.state, last.detail) == (HostState.STOPPED, "builtin")
        assert last.stopped >= 8
        assert (state / run / "tombstone").read_text() == "deadline\n"


def test_kill_without_state_dir_kills_but_is_unverified() -> None:
    run = new_run_id()
    argv = build_kill_command(run, "test", 0, state_dir="/proc/nowhere")
    with (
        start_process_tree(env_run=run, count=1) as load,
        subprocess.Popen([*TIME_LIMIT, *argv], stdout=subprocess.PIPE, text=True) as process,
    ):
        assert process.stdout is not None
        lines = [process.stdout.readline() for _ in range(2)]
        assert eventually(lambda: load.pids == [], within_s=8)
        for pid in (int(p) for p in list_children(process.pid)):
            os.kill(pid, signal.SIGKILL)
    assert "state=UNVERIFIED" in lines[1]
    assert lines[1].endswith(" detail=no-folder\n")


def list_children(pid: int) -> list[str]:
    return Path(f"/proc/{pid}/task/{pid}/children").read_text().split()
