"""`stressor drill`: its output, its lifeline records and its exit codes."""

import contextlib
import json
import os
import shlex
import signal
import stat
import subprocess
import sys
import time
from pathlib import Path

import pytest

from stressor.access.state import lifeline
from stressor.access.state.lifeline import DrillEntry
from stressor.base.errors import ExitCode
from stressor.base.model.hosts import Host, Inventory, Route
from stressor.base.model.outcomes import HostState
from stressor.safety.drill import render as drill_render
from stressor.safety.drill.model import Backstop, BackstopResult, CanaryIsolation, DrillVerdict, KillMethod, KillResult
from stressor.safety.drill.records import build_drill_entries
from stressor.safety.drill.render import format_drill_json, format_kill_result
from tests.load.preflight.test_cli import write_inventory
from tests.safety.guard.trees import eventually, is_alive
from tests.support.child_process import run_isolated
from tests.support.sshd import Sshd, free_port, make_key, running_sshd

NODES = (Host("n1", (Route("10.0.0.1"),)), Host("n2", (Route("10.0.0.2"),)))
GOOD = tuple(
    KillResult(host.name, method, True, HostState.STOPPED, 2, 0.5, isolation=CanaryIsolation.SCOPE)
    for host in NODES
    for method in KillMethod
)
BAD = KillResult(
    "n2", KillMethod.NEW_CONNECTION, False, HostState.SURVIVORS, 1, 6.0, "not proven", CanaryIsolation.SCOPE, 42
)


def run_drill(path: Path, state: Path, *args: str) -> subprocess.CompletedProcess[str]:
    argv = (sys.executable, "-m", "stressor", "drill", "--inventory", str(path), *args)
    return run_isolated(*argv, state=state)


def test_only_hosts_with_all_methods_proven_get_a_date() -> None:
    half = tuple(kill for kill in GOOD if (kill.host, kill.method) != ("n2", KillMethod.NEW_CONNECTION))
    for kills in (half, (*half, BAD)):
        assert [entry.host for entry in build_drill_entries(NODES, kills, (), 1.0)] == ["n1"]
    both = build_drill_entries(NODES, GOOD, (), 1.0)
    assert [(entry.host, entry.mechanisms) for entry in both] == [
        ("n1", ("cold", "guard", "script")),
        ("n2", ("cold", "guard", "script")),
    ]
    assert both[0].access == lifeline.compute_access_digest(NODES[0])


def test_json_lists_each_method_of_each_host() -> None:
    drilled = Inventory("c", NODES)
    document = json.loads(format_drill_json(drilled, (*GOOD[:-2], BAD), ExitCode.UNVERIFIED_HOSTS))
    assert document["schema_version"] == 1
    assert (document["verdict"], document["exit_code"]) == ("fail", 4)
    assert document["next_command"].startswith("stressor ")
    last = document["trials"][-1]
    assert (last["host"], last["way"], last["state"]) == ("n2", "cold", "SURVIVORS")
    assert (last["stopped"], last["took_s"], last["pid"]) == (1, 6.0, 42)
    assert json.loads(format_drill_json(drilled, GOOD, ExitCode.PASS))["verdict"] == "pass"


def test_line_mentions_missing_systemd_scope() -> None:
    kill = KillResult(
        "n1", KillMethod.NEW_CONNECTION, True, HostState.STOPPED, 2, 0.5, isolation=CanaryIsolation.NAMESPACE
    )
    assert format_kill_result(kill).endswith("2 processes killed, none left (no systemd scope)")
    assert format_kill_result(GOOD[0]).endswith("2 processes killed, none left")


def test_unknown_host_is_a_usage_error(tmp_path: Path) -> None:
    path = write_inventory(tmp_path, 22, "/keys/id", make_key(tmp_path / "k"))
    done = run_drill(path, tmp_path, "--host", "nosuch")
    assert done.returncode == 2
    assert "not in the inventory: nosuch" in done.stderr


@pytest.mark.slow
def test_unreachable_host_fails_and_gets_no_date(tmp_path: Path) -> None:
    key = make_key(tmp_path / "k")
    path = write_inventory(tmp_path, free_port(), str(tmp_path / "k"), key)
    done = run_drill(path, tmp_path)
    assert done.returncode == 4, done.stderr
    lines = done.stdout.splitlines()
    for method in KillMethod:
        assert any(f"loop           {method:<7} FAILED" in line for line in lines), lines
    assert "0 of 3 proven" in lines[-2]
    assert lines[-1].startswith("NEXT")
    stored = lifeline.read_lifeline(lifeline.get_lifeline_path(tmp_path, "c"))
    assert [host.name for host in stored.hosts] == ["loop"]
    assert stored.drills == ()


