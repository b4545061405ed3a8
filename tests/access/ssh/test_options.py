"""`stressor abort --host`: works without any file, and always verifies host keys."""

import json
import os
import shutil
import subprocess
import sys
import time
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path

import pytest

from stressor.access.ssh.options import SshOptions, build_hosts_from_options
from stressor.base.errors import ConfigError
from tests.safety.abort.test_dependencies import HEAVY
from tests.support.sshd import make_key, running_sshd

FINGERPRINT = "SHA256:" + "A" * 43
OPTIONS = SshOptions(("10.0.0.1", "fd00::1"), "ops", 2222, "/k", (FINGERPRINT,), sudo=True)


def test_hosts_are_built_from_options() -> None:
    first, second = build_hosts_from_options(replace(OPTIONS, jumps=("j@192.0.2.1:23", "[fd00::2]")), {})
    assert (first.name, second.name) == ("10.0.0.1", "fd00::1")
    assert first.become
    (route,) = first.routes
    assert (route.user, route.port, route.key_path, route.host_key) == ("ops", 2222, "/k", FINGERPRINT)
    assert [(j.user, j.address, j.port, j.host_key) for j in route.jumps] == [
        ("j", "192.0.2.1", 23, FINGERPRINT),
        ("ops", "fd00::2", 22, FINGERPRINT),
    ]


def test_public_key_is_converted_to_fingerprint(tmp_path: Path) -> None:
    public = make_key(tmp_path / "k")
    (host, _) = build_hosts_from_options(replace(OPTIONS, host_keys=(public, FINGERPRINT)), {})
    args = str(host.routes[0].host_key).split()
    assert len(args) == 2
    assert args[1] == FINGERPRINT
    assert args[0].startswith("SHA256:")


@pytest.mark.parametrize(
    ("changes", "expected"),
    [
        ({"hosts": ("node1",)}, "not an IP address"),
        ({"jumps": ("gate.example:22",)}, "not an IP address"),
        ({"jumps": ("10.0.0.9:x",)}, "not a valid port"),
        ({"host_keys": ("SHA256:x",)}, "neither"),
        ({"host_keys": ()}, "--host-key SHA256:FINGERPRINT"),
        ({"key": None}, "--key KEY"),
    ],
)
def test_invalid_option_raises_with_remedy(changes: dict[str, object], expected: str) -> None:
    with pytest.raises(ConfigError) as caught:
        build_hosts_from_options(replace(OPTIONS, **changes), {})  # type: ignore[arg-type]
    assert expected in str(caught.value)


def test_known_hosts_is_used_without_host_key_option(tmp_path: Path) -> None:
    folder = tmp_path / ".ssh"
    folder.mkdir()
    public = make_key(folder / "id_ed25519")
    (folder / "known_hosts").write_text(f"10.0.0.1 {public}\n")
    (host,) = build_hosts_from_options(SshOptions(("10.0.0.1",)), {"HOME": str(tmp_path)})
    assert host.routes[0].known_hosts_path == str(folder / "known_hosts")
    assert host.routes[0].key_path == str(folder / "id_ed25519")
    with pytest.raises(ConfigError):
        build_hosts_from_options(SshOptions(("10.0.0.2",)), {"HOME": str(tmp_path)})


def test_duplicate_address_gives_one_host() -> None:
    assert len(build_hosts_from_options(replace(OPTIONS, hosts=("10.0.0.1", "10.0.0.1")), {})) == 1


def test_jump_key_applies_only_to_jump_hosts() -> None:
    (host, _) = build_hosts_from_options(replace(OPTIONS, jumps=("192.0.2.1",), jump_key="/j"), {})
    assert host.routes[0].key_path == "/k"
    assert host.routes[0].jumps[0].key_path == "/j"


