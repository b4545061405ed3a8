"""The host scripts pass shellcheck and give complete output in each installed shell."""

import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from stressor.base.common.checks import build_script_argv, join_scripts, parse_facts
from stressor.base.model.hosts import Host, Role, Route
from stressor.load.preflight.checks import etcd_snapshot, ssh
from stressor.load.preflight.checks.registry import HOST_CHECKS

HOST = Host(
    "cp-1",
    (Route("10.0.0.1"),),
    frozenset({Role.CONTROL_PLANE}),
    scratch_dir="/no such/folder",
    etcd_data_dir="/var/lib/etcd",
)
SCRIPTS = {**{check.NAME: check.build_command(HOST) for check in HOST_CHECKS}, ssh.NAME: ssh.build_command(HOST)}
SHELLS = {"sh": ["sh"], "dash": ["dash"], "bash": ["bash"], "busybox": ["busybox", "ash"]}


@pytest.mark.parametrize("name", SCRIPTS)
def test_a_script_is_clean_posix_sh(name: str) -> None:
    shellcheck = Path(sys.executable).parent / "shellcheck"
    checked = subprocess.run(
        [shellcheck, "-s", "sh", "-"], input=SCRIPTS[name][2], capture_output=True, text=True, timeout=30
    )
    assert (checked.stdout, checked.returncode) == ("", 0)


@pytest.mark.parametrize("name", SCRIPTS)
@pytest.mark.parametrize("shell", [shell for shell in SHELLS if shutil.which(shell)])
def test_script_prints_complete_facts_and_no_errors(shell: str, name: str) -> None:
    argv = [*SHELLS[shell], *SCRIPTS[name][1:]]
    with subprocess.Popen(argv, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True) as process:
        stdout, stderr = process.communicate(timeout=20)
    assert parse_facts(name, stdout) is not None
    assert (stderr, process.returncode) == ("", 0)
    # Only this shell's probe file: other tests may be running the same script.
    assert not Path(f"/run/.stressor-preflight.{process.pid}").exists()


@pytest.mark.parametrize("shell", [shell for shell in SHELLS if shutil.which(shell)])
def test_joined_scripts_print_separate_frames(shell: str) -> None:
    first = build_script_argv("first", 'for word; do echo "word=$word"; done', "a b", "$(id)", "'")
    broken = build_script_argv("broken", "exit 3")
    last = build_script_argv("last", 'echo "count=$#"; cat')
    argv = join_scripts((first, broken, last))
    done = subprocess.run([*SHELLS[shell], *argv[1:]], capture_output=True, text=True, timeout=20, input="noise=1\n")
    parsed = {name: parse_facts(name, done.stdout) for name in ("first", "broken", "last")}
    assert parsed["first"] is not None
    assert parsed["first"].get_all("word") == ("a b", "$(id)", "'")
    assert parsed["broken"] is None
    assert parsed["last"] is not None
    assert parsed["last"].values == {"count": ("0",)}


def run_script(shell: str, name: str, **replacements: str) -> dict[str, tuple[str, ...]]:
    """Run the script of `name` with parts replaced, and return its facts."""
    argv = [*SHELLS[shell], *SCRIPTS[name][1:]]
    index = len(SHELLS[shell]) + 1
    for part, other in replacements.items():
        assert REPLACEABLE_PARTS[part] in argv[index]
        argv[index] = argv[index].replace(REPLACEABLE_PARTS[part], other)
    done = subprocess.run(argv, capture_output=True, text=True, timeout=20)
    parsed = parse_facts(name, done.stdout)
    assert (done.stderr, done.returncode, parsed is None) == ("", 0, False)
    return dict(parsed.values) if parsed else {}


REPLACEABLE_PARTS = {
    "settings": "$limit sshd -T",
    "resolver": "getent hosts 192.0.2.1",
    "patience": "-s KILL 3",
    "mounts": "/proc/self/mounts",
    "rancher": "/etc/rancher",
    "backups": "/var/backups",
    "own_name": 'getent hosts "$name"',
}


