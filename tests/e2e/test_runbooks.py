"""Run the commands in docs/runbooks/ on a lab with the fault that each runbook is for."""

import json
import os
import sys
from pathlib import Path

import pytest

from stressor.load.run.watch.terminal import LEAVE_ALT_SCREEN
from tests.e2e.conftest import render_cpu_phases
from tests.e2e.harness import LabHarness, wait_for
from tests.e2e.tutorial import Operator, parse_exchanges
from tests.load.run.watch.test_commands import STRESSOR, open_terminal
from tests.support.paths import ROOT

pytestmark = [pytest.mark.lab, pytest.mark.evidence, pytest.mark.timeout(600)]


def follow_runbook(bed: LabHarness, name: str, outcomes: tuple[str, ...], **env: str) -> None:
    """The samples are one run's output. `outcomes` has the words, by command, that every run must share with them."""
    path = f"{Path(sys.executable).parent}:/usr/bin:/bin"
    operator = Operator(0, ROOT, bed.make_env(PATH=path, **env))
    steps = list(parse_exchanges((ROOT / "docs" / "runbooks" / f"{name}.md").read_text()))
    for step, outcome in zip(steps, outcomes, strict=True):
        # An operator watches the quorum for five minutes, which this test need not.
        command = f"{step.command.rstrip()} --hold 10" if "--confirm" in step.command else step.command
        output = operator.run_command(command, timeout_s=300)
        print(f"$ {step.command}{output}")
        assert outcome in output, step.command
        assert outcome in step.output, step.command


@pytest.fixture
def phases(tmp_path: Path) -> str:
    (tmp_path / "cpu.yaml").write_text(render_cpu_phases(hold="90s", deadline="120s"))
    return str(tmp_path / "cpu.yaml")


def test_stop_load_runbook_stops_a_detached_run(bed: LabHarness, phases: str) -> None:
    started = bed.stressor("run", "-d", phases, "-o", "json")
    assert started.returncode == 0, started.stderr
    run = json.loads(started.stdout)["run"]

    def screen() -> str:
        return bed.stressor("watch", run, "--once").stdout

    try:
        wait_for(lambda: "  loading" in screen() or None, 60.0, screen)
        follow_runbook(bed, "stop-load", ("STOPPED  ", "VERDICT healthy", "CLEAN  nothing of run"), RUN=run)
    finally:
        bed.stressor("cleanup", "--run", run)


def test_ctrl_c_on_the_live_screen_stops_the_run(bed: LabHarness, phases: str) -> None:
    with open_terminal(*STRESSOR, "run", phases, "--inventory", str(bed.inventory_path)) as session:
        session.read_until("stressor abort --run ")
        run = session.read_until("\r")
        try:
            session.read_until("  loading")
            os.write(session.fd, b"\x03")
            session.read_until(LEAVE_ALT_SCREEN)
            assert "node1 STOPPED" in session.read_until("exit code 130")
            assert session.process.wait(30) == 130
        finally:
            bed.stressor("cleanup", "--run", run)


def test_demo_completes(bed: LabHarness) -> None:
    """This is what `make demo` runs. It checks each command's exit code itself."""
    done = bed.stressor("demo", timeout_s=540)
    assert (done.returncode, "Try next" in done.stderr) == (0, True), done.stdout + done.stderr


def test_lost_quorum_runbook_restores_quorum(bed: LabHarness) -> None:
    assert bed.stressor("lab", "break", "quorum-loss").returncode == 0
    follow_runbook(bed, "lost-quorum", ("VERDICT no quorum", "--confirm", "VERDICT  recovered"), CLUSTER="lab")
