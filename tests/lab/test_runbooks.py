"""Run the commands in docs/runbooks/ on a lab with the fault that each runbook is for."""

import json
import os
import sys
from pathlib import Path

import pytest

from stressor.cli.live.terminal import LEAVE
from tests.lab.bed import LabHarness, wait_for
from tests.lab.conftest import cpu_phases
from tests.lab.tutorial import Operator, difference, exchanges
from tests.live.test_verbs import STRESSOR, terminal
from tests.paths import ROOT

pytestmark = [pytest.mark.lab, pytest.mark.evidence, pytest.mark.timeout(600)]


def follow(bed: LabHarness, name: str, **env: str) -> None:
    path = f"{Path(sys.executable).parent}:/usr/bin:/bin"
    operator = Operator(0, ROOT, bed.make_env(PATH=path, **env))
    steps = list(exchanges((ROOT / "docs" / "runbooks" / f"{name}.md").read_text()))
    assert steps
    for step in steps:
        said = operator.type(step.command, timeout_s=300)
        print(f"$ {step.command}{said}")
        assert difference(step.output, said) is None, step


@pytest.fixture
def phases(tmp_path: Path) -> str:
    (tmp_path / "cpu.yaml").write_text(cpu_phases(hold="90s", deadline="120s"))
    return str(tmp_path / "cpu.yaml")


def test_a_detached_run_is_stopped(bed: LabHarness, phases: str) -> None:
    started = bed.stressor("run", "-d", phases, "-o", "json")
    assert started.returncode == 0, started.stderr
    run = json.loads(started.stdout)["run"]

    def screen() -> str:
        return bed.stressor("watch", run, "--once").stdout

    try:
        wait_for(lambda: "  loading" in screen() or None, 60.0, screen)
        follow(bed, "stop-load", RUN=run)
    finally:
        bed.stressor("cleanup", "--run", run)


def test_ctrl_c_on_the_screen_of_a_run(bed: LabHarness, phases: str) -> None:
    with terminal(*STRESSOR, "run", phases, "--inventory", str(bed.inventory_path)) as shown:
        shown.until("stressor abort --run ")
        run = shown.until("\r")
        try:
            shown.until("  loading")
            os.write(shown.fd, b"\x03")
            shown.until(LEAVE)
            assert "node1 STOPPED" in shown.until("exit code 130")
            assert shown.process.wait(30) == 130
        finally:
            bed.stressor("cleanup", "--run", run)


def test_the_demo_comes_to_its_end(bed: LabHarness) -> None:
    """This is what `make demo` runs. It checks each command's exit code itself."""
    done = bed.stressor("demo", timeout_s=540)
    assert (done.returncode, "Try next" in done.stderr) == (0, True), done.stdout + done.stderr


def test_a_lost_quorum_comes_back(bed: LabHarness) -> None:
    assert bed.stressor("lab", "break", "incident-003").returncode == 0
    follow(bed, "lost-quorum", CLUSTER="lab")
