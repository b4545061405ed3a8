"""PromQL with variables: `$name` outside of a string stands for one token, so that no value can
change the query around it.

Clusters name their scrape jobs, namespaces and labels differently. A value is put in as a string
with its quotes, a label and a duration only as what they are, whatever somebody typed.
"""

import json
import re
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from enum import StrEnum

from stressor.core.changepoint import Worse

ELAPSED = "elapsed"
"""The variable that every query has: how long the time is that it is asked about."""

_PIECES = re.compile(
    r"""
    (?P<string>"(?:[^"\\]|\\.)*" | '(?:[^'\\]|\\.)*' | `[^`]*`)   # a $ in one ends a regex
    | \#[^\n]*                                        # comments
    | \$(?P<name>\w*)
    | (?P<stray>["'`])                                # a string without an end
    """,
    re.VERBOSE | re.DOTALL,
)
_LABEL = re.compile(r"[a-zA-Z_][a-zA-Z0-9_]*")
_RANGE = re.compile(r"\[([^\]:]*)")
_DURATION = re.compile(r"(?:\d+(?:ms|[smhdwy]))+")
_PART = re.compile(r"(\d+)(ms|[smhdwy])")
_SECONDS = {"ms": 1e-3, "s": 1, "m": 60, "h": 3600, "d": 86400, "w": 604800, "y": 31536000}


class Kind(StrEnum):
    """What a variable stands for: the text that a label is compared with, the name of a label, or a
    duration."""

    VALUE = "value"
    LABEL = "label"
    DURATION = "duration"


@dataclass(frozen=True, slots=True)
class Query:
    """One query of a profile: `text` with all variables filled in but `$elapsed`. `instant`: asked
    once, at the end of a span, and not every step of it. `worse` is for whoever compares nights."""

    name: str
    text: str
    instant: bool
    worse: Worse = Worse.EITHER


@dataclass(frozen=True, slots=True)
class Profile:
    """Queries to ask together."""

    name: str
    step_s: float
    queries: tuple[Query, ...]


def quoted(text: str) -> str:
    """The text as a PromQL string. What JSON escapes, PromQL reads in the same way (it follows Go).
    Raises ValueError for what is no Unicode."""
    text.encode("utf-8")
    return json.dumps(text, ensure_ascii=False)


def label(text: str) -> str:
    """The name of a label, as it is. Raises ValueError for anything else."""
    if _LABEL.fullmatch(text):
        return text
    raise ValueError(f"`{text}` is no name of a label: letters, digits and underscores")


def duration(seconds: float) -> str:
    """A duration as PromQL takes it, which knows no fractions and nothing below 1 ms. Raises
    ValueError."""
    if seconds < 1e-3:
        raise ValueError("must be at least 1ms")
    whole_ms = round(seconds * 1000)
    return f"{whole_ms}ms" if whole_ms % 1000 else f"{whole_ms // 1000}s"


def variables(query: str) -> frozenset[str]:
    """The names that the query uses. Raises ValueError for a string without an end, and for a `$`
    without a name."""
    return frozenset(_names(query))


def _names(query: str) -> Iterator[str]:
    for piece in _PIECES.finditer(query):
        if piece["stray"]:
            raise ValueError(f"a string that begins with {piece['stray']} has no end")
        if piece["name"] == "":
            raise ValueError("a `$` outside of a string begins the name of a variable")
        if piece["name"]:
            yield piece["name"]


def in_strings(query: str) -> frozenset[str]:
    """The names after each `$` in a string, where it stands for nothing."""
    strings = (piece["string"] or "" for piece in _PIECES.finditer(query))
    return frozenset(name for text in strings for name in re.findall(r"\$(\w+)", text))


def filled(query: str, tokens: Mapping[str, str]) -> str:
    """The query with a token for each variable."""

    def put(piece: re.Match[str]) -> str:
        return tokens[piece["name"]] if piece["name"] else piece[0]

    return _PIECES.sub(put, query)


def looks_back_s(query: str) -> float:
    """The longest time that the filled query looks back with one range, as in `x[5m]`; 0: it has
    none. Raises ValueError for a range that is no plain duration."""
    bare = _PIECES.sub(" ", query)
    return max((_range_s(found.strip()) for found in _RANGE.findall(bare)), default=0.0)


def _range_s(text: str) -> float:
    if not _DURATION.fullmatch(text):
        raise ValueError(f"`[{text}]` is no range: write it like [5m]")
    return sum(int(count) * _SECONDS[unit] for count, unit in _PART.findall(text))