def test_retry_command_keeps_all_options() -> None:
    options = replace(OPTIONS, host_keys=(), jumps=("j@192.0.2.1",), jump_key="/j", run="r1")
    with pytest.raises(ConfigError) as caught:
        build_hosts_from_options(options, {})
    assert str(caught.value).splitlines()[-1].strip() == (
        "stressor abort --host 10.0.0.1 --host fd00::1 --user ops --port 2222 --key /k --sudo "
        "--run r1 --jump j@192.0.2.1 --jump-key /j --host-key SHA256:FINGERPRINT"
    )


def run_abort_without_env(*args: str) -> subprocess.CompletedProcess[str]:
    """Run abort without HOME or a state directory."""
    return run_python_without_env("-m", "stressor", "abort", *args)


def run_python_without_env(*args: str) -> subprocess.CompletedProcess[str]:
    """Run Python with only PYTHONPATH set."""
    return subprocess.run(
        (sys.executable, "-B", *args),
        env={"PYTHONPATH": os.environ.get("PYTHONPATH", "")},
        cwd="/",
        capture_output=True,
        text=True,
        timeout=50,
        check=False,
    )


def test_unknown_host_key_prints_retry_command() -> None:
    done = run_abort_without_env("--host", "127.0.0.1", "--key", "/none")
    assert done.returncode == 2
    last = done.stderr.rstrip().splitlines()[-1].strip()
    assert last == ("stressor abort --host 127.0.0.1 --user root --key /none --host-key SHA256:FINGERPRINT")


@pytest.mark.parametrize("args", [("--host-key", FINGERPRINT), ("--sudo",), ("--user", "ops")])
def test_ssh_options_require_host(args: tuple[str, ...]) -> None:
    done = run_abort_without_env(*args)
    assert done.returncode == 2
    assert "require --host" in done.stderr


@pytest.mark.parametrize(
    ("args", "expected"),
    [
        (("--cluster", "lab"), "--cluster and --host"),
        (("--run", "r1;id"), "not a valid run ID"),
        (("r1;id",), "not a valid run ID"),
        (("--port", "70000"), "1<=x<=65535"),
        (("--key", "/none"), "--key KEY"),
    ],
)
def test_invalid_options_exit_2_before_connecting(args: tuple[str, ...], expected: str) -> None:
    done = run_abort_without_env("--host", "127.0.0.1", "--host-key", FINGERPRINT, *args)
    assert done.returncode == 2
    assert expected in done.stderr


def test_key_that_is_a_pipe_without_writer_is_refused(tmp_path: Path) -> None:
    os.mkfifo(tmp_path / "key")
    done = run_abort_without_env("--host", "127.0.0.1", "--host-key", FINGERPRINT, "--key", str(tmp_path / "key"))
    assert done.returncode == 2
    assert "is not a regular file" in done.stderr


@pytest.mark.slow
def test_unreachable_hosts_are_named_in_full(tmp_path: Path) -> None:
    """The two addresses differ only in their last character, and both refuse connections."""
    make_key(tmp_path / "k")
    hosts = ("127.100.100.101", "127.100.100.102")
    args = [arg for host in hosts for arg in ("--host", host)]
    done = run_abort_without_env(
        *args, "--port", "1", "--key", str(tmp_path / "k"), "--host-key", FINGERPRINT, "--budget", "3"
    )
    assert done.returncode == 4, done.stderr
    lines = done.stdout.splitlines()
    assert lines[0] == "ABORT  all runs  2 hosts from --host"
    for host in hosts:
        assert any(host in line and "UNREACHABLE" in line for line in lines)
        assert f"       {host} port 1 refused the connection" in lines
    assert "NEXT     run the same command again        (safe to repeat)" in lines
    assert max(map(len, lines)) <= 64


AUDIT_SCRIPT = """\
import json, sys
seen = []
def note(event, args):
    if event == "open" and isinstance(args[2], int) and args[2] & 0o1103:
        seen.append(["write", str(args[0])])
    if event in ("subprocess.Popen", "os.fork", "os.posix_spawn", "os.system", "os.mkdir"):
        seen.append([event, str(args[:1])])
    if event.startswith("socket.get") and isinstance(args[0], str):
        seen.append([event, args[0]])
sys.addaudithook(note)
from stressor.main import main
try:
    main(["abort", *sys.argv[1:]])
except SystemExit as ended:
    code = ended.code
print(json.dumps({"code": code, "seen": seen, "modules": [name for name, module in sys.modules.items() if module]}))
"""


