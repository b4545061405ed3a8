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

from stressor import lifeline
from stressor.cli import drill_text
from stressor.cli.drill_text import document as as_document
from stressor.cli.drill_text import trial_line
from stressor.engine.drill_dates import entries
from stressor.engine.drill_trial import Backstop, Evidence, Rehearsal, Trial, Way
from stressor.engine.sleeper import Place
from stressor.errors import ExitCode
from stressor.lifeline import DrillEntry
from stressor.model import Host, HostState, Inventory, Route
from tests.cli.child import run
from tests.cli.test_preflight import write_inventory
from tests.guard.trees import eventually, is_alive
from tests.sshd import Sshd, free_port, make_key, running_sshd

NODES = (Host("n1", (Route("10.0.0.1"),)), Host("n2", (Route("10.0.0.2"),)))
GOOD = tuple(Trial(host.name, way, True, HostState.STOPPED, 2, 0.5, place=Place.SCOPE) for host in NODES for way in Way)
BAD = Trial("n2", Way.COLD, False, HostState.SURVIVORS, 1, 6.0, "not proven", Place.SCOPE, 42)


def drill(path: Path, state: Path, *words: str) -> subprocess.CompletedProcess[str]:
    argv = (sys.executable, "-m", "stressor", "drill", "--inventory", str(path), *words)
    return run(*argv, state=state)


def test_a_date_is_given_only_to_hosts_with_every_way_proven() -> None:
    half = tuple(trial for trial in GOOD if (trial.host, trial.way) != ("n2", Way.COLD))
    for trials in (half, (*half, BAD)):
        assert [entry.host for entry in entries(NODES, trials, (), 1.0)] == ["n1"]
    both = entries(NODES, GOOD, (), 1.0)
    assert [(entry.host, entry.mechanisms) for entry in both] == [
        ("n1", ("cold", "guard", "script")),
        ("n2", ("cold", "guard", "script")),
    ]
    assert both[0].access == lifeline.compute_access_digest(NODES[0])


def test_the_document_says_each_way_of_each_host() -> None:
    site = Inventory("c", NODES)
    document = json.loads(as_document(site, (*GOOD[:-2], BAD), ExitCode.UNVERIFIED_HOSTS))
    assert document["schema_version"] == 1
    assert (document["verdict"], document["exit_code"]) == ("fail", 4)
    assert document["next_command"].startswith("stressor ")
    last = document["trials"][-1]
    assert (last["host"], last["way"], last["state"]) == ("n2", "cold", "SURVIVORS")
    assert (last["stopped"], last["took_s"], last["pid"]) == (1, 6.0, 42)
    assert json.loads(as_document(site, GOOD, ExitCode.PASS))["verdict"] == "pass"


def test_where_there_is_no_scope_the_line_says_so() -> None:
    trial = Trial("n1", Way.COLD, True, HostState.STOPPED, 2, 0.5, place=Place.NAMESPACE)
    assert trial_line(trial).endswith("2 processes killed, none left (no systemd scope)")
    assert trial_line(GOOD[0]).endswith("2 processes killed, none left")


def test_a_host_that_nobody_knows_is_a_mistake(tmp_path: Path) -> None:
    path = write_inventory(tmp_path, 22, "/keys/id", make_key(tmp_path / "k"))
    done = drill(path, tmp_path, "--host", "nosuch")
    assert done.returncode == 2
    assert "not in the inventory: nosuch" in done.stderr


def test_a_host_that_is_down_is_no_success_and_gets_no_date(tmp_path: Path) -> None:
    key = make_key(tmp_path / "k")
    path = write_inventory(tmp_path, free_port(), str(tmp_path / "k"), key)
    done = drill(path, tmp_path)
    assert done.returncode == 4, done.stderr
    lines = done.stdout.splitlines()
    for way in Way:
        assert any(f"loop           {way:<7} FAILED" in line for line in lines), lines
    assert "0 of 3 proven" in lines[-2]
    assert lines[-1].startswith("NEXT")
    known = lifeline.read_lifeline(lifeline.get_lifeline_path(tmp_path, "c"))
    assert [host.name for host in known.hosts] == ["loop"]
    assert known.drills == ()


