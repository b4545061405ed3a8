"""docs/reference/findings.md lists every code of the source, and explains each one that can refuse or fail a run."""

import ast
import re

import pytest

from scripts.pages import findings
from scripts.pages.findings import find_codes, parse_table, render_findings
from stressor.base.common.codes import Code

TABLE = """
not_codes = ["kube-system"]
never_fails = ["plan-long"]

[[area]]
title = "Plans"
introduction = "These refuse a plan."

[area.explained]
plan-invalid.meaning = "The plan has no steps."
plan-invalid.action = "Plan again."
"""
CODES = {"kube-system", "plan-long", "plan-invalid"}
FAILING_CALL = re.compile(r".*(\.fail|\.fail_unknown|Refused|Refusal|LockHeld)")
FAILING_SEVERITIES = {"CheckLevel.FAIL", "Verdict.FAIL", "Verdict.UNKNOWN"}


def test_page_lists_the_codes_of_the_source():
    page = render_findings(findings.load_table(), findings.collect_codes())
    assert findings.PAGE.read_text() == page, "run `make docs`"


@pytest.mark.parametrize(
    ("source", "codes"),
    [
        ("Refused(text, code='host-locked')", {"host-locked"}),
        ("Finding(verdict, text, advice, 'cpu-leader-moved')", {"cpu-leader-moved"}),
        ("CODES = {Reason.OOM: 'out-of-memory'}", {"out-of-memory"}),
        ("check.fail(text, code=f'login-{reason}')", {"login-*"}),
        ("code = f'{setting}-unsafe' if is_risky else ''", {"*-unsafe"}),
        ("Check('free-disk'); NAME = 'run-folder'; PIN_CHECK = 'cluster-pin'; data.decode('utf-8')", set()),
    ],
)
def test_scan_finds_codes_but_not_the_names_of_checks(source, codes):
    assert find_codes(source) == codes


def test_row_has_the_meaning_and_the_action():
    assert "| `plan-invalid` | The plan has no steps. | Plan again. |" in render_findings(parse_table(TABLE), CODES)


@pytest.mark.parametrize(
    ("table", "codes", "message"),
    [
        (TABLE, CODES | {"plan-new"}, "lacks plan-new"),
        (TABLE, CODES - {"plan-invalid"}, "no code plan-invalid"),
        (TABLE, CODES - {"plan-long"}, "no code plan-long"),
        (TABLE.replace('"plan-long"', '"plan-long", "plan-invalid"'), CODES, "repeats plan-invalid"),
        (TABLE.replace("Plan again.", ""), CODES, "plan-invalid lacks a meaning or an action"),
        (TABLE.replace("plan-invalid.meaning", "#"), CODES, "plan-invalid lacks a meaning or an action"),
    ],
    ids=["new", "removed", "removed-warning", "repeated", "no-action", "no-meaning"],
)
def test_incomplete_or_outdated_table_is_an_error(table, codes, message):
    with pytest.raises(ValueError, match=message):
        render_findings(parse_table(table), codes)


def is_failing_call(call: ast.Call) -> bool:
    attributes = {ast.unparse(argument) for argument in call.args if isinstance(argument, ast.Attribute)}
    return bool(attributes & FAILING_SEVERITIES or FAILING_CALL.fullmatch(ast.unparse(call.func)))


@pytest.mark.slow
def test_code_of_a_failure_is_not_listed_as_a_warning():
    """This sees only the calls that spell out both their severity and their code."""
    failing_codes = set()
    for source in findings.read_sources():
        for node in ast.walk(ast.parse(source)):
            if isinstance(node, ast.Call) and is_failing_call(node):
                failing_codes |= find_codes(ast.unparse(node))
    assert failing_codes >= {"drill-missing", "host-locked", "memory-leak", "soak-gaps-too-long"}
    assert failing_codes & set(findings.load_table().never_fails) == set()


def test_only_a_finding_that_spells_out_pass_is_a_note():
    source = "Finding(Verdict.PASS, text, code='a-b'); Finding(severity, text, code='c-d')"
    assert findings.find_notes(source) == {"a-b"}


def test_declared_code_is_not_spelled_out_again():
    for path in (findings.SOURCE / "measure").rglob("*.py"):
        spelled = set(re.findall(r'"([a-z0-9-]+)"', path.read_text()))
        assert spelled & set(vars(Code).values()) == set(), f"use `Code` in {path}"