@pytest.fixture
def known_run() -> Iterator[str]:
    """A run without load that appears to have been armed on this machine."""
    run = f"t{os.urandom(4).hex()}"
    folder = Path("/run/stressor") / run
    folder.mkdir(parents=True, mode=0o700)
    (folder / "armed").write_text(f"{time.clock_gettime(time.CLOCK_BOOTTIME) * 100:.0f}\n")
    yield run
    shutil.rmtree(folder)


@pytest.mark.ssh
def test_host_is_proven_clean_without_lifeline_file(tmp_path: Path, known_run: str) -> None:
    with running_sshd(tmp_path / "sshd") as sshd:
        hosts = build_hosts_from_options(SshOptions(("127.0.0.1",), key="/k", host_keys=(sshd.host_key,)), {})
        args = ("--host", "127.0.0.1", "--port", str(sshd.port), "--key", sshd.key_path)
        # Not "all": other tests on this machine may have load.
        run_option = ("--run", known_run)
        good = run_abort_without_env(*args, *run_option, "--host-key", str(hosts[0].routes[0].host_key))
        bad = run_abort_without_env(*args, *run_option, "--host-key", FINGERPRINT, "--budget", "10")
    assert good.returncode == 0, good.stdout + good.stderr
    assert "127.0.0.1    CLEAN" in good.stdout
    assert good.stdout.splitlines()[-1].startswith("exit 0")
    assert bad.returncode == 4
    assert "KEY_CHANGED" in bad.stdout
    assert "presented untrusted key" in " ".join(bad.stdout.split())
    assert max(map(len, bad.stdout.splitlines())) <= 64


@pytest.mark.ssh
@pytest.mark.ci
def test_i6_abort_with_host_uses_no_file_child_or_dns(tmp_path: Path, known_run: str) -> None:
    """An audit hook shows that nothing is opened for writing, so a read-only disk is enough."""
    with running_sshd(tmp_path / "sshd") as sshd:
        args = ("--host", "127.0.0.1", "--port", str(sshd.port), "--key", sshd.key_path)
        done = run_python_without_env("-c", AUDIT_SCRIPT, *args, "--host-key", sshd.host_key, "--run", known_run)
    assert "CLEAN" in done.stdout, done.stdout + done.stderr
    audit = json.loads(done.stdout.splitlines()[-1])
    assert audit["code"] == 0
    names = {name for event, name in audit["seen"] if event == "socket.getaddrinfo"}
    others = [item for item in audit["seen"] if item[0] != "socket.getaddrinfo"]
    assert others == []
    assert names <= {"127.0.0.1"}
    heavy = [name for name in audit["modules"] if name.split(".")[0] in HEAVY]
    assert heavy == []
    assert "paramiko" in audit["modules"], "the abort did not go over SSH"


@pytest.mark.ssh
def test_jump_host_is_used_and_verified(tmp_path: Path, known_run: str) -> None:
    with running_sshd(tmp_path / "a") as jump, running_sshd(tmp_path / "b") as sshd:
        args = ("--host", "127.0.0.1", "--port", str(sshd.port), "--key", sshd.key_path)
        by = ("--jump", f"root@127.0.0.1:{jump.port}", "--jump-key", jump.key_path)
        both = ("--host-key", sshd.host_key, "--host-key", jump.host_key)
        good = run_abort_without_env(*args, *by, *both, "--run", known_run)
        bad = run_abort_without_env(*args, *by, "--host-key", sshd.host_key, "--run", known_run, "--budget", "10")
    assert good.returncode == 0, good.stdout + good.stderr
    assert (bad.returncode, "KEY_CHANGED" in bad.stdout) == (4, True)
