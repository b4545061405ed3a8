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

from stressor import lifeline
from stressor.engine.abort import judge
from stressor.engine.abort_script import by_hand, script_path, script_text
from stressor.engine.lifeline_update import publish
from stressor.lifeline import Lifeline
from stressor.model import Host, HostState, Route, Transport
from stressor.remote.base import Completed
from tests.sshd import make_key, running_sshd

KEY = "ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIIJ3yLQ8p5T8y5v3m0r0bq4e2Vd4r7vI8m3d2b1c0a9Z"
JUMP = Route("192.0.2.1", 2222, "jump", "/keys/jump", KEY)
PLAIN = Host("node1", (Route("10.0.0.1", 22, "root", "/keys/id", KEY),))
SUDO = Host("node2", (Route("10.0.0.2", 23, "ops", None, KEY, jumps=(JUMP,)),), become=True)
NOBODY = Host("node3", (Route("10.0.0.3"),))
HOSTILE = "$(touch /tmp/pwned)`id`'\"\\;|&"


def text(*hosts: Host) -> str:
    """Build the script without its retry delay."""
    return script_text(Lifeline("lab", 1.0, hosts)).replace("pause_s=2", "pause_s=0")


def shells() -> list[list[str]]:
    known = (["dash"], ["bash"], ["busybox", "ash"])
    return [words for words in known if shutil.which(words[0])]


def run(
    script: str, folder: Path, *words: str, using: list[str], env: Mapping[str, str] = os.environ
) -> tuple[int, list[str]]:
    path = folder / "abort.sh"
    path.write_text(script)
    argv = (*using, str(path), *words)
    done = subprocess.run(argv, env=env, capture_output=True, text=True, timeout=40, check=False)
    return done.returncode, done.stdout.splitlines()


def answered(folder: Path, said: str, *, using: list[str], hosts: tuple[Host, ...] = (PLAIN,)) -> tuple[int, list[str]]:
    """Run the script with a fake `ssh` whose body is `ssh_body`."""
    program = folder / "bin" / "ssh"
    program.parent.mkdir()
    program.write_text(f"#!/bin/sh\n{said}\n")
    program.chmod(0o755)
    env = {**os.environ, "PATH": f"{program.parent}:{os.environ['PATH']}"}
    return run(text(*hosts), folder, using=using, env=env)


@pytest.mark.slow
def test_shellcheck_has_nothing_to_say(tmp_path: Path) -> None:
    path = tmp_path / "abort.sh"
    path.write_text(text(PLAIN, SUDO, NOBODY, Host("here", (), transport=Transport.LOCAL)))
    argv = (str(Path(sys.executable).with_name("shellcheck")), str(path))
    done = subprocess.run(argv, capture_output=True, text=True, timeout=50, check=False)
    assert done.stdout == ""
    assert done.returncode == 0


def test_every_route_verifies_its_own_host_key_and_asks_nobody() -> None:
    script = text(PLAIN, SUDO)
    assert script.count("StrictHostKeyChecking yes") == 2
    assert script.count("BatchMode yes") == 2
    assert f"stressor-target {KEY}" in script
    assert f"stressor-hop-0 {KEY}" in script
    assert "ProxyJump stressor-hop-0" in script


def test_what_is_known_of_the_host_keys_is_a_ready_command() -> None:
    (line,) = by_hand(SUDO)
    assert re.fullmatch(
        r"stressor abort --host 10\.0\.0\.2 --user ops --port 23 --sudo "
        r"--jump jump@192\.0\.2\.1:2222 --jump-key /keys/jump "
        r"--host-key SHA256:[A-Za-z0-9+/]{43}",
        line,
    )
    assert f"#   {line}" in text(SUDO)
    assert list(by_hand(NOBODY)) == []


def test_a_ready_command_goes_the_whole_way_or_is_not_printed(tmp_path: Path) -> None:
    other = make_key(tmp_path / "k")
    far = replace(JUMP, address="fd00::1", key_path="/keys/id", host_key=other)
    route = replace(PLAIN.routes[0], jumps=(JUMP, replace(far, key_path="/keys/jump")))
    (line,) = by_hand(replace(PLAIN, routes=(route,)))
    assert "--jump jump@192.0.2.1:2222 --jump 'jump@[fd00::1]:2222' --jump-key /keys/jump" in line
    assert line.count("--host-key SHA256:") == 2
    for jumps in ((replace(JUMP, host_key=None),), (JUMP, far)):
        assert list(by_hand(replace(PLAIN, routes=(replace(route, jumps=jumps),)))) == []
    one_key = replace(route, jumps=(far,))
    assert "--jump-key" not in next(by_hand(replace(PLAIN, routes=(one_key,))))


