"""API latency recovery after phases whose verdict does not depend on it."""

from dataclasses import replace

import pytest

from stressor.core.evidence import PhaseEvidence, Window
from stressor.core.findings import Finding
from stressor.findings import JUDGES, judge
from stressor.model import Verdict
from tests.findings.phases import phase, step
from tests.findings.test_cpu import answers, ramp

KINDS = ("api", "control_plane", "cpu", "density", "disk", "isolation", "network")
BACK = "back_to_quiet_within_s"


def ended(kind: str, after_s: float, watched_s: float = 30.0) -> PhaseEvidence:
    client = answers("apiserver_readyz_s", "n1", (0.4,), after_s)
    found = phase(kind, [step(0, ("n1", "n2"))], [client])
    return replace(found, after=Window(60.0, 60.0 + watched_s))


def added(one: PhaseEvidence) -> list[Finding]:
    """Return the findings added to the kind's analysis, and assert that nothing else changed."""
    own, result = JUDGES[one.kind](one), judge(one)
    assert replace(result, figures=own.figures, findings=own.findings) == own
    return [found for found in result.findings if found not in own.findings]


@pytest.mark.parametrize("kind", KINDS)
def test_an_api_that_came_back_is_a_figure(kind: str) -> None:
    assert added(ended(kind, 0.1)) == []
    assert [one.value for one in judge(ended(kind, 0.1)).figures if one.name == BACK] == [4.0]


@pytest.mark.parametrize("kind", KINDS)
def test_an_api_that_stayed_slow_is_a_finding(kind: str) -> None:
    (found,) = added(ended(kind, 0.3))
    assert found.severity is Verdict.UNKNOWN
    assert found.code == "api-latency-not-recovered"
    assert found.text.startswith("n1 still took 3.0 times")
    assert "stressor diagnose" in found.advice
    assert BACK not in [one.name for one in judge(ended(kind, 0.3)).figures]


@pytest.mark.parametrize(("watched_s", "detail"), [(2.0, "3 samples"), (6.0, "the 6 s cool-down ended")])
def test_a_short_cool_down_is_a_note(watched_s: float, why: str) -> None:
    (found,) = added(ended("disk", 0.3, watched_s))
    assert (found.severity, why in found.text) == (Verdict.PASS, True)
    assert "cool_down" in found.advice


def test_nothing_is_said_after_a_stop() -> None:
    one = ended("disk", 0.3)
    assert added(replace(one, steps=(replace(one.steps[0], stopped=True),))) == []


@pytest.mark.parametrize("evidence", [ramp(0.1, 0.1), ended("memory", 0.1), ended("soak_disk", 0.1)])
def test_who_judges_it_himself_is_not_told_twice(one: PhaseEvidence) -> None:
    assert judge(one) == JUDGES[one.kind](one)
