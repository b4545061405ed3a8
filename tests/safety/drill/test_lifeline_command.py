"""`stressor drill lifeline` checks every stored route, and starts and writes nothing."""

import json
import os
import subprocess
import sys
import time
from dataclasses import replace
from pathlib import Path

import pytest

from stressor.access.state import lifeline
from stressor.access.state.lifeline import Lifeline
from stressor.base.model.hosts import Host, Inventory, Route
from stressor.safety.drill.lifeline import find_lifeline_changes
from tests.load.preflight.test_cli import write_inventory
from tests.support.child_process import run_isolated
from tests.support.sshd import free_port, make_key, running_sshd

HOST = Host("n1", (Route("10.0.0.1", host_key="ssh-ed25519 AAAA"),))
STORED = Lifeline("c", 1.0, (HOST,))


def run_drill_lifeline(state: Path, *args: str) -> subprocess.CompletedProcess[str]:
    argv = (sys.executable, "-m", "stressor", "drill", "lifeline", *args)
    return run_isolated(*argv, state=state)


def test_differences_from_the_inventory_are_reported() -> None:
    assert find_lifeline_changes(STORED, Inventory("c", (HOST,))) == ()
    moved = replace(HOST, routes=(Route("10.0.0.9"),))
    assert "differ from the inventory" in find_lifeline_changes(STORED, Inventory("c", (moved,)))[0]
    assert "lacks n2" in find_lifeline_changes(STORED, Inventory("c", (HOST, Host("n2", HOST.routes))))[0]
    # Extra hosts in the file are harmless: an abort covers them too.
    assert find_lifeline_changes(STORED, Inventory("c", ())) == ()


def test_missing_lifeline_file_is_a_usage_error(tmp_path: Path) -> None:
    done = run_drill_lifeline(tmp_path)
    assert done.returncode == 2
    assert "no lifeline file" in done.stderr


def test_lifeline_file_without_hosts_is_a_usage_error(tmp_path: Path) -> None:
    lifeline.write_lifeline(tmp_path, Lifeline("c", 1.0, ()))
    done = run_drill_lifeline(tmp_path)
    assert done.returncode == 2
    assert "has no hosts" in done.stderr


def test_broken_route_fails(tmp_path: Path) -> None:
    key = make_key(tmp_path / "k")
    route = Route("127.0.0.1", free_port(), "root", str(tmp_path / "k"), key)
    lifeline.write_lifeline(tmp_path, Lifeline("c", time.time(), (Host("loop", (route,)),)))
    done = run_drill_lifeline(tmp_path, "-o", "json")
    document = json.loads(done.stdout)
    assert (done.returncode, document["verdict"], document["exit_code"]) == (4, "fail", 4)
    assert "refused" in document["routes"][0]["why"]
    assert document["hosts"] == [{"host": "loop", "routes": 1, "proven": 0, "reach_s": None}]
    assert any("not compared" in text for text in document["warnings"])


@pytest.mark.ssh
def test_broken_second_route_fails_the_drill(tmp_path: Path) -> None:
    with running_sshd(tmp_path / "sshd") as sshd:
        routes = (sshd.route(), sshd.route(port=free_port()))
        lifeline.write_lifeline(tmp_path, Lifeline("c", time.time(), (Host("loop", routes),)))
        before = lifeline.get_lifeline_path(tmp_path, "c").read_bytes()
        done = run_drill_lifeline(tmp_path)
        assert done.returncode == 4, done.stderr
        lines = done.stdout.splitlines()
        assert any("route 1  ROOT" in line for line in lines), lines
        assert any("route 2  FAILED" in line for line in lines), lines
        assert any("1 of 2 routes work" in line for line in lines), lines
        assert lifeline.get_lifeline_path(tmp_path, "c").read_bytes() == before


@pytest.mark.ssh
def test_lifeline_file_older_than_inventory_is_reported(tmp_path: Path) -> None:
    with running_sshd(tmp_path / "sshd") as sshd:
        path = write_inventory(tmp_path, sshd.port, sshd.key_path, sshd.host_key)
        lifeline.write_lifeline(tmp_path, Lifeline("c", time.time() - 60, (Host("loop", (sshd.route(),)),)))
        same = run_drill_lifeline(tmp_path, "--inventory", str(path))
        assert same.returncode == 0, same.stdout + same.stderr
        assert "newer than the lifeline file, but has the same hosts" in " ".join(same.stdout.split())
        text = path.read_text()
        path.write_text(text.replace("        loop:", "        other:"))
        os.utime(path)
        changed = run_drill_lifeline(tmp_path, "--inventory", str(path))
        assert changed.returncode == 4
        assert "the lifeline file lacks other" in " ".join(changed.stdout.split())
        assert changed.stdout.splitlines()[-1].split() == ["NEXT", "stressor", "preflight"]
