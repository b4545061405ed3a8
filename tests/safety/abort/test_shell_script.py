"""The standalone abort script: valid for any inventory, and as strict about proof as `stressor abort`."""

import itertools
import os
import re
import shutil
import stat
import subprocess
import sys
from collections.abc import Mapping
from dataclasses import replace
from pathlib import Path

import pytest

from stressor.access.ssh.base import Completed
from stressor.access.state import lifeline
from stressor.access.state.lifeline import Lifeline
from stressor.base.model.hosts import Host, Route, Transport
from stressor.base.model.outcomes import HostState
from stressor.safety.abort.kill import evaluate_kill_outcome
from stressor.safety.abort.manual_commands import list_manual_abort_commands
from stressor.safety.abort.shell_script import build_abort_script, get_abort_script_path
from stressor.safety.cluster.lifeline_update import publish_lifeline
from tests.support.sshd import make_key, running_sshd

KEY = "ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIIJ3yLQ8p5T8y5v3m0r0bq4e2Vd4r7vI8m3d2b1c0a9Z"
JUMP = Route("192.0.2.1", 2222, "jump", "/keys/jump", KEY)
PLAIN = Host("node1", (Route("10.0.0.1", 22, "root", "/keys/id", KEY),))
SUDO = Host("node2", (Route("10.0.0.2", 23, "ops", None, KEY, jumps=(JUMP,)),), become=True)
NO_HOST_KEY = Host("node3", (Route("10.0.0.3"),))
HOSTILE = "$(touch /tmp/pwned)`id`'\"\\;|&"


def build_script(*hosts: Host) -> str:
    """Build the script without its retry delay."""
    return build_abort_script(Lifeline("lab", 1.0, hosts)).replace("pause_s=2", "pause_s=0")


def list_shells() -> list[list[str]]:
    candidates = (["dash"], ["bash"], ["busybox", "ash"])
    return [args for args in candidates if shutil.which(args[0])]


def run_script(
    script: str, folder: Path, *args: str, using: list[str], env: Mapping[str, str] = os.environ
) -> tuple[int, list[str]]:
    path = folder / "abort.sh"
    path.write_text(script)
    argv = (*using, str(path), *args)
    done = subprocess.run(argv, env=env, capture_output=True, text=True, timeout=40, check=False)
    return done.returncode, done.stdout.splitlines()


def run_with_fake_ssh(
    folder: Path, ssh_body: str, *, using: list[str], hosts: tuple[Host, ...] = (PLAIN,)
) -> tuple[int, list[str]]:
    """Run the script with a fake `ssh` whose body is `ssh_body`."""
    return run_script(build_script(*hosts), folder, using=using, env=install_fake_ssh(folder, ssh_body))


def install_fake_ssh(folder: Path, ssh_body: str) -> dict[str, str]:
    """Return an environment in which `ssh` runs `ssh_body`."""
    program = folder / "bin" / "ssh"
    program.parent.mkdir()
    program.write_text(f"#!/bin/sh\n{ssh_body}\n")
    program.chmod(0o755)
    return {**os.environ, "PATH": f"{program.parent}:{os.environ['PATH']}"}


@pytest.mark.slow
def test_script_passes_shellcheck(tmp_path: Path) -> None:
    path = tmp_path / "abort.sh"
    path.write_text(build_script(PLAIN, SUDO, NO_HOST_KEY, Host("here", (), transport=Transport.LOCAL)))
    argv = (str(Path(sys.executable).with_name("shellcheck")), str(path))
    done = subprocess.run(argv, capture_output=True, text=True, timeout=50, check=False)
    assert done.stdout == ""
    assert done.returncode == 0


def test_every_route_verifies_host_key_without_prompt() -> None:
    script = build_script(PLAIN, SUDO)
    assert script.count("StrictHostKeyChecking yes") == 2
    assert script.count("BatchMode yes") == 2
    assert f"stressor-target {KEY}" in script
    assert f"stressor-hop-0 {KEY}" in script
    assert "ProxyJump stressor-hop-0" in script