def test_a_revoked_key_is_not_printed_for_somebody_to_type(tmp_path: Path) -> None:
    good, bad = make_key(tmp_path / "good"), make_key(tmp_path / "bad")
    known = tmp_path / "known"
    known.write_text(f"10.0.0.1 {good}\n10.0.0.1 {bad}\n@revoked * {bad}\n")
    route = replace(PLAIN.routes[0], host_key=None, known_hosts_path=str(known))
    (line,) = by_hand(replace(PLAIN, routes=(route,)))
    assert line.count("--host-key") == 1


@pytest.mark.parametrize("shell", shells(), ids=lambda words: str(words[0]))
def test_hosts_that_cannot_be_reached_are_said_and_are_no_success(tmp_path: Path, shell: list[str]) -> None:
    """Port 1 is closed, and node3 has no known host key."""
    closed = replace(PLAIN, routes=(Route("127.0.0.1", 1, "root", None, KEY),))
    code, lines = run(text(closed, NOBODY), tmp_path, using=shell)
    assert code == 4
    assert any(re.match(r"  node1 +UNREACHABLE .*refused", line) for line in lines), lines
    assert any(re.match(r"  node3 +UNREACHABLE .*set stressor_host_key", line) for line in lines), lines
    assert lines[-2].startswith("NOT PROVEN  2 of 2 hosts")
    assert all(len(line) <= 64 for line in lines)


PROOF = "echo '! proof 0 state={} stopped={} scans=2 took_ms=300 detail=grep'"
RUNNING = "echo '! survivor 0 pid=8 comm=cpu state=R wchan=- age_s=3'"
CHANGED = "Host key verification failed."
SURVIVOR = "echo '! survivor 0 pid=7 comm=fio state=D wchan=- age_s=3'"


@pytest.mark.parametrize("shell", shells(), ids=lambda words: str(words[0]))
@pytest.mark.parametrize(
    ("said", "code", "line"),
    [
        (PROOF.format("CLEAN", 0), 0, "CLEAN no load found"),
        (f"{SURVIVOR}\n{PROOF.format('SURVIVORS', 1)}\n{PROOF.format('STOPPED', 2)}", 0, "STOPPED"),
        (f"{SURVIVOR}\n{PROOF.format('STOPPED', 2)}", 4, "UNVERIFIED load may be running"),
        (f"{SURVIVOR}\n{PROOF.format('SURVIVORS', 0)}", 4, "SURVIVORS 1 left, 1 blocked on I/O (D)"),
        (f"{RUNNING}\n{PROOF.format('SURVIVORS', 0)}", 4, "SURVIVORS 1 survived the kill"),
        (PROOF.format("UNVERIFIED", 0), 4, "UNVERIFIED load may be running; check host"),
        (PROOF.format("FINE", 2), 4, "UNVERIFIED no proof, exit 0"),
        ("exit 3", 4, "UNVERIFIED no proof, exit 3"),
        ("kill -9 $$", 4, "UNVERIFIED no proof; killed or 20 s timeout"),
        ("echo 'ssh: port 22: refused' >&2; exit 255", 4, "UNREACHABLE refused"),
        (f"echo '{CHANGED}' >&2; exit 255", 4, "KEY_CHANGED host key changed; no command sent"),
        ("printf 'evil: \\033[2Jgone\\n' >&2; exit 255", 4, "UNREACHABLE ?[2Jgone"),
        (PROOF.format("STOPPED", "1\x1b[31m"), 4, "UNVERIFIED no proof, exit 0"),
        (f"{PROOF.format('CLEAN', 0)}\n{SURVIVOR}", 4, "UNVERIFIED load may be running"),
    ],
)
def test_i5_only_a_whole_proof_is_success(tmp_path: Path, shell: list[str], said: str, code: int, line: str) -> None:
    got, lines = answered(tmp_path, said, using=shell)
    assert got == code
    assert " ".join(lines[1].split()).startswith(f"node1 {line}"), lines
    assert all(one.isprintable() and len(one) <= 64 for one in lines)


