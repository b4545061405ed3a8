"""`stressor nightly --confirm-within`: rerunning suspected phases."""

import json
import os
import signal
import sys
from collections.abc import Callable, Iterator
from contextlib import chdir, contextmanager, nullcontext
from dataclasses import replace
from pathlib import Path
from shutil import copytree
from xml.etree import ElementTree

import pytest
from click.testing import CliRunner

from stressor.base.common.run_options import RunOptions, parse_arguments
from stressor.base.errors import ConfigError
from stressor.load.run.child_process import ChildRunResult, supervise_run
from stressor.track.history.store import open_store
from stressor.track.nightly import render as nightly_render
from stressor.track.nightly import result as nightly_result_module
from stressor.track.nightly.cli import nightly_command
from stressor.track.nightly.rerun import add_rerun_result, check_rerun_possible, prepare_rerun, rerun_suspects
from stressor.track.nightly.result import NightlyResult
from stressor.track.nightly.validation import validate_nightly_options
from stressor.track.regression.overrides import DEFAULT_RULES
from stressor.track.regression.stored import find_latest_run
from stressor.track.regression.verdict import HistoryVerdict
from tests.support.nightly_runs import FIRST_START_S, build_journal_with_iops, make_nightly_evaluator, write_journal
from tests.support.paths import ROOT

NightlyRunner = Callable[[int, int, int], tuple[int, int]]
SUSPECT = "disk/sync_iops (fio on node1)"
PHASES = ROOT / "phases"
FAKE_RUN_SCRIPT = """
import json, os, signal, sys, time
calls = os.environ["STRESSOR_STATE"] + "/calls"
again = os.path.exists(calls)
with open(calls, "a") as file:
    reserves, follows = (os.environ.get(f"_STRESSOR_{name}") for name in ("RESERVE_FOLLOW_UP", "FOLLOWS"))
    print(f"reserves={reserves} follows={follows}", *sys.argv[1:], file=file)
first, second, number = map(int, os.environ["PLAY"].split())
if number and not again:
    signal.signal(number, lambda *_: None)
    os.kill(os.getppid(), number)
    time.sleep(0.2)
print(json.dumps({"run": "r11b" if again else "r11"}))
sys.exit(second if again else first)
"""
"""Replaces `stressor run`; its journals are prepared in advance."""


@pytest.fixture(scope="module")
def suspect_history(tmp_path_factory: pytest.TempPathFactory) -> tuple[Path, NightlyResult]:
    """Three stable runs, then one with far fewer IOPS."""
    folder = tmp_path_factory.mktemp("nights")
    evaluate_day = make_nightly_evaluator(folder)
    for day in range(8, 11):
        evaluate_day(day, build_journal_with_iops(812.5 + day % 3), 0)
    return folder, evaluate_day(11, build_journal_with_iops(110.5), 0)


@pytest.fixture
def suspect_result(suspect_history: tuple[Path, NightlyResult], tmp_path: Path) -> NightlyResult:
    """The last run's result, with a private copy of its history."""
    copytree(suspect_history[0], tmp_path, dirs_exist_ok=True)
    return suspect_history[1]


def add_rerun(folder: Path, first: NightlyResult, iops: float) -> NightlyResult:
    """Add a rerun that measured `iops`."""
    journal = build_journal_with_iops(iops).replace(b'"demo"', b'"demo-again"')
    write_journal(folder, "r11b", journal, FIRST_START_S + 86400 * 11 + 600)
    env = {"STRESSOR_STATE": str(folder)}
    return add_rerun_result(first, ChildRunResult(0, "r11b", 30.0), str(folder / "history.db"), env, DEFAULT_RULES)


@pytest.mark.parametrize(
    ("per_s", "repeat", "code", "message"),
    [
        (112.5, "shown", 6, "reproduced by the rerun (112.5); the next nightly run decides"),
        (811.5, "gone", 0, "not reproduced by the rerun (811.5)"),
    ],
)
def test_rerun_outcome_appears_in_every_report(
    suspect_result: NightlyResult, tmp_path: Path, per_s: float, repeat: str, code: int, message: str
) -> None:
    nightly_result = add_rerun(tmp_path, suspect_result, per_s)
    output = " ".join(nightly_result_module.render_nightly_text(nightly_result).split())
    assert f"{SUSPECT} 814.5 -> 110.5 (-86%) in 2026-10-02T14:13:20Z only: {message}" in output
    assert "RERUN run r11b, exit code 0, suspected phases only" in output
    assert nightly_result.exit_code == code, "a rerun never confirms a regression"
    metric, _capacity = json.loads(nightly_result_module.render_nightly_json(nightly_result))["again"]["suspects"]
    assert metric == {"metric": SUSPECT, "value": per_s, "repeat": repeat}
    summary = nightly_render.render_nightly_markdown(nightly_result)
    assert "Rerun: run r11b, exit code 0, suspected phases only" in summary
    assert message in summary
    assert message in nightly_render.render_nightly_junit(nightly_result)


