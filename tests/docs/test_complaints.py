"""docs/complaints.md and the tests that it names must agree."""

import ast
import re
from collections.abc import Iterator
from dataclasses import dataclass
from functools import cache
from pathlib import Path

from tests.support.paths import ROOT

PAGE = ROOT / "docs" / "complaints.md"
NUMBERS = range(1, 51)

_NUMBER = re.compile(r"complaint_(\d\d)(?!\d)")
_COMPLAINT = re.compile(r"[a-z][a-z0-9-]*#\d+")


@dataclass(frozen=True, slots=True)
class ComplaintRow:
    number: int
    sources: str
    problem: str
    handling: str
    test_cell: str

    @property
    def tests(self) -> frozenset[str]:
        return frozenset(re.findall(r"`(test_\w+)`", self.test_cell))


@cache
def read_rows() -> tuple[ComplaintRow, ...]:
    lines = (line for line in PAGE.read_text().splitlines() if re.match(r"\| \d", line))
    cells = ([cell.strip() for cell in line.strip("|").split("|")] for line in lines)
    return tuple(ComplaintRow(int(number), *rest) for number, *rest in cells)


@cache
def list_test_functions() -> frozenset[str]:
    return frozenset(name for path in (ROOT / "tests").rglob("test_*.py") for name in _list_tests_in(path))


def _list_tests_in(path: Path) -> Iterator[str]:
    for node in ast.walk(ast.parse(path.read_text())):
        if isinstance(node, ast.FunctionDef) and node.name.startswith("test_"):
            yield node.name


def extract_complaint_numbers(test: str) -> frozenset[int]:
    return frozenset(int(number) for number in _NUMBER.findall(test))


def test_each_complaint_has_its_row_and_its_source() -> None:
    assert [row.number for row in read_rows()] == list(NUMBERS)
    for row in read_rows():
        assert all(_COMPLAINT.fullmatch(source) for source in row.sources.split(", ")), row
        assert row.problem, row


def test_each_row_shows_a_test_or_says_why_there_is_none() -> None:
    for row in read_rows():
        assert row.tests or row.handling.startswith("Does not apply"), row


def test_the_page_names_no_test_that_does_not_exist() -> None:
    named = frozenset(re.findall(r"`(test_\w+)`", PAGE.read_text()))
    assert named <= list_test_functions(), sorted(named - list_test_functions())


def test_a_row_with_tests_has_one_that_carries_its_number() -> None:
    carried = {row.number for row in read_rows() for name in row.tests if row.number in extract_complaint_numbers(name)}
    assert carried == {row.number for row in read_rows() if row.tests}


def test_each_numbered_test_is_listed_in_its_row() -> None:
    missing = {
        (name, number)
        for name in list_test_functions()
        for number in extract_complaint_numbers(name)
        if not any(row.number == number and name in row.tests for row in read_rows())
    }
    assert missing == set()