WORDS = (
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


@pytest.mark.parametrize("shell", shells(), ids=lambda words: str(words[0]))
def test_i5_the_script_believes_what_stressor_believes(tmp_path: Path, shell: list[str]) -> None:
    """Covers every sequence of up to three valid lines, and each malformed line alone and beside a valid one."""
    said = [*itertools.chain(*(itertools.product(WORDS, repeat=n) for n in (1, 2, 3)))]
    said += [words for bad in NO_PROOF for words in ((bad,), (bad, WORDS[0]), (WORDS[0], bad))]
    for number, words in enumerate(said):
        (tmp_path / f"{number}.out").write_text("\n".join(words) + "\n")
    head = text().partition("\nkill_root=")[0]
    look = (
        'n=0; while [ -e "$SAID/$n.out" ]; do answer "$SAID/$n.out"; '
        'printf "%s %s\\n" "${STATE:--}" "$STOPPED"; n=$((n + 1)); done'
    )
    argv, env = (
        (*shell, "-c", f"{head}\n{look}", "abort", "r1"),
        {**os.environ, "SAID": str(tmp_path)},
    )
    done = subprocess.run(argv, env=env, capture_output=True, text=True, timeout=40, check=False)
    believed = [line.split(" ")[0] for line in done.stdout.splitlines()]
    assert len(believed) == len(said), done.stderr
    for words, state in zip(said, believed, strict=True):
        answer = Completed(0, "\n".join(words).encode(), b"", 0.1)
        proof = judge("node1", answer, "r1")
        none = proof.state is HostState.UNVERIFIED and proof.took_s is None
        assert state == ("-" if none else str(proof.state)), words
    assert done.stdout.replace("\n", "").isprintable()


def test_a_host_that_was_reached_and_was_silent_is_not_called_unreachable(tmp_path: Path) -> None:
    """This holds even if its last route refuses, because the kill may have run."""
    route = PLAIN.routes[0]
    twice = replace(PLAIN, routes=(route, replace(route, port=23)))
    said = 'grep -q "Port 23" "$2" && exit 255; exit 1'
    _, lines = answered(tmp_path, said, using=["sh"], hosts=(twice,))
    assert lines[1].split() == ["node1", "UNVERIFIED", "no", "proof,", "exit", "1"]


def test_names_that_look_alike_on_the_screen_are_told_apart(tmp_path: Path) -> None:
    hosts = (replace(PLAIN, name="\u00e91"), replace(PLAIN, name="\u00f61"), PLAIN)
    _, lines = answered(tmp_path, PROOF.format("CLEAN", 0), using=["sh"], hosts=hosts)
    assert sorted(line.split()[0] for line in lines[1:4]) == ["?1#1", "?1#2", "node1"]


def test_many_hosts_without_proof_fit_on_the_screen(tmp_path: Path) -> None:
    hosts = tuple(replace(NOBODY, name=f"n{number}") for number in range(120))
    code, lines = answered(tmp_path, "exit 255", using=["sh"], hosts=hosts)
    assert (code, len(lines)) == (4, 123)
    assert all(len(line) <= 64 for line in lines)


def test_no_host_at_all_is_no_success(tmp_path: Path) -> None:
    code, lines = run(text(), tmp_path, using=["sh"])
    assert (code, lines[-1]) == (4, "NOTHING  this script lists no hosts, so nothing was stopped")


@pytest.mark.parametrize("words", [["r1;id"], ["R1"], ["r1", "1s"], ["r1", "-1"]])
def test_words_that_are_no_run_are_refused(tmp_path: Path, words: list[str]) -> None:
    assert run(text(PLAIN), tmp_path, *words, using=["sh"])[0] == 2


def test_data_never_becomes_shell(tmp_path: Path) -> None:
    """Names and users with shell syntax. A line break cannot be written to an ssh_config at all."""
    marker = tmp_path / "pwned"
    evil = HOSTILE.replace("/tmp/pwned", str(marker))
    hosts = (
        Host(f"a{evil}", (Route("127.0.0.1", 1, f"u{evil}".replace('"', "").replace("\\", ""),
                                f"/k'{marker}$(id)", KEY),)),
        Host("b\n$(id)", (Route("127.0.0.1", 1, "root\nProxyCommand id", None, KEY),)),
    )  # fmt: skip
    code, lines = run(text(*hosts), tmp_path, using=["sh"])
    assert code == 4
    assert not marker.exists()
    assert lines[-2].startswith("NOT PROVEN  2 of 2 hosts")


def test_it_is_written_beside_the_lifeline_file_for_its_owner_alone(tmp_path: Path) -> None:
    path = publish(tmp_path, "lab", (PLAIN,), 1.0).path
    script = script_path(tmp_path, "lab")
    assert script.parent == path.parent
    assert stat.S_IMODE(script.stat().st_mode) == 0o700
    assert sorted(one.name for one in path.parent.iterdir()) == [
        "abort-lab.sh",
        "lab.json",
        "lab.lock",
    ]
    assert lifeline.known_clusters(tmp_path) == ("lab",)


@pytest.mark.ssh
@pytest.mark.parametrize("shell", shells(), ids=lambda words: str(words[0]))
@pytest.mark.ci
def test_a_real_host_proves_that_nothing_runs(tmp_path: Path, shell: list[str]) -> None:
    with running_sshd(tmp_path / "sshd") as sshd:
        host = Host("loop", (sshd.route(port=1), sshd.route()))
        code, lines = run(text(host), tmp_path, "t0000000", "0", using=shell)
    assert code == 0, lines
    assert lines[1].split() == ["loop", "CLEAN", "no", "load", "found"]
    assert lines[-1] == "STOPPED  all 1 hosts proven clean"


@pytest.mark.ssh
def test_a_host_with_another_key_is_not_asked(tmp_path: Path) -> None:
    with running_sshd(tmp_path / "sshd") as sshd:
        host = Host("loop", (sshd.route(host_key=make_key(tmp_path / "other")),))
        code, lines = run(text(host), tmp_path, "t0000000", "0", using=["sh"])
    assert code == 4
    assert lines[1].split() == "loop KEY_CHANGED host key changed; no command sent".split()


def test_another_route_to_a_host_with_another_key_is_not_believed_more(tmp_path: Path) -> None:
    route = PLAIN.routes[0]
    twice = replace(PLAIN, routes=(route, replace(route, port=23)))
    said = f'grep -q "Port 23" "$2" || {{ echo "{CHANGED}" >&2; exit 255; }}; ' + PROOF.format("CLEAN", 0)
    code, lines = answered(tmp_path, said, using=["sh"], hosts=(twice,))
    assert (code, lines[1].split()[:2]) == (4, ["node1", "KEY_CHANGED"])


LATE = "echo '! late left_s={}'"


def test_for_how_long_a_killer_stays_is_what_the_hosts_say(tmp_path: Path) -> None:
    proof = PROOF.format("CLEAN", 0)
    routes = {"a": 598, "b": 597, "c": "none", "d": "7\x1b[31m"}
    hosts = tuple(Host(name, (replace(PLAIN.routes[0], port=port),)) for port, name in enumerate(routes, 1))
    cases = "".join(
        f'grep -q "Port {port}$" "$2" && {LATE.format(said)}\n' for port, said in enumerate(routes.values(), 1)
    )
    _, lines = answered(tmp_path, f"{proof}\n{cases}exit 0", using=["sh"], hosts=hosts)
    assert lines[-2] == "late     load is killed on 2 of 4 hosts for 597 s"


def test_without_a_hosts_word_no_killer_is_said_to_stay(tmp_path: Path) -> None:
    _, lines = answered(tmp_path, PROOF.format("CLEAN", 0), using=["sh"])
    assert not any(line.startswith("late") for line in lines)


def bare(folder: Path, *more: str) -> dict[str, str]:
    """Return an environment with only the script's required tools, and no Python."""
    folder.mkdir()
    for name in ("sh", "dash", "mktemp", "rm", "sleep", "tr", *more):
        found = shutil.which(name)
        assert found is not None, name
        (folder / name).symlink_to(found)
    env = {"PATH": str(folder), "HOME": str(folder), "TMPDIR": str(folder.parent)}
    for python in ("python", "python3"):
        asked = ("dash", "-c", f"command -v {python}")
        assert subprocess.run(asked, env=env, capture_output=True, check=False).returncode != 0
    return env


@pytest.mark.skipif(shutil.which("dash") is None, reason="no dash here")
def test_a_machine_without_python_can_run_it(tmp_path: Path) -> None:
    env = bare(tmp_path / "bin")
    program = tmp_path / "bin" / "ssh"
    program.write_text(f"#!/bin/sh\n{PROOF.format('STOPPED', 3)}\n")
    program.chmod(0o755)
    code, lines = run(text(PLAIN), tmp_path, using=[str(tmp_path / "bin" / "dash")], env=env)
    assert code == 0, lines
    assert lines[1].split() == ["node1", "STOPPED", "3", "processes", "killed"]


@pytest.mark.ssh
@pytest.mark.skipif(shutil.which("dash") is None, reason="no dash here")
def test_a_machine_without_python_reaches_a_real_host(tmp_path: Path) -> None:
    with running_sshd(tmp_path / "sshd") as sshd:
        env, dash = bare(tmp_path / "bin", "ssh"), str(tmp_path / "bin" / "dash")
        host = Host("loop", (sshd.route(),))
        code, lines = run(text(host), tmp_path, "t0000000", "0", using=[dash], env=env)
    assert code == 0, lines
    assert lines[1].split() == ["loop", "CLEAN", "no", "load", "found"]


@pytest.mark.parametrize("shell", shells(), ids=lambda words: str(words[0]))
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
def test_a_host_that_was_reached_without_proof_is_tried_once_more(
    tmp_path: Path, shell: list[str], first: str, second: str, line: str
) -> None:
    """The first state is kept if the retry gets no answer."""
    mark = tmp_path / "tried"
    said = f"if [ ! -e '{mark}' ]; then : >'{mark}'; {first}; else {second}; fi"
    _, lines = answered(tmp_path, said, using=shell)
    assert " ".join(lines[1].split()).startswith(f"node1 {line}"), lines
