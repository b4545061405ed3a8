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

from stressor.cli import nights_store
from stressor.cli.night_again import Asked, asked, heard, once_more
from stressor.cli.night_run import ChildRunResult, supervise_run
from stressor.cli.nightly import nightly
from stressor.errors import ConfigError
from stressor.history.store import open_store
from stressor.report import night as report
from stressor.report import night_junit, night_markdown
from stressor.report.night import Night
from tests.cli.nights import BEGAN_S, nights_in, slower, written

Play = Callable[[int, int, int], tuple[int, int]]
SUSPECT = "disk/sync_iops (fio on node1)"
PHASES = Path(__file__).resolve().parents[2] / "phases"
RUN = """
import json, os, signal, sys, time
calls = os.environ["STRESSOR_STATE"] + "/calls"
again = os.path.exists(calls)
with open(calls, "a") as file:
    print(*sys.argv[1:], file=file)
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
def earlier(tmp_path_factory: pytest.TempPathFactory) -> tuple[Path, Night]:
    """Eleven stable runs, then one with 25 % fewer IOPS."""
    folder = tmp_path_factory.mktemp("nights")
    night = nights_in(folder)
    for day in range(11):
        night(day, slower(812.5 + day % 3), 0)
    return folder, night(11, slower(610.5), 0)


@pytest.fixture
def suspicious(earlier: tuple[Path, Night], tmp_path: Path) -> Night:
    """The last run's result, with a private copy of its history."""
    copytree(earlier[0], tmp_path, dirs_exist_ok=True)
    return earlier[1]


def again(folder: Path, first: Night, per_s: float) -> Night:
    """Add a rerun that measured `iops`."""
    journal = slower(per_s).replace(b'"demo"', b'"demo-again"')
    written(folder, "r11b", journal, BEGAN_S + 86400 * 11 + 600)
    env = {"STRESSOR_STATE": str(folder)}
    return heard(first, ChildRunResult(0, "r11b", 30.0), str(folder / "history.db"), env)


@pytest.mark.parametrize(
    ("per_s", "repeat", "said"),
    [
        (612.5, "shown", "reproduced by the rerun (612.5); the next nightly run decides"),
        (811.5, "gone", "not reproduced by the rerun (811.5)"),
    ],
)
def test_a_suspect_is_told_with_what_a_second_run_says(
    suspicious: Night, tmp_path: Path, per_s: float, repeat: str, said: str
) -> None:
    night = again(tmp_path, suspicious, per_s)
    shown = " ".join(report.text(night).split())
    assert f"{SUSPECT} -25.0% in 2026-10-02T14:13:20Z only: {said}" in shown
    assert "RERUN run r11b, exit code 0, suspected phases only" in shown
    assert night.exit_code == 0, "a rerun never confirms a regression"
    (metric,) = json.loads(report.as_json(night))["again"]["suspects"]
    assert metric == {"metric": SUSPECT, "value": per_s, "repeat": repeat}
    summary = night_markdown.render(night)
    assert "Rerun: run r11b, exit code 0, suspected phases only" in summary
    assert said in summary
    assert said in "".join(ElementTree.fromstring(night_junit.render(night)).itertext())


def test_a_second_run_is_no_night(suspicious: Night, tmp_path: Path) -> None:
    """Otherwise two runs in one unusual night would confirm a regression."""
    again(tmp_path, suspicious, 612.5)
    with open_store(str(tmp_path / "history.db")) as store:
        assert [one.run for one in store.runs()][-2:] == ["r11", "r11b"]
        assert nights_store.newest(store, None, None).run == "r11"
        assert nights_store.newest(store, None, "demo-again").run == "r11b"
    third = nights_in(tmp_path)(12, slower(812.5), 0)
    assert len(third.history.runs) == 13
    assert third.found[SUSPECT].changes == ()


@pytest.mark.parametrize(("code", "kept"), [(98, 98), (99, 99), (130, 130), (3, 0), (5, 0), (7, 0)])
def test_a_second_run_that_was_stopped_has_its_exit_code_reach_the_caller(
    suspicious: Night, code: int, kept: int
) -> None:
    night = replace(suspicious, again=Night(code, 1.0, "r11b"))
    assert night.exit_code == kept
    told = report.next_command(night)
    assert told == ("stressor abort --run r11b" if code == 98 else "stressor report r11")
    assert replace(night, run_code=99).exit_code == 99
    (suite,) = ElementTree.fromstring(night_junit.render(night))
    assert suite.get("errors") == ("1" if kept else "0"), "the report must not pass while load may be alive"
    assert (suite.get("failures"), suite.get("skipped")) == ("0", "0" if kept else "1")


def test_a_second_run_that_cannot_be_read_says_nothing(suspicious: Night, tmp_path: Path) -> None:
    env = {"STRESSOR_STATE": str(tmp_path)}
    night = heard(suspicious, ChildRunResult(0, "r11b", 1.0), str(tmp_path / "history.db"), env)
    shown = " ".join(report.text(night).split())
    assert "RERUN run r11b, exit code 0, suspected phases only: not stored: " in shown
    assert "only: not measured by the rerun" in shown


