"""Helpers that evaluate recorded and hand-written host check output."""

from stressor.base.common.checks import (
    CheckFinding,
    CheckLevel,
    HostCheck,
    HostReading,
    ScriptFacts,
    ScriptOutput,
    evaluate_check,
    parse_facts,
)
from stressor.load.preflight.checks.registry import HOST_CHECKS
from tests.support.paths import FIXTURE_DIR

FIXTURES = FIXTURE_DIR / "checks"
MAX_MESSAGE_CHARS = 120


def get_host_check(name: str) -> HostCheck:
    return {host_check.NAME: host_check for host_check in HOST_CHECKS}[name]


def read_fixture(name: str) -> str:
    return (FIXTURES / f"{name}.txt").read_text()


def frame_facts(name: str, *lines: str) -> str:
    return "\n".join((f"stressor-facts {name}", *lines, f"end {name}", ""))


def evaluate_output(name: str, text: str) -> tuple[CheckFinding, ...]:
    results = evaluate_check(get_host_check(name), ScriptOutput("cp-1", text, 100.0, 100.1))
    assert results
    for finding in results:
        assert (finding.check, finding.host) == (name, "cp-1")
        assert len(finding.text) <= MAX_MESSAGE_CHARS, finding.text
        assert len(finding.remedy) <= MAX_MESSAGE_CHARS, finding.remedy
    return results


def list_levels_and_texts(name: str, text: str) -> list[tuple[CheckLevel, str]]:
    return [(finding.level, finding.text) for finding in evaluate_output(name, text)]


def evaluate_single(name: str, text: str) -> CheckFinding:
    (finding,) = evaluate_output(name, text)
    return finding


def make_reading(name: str, text: str) -> HostReading:
    facts = parse_facts(name, text)
    assert isinstance(facts, ScriptFacts)
    return HostReading("cp-1", facts, 100.0, 100.1)
