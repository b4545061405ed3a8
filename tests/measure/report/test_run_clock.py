"""`status`, `watch`, its page and the exporter agree on whether a run of any boot or machine is still writing."""

import json
import socket
import time

import pytest
from click.testing import CliRunner

from stressor.access.state.lifeline import get_journal_path
from stressor.load.run.watch.terminal import RunFollower
from stressor.measure.report.live.page import LivePage
from stressor.measure.report.live.status import render_status_json
from stressor.measure.report.live.status_reader import read_status
from stressor.track.exporter.cli import exporter
from stressor.track.exporter.collector import LiveRunCollector
from tests.support.journals import HEADER, build_loading_run, encode_journal

# The run started at an uptime of 4242 s, and its last record is at 11.5 s.
CLOCKS = {
    "same boot": (HEADER.host, 12.0, 4254.0, 12.0),
    "killed in this boot": (HEADER.host, 100.0, 4342.0, 100.0),
    "wall clock set forward": (HEADER.host, 3612.0, 4254.0, 12.0),
    "wall clock set back": (HEADER.host, -588.0, 4254.0, 12.0),
    "same uptime after a reboot": (HEADER.host, 4300.0, 4254.0, 4300.0),
    "lower uptime after a reboot": (HEADER.host, 86_400.0, 100.0, 86_400.0),
    "wall clock lost in a reboot": (HEADER.host, -86_400.0, 4254.0, -86_400.0),
    "same uptime on another machine": ("other", 612.0, 4254.0, 612.0),
    "running on another machine": ("other", 12.0, 9000.0, 12.0),
}


@pytest.fixture(params=CLOCKS)
def run(request, tmp_path, monkeypatch):
    """Return a journal without an end, and the true seconds since its start."""
    host, wall_age_s, uptime_s, age_s = CLOCKS[request.param]
    path = get_journal_path(tmp_path, HEADER.run)
    path.parent.mkdir(parents=True)
    path.write_bytes(encode_journal(build_loading_run()))
    monkeypatch.setenv("STRESSOR_STATE", str(tmp_path))
    monkeypatch.setenv("STRESSOR_CONFIG", "/dev/null")
    monkeypatch.setattr(socket, "gethostname", lambda: host)
    monkeypatch.setattr(time, "time", lambda: HEADER.anchor_unix_s + wall_age_s)
    monkeypatch.setattr(time, "clock_gettime", lambda _clock: uptime_s)
    return path, age_s


def test_status(run):
    path, age_s = run
    status, now_s = read_status(path)
    state = json.loads(render_status_json(status.report, now_s))["state"]
    assert (now_s, state) == (age_s, "running" if age_s == 12.0 else "silent")


def test_watch_and_its_page(run):
    path, age_s = run
    follower = RunFollower(path)
    follower.poll_journal()
    assert (follower.now_s, follower.dashboard.is_silent(follower.now_s)) == (age_s, age_s != 12.0)
    assert ("load may be alive" in LivePage(path).render_current()) == (age_s != 12.0)


def test_exporter(run):
    _, age_s = run
    (running,) = (metric for metric in LiveRunCollector().collect() if metric.name == "stressor_run_running")
    assert [sample.value for sample in running.samples] == [age_s == 12.0]


def test_textfile_is_refused_only_while_the_run_writes(run, tmp_path):
    path, age_s = run
    result = CliRunner().invoke(exporter, ["textfile", str(path), "--out", str(tmp_path / "run.prom")])
    assert ("is still running" in str(result.exception)) == (age_s == 12.0)
    assert (tmp_path / "run.prom").exists() == (age_s != 12.0)
