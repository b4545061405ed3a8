"""Grafana annotations of a run."""

import json

from stressor.engine.journal.reader import Journal
from stressor.measure.notify.annotations import AnnotationRegion, build_annotation_regions, render_annotation
from tests.support.journals import HEADER, build_aborted_run, build_armed_run, build_journal, build_passed_run

AT_S = HEADER.anchor_unix_s


def test_run_and_phases_get_wall_clock_regions() -> None:
    run, phase = build_annotation_regions(build_journal(build_passed_run()))
    assert run == AnnotationRegion("", AT_S, AT_S + 68.0, "stressor run 7f3a: suite demo on lab, exit code 0")
    assert (phase.phase, phase.text) == ("disk", "phase disk of run 7f3a: pass")
    assert AT_S + 6.0 < phase.from_unix_s < phase.to_unix_s <= AT_S + 68.0


def test_no_load_gives_only_run_region_and_no_times_give_none() -> None:
    assert [item.phase for item in build_annotation_regions(build_journal(build_armed_run()))] == [""]
    assert "exit code 99" in build_annotation_regions(build_journal(build_aborted_run()))[0].text
    assert build_annotation_regions(build_journal([])) == ()
    assert build_annotation_regions(Journal(None, (), is_truncated=True)) == ()


def test_annotation_has_milliseconds_and_escaped_text() -> None:
    body = json.loads(render_annotation(AnnotationRegion("disk", 1.5, 2.0004, "<b>&"), "lab"))
    assert body == {
        "time": 1500,
        "timeEnd": 2000,
        "tags": ["stressor", "cluster:lab", "phase:disk"],
        "text": "&lt;b&gt;&amp;",
    }
    assert json.loads(render_annotation(AnnotationRegion("", 1.0, 2.0, ""), "lab"))["tags"][-1] == "run"
