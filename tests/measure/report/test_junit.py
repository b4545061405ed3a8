"""A run as JUnit."""

from dataclasses import replace
from xml.etree import ElementTree

import pytest

from stressor.base.model.outcomes import Verdict
from stressor.engine.journal.reader import Journal
from stressor.measure.report.builder import build_report
from stressor.measure.report.formats.junit import render_junit_report
from tests.support import journals


def list_outcome_tags(text: str) -> list[str]:
    (suite,) = ElementTree.fromstring(text)
    tags = [element.tag for (element,) in suite]
    counts = [int(suite.attrib[name]) for name in ("tests", "failures", "errors")]
    assert counts == [len(tags), tags.count("failure"), tags.count("error")]
    return tags


@pytest.mark.parametrize(
    ("journal", "run_tag"),
    [
        (journals.build_journal(journals.build_aborted_run()), "failure"),
        (journals.build_journal(journals.build_unproven_run()), "error"),
        (journals.build_truncated_journal(), "error"),
    ],
)
def test_i4_incomplete_run_has_no_passing_case(journal: Journal, run_tag: str) -> None:
    run, phase = list_outcome_tags(render_junit_report(build_report(journal)))
    assert (run, phase != "system-out") == (run_tag, True)


def test_passed_phase_keeps_its_result_despite_hostile_text() -> None:
    report = build_report(journals.build_journal(journals.build_passed_run()))
    phase = replace(report.phases[0], verdict=Verdict.PASS, measured="5 ms \x00\x1b]]></a>")
    text = render_junit_report(replace(report, verdict=Verdict.PASS, exit_code=0, phases=(phase,)))
    assert list_outcome_tags(text) == ["system-out", "system-out"]
    assert 'name="phase disk" classname="lab.demo"><system-out>5 ms' in text
