"""A run as JUnit."""

from dataclasses import replace
from xml.etree import ElementTree

import pytest

from stressor.journal import Journal
from stressor.model import Verdict
from stressor.report.fold import fold
from stressor.report.junit import render
from tests.report import journals as j


def kinds(text: str) -> list[str]:
    (suite,) = ElementTree.fromstring(text)
    found = [said.tag for (said,) in suite]
    counts = [int(suite.attrib[name]) for name in ("tests", "failures", "errors")]
    assert counts == [len(found), found.count("failure"), found.count("error")]
    return found


@pytest.mark.parametrize(
    ("journal", "of_run"),
    [
        (j.build_journal(j.build_aborted_run()), "failure"),
        (j.build_journal(j.build_unproven_run()), "error"),
        (j.build_truncated_journal(), "error"),
    ],
)
def test_i4_a_run_that_did_not_come_through_passes_nothing(journal: Journal, of_run: str) -> None:
    run, phase = kinds(render(fold(journal)))
    assert (run, phase != "system-out") == (of_run, True)


def test_what_passed_has_its_figure_whatever_a_host_said() -> None:
    report = fold(j.build_journal(j.build_passed_run()))
    phase = replace(report.phases[0], verdict=Verdict.PASS, measured="5 ms \x00\x1b]]></a>")
    text = render(replace(report, verdict=Verdict.PASS, exit_code=0, phases=(phase,)))
    assert kinds(text) == ["system-out", "system-out"]
    assert 'name="phase disk" classname="lab.demo"><system-out>5 ms' in text