def test_manual_command_includes_fingerprints() -> None:
    (line,) = list_manual_abort_commands(SUDO)
    assert re.fullmatch(
        r"stressor abort --host 10\.0\.0\.2 --user ops --port 23 --sudo "
        r"--jump jump@192\.0\.2\.1:2222 --jump-key /keys/jump "
        r"--host-key SHA256:[A-Za-z0-9+/]{43}",
        line,
    )
    assert f"#   {line}" in build_script(SUDO)
    assert list(list_manual_abort_commands(NO_HOST_KEY)) == []


def test_manual_command_requires_keys_of_all_hops(tmp_path: Path) -> None:
    other = make_key(tmp_path / "k")
    far = replace(JUMP, address="fd00::1", key_path="/keys/id", host_key=other)
    route = replace(PLAIN.routes[0], jumps=(JUMP, replace(far, key_path="/keys/jump")))
    (line,) = list_manual_abort_commands(replace(PLAIN, routes=(route,)))
    assert "--jump jump@192.0.2.1:2222 --jump 'jump@[fd00::1]:2222' --jump-key /keys/jump" in line
    assert line.count("--host-key SHA256:") == 2
    for jumps in ((replace(JUMP, host_key=None),), (JUMP, far)):
        assert list(list_manual_abort_commands(replace(PLAIN, routes=(replace(route, jumps=jumps),)))) == []
    one_key = replace(route, jumps=(far,))
    assert "--jump-key" not in next(list_manual_abort_commands(replace(PLAIN, routes=(one_key,))))


def test_manual_command_omits_revoked_key(tmp_path: Path) -> None:
    good, bad = make_key(tmp_path / "good"), make_key(tmp_path / "bad")
    known_hosts = tmp_path / "known"
    known_hosts.write_text(f"10.0.0.1 {good}\n10.0.0.1 {bad}\n@revoked * {bad}\n")
    route = replace(PLAIN.routes[0], host_key=None, known_hosts_path=str(known_hosts))
    (line,) = list_manual_abort_commands(replace(PLAIN, routes=(route,)))
    assert line.count("--host-key") == 1


@pytest.mark.parametrize("shell", list_shells(), ids=lambda args: str(args[0]))
def test_unreachable_hosts_are_reported_and_exit_4(tmp_path: Path, shell: list[str]) -> None:
    """Port 1 is closed, and node3 has no known host key."""
    closed = replace(PLAIN, routes=(Route("127.0.0.1", 1, "root", None, KEY),))
    code, lines = run_script(build_script(closed, NO_HOST_KEY), tmp_path, using=shell)
    assert code == 4
    assert any(re.match(r"  node1 +UNREACHABLE .*refused", line) for line in lines), lines
    assert any(re.match(r"  node3 +UNREACHABLE .*set stressor_host_key", line) for line in lines), lines
    assert lines[-2].startswith("NOT PROVEN  2 of 2 hosts")
    assert all(len(line) <= 64 for line in lines)


PROOF = "echo '! proof 0 state={} stopped={} scans=2 took_ms=300 detail=grep'"
RUNNING = "echo '! survivor 0 pid=8 comm=cpu state=R wchan=- age_s=3'"
CHANGED = "Host key verification failed."
SURVIVOR = "echo '! survivor 0 pid=7 comm=fio state=D wchan=- age_s=3'"


@pytest.mark.parametrize("shell", list_shells(), ids=lambda args: str(args[0]))
@pytest.mark.parametrize(
    ("ssh_body", "code", "line"),
    [
        (PROOF.format("CLEAN", 0), 0, "CLEAN no load found"),
        (f"{SURVIVOR}\n{PROOF.format('SURVIVORS', 1)}\n{PROOF.format('STOPPED', 2)}", 0, "STOPPED"),
        (f"{SURVIVOR}\n{PROOF.format('STOPPED', 2)}", 4, "UNVERIFIED load may be running"),
        (f"{SURVIVOR}\n{PROOF.format('SURVIVORS', 0)}", 4, "SURVIVORS 1 left, 1 blocked on I/O (D)"),
        (f"{RUNNING}\n{PROOF.format('SURVIVORS', 0)}", 4, "SURVIVORS 1 survived the kill"),
        (PROOF.format("UNVERIFIED", 0), 4, "UNVERIFIED load may be running; check host"),
        (PROOF.format("FINE", 2), 4, "UNVERIFIED no proof, exit 0"),
        ("exit 3", 4, "UNVERIFIED no proof, exit 3"),
        ("kill -9 $$", 4, "UNVERIFIED no proof; killed or timed out"),
        ("echo 'ssh: port 22: refused' >&2; exit 255", 4, "UNREACHABLE refused"),
        (f"echo '{CHANGED}' >&2; exit 255", 4, "KEY_CHANGED host key changed; no command sent"),
        ("printf 'evil: \\033[2Jgone\\n' >&2; exit 255", 4, "UNREACHABLE ?[2Jgone"),
        (PROOF.format("STOPPED", "1\x1b[31m"), 4, "UNVERIFIED no proof, exit 0"),
        (f"{PROOF.format('CLEAN', 0)}\n{SURVIVOR}", 4, "UNVERIFIED load may be running"),
    ],
)
def test_i5_only_a_complete_proof_exits_0(
    tmp_path: Path, shell: list[str], ssh_body: str, code: int, line: str
) -> None:
    got, lines = run_with_fake_ssh(tmp_path, ssh_body, using=shell)
    assert got == code
    assert " ".join(lines[1].split()).startswith(f"node1 {line}"), lines
    assert all(entry.isprintable() and len(entry) <= 64 for entry in lines)


