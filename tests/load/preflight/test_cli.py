"""`stressor preflight` against real sshds with one fault each."""

import contextlib
import json
import socket
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.support.child_process import run_isolated
from tests.support.sshd import Sshd, make_key, running_sshd


def force_command(shell: str) -> str:
    """Run `shell` before each command, as a shell startup file would."""
    return f'ForceCommand {shell}; eval "$SSH_ORIGINAL_COMMAND"'


def write_inventory(folder: Path, port: int, key_path: str, host_key: str) -> Path:
    path = folder / "inventory.yaml"
    path.write_text(
        f"""\
all:
  vars: {{stressor_cluster: c, stressor_bystanders_none: a test}}
  children:
    control_plane:
      hosts:
        loop:
          ansible_host: 127.0.0.1
          ansible_port: {port}
          ansible_user: root
          ansible_ssh_private_key_file: {key_path}
          stressor_host_key: {host_key}
"""
    )
    return path


def run_preflight(folder: Path, path: Path, *only: str) -> tuple[int, list[dict[str, str]]]:
    args = [arg for name in only for arg in ("--only", name)]
    argv = (sys.executable, "-m", "stressor", "preflight", "--inventory", str(path))
    done = run_isolated(*argv, *args, "-o", "json", state=folder)
    document = json.loads(done.stdout)
    assert document["exit_code"] == done.returncode, done.stderr
    return done.returncode, document["findings"]


@contextlib.contextmanager
def faulty_server(folder: Path, fault: str) -> Iterator[tuple[int, str, str]]:
    """Yield the port, key and pinned host key of a server with this fault."""
    if fault == "silent":
        with socket.socket() as mute:
            mute.bind(("127.0.0.1", 0))
            mute.listen(8)
            yield mute.getsockname()[1], str(folder / "k"), make_key(folder / "k")
        return
    options = {"noise": force_command("echo hello"), "slow": force_command("sleep 2.1")}
    with running_sshd(folder / "sshd", *filter(None, [options.get(fault)])) as sshd:
        yield sshd.port, *choose_keys(folder, sshd, fault)


def choose_keys(folder: Path, sshd: Sshd, fault: str) -> tuple[str, str]:
    other = make_key(folder / "other") if fault in ("key", "host-key") else ""
    key_path = str(folder / "other") if fault == "key" else sshd.key_path
    return key_path, other if fault == "host-key" else sshd.host_key


@pytest.mark.ssh
@pytest.mark.parametrize(
    ("fault", "code", "text", "remedy"),
    [
        ("noise", 0, "6 bytes printed before", "noisy .bashrc"),
        ("slow", 0, "shell took 2.", "slow .bashrc"),
        ("key", 3, "the key was refused", "authorized_keys"),
        ("host-key", 3, "the host key has changed", "find out why"),
        ("silent", 3, "no answer in time", "hangs"),
    ],
)
def test_login_fault_is_reported_with_remedy_and_exit_code(
    tmp_path: Path, fault: str, code: int, text: str, remedy: str
) -> None:
    with faulty_server(tmp_path, fault) as (port, key_path, host_key):
        result = run_preflight(tmp_path, write_inventory(tmp_path, port, key_path, host_key), "login")
    assert result[0] == code
    (login,) = [finding for finding in result[1] if finding["check"] == "login"]
    assert text in login["text"]
    assert remedy in login["remedy"]


@pytest.mark.ssh
def test_a_healthy_host_answers_every_check(tmp_path: Path) -> None:
    with running_sshd(tmp_path / "sshd") as sshd:
        path = write_inventory(tmp_path, sshd.port, sshd.key_path, sshd.host_key)
        _, result = run_preflight(tmp_path, path, "login", "clock", "tools")
    assert {finding["check"]: finding["host"] for finding in result} == {
        "clock": "loop",
        "login": "loop",
        "tools": "loop",
    }
    assert [finding["level"] for finding in result if finding["check"] == "login"] == ["pass"]
    assert not [finding for finding in result if finding["unknown"] and finding["check"] != "clock"]


@pytest.mark.slow
def test_unknown_check_name_is_a_usage_error(tmp_path: Path) -> None:
    path = write_inventory(tmp_path, 22, "/none", make_key(tmp_path / "k"))
    argv = (sys.executable, "-m", "stressor", "preflight", "--inventory", str(path))
    done = run_isolated(*argv, "--only", "clok", state=tmp_path)
    assert done.returncode == 2
    assert "unknown check clok; choose from: " in done.stderr


@pytest.fixture
def sshd(tmp_path):
    with running_sshd(tmp_path / "sshd") as server:
        yield server


@pytest.mark.ssh
def test_phases_option_leaves_out_a_phase_that_lacks_hosts(tmp_path, sshd):
    suite = tmp_path / "p.yaml"
    suite.write_text(
        "suite: s\nphases:\n"
        "  - {name: a, kind: cpu, hold: 5s, deadline: 30s, placement: {role: control_plane}}\n"
        "  - {name: b, kind: cpu, hold: 5s, deadline: 30s, placement: {role: worker}}\n"
    )
    path = write_inventory(tmp_path, sshd.port, sshd.key_path, sshd.host_key)
    path.write_text(path.read_text().replace("vars: {", "vars: {stressor_load_image: r.test/i, "))

    def preflight(*args):
        options = ("--inventory", str(path), "--only", "bystanders", *args)
        return run_isolated(sys.executable, "-m", "stressor", "preflight", *options, state=tmp_path)

    assert "leave the phase out with --phases a" in preflight(str(suite)).stderr
    result = preflight(str(suite), "--phases", "a")
    assert result.returncode == 0, result.stderr
    assert result.stdout.splitlines()[-1] == f"NEXT      stressor preflight {suite} --phases a --inventory {path}"
    assert "--phases needs a phase file" in preflight("--phases", "a").stderr