def test_rerun_is_not_a_data_point(suspect_result: NightlyResult, tmp_path: Path) -> None:
    """Otherwise two runs in one unusual night would confirm a regression."""
    add_rerun(tmp_path, suspect_result, 112.5)
    with open_store(str(tmp_path / "history.db")) as store:
        assert [item.run for item in store.list_runs()][-2:] == ["r11", "r11b"]
        assert find_latest_run(store, None, None).run == "r11"
        assert find_latest_run(store, None, "demo-again").run == "r11b"
    third = make_nightly_evaluator(tmp_path)(12, build_journal_with_iops(812.5), 0)
    assert len(third.history.runs) == 5
    assert (third.exit_code, third.history.regressions) == (0, [])


@pytest.mark.parametrize(("code", "expected"), [(98, 98), (99, 99), (130, 130), (3, 6), (5, 6), (7, 6)])
def test_stopped_rerun_sets_the_exit_code(suspect_result: NightlyResult, code: int, expected: int) -> None:
    nightly_result = replace(suspect_result, rerun=NightlyResult(code, 1.0, "r11b"))
    assert nightly_result.exit_code == expected
    command = nightly_result_module.suggest_next_command(nightly_result)
    commands = {98: "stressor abort --run r11b", 6: "stressor compare r10 r11"}
    assert command == commands.get(expected, "stressor report r11")
    assert replace(nightly_result, run_exit_code=99).exit_code == 99
    (suite,) = ElementTree.fromstring(nightly_render.render_nightly_junit(nightly_result))
    (outcome,) = suite.find("testcase[@name='run once more']")
    assert outcome.tag == ("skipped" if expected == 6 else "error"), "the report must show that load may be alive"


def test_unreadable_rerun_is_reported_as_not_measured(suspect_result: NightlyResult, tmp_path: Path) -> None:
    env = {"STRESSOR_STATE": str(tmp_path)}
    nightly_result = add_rerun_result(
        suspect_result, ChildRunResult(0, "r11b", 1.0), str(tmp_path / "history.db"), env, DEFAULT_RULES
    )
    output = " ".join(nightly_result_module.render_nightly_text(nightly_result).split())
    assert "RERUN run r11b, exit code 0, suspected phases only: not stored: " in output
    assert "only: not measured by the rerun" in output


@pytest.mark.slow
def test_rerun_has_only_suspected_phases_in_a_separate_suite(suspect_result: NightlyResult, tmp_path: Path) -> None:
    """The child is a real `stressor run`, which fails because the inventory is missing."""
    phasefile = tmp_path / "demo.yaml"
    phasefile.write_text("suite: demo\nphases: [{name: cpu}, {name: disk, needs: [cpu]}]\n")
    options = RunOptions(phasefile=str(phasefile), inventory=str(tmp_path / "none.yaml"), confirm_within="10m")
    env = {**os.environ, "STRESSOR_STATE": str(tmp_path), "STRESSOR_CONFIG": "/dev/null"}
    store_path, silences = str(tmp_path / "history.db"), list[str]()

    @contextmanager
    def record_silence() -> Iterator[None]:
        silences.append("begun")
        yield
        silences.append("over")

    with rerun_suspects(suspect_result, options, store_path, env, record_silence) as nightly_result:
        assert nightly_result.rerun is not None
    assert silences == ["begun", "over"]
    assert (nightly_result.rerun.run_exit_code, nightly_result.exit_code) == (2, 6)
    phase_file_text = (tmp_path / "runs" / "r11" / "again.yaml").read_text()
    assert phase_file_text == "suite: demo-again\nphases:\n- name: disk\n"
    for without_rerun in (replace(suspect_result, history=HistoryVerdict()), replace(suspect_result, run_exit_code=99)):
        with rerun_suspects(without_rerun, options, store_path, env, record_silence) as same:
            assert same is without_rerun
    phasefile.unlink()
    with rerun_suspects(suspect_result, options, store_path, env, record_silence) as same:
        assert same is suspect_result