VALID_LINES = (
    "! proof 0 state=CLEAN stopped=0 scans=2 took_ms=300 detail=grep",
    "! proof 0 state=STOPPED stopped=3 scans=2 took_ms=300 detail=grep",
    "! proof 0 state=SURVIVORS stopped=3 scans=2 took_ms=300 detail=grep,left:1",
    "! proof 0 state=UNVERIFIED stopped=0 scans=0 took_ms=2000 detail=no-scan-answer",
    "! survivor 0 pid=8 comm=cpu state=R wchan=- age_s=3",
    "! survivor 5 pid=8 comm=cpu state=R wchan=- age_s=3",
    "! hello kill r1 boot=1.00",
    "! hello kill r2 boot=1.00",
)
NO_PROOF = (
    "! proof 0 state=CLEAN stopped=0 scans=0 took_ms=300 detail=grep",
    "! proof 0 state=CLEAN stopped=0 scans=1 took_ms=300 detail=grep",
    "! proof 0 state=CLEAN stopped=0 took_ms=300 detail=grep",
    "! proof 0 state=CLEAN stopped=0 scans=2 detail=grep",
    "! proof 0 state=CLEAN stopped=-1 scans=2 took_ms=300 detail=grep",
    "! proof 0 state=CLEAN stopped= scans=2 took_ms=300 detail=grep",
    "! proof 0 state=STOPPED stopped=1\x1b[31m scans=2 took_ms=300 detail=grep",
    "! proof 0 state=STOPPED stopped=1* scans=2 took_ms=300 detail=grep",
    "! proof 0 state=CLEAN\x1b stopped=1 scans=2 took_ms=300 detail=grep",
    "! proof 0 state=FINE stopped=1 scans=2 took_ms=300 detail=grep",
    "! proof 0 xstate=CLEAN stopped=1 scans=2 took_ms=300 detail=grep",
    "! proof 3 state=CLEAN stopped=0 scans=2 took_ms=300 detail=grep",
    "! proof x state=CLEAN stopped=0 scans=2 took_ms=300 detail=grep",
    "! proof 0",
    "!proof 0 state=CLEAN stopped=0 scans=2 took_ms=300 detail=grep",
    "Welcome to * this $(id) host",
)


@pytest.mark.parametrize("shell", list_shells(), ids=lambda args: str(args[0]))
def test_i5_script_and_python_parse_proofs_identically(tmp_path: Path, shell: list[str]) -> None:
    """Covers every sequence of up to three valid lines, and each malformed line alone and beside a valid one."""
    transcripts = [*itertools.chain(*(itertools.product(VALID_LINES, repeat=n) for n in (1, 2, 3)))]
    transcripts += [
        transcript for bad in NO_PROOF for transcript in ((bad,), (bad, VALID_LINES[0]), (VALID_LINES[0], bad))
    ]
    for number, transcript in enumerate(transcripts):
        (tmp_path / f"{number}.out").write_text("\n".join(transcript) + "\n")
    head = build_script().partition("\nkill_root=")[0]
    loop = (
        'n=0; while [ -e "$SAID/$n.out" ]; do parse_kill_output "$SAID/$n.out"; '
        'printf "%s %s\\n" "${STATE:--}" "$STOPPED"; n=$((n + 1)); done'
    )
    argv, env = ((*shell, "-c", f"{head}\n{loop}", "abort", "r1"), {**os.environ, "SAID": str(tmp_path)})
    done = subprocess.run(argv, env=env, capture_output=True, text=True, timeout=40, check=False)
    states = [line.split(" ")[0] for line in done.stdout.splitlines()]
    assert len(states) == len(transcripts), done.stderr
    for transcript, state in zip(transcripts, states, strict=True):
        answer = Completed(0, "\n".join(transcript).encode(), b"", 0.1)
        proof = evaluate_kill_outcome("node1", answer, "r1")
        none = proof.state is HostState.UNVERIFIED and proof.took_s is None
        assert state == ("-" if none else str(proof.state)), transcript
    assert done.stdout.replace("\n", "").isprintable()