@pytest.mark.slow
def test_only_suspected_phases_are_run_and_in_a_suite_of_their_own(suspicious: Night, tmp_path: Path) -> None:
    """The child is a real `stressor run`, which fails because the inventory is missing."""
    phasefile = tmp_path / "demo.yaml"
    phasefile.write_text("suite: demo\nphases: [{name: cpu}, {name: disk, needs: [cpu]}]\n")
    how = Asked(phasefile, ("--inventory", str(tmp_path / "none.yaml")), "10m")
    env = {**os.environ, "STRESSOR_STATE": str(tmp_path), "STRESSOR_CONFIG": "/dev/null"}
    where, silences = str(tmp_path / "history.db"), list[str]()

    @contextmanager
    def silenced() -> Iterator[None]:
        silences.append("begun")
        yield
        silences.append("over")

    with once_more(suspicious, how, where, env, silenced) as night:
        assert night.again is not None
    assert silences == ["begun", "over"]
    assert (night.again.run_code, night.exit_code) == (2, 0)
    asked_for = (tmp_path / "runs" / "r11" / "again.yaml").read_text()
    assert asked_for == "suite: demo-again\nphases:\n- name: disk\n"
    for calm in (replace(suspicious, found={}), replace(suspicious, run_code=99)):
        with once_more(calm, how, where, env, silenced) as same:
            assert same is calm
    phasefile.unlink()
    with once_more(suspicious, how, where, env, silenced) as same:
        assert same is suspicious


@pytest.fixture
def played(suspicious: Night, tmp_path: Path) -> Play:
    """Run `nightly --confirm-within` with two fake runs' exit codes, and a signal sent after the first run's load.

    Returns the exit code and the number of runs.
    """
    assert suspicious.name == "r11"
    again(tmp_path, suspicious, 612.5)
    (tmp_path / "stressor").mkdir()
    (tmp_path / "stressor" / "__init__.py").touch()
    (tmp_path / "stressor" / "__main__.py").write_text(RUN)
    (tmp_path / "demo.yaml").write_text("suite: demo\nphases: [{name: cpu}, {name: disk}]\n")

    def play(first: int, second: int, number: int) -> tuple[int, int]:
        env = {
            "STRESSOR_STATE": str(tmp_path),
            "STRESSOR_CONFIG": "/dev/null",
            "PLAY": f"{first} {second} {number}",
        }
        with chdir(tmp_path):
            done = CliRunner().invoke(nightly, ("demo.yaml", "--confirm-within", "5m"), env=env)
        return done.exit_code, len((tmp_path / "calls").read_text().splitlines())

    return play


@pytest.mark.parametrize("code", [98, 99, 130, 143, 137, 3, 5, 1])
def test_no_load_is_started_after_a_run_that_did_not_come_through(played: Play, code: int) -> None:
    assert played(code, 0, 0) == (code, 1)


@pytest.mark.parametrize("number", [signal.SIGINT, signal.SIGTERM])
def test_no_load_is_started_after_a_signal_that_came_too_late_to_stop_any(played: Play, number: signal.Signals) -> None:
    """Once its load has ended, `run` does not reflect a signal in its exit code."""
    assert played(0, 0, number) == (0, 1)


@pytest.mark.parametrize(("second", "code"), [(0, 0), (7, 0), (3, 0), (98, 98), (99, 99)])
def test_after_a_night_that_came_through_its_suspects_are_run_once(played: Play, second: int, code: int) -> None:
    assert played(0, second, 0) == (code, 2)


@pytest.mark.parametrize(("second", "code"), [(98, 98), (99, 99), (0, 143), (3, 143)])
def test_who_does_not_wait_for_the_report_has_the_code_of_a_second_run_that_was_stopped(
    played: Play, suspicious: Night, tmp_path: Path, second: int, code: int
) -> None:
    how = Asked(tmp_path / "demo.yaml", (), "5m")
    env = {**os.environ, "STRESSOR_STATE": str(tmp_path), "PLAY": f"0 {second} 0"}
    (tmp_path / "calls").touch()
    where = str(tmp_path / "history.db")
    with (
        chdir(tmp_path),
        pytest.raises(SystemExit) as ended,
        supervise_run((sys.executable, "-S", "-c", ""), env),
        once_more(suspicious, how, where, env, nullcontext),
    ):
        signal.raise_signal(signal.SIGTERM)
    assert ended.value.code == code


def test_the_second_run_has_the_options_of_the_first_but_for_those_that_chose_its_phases() -> None:
    words = (
        "--inventory", "a.yaml", "--accept", "x=y", str(PHASES / "smoke.yaml"), "--accept=z=1",
        "--phases", "density", "--max-duration", "2h", "--resume", "r1", "--reason", "weekly",
        "--election-timeout", "5",
    )  # fmt: skip
    how = asked(words, "30m")
    assert how is not None
    assert (how.phasefile, how.within) == (PHASES / "smoke.yaml", "30m")
    assert how.options == (
        "--inventory", "a.yaml", "--accept", "x=y", "--accept", "z=1", "--election-timeout", "5.0",
    )  # fmt: skip
    assert asked(("none.yaml",), "30m") is None, "`run` reports the missing file"


def test_what_cannot_be_confirmed_is_said_before_the_load(tmp_path: Path) -> None:
    plan = tmp_path / "plan.json"
    plan.write_text('{"stressor_plan": 1}')
    with pytest.raises(ConfigError, match="needs a phase file"):
        asked((str(plan),), "30m")
    with pytest.raises(ConfigError, match="--confirm-within: `soon`"):
        asked((str(PHASES / "smoke.yaml"),), "soon")
