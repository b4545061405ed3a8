"""Generate docs/reference/findings.md from the codes in the source and the explanations in findings.toml."""

import ast
import re
import tomllib
from collections import Counter
from collections.abc import Iterator
from dataclasses import dataclass, replace
from pathlib import Path

from scripts import ROOT
from stressor.base.common.codes import KINDS_BY_CODE, Code, Trait
from stressor.base.common.markup import render_markdown_table
from stressor.load.preflight.checks.ssh import _LOGIN_FAILURES

PAGE = ROOT / "docs" / "reference" / "findings.md"
TABLE = Path(__file__).with_name("findings.toml")
SOURCE = ROOT / "stressor"

_INTRODUCTION = """\
A refusal or finding has a stable `code` in the [JSON output](cli.md). In scripts, match on it, not on the text.
This page explains each code that can refuse a command, fail a run or leave a result unknown. Related codes share a
row, so search the whole page.

Read the message too: it has the host, the values and often the exact command. Severity can depend on the run. For
example, most faults of a worker that gets no load are only warnings. `*` stands for a part that varies."""
_NEVER_FAILS_INTRODUCTION = """\
These codes do not refuse or fail a run by themselves. Each is a preflight warning, which comes with its fix, or a note
on a phase's result."""
_BUILDS_FINDINGS = re.compile(r"\b(refusal_)?code=|\bFinding\(|\bRestoreRefused\(")
_CODE_FORMAT = re.compile(r"[a-z*][a-z0-9]*(-[a-z0-9*]+)+")
_CHECK_NAME_CONSTANT = re.compile(r"NAME|\w*CHECK")
_NOT_CODES = re.compile(r"utf-8|stress-ng|stressor-.*")


@dataclass(frozen=True, slots=True)
class Explanation:
    meaning: str
    action: str


@dataclass(frozen=True, slots=True)
class Area:
    title: str
    introduction: str
    explained: dict[tuple[str, ...], Explanation]
    """By the codes that share a row."""


@dataclass(frozen=True, slots=True)
class CodeTable:
    """The content of findings.toml, which documents the fields."""

    areas: list[Area]
    never_fails: list[str]
    not_codes: list[str]


def parse_table(text: str) -> CodeTable:
    """Raise ValueError if an entry lacks its meaning or its action."""
    table = tomllib.loads(text)
    areas = []
    for area in table["area"]:
        explained = {}
        for key, entry in area["explained"].items():
            if not entry.get("meaning") or not entry.get("action"):
                raise ValueError(f"{key} lacks a meaning or an action. Give it both in {TABLE.name}.")
            explained[tuple(key.split())] = Explanation(**entry)
        areas.append(Area(area["title"], area["introduction"], explained))
    return CodeTable(areas, table["never_fails"], table["not_codes"])


def load_table() -> CodeTable:
    """Return findings.toml, with the notes of phases added: the source says which those are."""
    table = parse_table(TABLE.read_text())
    notes = {code for code, kind in KINDS_BY_CODE.items() if Trait.NOTE in kind.traits}
    for source in read_sources():
        notes |= find_notes(source)
    return replace(table, never_fails=[*table.never_fails, *notes])


def read_sources() -> Iterator[str]:
    """Yield the text of each module that builds findings or refusals."""
    for path in SOURCE.rglob("*.py"):
        source = path.read_text()
        if _BUILDS_FINDINGS.search(source):
            yield source


def collect_codes() -> set[str]:
    codes = set(KINDS_BY_CODE)
    for source in read_sources():
        codes |= find_codes(source)
    # Each reason for a failed login needs another action.
    codes.remove("login-*")
    for reason in _LOGIN_FAILURES:
        codes.add(f"login-{reason.replace('_', '-')}")
    return codes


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
            case ast.Attribute(value=ast.Name("Code"), attr=name):
                codes.add(getattr(Code, name))
            # The walk visits a parent first, so a check's name is known by now.
            case ast.Constant(str(text)) if node not in check_names:
                codes.add(text)
    return {code for code in codes if _CODE_FORMAT.fullmatch(code) and not _NOT_CODES.fullmatch(code)}


def find_notes(source: str) -> set[str]:
    """Return the codes that are spelled out in a phase's finding with the severity PASS."""
    notes = set()
    for node in ast.walk(ast.parse(source)):
        match node:
            case ast.Call(func=ast.Name("Finding"), args=[ast.Attribute(attr="PASS"), *_]):
                for keyword in node.keywords:
                    if keyword.arg == "code" and isinstance(keyword.value, ast.Constant):
                        notes.add(str(keyword.value.value))
    return notes


def _list_patterns(expression: ast.expr) -> Iterator[str]:
    for node in ast.walk(expression):
        if isinstance(node, ast.JoinedStr):
            yield "".join(part.value if isinstance(part, ast.Constant) else "*" for part in node.values)


def render_findings(table: CodeTable, codes: set[str]) -> str:
    """Raise ValueError unless the table lists each of `codes` once, and no other."""
    _validate_table(table, codes - set(table.not_codes))
    paragraphs = ["# Finding codes", _INTRODUCTION]
    for area in table.areas:
        rows = [
            (", ".join(f"`{code}`" for code in row_codes), entry.meaning, entry.action)
            for row_codes, entry in area.explained.items()
        ]
        lines = render_markdown_table(("Code", "Meaning", "Action"), rows, format_cell=str)
        paragraphs += [f"## {area.title}", area.introduction, "\n".join(lines)]
    # One line for each code, so that changes to different codes merge without a conflict.
    names = [f"`{code}`" for code in sorted(table.never_fails)]
    paragraphs += ["## Other warnings and notes", _NEVER_FAILS_INTRODUCTION, ",\n".join(names) + "."]
    return "\n\n".join((*paragraphs, *_render_classes())) + "\n"


def _render_classes() -> Iterator[str]:
    yield "## What a code means for READY"
    yield "Every code that is not listed here [blocks READY](../assessment.md#what-blocks)."
    groups: dict[tuple[str, str], list[str]] = {}
    for code, kind in sorted(KINDS_BY_CODE.items()):
        if Trait.BLOCKS not in kind.traits:
            groups.setdefault(("A fix" if Trait.FIX in kind.traits else "A remark", kind.reason), []).append(code)
    for (name, reason), codes in sorted(groups.items()):
        yield f"**{name}.** {reason}"
        yield ",\n".join(f"`{code}`" for code in codes) + "."


def _validate_table(table: CodeTable, codes: set[str]) -> None:
    listed = Counter(table.never_fails)
    for area in table.areas:
        for row_codes in area.explained:
            listed.update(row_codes)
    # A code whose severity the source does not spell out is never assumed to be harmless.
    if missing := sorted(codes - set(listed)):
        raise ValueError(
            f"{TABLE.name} lacks {', '.join(missing)}. Add a meaning and an action, or list a warning in never_fails."
        )
    if removed := sorted(set(listed) - codes):
        raise ValueError(f"The source has no code {', '.join(removed)}. Remove it from {TABLE.name}.")
    if repeated := [code for code, count in listed.items() if count > 1]:
        raise ValueError(f"{TABLE.name} repeats {', '.join(repeated)}. Keep one entry for each code.")