@pytest.fixture
def run_nightly(suspect_result: NightlyResult, tmp_path: Path) -> NightlyRunner:
    """Run `nightly --confirm-within` with two fake runs' exit codes, and a signal sent after the first run's load.

    Returns the exit code and the number of runs.
    """
    assert suspect_result.run_id == "r11"
    add_rerun(tmp_path, suspect_result, 112.5)
    (tmp_path / "stressor").mkdir()
    (tmp_path / "stressor" / "__init__.py").touch()
    (tmp_path / "stressor" / "__main__.py").write_text(FAKE_RUN_SCRIPT)
    (tmp_path / "demo.yaml").write_text("suite: demo\nphases: [{name: cpu}, {name: disk}]\n")

    def invoke_nightly(first: int, second: int, number: int) -> tuple[int, int]:
        env = {"STRESSOR_STATE": str(tmp_path), "STRESSOR_CONFIG": "/dev/null", "PLAY": f"{first} {second} {number}"}
        with chdir(tmp_path):
            result = CliRunner().invoke(nightly_command, ("demo.yaml", "--confirm-within", "5m"), env=env)
        return result.exit_code, len((tmp_path / "calls").read_text().splitlines())

    return invoke_nightly


@pytest.mark.parametrize("code", [98, 99, 130, 143, 137, 3, 5, 1])
def test_no_rerun_after_incomplete_run(run_nightly: NightlyRunner, code: int) -> None:
    assert run_nightly(code, 0, 0) == (code, 1)


@pytest.mark.parametrize("number", [signal.SIGINT, signal.SIGTERM])
def test_no_rerun_after_signal_that_arrives_after_the_load(run_nightly: NightlyRunner, number: signal.Signals) -> None:
    """Once its load has ended, `run` does not reflect a signal in its exit code."""
    assert run_nightly(0, 0, number) == (6, 1)


@pytest.mark.parametrize(("second", "code"), [(0, 6), (7, 6), (3, 6), (98, 98), (99, 99)])
def test_suspects_are_rerun_once_after_completed_run(run_nightly: NightlyRunner, second: int, code: int) -> None:
    assert run_nightly(0, second, 0) == (code, 2)


def test_rerun_uses_the_reservation_of_the_first_run(run_nightly: NightlyRunner, tmp_path: Path) -> None:
    run_nightly(0, 0, 0)
    calls = [line.split()[:2] for line in (tmp_path / "calls").read_text().splitlines()]
    assert calls == [["reserves=1", "follows=None"], ["reserves=None", "follows=r11"]]


@pytest.mark.parametrize(("second", "code"), [(98, 98), (99, 99), (0, 143), (3, 143)])
def test_signal_during_report_keeps_exit_code_of_stopped_rerun(
    run_nightly: NightlyRunner, suspect_result: NightlyResult, tmp_path: Path, second: int, code: int
) -> None:
    options = RunOptions(phasefile=str(tmp_path / "demo.yaml"), confirm_within="5m")
    env = {**os.environ, "STRESSOR_STATE": str(tmp_path), "PLAY": f"0 {second} 0"}
    (tmp_path / "calls").touch()
    store_path = str(tmp_path / "history.db")
    with (
        chdir(tmp_path),
        pytest.raises(SystemExit) as ended,
        supervise_run((sys.executable, "-S", "-c", ""), env),
        rerun_suspects(suspect_result, options, store_path, env, nullcontext),
    ):
        signal.raise_signal(signal.SIGTERM)
    assert ended.value.code == code


def test_rerun_inherits_options_except_phase_selection(tmp_path: Path) -> None:
    args = (
        "--inventory", "a.yaml", "--accept", "x=y", str(PHASES / "smoke.yaml"), "--accept=z=1",
        "--phases", "density", "--max-duration", "2h", "--resume", "r1", "--reason", "weekly",
        "--election-timeout", "5", "--plain",
    )  # fmt: skip
    path = tmp_path / "again.yaml"
    again = prepare_rerun(parse_arguments("nightly", (*args, "--confirm-within", "30m")), "r2", ["density"], path)
    assert again.list_arguments("run") == (
        str(path), "--election-timeout", "5", "--max-duration", "30m", "--reason", "rerun of suspected phases of r2",
        "--accept", "x=y", "--accept", "z=1", "--plain", "--inventory", "a.yaml",
    )  # fmt: skip
    assert not check_rerun_possible(RunOptions(phasefile="none.yaml", confirm_within="30m")), (
        "`run` reports the missing file"
    )


def test_plan_file_or_bad_duration_is_rejected_before_load(tmp_path: Path) -> None:
    plan = tmp_path / "plan.json"
    plan.write_text('{"stressor_plan": 1}')
    with pytest.raises(ConfigError, match="needs a phase file"):
        check_rerun_possible(RunOptions(phasefile=str(plan), confirm_within="30m"))
    with pytest.raises(ConfigError, match="--confirm-within: `soon`"):
        validate_nightly_options(RunOptions(confirm_within="soon"))
