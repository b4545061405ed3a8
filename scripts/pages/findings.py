"""Generate docs/reference/findings.md from the codes in the source and the explanations in findings.toml."""

import ast
import re
import tomllib
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path

from scripts import ROOT
from stressor.report.markdown import render_markdown_table

PAGE = ROOT / "docs" / "reference" / "findings.md"
TABLE = Path(__file__).with_name("findings.toml")
SOURCE = ROOT / "stressor"

_INTRODUCTION = """\
A refusal or finding has a stable `code` in the [JSON output](cli.md). Match on it, not on the text. The finding
gives the values and a remedy. Its severity can depend on the run. In this list, `*` stands for a part that varies."""
_BUILDS_FINDINGS = re.compile(r"\b(refusal_)?code=|\bFinding\(|\bRestoreRefused\(")
_CODE_FORMAT = re.compile(r"[a-z*][a-z0-9]*(-[a-z0-9*]+)+")
_CHECK_NAME_CONSTANT = re.compile(r"NAME|\w*CHECK")
_NOT_CODES = re.compile(r"utf-8|stress-ng|stressor-.*")


@dataclass(frozen=True, slots=True)
class Area:
    """One entry of the table, which documents the fields."""

    title: str
    paths: list[str]
    introduction: str
    explained: dict[str, str]


def load_areas() -> list[Area]:
    return [Area(**entry) for entry in tomllib.loads(TABLE.read_text())["area"]]


def collect_codes() -> dict[str, set[str]]:
    """Return the codes of each module, by its path below stressor/."""
    other_names = set(tomllib.loads(TABLE.read_text())["not_codes"])
    codes_by_path = {}
    for path in SOURCE.rglob("*.py"):
        source = path.read_text()
        if _BUILDS_FINDINGS.search(source):
            codes_by_path[path.relative_to(SOURCE).as_posix()] = find_codes(source) - other_names
    return codes_by_path


def find_codes(source: str) -> set[str]:
    """Return every kebab-case string, except the names of checks. `*` stands for a computed part.

    Codes reach their findings through constants, tables and tuples, so a scan of `code=` alone would miss some.
    """
    codes, check_names = set(), set()
    for node in ast.walk(ast.parse(source)):
        match node:
            case ast.Call(func=ast.Name("Check"), args=[ast.Constant() as name]):
                check_names.add(name)
            case ast.Assign(targets=[ast.Name(target)]) if _CHECK_NAME_CONSTANT.fullmatch(target):
                check_names.add(node.value)
            case ast.keyword(arg="code") | ast.Assign(targets=[ast.Name("code")]):
                codes.update(_list_patterns(node.value))
            # The walk visits a parent first, so a check's name is known by now.
            case ast.Constant(str(text)) if node not in check_names:
                codes.add(text)
    return {code for code in codes if _CODE_FORMAT.fullmatch(code) and not _NOT_CODES.fullmatch(code)}


def _list_patterns(expression: ast.expr) -> Iterator[str]:
    for node in ast.walk(expression):
        if isinstance(node, ast.JoinedStr):
            yield "".join(part.value if isinstance(part, ast.Constant) else "*" for part in node.values)


def render_findings(areas: Sequence[Area], codes_by_path: Mapping[str, set[str]]) -> str:
    """Raise ValueError if an area explains a code that it does not have."""
    codes_by_title: dict[str, set[str]] = {area.title: set() for area in areas}
    for path, codes in codes_by_path.items():
        area = next(area for area in areas if path.startswith(tuple(area.paths)))
        codes_by_title[area.title] |= codes
    paragraphs = ["# Finding codes", _INTRODUCTION]
    for area in areas:
        paragraphs += _render_area(area, codes_by_title[area.title])
    return "\n\n".join(paragraphs) + "\n"


def _render_area(area: Area, codes: set[str]) -> Iterator[str]:
    if removed := sorted(set(area.explained) - codes):
        raise ValueError(f"{area.title}: the source has no code {', '.join(removed)}. Correct {TABLE.name}.")
    yield f"## {area.title}"
    yield area.introduction
    if area.explained:
        rows = [(f"`{code}`", meaning) for code, meaning in area.explained.items()]
        yield "\n".join(render_markdown_table(("Code", "Meaning"), rows, format_cell=str))
    # One line for each code, so that changes to different codes merge without a conflict.
    names = [f"`{code}`" for code in sorted(codes - set(area.explained))]
    yield ("Also: " if area.explained else "") + ",\n".join(names) + "."
