"""`stressor nightly --profile-phase`: reports slower functions, and never delays an abort."""

import json
import os
import sys
import time
from contextlib import chdir, suppress
from pathlib import Path

import click
import pytest
from click.testing import CliRunner

from stressor.nightly import render as nightly_render
from stressor.nightly import result as nightly_result
from stressor.nightly.cli import nightly_command
from stressor.nightly.profiles import (
    COLLECTOR_WAIT_S,
    NightlyProfileOptions,
    add_profile_diffs,
    parse_profile_options,
    record_profiles,
)
from stressor.nightly.result import NightlyResult
from stressor.profiling.cli import collect_command
from stressor.profiling.model import KubeComponent, ProfileCollection, ProfileRecording, RecordingState
from stressor.profiling.store import get_profiles_root, get_run_profiles_dir, store_collection, write_collection
from stressor.run.child_process import ChildRunResult
from stressor.state.lifeline import get_journal_path
from tests.support.nightly_runs import FIRST_START_S, build_journal_with_iops, make_nightly_evaluator
from tests.support.pprof_fixtures import FIXTURES

OPTIONS, OUTCOME = NightlyProfileOptions("disk", ()), ChildRunResult(0, "r11", 1.0)
FAKE_STRESSOR_SCRIPT = """
import json, os, sys, time
pid = os.environ["STRESSOR_STATE"] + "/pid"
if sys.argv[1] == "profile":
    os.symlink(str(os.getpid()), pid)
    time.sleep(100)
while not os.path.islink(pid):
    time.sleep(0.01)
sys.exit(98)
"""
"""Replaces `stressor`: the run exits 98 while the collector is still recording."""


def store_profile(folder: Path, day: int, name: str, phase: str = "disk") -> None:
    entry = ProfileRecording(KubeComponent("kubelet"), "node1", RecordingState.RECORDED, "k.pb.gz")
    collection = ProfileCollection("lab", FIRST_START_S + 86400.0 * day, 30, f"r{day:02}", phase, (entry,))
    store_collection(
        get_profiles_root(folder, "lab"), collection, {entry.file: (FIXTURES / f"{name}.pb.gz").read_bytes()}
    )


def build_suspect_result(folder: Path) -> NightlyResult:
    evaluate_day = make_nightly_evaluator(folder)
    for day in range(11):
        evaluate_day(day, build_journal_with_iops(812.5 + day % 3), 0)
    return evaluate_day(11, build_journal_with_iops(610.5), 0)


@pytest.mark.slow
@pytest.mark.parametrize("options", [None, OPTIONS])
def test_the_runs_own_profiles_give_a_flame_graph(tmp_path: Path, options: NightlyProfileOptions | None) -> None:
    env, suspect = {"STRESSOR_STATE": str(tmp_path)}, build_suspect_result(tmp_path)
    assert not add_profile_diffs(suspect, None, OUTCOME, env).context.profiles
    entry = ProfileRecording(KubeComponent("kubelet"), "node1", RecordingState.RECORDED, "k.pb.gz")
    for run, name in (("r10", "before"), ("r11", "allocated")):
        folder = get_run_profiles_dir(get_journal_path(tmp_path, run), "disk")
        collection = ProfileCollection("lab", float(FIRST_START_S), 30, run, "disk", (entry,))
        write_collection(folder, collection, {entry.file: (FIXTURES / f"{name}.pb.gz").read_bytes()})
    text = nightly_result.render_nightly_text(add_profile_diffs(suspect, options, OUTCOME, env))
    assert str(tmp_path / "runs" / "r11" / "flame-kubelet-since-r10.svg") in text


