"""`stressor nightly --profile-phase`: reports slower functions, and never delays an abort."""

import json
import os
import sys
import time
from contextlib import chdir, suppress
from pathlib import Path

import pytest
from click.testing import CliRunner

from stressor.cli.night_profiles import LAST_S, Asked, asked, attributed, recording
from stressor.cli.night_run import ChildRunResult
from stressor.cli.nightly import nightly
from stressor.cli.profile import collect
from stressor.engine.profile_folder import root_of, store
from stressor.profiles.collection import Collection, Recording, State
from stressor.profiles.components import Component
from stressor.report import night as report
from stressor.report import night_markdown
from stressor.report.night import Night
from tests.cli.nights import BEGAN_S, nights_in, slower
from tests.profiles.recorded import FIXTURES

HOW, RAN = Asked("disk", ()), ChildRunResult(0, "r11", 1.0)
BOTH = """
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


def recorded(folder: Path, day: int, name: str, phase: str = "disk") -> None:
    one = Recording(Component("kubelet"), "node1", State.RECORDED, "k.pb.gz")
    collection = Collection("lab", BEGAN_S + 86400.0 * day, 30, f"r{day:02}", phase, (one,))
    store(root_of(folder, "lab"), collection, {one.file: (FIXTURES / f"{name}.pb.gz").read_bytes()})


def suspicious(folder: Path) -> Night:
    night = nights_in(folder)
    for day in range(11):
        night(day, slower(812.5 + day % 3), 0)
    return night(11, slower(610.5), 0)


@pytest.mark.slow
def test_a_regression_is_told_with_the_function_that_grew_and_its_flame_graph(
    tmp_path: Path,
) -> None:
    env, first = {"STRESSOR_STATE": str(tmp_path)}, suspicious(tmp_path)
    recorded(tmp_path, 9, "before")
    recorded(tmp_path, 11, "allocated")
    lacking = " ".join(report.text(attributed(first, HOW, RAN, env)).split())
    assert "in phase disk: unknown: none are kept of run r10" in lacking
    recorded(tmp_path, 10, "before")
    recorded(tmp_path, 12, "before")
    drawn = tmp_path / "runs" / "r11" / "flame-kubelet-since-r10.svg"
    confirmed = nights_in(tmp_path)(12, slower(611.5), 0)
    for night, code in ((first, 0), (confirmed, 8)):
        told = attributed(night, HOW, RAN, env)
        assert told.exit_code == code
        assert f"\n      {drawn}\n" in report.text(told)
        assert "main.allocated" in night_markdown.render(told)
        (change,) = (c for m in json.loads(report.as_json(told))["metrics"] for c in m["changes"])
        grown = change["profiles"][0]["functions"][0]
        assert "main.allocated" in grown["function"]
        assert (grown["before"], round(grown["after"], 3)) == (0, 0.166)
    assert "main.allocated" in drawn.read_text()
    assert attributed(first, HOW, ChildRunResult(99, "r11", 1.0), env) is first


@pytest.mark.slow
def test_the_exit_code_of_a_run_that_was_stopped_waits_for_no_profile(tmp_path: Path) -> None:
    (tmp_path / "stressor").mkdir()
    (tmp_path / "stressor" / "__init__.py").touch()
    (tmp_path / "stressor" / "__main__.py").write_text(BOTH)
    env = {"STRESSOR_STATE": str(tmp_path), "STRESSOR_CONFIG": "/dev/null"}
    with chdir(tmp_path):
        done = CliRunner().invoke(nightly, ("x.yaml", "--profile-phase", "disk"), env=env)
    assert (done.exit_code, done.stderr) == (98, "")
    stat = Path("/proc", os.readlink(tmp_path / "pid"), "stat")
    end_s = time.monotonic() + LAST_S
    # The process may be reaped at any moment, even during a read.
    with suppress(FileNotFoundError, ProcessLookupError):
        while ") Z " not in stat.read_text():
            assert time.monotonic() < end_s, "it still records"
            time.sleep(0.01)


@pytest.mark.parametrize(
    ("said", "code", "told"),
    [
        ('{"folder": "/p", "recordings": []}', 0, "saved in /p"),
        (
            '{"recordings": [{"component": "etcd", "state": "missing", "why": "x"}]}',
            6,
            "none; no etcd: x",
        ),
        ("REFUSED: too\n late", 3, "none: REFUSED: too late"),
    ],
)
def test_what_came_of_them_is_told(said: str, code: int, told: str, capsys: pytest.CaptureFixture[str]) -> None:
    argv = (sys.executable, "-S", "-c", f"print({said!r}); raise SystemExit({code})")
    with recording(Asked("disk", argv), {}) as end:
        end(RAN)
    assert capsys.readouterr().err == f"PROFILES  {told}\n"


def test_they_are_recorded_on_the_cluster_of_the_run() -> None:
    given = {
        "profile_phase": "disk",
        "profile_seconds": None,
        "profile_component": ("kubelet",),
        "profile_node": (),
    }
    how = asked(given, ("x.yaml", "--inventory", "site.yaml"))
    assert how is not None
    found = collect.make_context("collect", list(how.argv[5:])).params
    assert (found["inventory"], found["phase"]) == ("site.yaml", "disk")
    done = CliRunner().invoke(nightly, ("x.yaml", "--profile-seconds", "5"))
    assert "--profile-seconds needs --profile-phase" in done.stderr
