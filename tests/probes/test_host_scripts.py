"""The host scripts produce complete output in every installed shell."""

import os
import shutil
import subprocess
from pathlib import Path

import pytest

from stressor.framing import parse_facts
from stressor.probes import papers, processes, site
from stressor.probes.host_scripts import (
    log_argv,
    look_argv,
    papers_argv,
    place_argv,
    site_argv,
)

SHELLS = {"sh": ["sh"], "dash": ["dash"], "bash": ["bash"], "busybox": ["busybox", "ash"]}
HERE = [shell for shell in SHELLS if shutil.which(shell)]
shells = pytest.mark.parametrize(
    "shell", [HERE[0], *(pytest.param(other, marks=pytest.mark.slow) for other in HERE[1:])]
)


def said(shell: str, argv: tuple[str, ...]) -> str:
    done = subprocess.run([*SHELLS[shell], *argv[1:]], capture_output=True, text=True, timeout=30)
    assert (done.stderr, done.returncode) == ("", 0)
    return done.stdout


@pytest.mark.slow
@shells
def test_a_look_is_whole_and_knows_the_time(shell: str) -> None:
    found = processes.parse(said(shell, look_argv()))
    assert found is not None
    assert found.unix_s is not None
    assert found.uptime_s is not None


@shells
def test_the_site_is_whole(shell: str) -> None:
    assert site.parse(said(shell, site_argv(("x.service",)))) is not None


@shells
def test_the_db_is_found_by_device_and_inode(shell: str, tmp_path: Path) -> None:
    db = tmp_path / "a b" / "member" / "snap" / "db"
    db.parent.mkdir(parents=True)
    db.write_bytes(b"x")
    own = os.stat(db)
    found = papers.parse_place(said(shell, place_argv(str(tmp_path / "a b"), "")))
    assert found is not None
    assert found.db == (own.st_dev, own.st_ino)
    assert found.storage.free_bytes
    below = papers.parse_place(said(shell, place_argv("/a b", str(tmp_path))))
    assert below is not None
    assert below.db == found.db, "a folder that only the process sees is found below its root"


@shells
def test_papers_keep_their_lines_apart(shell: str, tmp_path: Path) -> None:
    first, last = tmp_path / "a=$(id)", tmp_path / "b"
    first.write_text("client-transport-security:\n  cert-file: /x=\n")
    last.write_text("END\n")
    paths = (str(first), str(tmp_path / "none"), str(last))
    text = said(shell, papers_argv("", paths))
    assert papers.parse_papers(text, paths) == {
        paths[0]: "client-transport-security:\ncert-file: /x=",
        paths[2]: "END",
    }
    assert papers.parse_config(text) == "client-transport-security:\n  cert-file: /x="


@shells
def test_a_log_file_comes_with_its_last_lines(shell: str, tmp_path: Path) -> None:
    file = tmp_path / "n1.log"
    file.write_text("".join(f"line {n}\n" for n in range(200)))
    facts = parse_facts("log", said(shell, log_argv(str(file), "")))
    assert facts is not None
    assert facts.one("source") == str(file)
    assert facts.all("log")[-1] == "line 199"
    assert len(facts.all("log")) == 80