@pytest.mark.slow
def test_regression_reports_slower_function_and_flame_graph(tmp_path: Path) -> None:
    env, first = {"STRESSOR_STATE": str(tmp_path)}, build_suspect_result(tmp_path)
    store_profile(tmp_path, 9, "before")
    store_profile(tmp_path, 11, "allocated")
    without_profile = " ".join(
        nightly_result.render_nightly_text(add_profile_diffs(first, OPTIONS, OUTCOME, env)).split()
    )
    assert "in phase disk: unknown: no profiles are stored for run r10" in without_profile
    store_profile(tmp_path, 10, "before")
    store_profile(tmp_path, 12, "before")
    flame_graph = tmp_path / "runs" / "r11" / "flame-kubelet-since-r10.svg"
    confirmed = make_nightly_evaluator(tmp_path)(12, build_journal_with_iops(611.5), 0)
    for night, code in ((first, 0), (confirmed, 8)):
        with_profiles = add_profile_diffs(night, OPTIONS, OUTCOME, env)
        assert with_profiles.exit_code == code
        assert f"\n      {flame_graph}\n" in nightly_result.render_nightly_text(with_profiles)
        assert "main.allocated" in nightly_render.render_nightly_markdown(with_profiles)
        (change,) = (
            c for m in json.loads(nightly_result.render_nightly_json(with_profiles))["metrics"] for c in m["changes"]
        )
        slowest = change["profiles"][0]["functions"][0]
        assert "main.allocated" in slowest["function"]
        assert (slowest["before"], round(slowest["after"], 3)) == (0, 0.166)
    assert "main.allocated" in flame_graph.read_text()
    assert add_profile_diffs(first, OPTIONS, ChildRunResult(99, "r11", 1.0), env) is first


@pytest.mark.slow
def test_stopped_run_exits_without_waiting_for_profiles(tmp_path: Path) -> None:
    (tmp_path / "stressor").mkdir()
    (tmp_path / "stressor" / "__init__.py").touch()
    (tmp_path / "stressor" / "__main__.py").write_text(FAKE_STRESSOR_SCRIPT)
    env = {"STRESSOR_STATE": str(tmp_path), "STRESSOR_CONFIG": "/dev/null"}
    with chdir(tmp_path):
        result = CliRunner().invoke(nightly_command, ("x.yaml", "--profile-phase", "disk"), env=env)
    assert (result.exit_code, result.stderr) == (98, "")
    stat = Path("/proc", os.readlink(tmp_path / "pid"), "stat")
    end_s = time.monotonic() + COLLECTOR_WAIT_S
    # The process may be reaped at any moment, even during a read.
    with suppress(FileNotFoundError, ProcessLookupError):
        while ") Z " not in stat.read_text():
            assert time.monotonic() < end_s, "it still records"
            time.sleep(0.01)


@pytest.mark.parametrize(
    ("collector_output", "code", "expected"),
    [
        ('{"folder": "/p", "recordings": []}', 0, "saved in /p"),
        ('{"recordings": [{"component": "etcd", "state": "missing", "why": "x"}]}', 6, "none; no etcd: x"),
        ("REFUSED: too\n late", 3, "none: REFUSED: too late"),
    ],
)
def test_collector_outcome_is_printed(
    collector_output: str, code: int, expected: str, capsys: pytest.CaptureFixture[str]
) -> None:
    argv = (sys.executable, "-S", "-c", f"print({collector_output!r}); raise SystemExit({code})")
    with record_profiles(NightlyProfileOptions("disk", argv), {}) as end:
        end(OUTCOME)
    assert capsys.readouterr().err == f"PROFILES  {expected}\n"


def test_collector_uses_the_inventory_of_the_run() -> None:
    given = {"profile_phase": "disk", "profile_seconds": None, "profile_component": ("kubelet",), "profile_node": ()}
    options = parse_profile_options(given, ("x.yaml", "--inventory", "site.yaml"))
    assert options is not None
    params = collect_command.make_context("collect", list(options.argv[5:])).params
    assert (params["inventory"], params["phase"]) == ("site.yaml", "disk")
    result = CliRunner().invoke(nightly_command, ("x.yaml", "--profile-seconds", "5"))
    assert "--profile-seconds needs --profile-phase" in result.stderr


@pytest.mark.slow
@pytest.mark.parametrize("phase", ["pod-fill", "api"])
def test_a_phase_that_the_run_profiles_is_refused(phase: str) -> None:
    given = {"profile_phase": phase, "profile_seconds": None, "profile_component": (), "profile_node": ()}
    with pytest.raises(click.UsageError, match="the run profiles this phase by itself"):
        parse_profile_options(given, ("regression",))
    assert parse_profile_options(given, ("nightly",)) is not None