@pytest.mark.parametrize("shell", [shell for shell in SHELLS if shutil.which(shell)])
@pytest.mark.parametrize(
    ("usedns", "resolver", "slow"),
    [("yes", "sleep 9", True), ("yes", "true", False), ("yes", "false", False), ("no", "", False)],
)
def test_slow_resolver_is_detected_only_with_usedns(shell: str, usedns: str, resolver: str, slow: bool) -> None:
    settings = f"printf 'port 22\\nusedns {usedns}\\nlast 1\\n'"
    parsed = run_script(shell, "sshd", settings=settings, resolver=resolver, patience="-s KILL 0.2")
    assert ("stressor-lookup" in parsed) is slow
    assert parsed["last"] == ("1",)


@pytest.mark.parametrize("shell", [shell for shell in SHELLS if shutil.which(shell)])
def test_slow_hostname_lookup_is_detected(shell: str) -> None:
    parsed = run_script(shell, "own-name", own_name="sleep 9", patience="-s KILL 0.2")
    assert parsed["lookup"] == ("slow",)
    assert "lookup" not in run_script(shell, "own-name", own_name="false")


def test_exit_code_of_uutils_timeout_counts_as_a_slow_lookup() -> None:
    expired = "sh -c 'exit 124'"
    assert "lookup" in run_script("sh", "own-name", own_name=expired)
    assert "stressor-lookup" in run_script("sh", "sshd", settings="echo usedns yes", resolver=expired)


@pytest.mark.parametrize(
    ("mount", "controllers", "is_usable"),
    [
        ("cgroup rw,relatime,cpu,cpuacct", "", True),
        ("cgroup rw,cpuset", "", False),
        ("cgroup ro,cpu", "", False),
        ("cgroup2 rw", "cpuset cpu io", True),
        ("cgroup2 rw", "cpuset io", False),
        ("cgroup2 ro", "cpu", False),
    ],
)
def test_cpu_weight_needs_a_writable_cpu_controller(mount, controllers, is_usable, tmp_path) -> None:
    (tmp_path / "mounts").write_text(f"cgroup {tmp_path} {mount} 0 0\n")
    (tmp_path / "cgroup.subtree_control").write_text(f"{controllers}\n")
    assert ("cpu_cgroup" in run_script("sh", "privileges", mounts=str(tmp_path / "mounts"))) is is_usable


@pytest.mark.parametrize("shell", [shell for shell in SHELLS if shutil.which(shell)])
@pytest.mark.parametrize("quoted", ["{}", "'{}'", '"{}"'])
def test_snapshots_are_found_in_rke2s_configured_directory(shell: str, quoted: str, tmp_path: Path) -> None:
    directory = tmp_path / "some place"
    (tmp_path / "rke2").mkdir()
    directory.mkdir()
    line = f"etcd-snapshot-dir: {quoted.format(directory)}"
    (tmp_path / "rke2" / "config.yaml").write_text(f"token: x\n{line}\n")
    (directory / "etcd-1.db").write_bytes(bytes(20480))
    (directory / "note").write_bytes(b"x")
    assert len(run_script(shell, etcd_snapshot.NAME, rancher=str(tmp_path))["at"]) == 1


@pytest.mark.parametrize(
    ("config", "text", "saved"),
    [
        ("rke2/config.yaml.d/50-rancher.yaml", '{\n "etcd-snapshot-dir": "TMP/s",\n}', "s/a"),
        ("k3s/config.yaml", "data-dir: TMP/k # moved\r\n", "k/server/db/snapshots/a"),
        ("k3s/config.yaml", "", "etcd-2026-01-02_03:04:05/snapshot.db"),
    ],
)
def test_snapshots_are_found_under_rancher_and_kubespray(config: str, text: str, saved: str, tmp_path: Path) -> None:
    files = {
        config: text.replace("TMP", str(tmp_path)).encode(),
        saved: bytes(20480),
        "etcd-certificates/all.tar": bytes(20480),
    }
    for name, content in files.items():
        (tmp_path / name).parent.mkdir(parents=True)
        (tmp_path / name).write_bytes(content)
    assert len(run_script("sh", etcd_snapshot.NAME, rancher=str(tmp_path), backups=str(tmp_path))["at"]) == 1
