"""The host scripts produce complete output in every installed shell."""

import os
import shutil
import subprocess
from pathlib import Path

import pytest

from stressor.base.common.framing import parse_facts
from stressor.safety.etcd.probes import discovery
from stressor.safety.etcd.probes import host as probes_host
from stressor.safety.etcd.probes.scripts import (
    build_data_dir_command,
    build_installation_command,
    build_log_command,
    build_read_files_command,
    build_scan_command,
)

SHELLS = {"sh": ["sh"], "dash": ["dash"], "bash": ["bash"], "busybox": ["busybox", "ash"]}
INSTALLED_SHELLS = [shell for shell in SHELLS if shutil.which(shell)]
shells = pytest.mark.parametrize(
    "shell", [INSTALLED_SHELLS[0], *(pytest.param(other, marks=pytest.mark.slow) for other in INSTALLED_SHELLS[1:])]
)


def run_script(shell: str, argv: tuple[str, ...]) -> str:
    done = subprocess.run([*SHELLS[shell], *argv[1:]], capture_output=True, text=True, timeout=30)
    assert (done.stderr, done.returncode) == ("", 0)
    return done.stdout


@pytest.mark.slow
@shells
def test_scan_is_complete_and_has_the_time(shell: str) -> None:
    parsed = probes_host.parse_process_scan(run_script(shell, build_scan_command()))
    assert parsed is not None
    assert parsed.unix_s is not None
    assert parsed.uptime_s is not None


@shells
def test_installation_output_is_complete(shell: str) -> None:
    assert discovery.parse_installation(run_script(shell, build_installation_command(("x.service",)))) is not None


@shells
def test_the_db_is_found_by_device_and_inode(shell: str, tmp_path: Path) -> None:
    db = tmp_path / "a b" / "member" / "snap" / "db"
    db.parent.mkdir(parents=True)
    db.write_bytes(b"x")
    db_stat = os.stat(db)
    parsed = probes_host.parse_data_dir_info(run_script(shell, build_data_dir_command(str(tmp_path / "a b"), "")))
    assert parsed is not None
    assert parsed.db == (db_stat.st_dev, db_stat.st_ino)
    assert parsed.storage.free_bytes
    below = probes_host.parse_data_dir_info(run_script(shell, build_data_dir_command("/a b", str(tmp_path))))
    assert below is not None
    assert below.db == parsed.db, "a folder that only the process sees is found below its root"


@shells
def test_files_are_returned_separately(shell: str, tmp_path: Path) -> None:
    first, last = tmp_path / "a=$(id)", tmp_path / "b"
    first.write_text("client-transport-security:\n  cert-file: /x=\n")
    last.write_text("END\n")
    paths = (str(first), str(tmp_path / "none"), str(last))
    text = run_script(shell, build_read_files_command("", paths))
    assert probes_host.parse_files(text, paths) == {
        paths[0]: "client-transport-security:\ncert-file: /x=",
        paths[2]: "END",
    }
    assert probes_host.extract_config_text(text) == "client-transport-security:\n  cert-file: /x="


@shells
def test_log_script_returns_the_last_80_lines(shell: str, tmp_path: Path) -> None:
    file = tmp_path / "n1.log"
    file.write_text("".join(f"line {n}\n" for n in range(200)))
    facts = parse_facts("log", run_script(shell, build_log_command(str(file), "")))
    assert facts is not None
    assert facts.get_last("source") == str(file)
    assert facts.get_all("log")[-1] == "line 199"
    assert len(facts.get_all("log")) == 80
