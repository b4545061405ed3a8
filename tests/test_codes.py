"""Every refusal, and every WARN or FAIL check finding, has a stable code that reaches the JSON output."""

import ast
import json
import re
from collections.abc import Iterator
from pathlib import Path

import click
import pytest
import yaml
from click.testing import CliRunner

import stressor
from stressor.base.common.options import output_option
from stressor.base.errors import LockHeld, RefusalError, Refused

CODED_CONSTRUCTORS = ("CheckFinding", "make_unknown_finding", "RecoveryRefusal", "Refused", "LockHeld", "Check")
CODED_CALL = re.compile(
    r"\b(CheckFinding|make_unknown_finding|RecoveryRefusal|Refused|LockHeld)$"
    r"|^(_[A-Z_]+|Check\(.*\))\.(warn|fail|report)(_unknown)?$"
)
"""A constructor, or a method of a `Check` that builds a WARN or FAIL."""
LEVELS_WITHOUT_CODE = ("CheckLevel.PASS", "CheckLevel.SKIP")
CODE_FORMAT = re.compile(r"[a-z0-9]+(-[a-z0-9]+)*")


def find_calls_without_code(source: str) -> Iterator[int]:
    """Yield the line of each constructor call that has no `code=` argument, or a literal that is not kebab-case."""
    for call in ast.walk(ast.parse(source)):
        if not isinstance(call, ast.Call) or not CODED_CALL.search(ast.unparse(call.func)):
            continue
        if any(ast.unparse(argument) in LEVELS_WITHOUT_CODE for argument in call.args):
            continue
        code = next((keyword.value for keyword in call.keywords if keyword.arg == "code"), None)
        if code is None or (isinstance(code, ast.Constant) and not CODE_FORMAT.fullmatch(str(code.value))):
            yield call.lineno


@pytest.mark.slow
def test_every_refusal_and_problem_finding_in_the_source_has_a_code() -> None:
    sources = {path: path.read_text() for path in Path(stressor.__file__).parent.rglob("*.py")}
    relevant = {path: text for path, text in sources.items() if any(f"{name}(" in text for name in CODED_CONSTRUCTORS)}
    assert relevant
    assert [f"{path}:{line}" for path, text in relevant.items() for line in find_calls_without_code(text)] == []


@pytest.mark.parametrize(
    ("call", "is_reported"),
    [
        ("CheckFinding(NAME, host, CheckLevel.FAIL, text, remedy)", True),
        ("checks.CheckFinding(NAME, host, level, text, remedy)", True),
        ("CheckFinding(NAME, host, CheckLevel.WARN, text, remedy, code='')", True),
        ("_CHECK.warn_unknown(reason, remedy, code='')", True),
        ("Check(NAME).fail(text, remedy)", True),
        ("Refused(text, code='Not ready')", True),
        ("CheckFinding(NAME, host, CheckLevel.PASS, text)", False),
        ("LockHeld(text, code='host-locked')", False),
    ],
)
def test_scan_reports_missing_and_malformed_codes(call: str, is_reported: bool) -> None:
    assert bool(list(find_calls_without_code(call))) is is_reported


def invoke_refusing_command(refusal: RefusalError, output_format: str) -> str:
    @click.command()
    @output_option
    def refuse(output: str) -> None:
        raise refusal

    result = CliRunner().invoke(refuse, ["-o", output_format])
    assert result.exception is refusal
    return result.stdout


@pytest.mark.parametrize("output_format", ["json", "jsonl", "yaml"])
@pytest.mark.parametrize(("error_class", "exit_code"), [(Refused, 3), (LockHeld, 5)])
def test_refusal_is_printed_with_its_code(output_format: str, error_class: type[RefusalError], exit_code: int) -> None:
    stdout = invoke_refusing_command(error_class("n1 is busy", code="host-busy"), output_format)
    assert (yaml.safe_load if output_format == "yaml" else json.loads)(stdout) == {
        "schema_version": 1,
        "verdict": "refused",
        "exit_code": exit_code,
        "next_command": None,
        "code": "host-busy",
        "message": "n1 is busy",
    }


def test_refusal_prints_nothing_on_stdout_in_text_mode() -> None:
    assert invoke_refusing_command(Refused("n1 is busy", code="host-busy"), "text") == ""