def test_reached_host_without_proof_is_unverified(tmp_path: Path) -> None:
    """This holds even if its last route refuses, because the kill may have run."""
    route = PLAIN.routes[0]
    twice = replace(PLAIN, routes=(route, replace(route, port=23)))
    ssh_body = 'grep -q "Port 23" "$2" && exit 255; exit 1'
    _, lines = run_with_fake_ssh(tmp_path, ssh_body, using=["sh"], hosts=(twice,))
    assert lines[1].split() == ["node1", "UNVERIFIED", "no", "proof,", "exit", "1"]


def test_lookalike_host_names_are_numbered(tmp_path: Path) -> None:
    hosts = (replace(PLAIN, name="\u200b1"), replace(PLAIN, name="\u202e1"), PLAIN)
    _, lines = run_with_fake_ssh(tmp_path, PROOF.format("CLEAN", 0), using=["sh"], hosts=hosts)
    assert sorted(line.split()[0] for line in lines[1:4]) == ["?1#1", "?1#2", "node1"]


def test_output_for_many_hosts_fits_64_columns(tmp_path: Path) -> None:
    hosts = tuple(replace(NO_HOST_KEY, name=f"n{number}") for number in range(120))
    code, lines = run_with_fake_ssh(tmp_path, "exit 255", using=["sh"], hosts=hosts)
    assert (code, len(lines)) == (4, 124)
    assert all(len(line) <= 64 for line in lines)


def test_script_without_hosts_exits_4(tmp_path: Path) -> None:
    code, lines = run_script(build_script(), tmp_path, using=["sh"])
    assert (code, lines[-1]) == (4, "NOTHING  this script lists no hosts, so nothing was stopped")


@pytest.mark.parametrize("args", [["r1;id"], ["R1"], ["r1", "1s"], ["r1", "-1"]])
def test_invalid_arguments_exit_2(tmp_path: Path, args: list[str]) -> None:
    assert run_script(build_script(PLAIN), tmp_path, *args, using=["sh"])[0] == 2


def test_inventory_values_are_never_executed(tmp_path: Path) -> None:
    """Names and users with shell syntax. A line break cannot be written to an ssh_config at all."""
    marker = tmp_path / "pwned"
    evil = HOSTILE.replace("/tmp/pwned", str(marker))
    hosts = (
        Host(f"a{evil}", (Route("127.0.0.1", 1, f"u{evil}".replace('"', "").replace("\\", ""),
                                f"/k'{marker}$(id)", KEY),)),
        Host("b\n$(id)", (Route("127.0.0.1", 1, "root\nProxyCommand id", None, KEY),)),
    )  # fmt: skip
    code, lines = run_script(build_script(*hosts), tmp_path, using=["sh"])
    assert code == 4
    assert not marker.exists()
    assert lines[-2].startswith("NOT PROVEN  2 of 2 hosts")


def test_script_is_written_beside_lifeline_with_mode_0700(tmp_path: Path) -> None:
    path = publish_lifeline(tmp_path, "lab", (PLAIN,), 1.0).path
    script = get_abort_script_path(tmp_path, "lab")
    assert script.parent == path.parent
    assert stat.S_IMODE(script.stat().st_mode) == 0o700
    assert sorted(entry.name for entry in path.parent.iterdir()) == ["abort-lab.sh", "lab.json", "lab.lock"]
    assert lifeline.list_known_clusters(tmp_path) == ("lab",)


