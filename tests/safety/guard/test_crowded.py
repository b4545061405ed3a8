"""The guard and the one-shot kill on an imitation of a full-size node."""

from contextlib import contextmanager

import pytest

from stressor.base.model.outcomes import HostState
from stressor.lab.crowd import CrowdSize
from stressor.safety.guard.protocol import parse_kill_output
from stressor.safety.guard.script import GuardShell, build_guard_command, build_guard_script, build_kill_command
from tests.safety.guard.sandbox import SandboxGuard, watch_load
from tests.safety.guard.test_reading import SHELLS
from tests.safety.guard.trees import new_run_id
from tests.support.crowded_host import start_crowded_host

pytestmark = [pytest.mark.slow, pytest.mark.serial]

MAIN = "\ncase $0 in\nstressor-guard)"
NO_FORKS = "can_fork() { false; }"
START_LOAD = """
volume=/run/kubernetes.io~empty-dir/stressor-$1
mkdir -p "$volume" /run/mark
sleepers='for i in $(seq "$0"); do sleep 271 >/dev/null 2>&1 & done'
unshare -m sh -c "mount --bind $volume /run/mark; $sleepers" "$2"
STRESSOR_RUN=$1 unshare -m sh -c "$sleepers" "$2"
"""


@pytest.fixture(scope="module")
def small_host(tmp_path_factory):
    with start_crowded_host(tmp_path_factory.mktemp("small"), CrowdSize(200, 200)) as host:
        yield host


@pytest.fixture(scope="module")
def large_host(tmp_path_factory):
    with start_crowded_host(tmp_path_factory.mktemp("large"), CrowdSize(2000, 2000)) as host:
        yield host


def start_load(host, run, count_per_mark):
    """The load sees all of the host's mounts, and has no cgroup of its own."""
    host.run(("sh", "-ec", START_LOAD, "sh", run, str(count_per_mark)))


def count_live_processes(host):
    states = host.run(("ps", "-e", "-o", "stat=")).split()
    return sum(not state.startswith("Z") for state in states)


@contextmanager
def start_armed_guard(host, run):
    client = SandboxGuard(host.folder, (*host.enter, *build_guard_command(state_dir=f"/run/{run}")))
    try:
        client.arm(run, left_s=120)
        yield client
    finally:
        client.terminate()


@pytest.mark.parametrize("shell", SHELLS, ids=" ".join)
@pytest.mark.parametrize("override", ["", NO_FORKS], ids=["grep", "builtin"])
def test_scan_takes_linear_time(small_host, large_host, shell, override):
    """Ten times the size costs 10 times the CPU if the scan is linear, and over 30 times if it is quadratic."""
    functions = build_guard_script().rpartition(MAIN)[0]
    scan = "RUN=r1 DIR=/run/r1 ARMED=0; create_canary; find_cgroup_mounts; find_host_ns; scan; echo $HOW"
    argv = (*shell, "-c", f"{functions}\n{override}\n{scan}")
    small_s, _ = small_host.measure_cpu_s(argv, "dash")
    large_s, method = large_host.measure_cpu_s(argv, "dash")
    assert method == ("builtin\n" if override else "grep\n")
    assert large_s < 20 * small_s


def test_i5_kill_finds_load_in_every_batch_and_spares_the_rest(large_host, shell):
    run, before = new_run_id(), count_live_processes(large_host)
    start_load(large_host, run, 150)
    output = large_host.run(build_kill_command(run, "test", 0, shell=shell))
    proof = parse_kill_output("n1", output.splitlines(), run)
    assert (proof.state, proof.stopped) == (HostState.STOPPED, 300)
    assert count_live_processes(large_host) == before


def test_kill_without_forks_reports_its_progress(large_host):
    run = new_run_id()
    large_host.run(build_kill_command(run, "test", 0))  # Creates the run's directory, as arming does.
    start_load(large_host, run, 2)
    argv = build_kill_command(run, "test", 0, shell=GuardShell.BASH)
    lines = large_host.run([arg.replace(MAIN, f"\n{NO_FORKS}{MAIN}") for arg in argv]).splitlines()
    proof = parse_kill_output("n1", lines, run)
    assert (proof.state, proof.stopped, proof.detail) == (HostState.STOPPED, 4, "builtin")
    assert lines.count("! scanning") >= proof.took_s // 3


def test_i10_watch_under_steady_load_skips_old_processes_and_finds_new_load(large_host):
    def count_reads():
        script = 'read -r main _ <"$1"; read -r worker _ <"/proc/$main/task/$main/children"; cat "/proc/$worker/io"'
        counters = large_host.run(("sh", "-c", script, "sh", f"/run/{run}/{run}/guard.pid")).split()
        return int(counters[counters.index("syscr:") + 1])

    run = new_run_id()
    with start_armed_guard(large_host, run) as client:
        assert watch_load(client).processes == 0
        full_scan_reads = count_reads()
        start_load(large_host, run, 2)
        assert watch_load(client).processes == 4
        before = count_reads()
        assert watch_load(client).processes == 4
        assert count_reads() - before < full_scan_reads / 4
        start_load(large_host, run, 1)
        assert watch_load(client).processes == 6
        assert client.kill(30).stopped == 6