@pytest.mark.slow
def test_verbose_drill_logs_each_test_and_keeps_stdout_for_json(tmp_path: Path) -> None:
    path = write_inventory(tmp_path, free_port(), str(tmp_path / "k"), make_key(tmp_path / "k"))
    args = ("-v", "drill", "--inventory", str(path), "-o", "json")
    done = run_isolated(sys.executable, "-m", "stressor", *args, state=tmp_path)
    assert json.loads(done.stdout)["exit_code"] == 4
    started, *tests, ended = (line for line in done.stderr.splitlines() if " event=" in line)
    assert started.endswith("cluster=c hosts=loop backstops=false")
    for method, line in zip(KillMethod, tests, strict=True):
        assert f"node=loop test={method} verdict=failed" in line
    assert ended.endswith("exit_code=4")


@pytest.mark.ssh
def test_host_locked_by_a_run_is_refused_with_its_holder(tmp_path: Path) -> None:
    """The fake guard is a pid file naming a live process, in a /run private to these logins."""
    guard = tmp_path / "run" / "stressor" / "r4f09c2"
    guard.mkdir(parents=True)
    with running_sshd(tmp_path / "sshd", build_private_run_config(tmp_path)) as sshd:
        guard.joinpath("guard.pid").write_text(f"{sshd.started.pid} {sshd.started.start_ticks}\n")
        guard.joinpath("holder").write_text("ann@desk:7\n")
        done = run_drill(write_inventory(tmp_path, sshd.port, sshd.key_path, sshd.host_key), tmp_path)
    assert done.returncode == 5, done.stderr
    assert "run r4f09c2 of ann@desk:7 holds loop: stressor abort --run r4f09c2" in done.stderr
    assert done.stdout == ""
    assert lifeline.read_lifeline(lifeline.get_lifeline_path(tmp_path, "c")).drills == ()


def build_private_run_config(folder: Path) -> str:
    script = f'mount --bind {shlex.quote(str(folder / "run"))} /run && eval "$SSH_ORIGINAL_COMMAND"'
    return f"ForceCommand unshare -m sh -c {shlex.quote(script)}"


@pytest.mark.ssh
@pytest.mark.slow
@pytest.mark.ci
def test_i1_complete_drill_is_recorded_and_passes_preflight(tmp_path: Path) -> None:
    began_unix_s = time.time()
    with running_sshd(tmp_path / "sshd") as sshd:
        path = write_inventory(tmp_path, sshd.port, sshd.key_path, sshd.host_key)
        done = run_drill(path, tmp_path, "--host", "loop", "-o", "json")
        document = json.loads(done.stdout)
        assert (done.returncode, document["verdict"]) == (0, "pass"), done.stderr
        check = ("preflight", "--inventory", str(path), "--only", "drill")
        assert run_isolated(sys.executable, "-m", "stressor", *check, state=tmp_path).returncode == 0
        # A different key is an untested route.
        other = write_inventory(tmp_path, sshd.port, str(tmp_path / "other"), sshd.host_key)
        assert other == path
        assert run_isolated(sys.executable, "-m", "stressor", *check, state=tmp_path).returncode == 3
    assert [(kill["way"], kill["proven"]) for kill in document["trials"]] == [(method, True) for method in KillMethod]
    (entry,) = lifeline.read_lifeline(lifeline.get_lifeline_path(tmp_path, "c")).drills
    assert isinstance(entry, DrillEntry)
    assert entry.at_unix_s >= began_unix_s
    script = lifeline.get_lifeline_path(tmp_path, "c").with_name("abort-c.sh")
    assert stat.S_IMODE(script.stat().st_mode) == 0o700


TIMER = BackstopResult("n1", Backstop.TIMER, DrillVerdict.PROVEN, 0.4)
UNTESTED = BackstopResult("n1", Backstop.JOB, DrillVerdict.UNKNOWN, detail="not tested: API down")
BROKEN_ROUTE = BackstopResult("n2", Backstop.ROUTE, DrillVerdict.FAILED, detail="refused", route="root@10.0.0.2:22")


@pytest.mark.parametrize(
    ("kills", "backstops", "code", "verdict_line"),
    [
        (GOOD, (TIMER,), ExitCode.PASS, "PASS      cluster c: 7 of 7 proven"),
        (GOOD, (TIMER, UNTESTED), ExitCode.INCONCLUSIVE, "UNKNOWN   cluster c: 7 of 8 proven"),
        (GOOD, (UNTESTED, BROKEN_ROUTE), ExitCode.UNVERIFIED_HOSTS, "FAIL      cluster c: 6 of 8"),
        (GOOD[:-1], (UNTESTED,), ExitCode.UNVERIFIED_HOSTS, "FAIL      cluster c: 5 of 6 proven"),
    ],
)
def test_i5_failure_outranks_unknown_and_unknown_outranks_pass(
    kills: tuple[KillResult, ...], backstops: tuple[BackstopResult, ...], code: ExitCode, verdict_line: str
) -> None:
    assert drill_render.decide_drill_exit_code(NODES, kills, backstops) is code
    output = drill_render.format_drill_summary(Inventory("c", NODES), kills, backstops, code)
    assert verdict_line in output
    document = json.loads(format_drill_json(Inventory("c", NODES), kills, code, backstops))
    assert document["exit_code"] == int(code)
    assert (document["verdict"] == "pass") is (code is ExitCode.PASS)


