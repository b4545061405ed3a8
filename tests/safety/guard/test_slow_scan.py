"""A scan that advances is awaited, and one that hangs is ended. A busy loop imitates a large host."""

import subprocess
from contextlib import contextmanager

import pytest

from stressor.base.model.outcomes import HostState
from stressor.safety.guard.protocol import parse_kill_output
from stressor.safety.guard.script import (
    SCAN_LIMIT_S,
    GuardShell,
    build_guard_command,
    build_guard_script,
    build_kill_command,
)
from tests.safety.guard.client import TIME_LIMIT, start_guard
from tests.safety.guard.sandbox import SandboxGuard, watch_load
from tests.safety.guard.test_reading import SHELLS, run_guard_functions
from tests.safety.guard.trees import FREEZER, eventually, is_alive, new_run_id, start_process_tree, temporary_cgroup

pytestmark = pytest.mark.slow

MAIN = "\ncase $0 in\nstressor-guard)"
FIRST_SCAN_TAKES_3_S = """
SCAN_BATCH=2
read_pods() {
    PODS=''
    [ ! -e "$DIR/was-slow" ] || return 0
    now
    slow_until=$((NOW + 300))
    while [ "$NOW" -lt "$slow_until" ]; do now; done
    put "$DIR/was-slow" yes
}
store_unseen() { :; }"""
"""A scan that is restarted earlier starts its 3 s again."""
ENVIRON_HANGS = """
scan_environs() { HITS=$(identify_self && put "$DIR/hung.pid" "$ME" && exec sleep 40); }"""


def override_functions(argv, functions):
    changed = [arg.replace(MAIN, functions + MAIN) for arg in argv]
    assert changed != list(argv)
    return [*TIME_LIMIT, *changed]


@contextmanager
def start_changed_guard(state, run, functions, shell=GuardShell.BUSYBOX):
    client = SandboxGuard(state, override_functions(build_guard_command(shell, state_dir=str(state)), functions))
    try:
        client.arm(run)
        yield client
    finally:
        client.terminate()


def test_guard_waits_for_a_slow_proof_and_queues_no_second_one(state, shell):
    with start_changed_guard(state, new_run_id(), FIRST_SCAN_TAKES_3_S, shell) as client:
        client.send("2 prove")
        client.wait_for("! scanning")
        client.send("3 prove")
        repeated = client.wait_for_proof(3)
        assert (repeated.state, repeated.detail) == (HostState.UNVERIFIED, "still-scanning")
        assert client.wait_for_proof(2).state is HostState.CLEAN


@pytest.mark.parametrize("is_staged", [False, True], ids=["plain", "staged"])
def test_one_shot_kill_waits_for_a_slow_scan(state, is_staged):
    run = new_run_id()
    argv = build_kill_command(run, "test", 0, state_dir=str(state), is_staged=is_staged)
    with start_process_tree(env_run=run) as load:
        output = subprocess.check_output(override_functions(argv, FIRST_SCAN_TAKES_3_S), input="prove\n", text=True)
        assert load.pids == []
    lines = output.splitlines()
    assert parse_kill_output("n1", lines, run).state is HostState.STOPPED
    assert "! scanning" in lines
    assert ("! kill-sent" in lines) == is_staged


def test_slow_watch_gives_way_to_a_kill(state):
    run = new_run_id()
    with start_changed_guard(state, run, FIRST_SCAN_TAKES_3_S) as client, start_process_tree(env_run=run):
        client.send("2 watch")
        assert client.kill(3).state is HostState.STOPPED
        assert "! watch 2 processes=- cgroups=- comms=-" in client.lines


def test_hung_watch_records_what_it_found_and_leaves_no_child(state):
    run = new_run_id()
    with (
        temporary_cgroup(FREEZER) as group,
        start_process_tree(volume_run=run, cgroups=[group]),
        start_changed_guard(state, run, ENVIRON_HANGS) as client,
    ):
        client.send("2 watch")
        assert "processes=-" in client.wait_for("! watch 2 ")
        assert str(group) in (state / run / "known").read_text()
        assert eventually(lambda: not is_alive(int((state / run / "hung.pid").read_text())))