@pytest.mark.ssh
@pytest.mark.parametrize("shell", list_shells(), ids=lambda args: str(args[0]))
@pytest.mark.ci
def test_real_host_is_proven_clean(tmp_path: Path, shell: list[str]) -> None:
    with running_sshd(tmp_path / "sshd") as sshd:
        host = Host("loop", (sshd.route(port=1), sshd.route()))
        code, lines = run_script(build_script(host), tmp_path, "t0000000", "0", using=shell)
    assert code == 0, lines
    assert lines[1].split() == ["loop", "CLEAN", "no", "load", "found"]
    assert lines[-1] == "STOPPED  all 1 hosts proven clean"


@pytest.mark.ssh
def test_changed_host_key_sends_no_command(tmp_path: Path) -> None:
    with running_sshd(tmp_path / "sshd") as sshd:
        host = Host("loop", (sshd.route(host_key=make_key(tmp_path / "other")),))
        code, lines = run_script(build_script(host), tmp_path, "t0000000", "0", using=["sh"])
    assert code == 4
    assert lines[1].split() == "loop KEY_CHANGED host key changed; no command sent".split()


def test_changed_key_stops_trying_other_routes(tmp_path: Path) -> None:
    route = PLAIN.routes[0]
    twice = replace(PLAIN, routes=(route, replace(route, port=23)))
    ssh_body = f'grep -q "Port 23" "$2" || {{ echo "{CHANGED}" >&2; exit 255; }}; ' + PROOF.format("CLEAN", 0)
    code, lines = run_with_fake_ssh(tmp_path, ssh_body, using=["sh"], hosts=(twice,))
    assert (code, lines[1].split()[:2]) == (4, ["node1", "KEY_CHANGED"])


LATE = "echo '! late left_s={}'"


def test_late_kill_duration_is_shortest_reported(tmp_path: Path) -> None:
    proof = PROOF.format("CLEAN", 0)
    routes = {"a": 598, "b": 597, "c": "none", "d": "7\x1b[31m"}
    hosts = tuple(Host(name, (replace(PLAIN.routes[0], port=port),)) for port, name in enumerate(routes, 1))
    cases = "".join(
        f'grep -q "Port {port}$" "$2" && {LATE.format(seconds)}\n' for port, seconds in enumerate(routes.values(), 1)
    )
    _, lines = run_with_fake_ssh(tmp_path, f"{proof}\n{cases}exit 0", using=["sh"], hosts=hosts)
    assert lines[-2] == "late     load is killed on 2 of 4 hosts for 597 s"


def test_no_late_line_without_host_report(tmp_path: Path) -> None:
    _, lines = run_with_fake_ssh(tmp_path, PROOF.format("CLEAN", 0), using=["sh"])
    assert not any(line.startswith("late") for line in lines)


def make_minimal_env(folder: Path, *more: str) -> dict[str, str]:
    """Return an environment with only the script's required tools, and no Python."""
    folder.mkdir()
    for name in ("sh", "dash", "mktemp", "rm", "sleep", "tr", *more):
        result = shutil.which(name)
        assert result is not None, name
        (folder / name).symlink_to(result)
    env = {"PATH": str(folder), "HOME": str(folder), "TMPDIR": str(folder.parent)}
    for python in ("python", "python3"):
        lookup = ("dash", "-c", f"command -v {python}")
        assert subprocess.run(lookup, env=env, capture_output=True, check=False).returncode != 0
    return env


@pytest.mark.skipif(shutil.which("dash") is None, reason="no dash here")
def test_script_runs_without_python(tmp_path: Path) -> None:
    env = make_minimal_env(tmp_path / "bin")
    program = tmp_path / "bin" / "ssh"
    program.write_text(f"#!/bin/sh\n{PROOF.format('STOPPED', 3)}\n")
    program.chmod(0o755)
    code, lines = run_script(build_script(PLAIN), tmp_path, using=[str(tmp_path / "bin" / "dash")], env=env)
    assert code == 0, lines
    assert lines[1].split() == ["node1", "STOPPED", "3", "processes", "killed"]


