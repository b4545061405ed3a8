"""Build PromQL queries from variables, parse Prometheus responses, and summarize them over a time span.

Clusters name their scrape jobs, namespaces and labels differently. `$name` outside a string is replaced by exactly one
token (a quoted string, a label name or a duration), so no value can alter the query around it.
"""

import json
import re
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from enum import StrEnum

from stressor.stats.changepoint import WorseDirection

ELAPSED = "elapsed"
"""The built-in variable with the length of the queried span."""

_TOKEN_PATTERN = re.compile(
    r"""
    (?P<string>"(?:[^"\\]|\\.)*" | '(?:[^'\\]|\\.)*' | `[^`]*`)   # a $ in one ends a regex
    | \#[^\n]*                                        # comments
    | \$(?P<name>\w*)
    | (?P<stray>["'`])                                # an unterminated string
    """,
    re.VERBOSE | re.DOTALL,
)
_LABEL = re.compile(r"[a-zA-Z_][a-zA-Z0-9_]*")
_RANGE = re.compile(r"\[([^\]:]*)")
_DURATION = re.compile(r"(?:\d+(?:ms|[smhdwy]))+")
_DURATION_PART = re.compile(r"(\d+)(ms|[smhdwy])")
_SECONDS_PER_UNIT = {"ms": 1e-3, "s": 1, "m": 60, "h": 3600, "d": 86400, "w": 604800, "y": 31536000}


class VariableKind(StrEnum):
    """A variable is a label value, a label name or a duration."""

    VALUE = "value"
    LABEL = "label"
    DURATION = "duration"


@dataclass(frozen=True, slots=True)
class PromQuery:
    """A query of a profile, with all variables substituted except `$elapsed`.

    An `instant` query is evaluated once, at the end of a span. `worse` is the direction of a regression.
    """

    name: str
    text: str
    instant: bool
    worse: WorseDirection = WorseDirection.EITHER


@dataclass(frozen=True, slots=True)
class MetricsProfile:
    """A set of queries that run together."""

    name: str
    step_s: float
    queries: tuple[PromQuery, ...]


def quote_promql_string(text: str) -> str:
    """Quote `text` as a PromQL string, which accepts JSON's escapes. Raises ValueError for invalid Unicode."""
    text.encode("utf-8")
    return json.dumps(text, ensure_ascii=False)


def validate_label_name(text: str) -> str:
    """Return `text` if it is a valid label name. Raises ValueError."""
    if _LABEL.fullmatch(text):
        return text
    raise ValueError(f"`{text}` is not a valid label name: use letters, digits and underscores")


def format_promql_duration(seconds: float) -> str:
    """Format a PromQL duration, which has no fractions. Raises ValueError below 1 ms."""
    if seconds < 1e-3:
        raise ValueError("must be at least 1ms")
    whole_ms = round(seconds * 1000)
    return f"{whole_ms}ms" if whole_ms % 1000 else f"{whole_ms // 1000}s"


def find_variables(query: str) -> frozenset[str]:
    """Return the variables that `query` uses. Raises ValueError for an unterminated string or a bare `$`."""
    return frozenset(_iter_variable_names(query))


def _iter_variable_names(query: str) -> Iterator[str]:
    for match in _TOKEN_PATTERN.finditer(query):
        if match["stray"]:
            raise ValueError(f"a string that begins with {match['stray']} is not terminated")
        if match["name"] == "":
            raise ValueError("a `$` outside a string must be followed by a variable name")
        if match["name"]:
            yield match["name"]


def find_quoted_variables(query: str) -> frozenset[str]:
    """Return the `$name` references inside strings, which are not substituted."""
    strings = (match["string"] or "" for match in _TOKEN_PATTERN.finditer(query))
    return frozenset(name for text in strings for name in re.findall(r"\$(\w+)", text))


def substitute_variables(query: str, tokens: Mapping[str, str]) -> str:

    def replace_match(match: re.Match[str]) -> str:
        return tokens[match["name"]] if match["name"] else match[0]

    return _TOKEN_PATTERN.sub(replace_match, query)


def find_lookback_s(query: str) -> float:
    """Return the longest range selector, as in `x[5m]`, or 0. Raises ValueError if one is not a plain duration."""
    bare = _TOKEN_PATTERN.sub(" ", query)
    return max((_parse_range_s(selector.strip()) for selector in _RANGE.findall(bare)), default=0.0)


def _parse_range_s(text: str) -> float:
    if not _DURATION.fullmatch(text):
        raise ValueError(f"`[{text}]` is not a valid range: write it like [5m]")
    return sum(int(count) * _SECONDS_PER_UNIT[unit] for count, unit in _DURATION_PART.findall(text))