def test_i3_late_loop_keeps_killing_after_a_scan_hangs(state):
    run = new_run_id()
    script = state / run / "kill.sh"
    script.parent.mkdir(parents=True)
    script.write_text(build_guard_script(str(state)).replace(MAIN, ENVIRON_HANGS + MAIN))
    loop = SandboxGuard(state, [*TIME_LIMIT, "sh", str(script), "--late", run, "40"])
    try:
        assert eventually((state / run / "hung.pid").exists, within_s=20)
        with start_process_tree(volume_run=run, count=1) as late:
            assert eventually(late.was_killed, within_s=30)
    finally:
        loop.terminate()


@pytest.mark.parametrize(
    ("advanced_s", "now_s", "expected"),
    [(9, 10, ""), (8, 10, "no-scan-answer"), (28, SCAN_LIMIT_S - 1, ""), (29, SCAN_LIMIT_S, "scan-too-slow")],
)
def test_i6_scan_is_overdue_when_it_stalls_or_reaches_the_limit(advanced_s, now_s, expected):
    script = 'begin_observing 0; ADVANCED_AT=$1 NOW=$2; ! is_scan_overdue || printf %s "$OVERDUE_WHY"'
    assert run_guard_functions(script, SHELLS[0], f"{advanced_s * 100}", f"{now_s * 100:.0f}") == expected


@pytest.mark.parametrize("shell", SHELLS, ids=" ".join)
def test_i5_process_that_exits_during_the_scan_does_not_clear_its_namespace(shell):
    """The one process whose mount table the scan meant to read dies just before that."""
    run = new_run_id()
    script = """
        RUN=$1 ARMED=0 LOAD=" $2 "
        grep_processes() {
            for base in $1; do
                case $LOAD in *" ${base#/proc/} "*) ;; *) continue ;; esac
                LOAD=''
                kill -9 "${base#/proc/}"
                while is_alive "$base"; do :; done
            done
            return 1
        }
        find_host_ns; scan; echo $MARKED"""
    with start_process_tree(volume_run=run) as load:
        output = run_guard_functions(script, shell, run, " ".join(map(str, load.pids)))
        assert 0 < len(load.pids) < 8
        assert all(f"/proc/{pid}:" in output for pid in load.pids)


@pytest.mark.parametrize(
    ("pid", "forks", "now_s", "recent_from"),
    [(600, 100, 10, 400), (600, 100, 30, 450), (300, 100, 10, 0), (600, 32_000, 10, 0)],
    ids=["steady", "window moves", "wrapped", "full circle"],
)
def test_watch_reads_every_process_if_pids_may_have_wrapped(pid, forks, now_s, recent_from):
    script = f"""
        RECENT_FROM=400 NEXT_RECENT_FROM=450 LAST_PID=500 FORKS=0 WINDOW_MOVED_AT=0
        now() {{ NOW={now_s * 100}; }}
        read_pid_counters() {{ LAST_PID={pid} FORKS={forks}; }}
        move_pid_window; echo $RECENT_FROM"""
    assert int(run_guard_functions(script, SHELLS[0])) == recent_from


@pytest.mark.parametrize("is_released", [True, False], ids=["released", "client is silent"])
def test_held_scan_still_kills_unrecorded_load(state, is_released):
    run = new_run_id()
    with (
        temporary_cgroup(FREEZER) as group,
        start_process_tree(volume_run=run, cgroups=[group]) as recorded,
        start_guard(state, GuardShell.BUSYBOX) as client,
    ):
        client.arm(run)
        watch_load(client)
        with start_process_tree(env_run=run) as unrecorded:
            client.request("2 kill test hold")
            if is_released:
                assert client.request("3 scan") == "3 ok scan"
            proof = client.wait_for_verdict(2)
            assert (proof.state, recorded.pids, unrecorded.pids) == (HostState.STOPPED, [], [])
            assert is_released or proof.took_s >= 1.25