@pytest.mark.ssh
@pytest.mark.skipif(shutil.which("dash") is None, reason="no dash here")
def test_script_reaches_real_host_without_python(tmp_path: Path) -> None:
    with running_sshd(tmp_path / "sshd") as sshd:
        env, dash = make_minimal_env(tmp_path / "bin", "ssh"), str(tmp_path / "bin" / "dash")
        host = Host("loop", (sshd.route(),))
        code, lines = run_script(build_script(host), tmp_path, "t0000000", "0", using=[dash], env=env)
    assert code == 0, lines
    assert lines[1].split() == ["loop", "CLEAN", "no", "load", "found"]


@pytest.mark.parametrize("shell", list_shells(), ids=lambda args: str(args[0]))
@pytest.mark.parametrize(
    ("first", "second", "line"),
    [
        (PROOF.format("UNVERIFIED", 0), PROOF.format("CLEAN", 0), "CLEAN no load found"),
        ("exit 3", PROOF.format("STOPPED", 2), "STOPPED 2 processes killed"),
        (PROOF.format("UNVERIFIED", 0), "exit 255", "UNVERIFIED load may be running"),
        (f"{SURVIVOR}; {PROOF.format('SURVIVORS', 0)}", "exit 255", "SURVIVORS"),
        (PROOF.format("CLEAN", 0), "exit 255", "CLEAN no load found"),
        (f"echo '{CHANGED}' >&2; exit 255", PROOF.format("CLEAN", 0), "KEY_CHANGED"),
        ("exit 255", PROOF.format("CLEAN", 0), "UNREACHABLE"),
    ],
)
def test_reached_host_without_proof_is_retried_once(
    tmp_path: Path, shell: list[str], first: str, second: str, line: str
) -> None:
    """The first state is kept if the retry gets no answer."""
    mark = tmp_path / "tried"
    ssh_body = f"if [ ! -e '{mark}' ]; then : >'{mark}'; {first}; else {second}; fi"
    _, lines = run_with_fake_ssh(tmp_path, ssh_body, using=shell)
    assert " ".join(lines[1].split()).startswith(f"node1 {line}"), lines


CLEAN_PROOF = "echo '! proof 0 state=CLEAN stopped=0 scans=2 took_ms=400'"


@pytest.mark.slow
@pytest.mark.parametrize(("progress", "code"), [("! scanning", 0), ("welcome", 4)])
def test_only_a_scanning_host_gets_more_time(tmp_path: Path, progress: str, code: int) -> None:
    env = install_fake_ssh(tmp_path, f"echo '{progress}'; sleep 3; {CLEAN_PROOF}")
    script = build_script(PLAIN).replace("limit_s=20", "limit_s=1")
    assert run_script(script, tmp_path, using=["sh"], env=env)[0] == code


@pytest.mark.parametrize("status", [124, 137])
def test_both_exit_codes_of_timeout_are_reported_as_one(tmp_path: Path, status: int) -> None:
    code, lines = run_with_fake_ssh(tmp_path, f"exit {status}", using=["sh"])
    assert code == 4
    assert lines[1].endswith("no proof; killed or timed out")


@pytest.mark.parametrize(("args", "runs"), [((), "all runs"), (("r1",), "only run r1")])
def test_i12_script_names_its_scope(tmp_path: Path, args: tuple[str, ...], runs: str) -> None:
    env = install_fake_ssh(tmp_path, CLEAN_PROOF)
    code, lines = run_script(build_script(PLAIN), tmp_path, *args, using=["sh"], env=env)
    assert code == 0
    assert f"scope    {runs}, on the 1 hosts in this script" in lines


@pytest.mark.parametrize("shell", list_shells(), ids=lambda args: str(args[0]))
@pytest.mark.parametrize(("age_ms", "state"), [(200, "STOPPED"), (600_000, "CLEAN")])
def test_what_a_guard_killed_first_is_counted_unless_that_was_before_the_script(tmp_path, shell, age_ms, state):
    proof = "! proof 0 state=CLEAN stopped=0 scans=2 took_ms=300 detail=grep"
    answer = f"echo '{proof}'; echo '! stopped r1 processes=94 age_ms={age_ms}'"
    code, lines = run_with_fake_ssh(tmp_path, answer, using=shell)
    (words,) = [line.split() for line in lines if "node1" in line]
    assert (code, words[1]) == (0, state)
    assert ("94" in words) == ("aborted  run r1" in lines) == (state == "STOPPED")