@pytest.mark.ssh
def test_a_host_that_a_run_holds_is_left_alone_and_the_holder_is_named(tmp_path: Path) -> None:
    """The fake guard is a pid file naming a live process, in a /run private to these logins."""
    guard = tmp_path / "run" / "stressor" / "r4f09c2"
    guard.mkdir(parents=True)
    with running_sshd(tmp_path / "sshd", private_run(tmp_path)) as sshd:
        guard.joinpath("guard.pid").write_text(f"{sshd.started.pid} {sshd.started.start_ticks}\n")
        guard.joinpath("holder").write_text("ann@desk:7\n")
        done = drill(write_inventory(tmp_path, sshd.port, sshd.key_path, sshd.host_key), tmp_path)
    assert done.returncode == 5, done.stderr
    assert "run r4f09c2 of ann@desk:7 holds loop: stressor abort --run r4f09c2" in done.stderr
    assert done.stdout == ""
    assert lifeline.read_lifeline(lifeline.get_lifeline_path(tmp_path, "c")).drills == ()


def private_run(folder: Path) -> str:
    script = f'mount --bind {shlex.quote(str(folder / "run"))} /run && eval "$SSH_ORIGINAL_COMMAND"'
    return f"ForceCommand unshare -m sh -c {shlex.quote(script)}"


@pytest.mark.ssh
@pytest.mark.slow
@pytest.mark.ci
def test_i1_a_whole_drill_is_dated_and_preflight_takes_it(tmp_path: Path) -> None:
    began_unix_s = time.time()
    with running_sshd(tmp_path / "sshd") as sshd:
        path = write_inventory(tmp_path, sshd.port, sshd.key_path, sshd.host_key)
        done = drill(path, tmp_path, "--host", "loop", "-o", "json")
        document = json.loads(done.stdout)
        assert (done.returncode, document["verdict"]) == (0, "pass"), done.stderr
        check = ("preflight", "--inventory", str(path), "--only", "drill")
        assert run(sys.executable, "-m", "stressor", *check, state=tmp_path).returncode == 0
        # A different key is an untested route.
        other = write_inventory(tmp_path, sshd.port, str(tmp_path / "other"), sshd.host_key)
        assert other == path
        assert run(sys.executable, "-m", "stressor", *check, state=tmp_path).returncode == 3
    assert [(trial["way"], trial["proven"]) for trial in document["trials"]] == [(way, True) for way in Way]
    (entry,) = lifeline.read_lifeline(lifeline.get_lifeline_path(tmp_path, "c")).drills
    assert isinstance(entry, DrillEntry)
    assert entry.at_unix_s >= began_unix_s
    script = lifeline.get_lifeline_path(tmp_path, "c").with_name("abort-c.sh")
    assert stat.S_IMODE(script.stat().st_mode) == 0o700


TIMER = Rehearsal("n1", Backstop.TIMER, Evidence.PROVEN, 0.4)
UNTRIED = Rehearsal("n1", Backstop.JOB, Evidence.UNKNOWN, detail="not tested: API down")
DEAD_END = Rehearsal("n2", Backstop.ROUTE, Evidence.FAILED, detail="refused", of="root@10.0.0.2:22")


@pytest.mark.parametrize(
    ("kills", "backstops", "code", "verdict_line"),
    [
        (GOOD, (TIMER,), ExitCode.PASS, "PASS      cluster c: 7 of 7 proven"),
        (GOOD, (TIMER, UNTRIED), ExitCode.INCONCLUSIVE, "UNKNOWN   cluster c: 7 of 8 proven"),
        (GOOD, (UNTRIED, DEAD_END), ExitCode.UNVERIFIED_HOSTS, "FAIL      cluster c: 6 of 8"),
        (GOOD[:-1], (UNTRIED,), ExitCode.UNVERIFIED_HOSTS, "FAIL      cluster c: 5 of 6 proven"),
    ],
)
def test_i5_false_beats_unknown_beats_true(
    trials: tuple[Trial, ...], rehearsals: tuple[Rehearsal, ...], code: ExitCode, word: str
) -> None:
    assert drill_text.code_of(NODES, trials, rehearsals) is code
    said = drill_text.ending(Inventory("c", NODES), trials, rehearsals, code)
    assert word in said
    document = json.loads(as_document(Inventory("c", NODES), trials, code, rehearsals))
    assert document["exit_code"] == int(code)
    assert (document["verdict"] == "pass") is (code is ExitCode.PASS)