def test_result_lines_show_duration_and_reason() -> None:
    lines = [drill_render.format_backstop_result(item) for item in (TIMER, UNTESTED, BROKEN_ROUTE)]
    assert lines == [
        " 0.4s  n1             timer    PROVEN",
        "       n1             job      UNKNOWN not tested: API down",
        "       n2             route    FAILED  root@10.0.0.2:22, refused",
    ]
    times = json.loads(format_drill_json(Inventory("c", NODES), GOOD, ExitCode.PASS, (TIMER,)))["hosts"]
    assert times["n1"] == {"guard": 0.5, "cold": 0.5, "script": 0.5, "timer": 0.4}


def test_options_before_the_subcommand_are_rejected(tmp_path: Path) -> None:
    path = write_inventory(tmp_path, 22, "/keys/id", make_key(tmp_path / "k"))
    done = run_drill(path, tmp_path, "lifeline")
    assert done.returncode == 2
    assert "put options after the subcommand: drill lifeline" in done.stderr


@pytest.mark.slow
def test_drill_exports_the_script(tmp_path: Path) -> None:
    path = write_inventory(tmp_path, free_port(), str(tmp_path / "k"), make_key(tmp_path / "k"))
    (tmp_path / "usb").mkdir()
    args = ("drill", "--inventory", str(path), "--export-sh", str(tmp_path / "usb"))
    done = run_isolated(sys.executable, "-m", "stressor", *args, state=tmp_path)
    assert done.returncode == 4, done.stderr
    assert "0 of 3 proven" in done.stdout
    exported = tmp_path / "usb" / "abort-c.sh"
    assert stat.S_IMODE(exported.stat().st_mode) == 0o700
    original = lifeline.get_lifeline_path(tmp_path, "c").with_name("abort-c.sh")
    assert exported.read_bytes() == original.read_bytes()


@pytest.mark.slow
def test_host_only_drill_does_not_import_kubernetes(tmp_path: Path) -> None:
    path = write_inventory(tmp_path, free_port(), str(tmp_path / "k"), make_key(tmp_path / "k"))
    program = (
        "import sys; from stressor.main import main\n"
        "try: main(['drill', '--inventory', sys.argv[1]])\n"
        "except SystemExit as end: print(end.code, sorted(set(sys.modules) & {'kubernetes'}))\n"
    )
    done = run_isolated(sys.executable, "-c", program, str(path), state=tmp_path)
    assert done.stdout.splitlines()[-1] == "4 []", done.stderr


@pytest.mark.ssh
@pytest.mark.slow
@pytest.mark.timeout(180)
@pytest.mark.parametrize(("number", "code"), [(signal.SIGINT, 130), (signal.SIGTERM, 143)])
def test_interrupted_drill_exits_promptly_and_leaves_no_canary(tmp_path: Path, number: int, code: int) -> None:
    """Interrupt as soon as a canary exists. No date is recorded."""
    with running_sshd(tmp_path / "sshd") as sshd:
        path = write_inventory(tmp_path, sshd.port, sshd.key_path, sshd.host_key)
        argv = (sys.executable, "-m", "stressor", "drill", "--inventory", str(path))
        env = {**os.environ, "STRESSOR_STATE": str(tmp_path)}
        pipe = subprocess.PIPE
        with subprocess.Popen(argv, env=env, stdout=pipe, stderr=pipe, text=True) as child:
            try:
                assert eventually(lambda: find_canaries(sshd), within_s=60, every_s=0.1)
                child.send_signal(number)
                _, output = child.communicate(timeout=40)
            finally:
                child.kill()
        assert eventually(lambda: not find_canaries(sshd), within_s=20)
    assert child.returncode == code, output
    assert "INTERRUPTED" in output
    assert lifeline.read_lifeline(lifeline.get_lifeline_path(tmp_path, "c")).drills == ()


def find_canaries(sshd: Sshd) -> tuple[int, ...]:
    """Return the canary processes that were started through this sshd."""
    pids = []
    for entry in Path("/proc").iterdir():
        if entry.name.isdigit():
            with contextlib.suppress(OSError):
                environ = (entry / "environ").read_bytes()
                port = f" {sshd.port}\0".encode()
                if b"STRESSOR_RUN=d" in environ and port in environ and is_alive(int(entry.name)):
                    pids.append(int(entry.name))
    return tuple(pids)
