"""A suite with `follow_up: true` ends in one command, unless an abort arrives between its runs."""

import json
import signal
from pathlib import Path

import pytest

from stressor.safety.cluster.reservation import derive_follow_up_name
from tests.e2e.harness import LabHarness
from tests.e2e.nightly.nights import (
    LOAD_NODE,
    abort_and_prove,
    build_phase,
    read_document,
    start_command,
    wait_for_text,
)

pytestmark = [pytest.mark.lab(profile="stock"), pytest.mark.evidence, pytest.mark.timeout(300, func_only=True)]


@pytest.fixture
def suite(tmp_path: Path) -> str:
    phases = [
        build_phase("memory", "memory", "3s", params={"bytes": "32MiB"}),
        build_phase("soak", "soak", "3s", params={"workers": 1, "load": "10%"}, stands_on=["memory"]),
    ]
    path = tmp_path / "chain.yaml"
    path.write_text(json.dumps({"suite": "chain", "baseline": "2s", "follow_up": True, "phases": phases}))
    return str(path)


def test_detached_suite_ends_in_one_result_and_resume_starts_nothing(runner: LabHarness, suite: str) -> None:
    detached = runner.stressor("run", suite, "--detach")
    assert detached.returncode == 0, detached.stderr
    first = detached.stdout.strip()
    watched = runner.stressor("watch", first, "--exit-code", timeout_s=200)
    assert watched.stdout.count("VERDICT") == 1
    resumed = runner.stressor("run", suite, "--resume", first, "-o", "json")
    assert "nothing to resume" in resumed.stderr, watched.stdout + resumed.stderr
    document = json.loads(resumed.stdout)
    assert document["run"] == derive_follow_up_name(first)
    assert document["exit_code"] == watched.returncode == resumed.returncode
    assert [phase["phase"] for phase in (*document["continued"]["phases"], *document["phases"])] == ["memory", "soak"]
    assert [step["verdict"] for step in document["steps"]] == ["pass"]


def test_abort_from_another_machine_cancels_the_soak(
    runner: LabHarness, laptop: LabHarness, suite: str, tmp_path: Path
) -> None:
    with start_command(runner, tmp_path, "run", suite) as run:
        wait_for_text(run, "FOLLOW-UP")
        run.signal(signal.SIGSTOP)
        abort_and_prove(laptop)
        run.signal(signal.SIGCONT)
        assert run.wait_for_exit() == 6, run.read_output()
    assert read_document(tmp_path)["run"] == run.name
    assert "an abort reached" in run.read_output()
    assert derive_follow_up_name(run.name) not in runner.ssh(LOAD_NODE, "ls", "/run/stressor")
