"""Grafana annotations of a run."""

import json

from stressor.journal import Journal
from stressor.report.regions import Region, annotation, regions
from tests.report.journals import HEADER, build_aborted_run, build_armed_run, build_journal, build_passed_run

AT_S = HEADER.anchor_unix_s


def test_a_run_and_its_phases_are_marked_by_the_wall_clock() -> None:
    run, phase = regions(build_journal(build_passed_run()))
    assert run == Region("", AT_S, AT_S + 68.0, "stressor run 7f3a: suite demo on lab, exit code 0")
    assert (phase.phase, phase.text) == ("disk", "phase disk of run 7f3a: pass")
    assert AT_S + 6.0 < phase.from_unix_s < phase.to_unix_s <= AT_S + 68.0


def test_without_load_only_the_run_is_marked_and_without_times_nothing() -> None:
    assert [one.phase for one in regions(build_journal(build_armed_run()))] == [""]
    assert "exit code 99" in regions(build_journal(build_aborted_run()))[0].text
    assert regions(build_journal([])) == ()
    assert regions(Journal(None, (), is_truncated=True)) == ()


def test_grafana_gets_milliseconds_and_no_markup() -> None:
    said = json.loads(annotation(Region("disk", 1.5, 2.0004, "<b>&"), "lab"))
    assert said == {
        "time": 1500,
        "timeEnd": 2000,
        "tags": ["stressor", "cluster:lab", "phase:disk"],
        "text": "&lt;b&gt;&amp;",
    }
    assert json.loads(annotation(Region("", 1.0, 2.0, ""), "lab"))["tags"][-1] == "run"