def test_every_result_has_a_line_with_its_time_and_what_could_not_be_tried_says_why() -> None:
    lines = [drill_text.rehearsal_line(one) for one in (TIMER, UNTRIED, DEAD_END)]
    assert lines == [
        " 0.4s  n1             timer    PROVEN",
        "       n1             job      UNKNOWN not tested: API down",
        "       n2             route    FAILED  root@10.0.0.2:22, refused",
    ]
    times = json.loads(as_document(Inventory("c", NODES), GOOD, ExitCode.PASS, (TIMER,)))["hosts"]
    assert times["n1"] == {"guard": 0.5, "cold": 0.5, "script": 0.5, "timer": 0.4}


def test_options_before_a_word_are_not_lost_in_silence(tmp_path: Path) -> None:
    path = write_inventory(tmp_path, 22, "/keys/id", make_key(tmp_path / "k"))
    done = drill(path, tmp_path, "abort")
    assert done.returncode == 2
    assert "put options after the subcommand: drill abort" in done.stderr


def test_the_word_abort_is_the_whole_rehearsal_and_the_script_can_be_taken_away(
    tmp_path: Path,
) -> None:
    path = write_inventory(tmp_path, free_port(), str(tmp_path / "k"), make_key(tmp_path / "k"))
    (tmp_path / "usb").mkdir()
    words = ("drill", "abort", "--inventory", str(path), "--export-sh", str(tmp_path / "usb"))
    done = run(sys.executable, "-m", "stressor", *words, state=tmp_path)
    assert done.returncode == 4, done.stderr
    assert "0 of 3 proven" in done.stdout
    taken = tmp_path / "usb" / "abort-c.sh"
    assert stat.S_IMODE(taken.stat().st_mode) == 0o700
    beside = lifeline.get_lifeline_path(tmp_path, "c").with_name("abort-c.sh")
    assert taken.read_bytes() == beside.read_bytes()


def test_a_drill_of_hosts_alone_imports_no_kubernetes(tmp_path: Path) -> None:
    path = write_inventory(tmp_path, free_port(), str(tmp_path / "k"), make_key(tmp_path / "k"))
    program = (
        "import sys; from stressor.main import main\n"
        "try: main(['drill', '--inventory', sys.argv[1]])\n"
        "except SystemExit as end: print(end.code, sorted(set(sys.modules) & {'kubernetes'}))\n"
    )
    done = run(sys.executable, "-c", program, str(path), state=tmp_path)
    assert done.stdout.splitlines()[-1] == "4 []", done.stderr


@pytest.mark.ssh
@pytest.mark.slow
@pytest.mark.timeout(180)
@pytest.mark.parametrize(("number", "code"), [(signal.SIGINT, 130), (signal.SIGTERM, 143)])
def test_an_interrupted_drill_ends_at_once_and_leaves_no_sleep(tmp_path: Path, number: int, code: int) -> None:
    """Interrupt as soon as a canary exists. No date is recorded."""
    with running_sshd(tmp_path / "sshd") as sshd:
        path = write_inventory(tmp_path, sshd.port, sshd.key_path, sshd.host_key)
        argv = (sys.executable, "-m", "stressor", "drill", "--inventory", str(path))
        env = {**os.environ, "STRESSOR_STATE": str(tmp_path)}
        pipe = subprocess.PIPE
        with subprocess.Popen(argv, env=env, stdout=pipe, stderr=pipe, text=True) as child:
            try:
                assert eventually(lambda: sleeps_below(sshd), within_s=60, every_s=0.1)
                child.send_signal(number)
                _, said = child.communicate(timeout=40)
            finally:
                child.kill()
        assert eventually(lambda: not sleeps_below(sshd), within_s=20)
    assert child.returncode == code, said
    assert "INTERRUPTED" in said
    assert lifeline.read_lifeline(lifeline.get_lifeline_path(tmp_path, "c")).drills == ()


def sleeps_below(sshd: Sshd) -> tuple[int, ...]:
    """Return the canary processes that were started through this sshd."""
    found = []
    for entry in Path("/proc").iterdir():
        if entry.name.isdigit():
            with contextlib.suppress(OSError):
                environ = (entry / "environ").read_bytes()
                port = f" {sshd.port}\0".encode()
                if b"STRESSOR_RUN=d" in environ and port in environ and is_alive(int(entry.name)):
                    found.append(int(entry.name))
    return tuple(found)
