"""Load and validate a metrics profile (docs/metrics.md). All errors are reported at once, with line numbers.

Only Prometheus can check whether a query is valid PromQL.
"""

import re
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Annotated

from pydantic import BaseModel, BeforeValidator, Field, ValidationError

from stressor.config.schema import Name, Strict, complaint
from stressor.config.units import duration_s
from stressor.config.yamlfile import Document, Mistake, did_you_mean, read_yaml, refuse
from stressor.core import promql
from stressor.core.changepoint import WorseDirection
from stressor.core.promql import ELAPSED, Kind, Profile, Query
from stressor.errors import ConfigError

LEAST_STEP_S = 1.0
"""Scrape intervals are usually 15 to 60 s, so a shorter step would only repeat values."""

_NAME = re.compile(r"[a-z][a-z0-9_]{0,59}")


@dataclass(frozen=True, slots=True)
class Variable:
    """A variable's kind, and the PromQL token that replaces it."""

    kind: Kind
    token: str

    def set(self, text: str) -> "Variable":
        """Return a copy with another value. Raises ValueError."""
        return Variable(self.kind, _token(self.kind, text))


def _token(kind: Kind, text: object) -> str:
    if kind is Kind.DURATION:
        return promql.duration(duration_s(text))
    if not isinstance(text, str):
        raise ValueError("must be text (put it in quotes)")
    return promql.label(text) if kind is Kind.LABEL else promql.quoted(text)


def _variable(value: object) -> Variable:
    kind, text = next(iter(value.items())) if isinstance(value, dict) and value else ("", None)
    if kind not in tuple(Kind) or not isinstance(value, dict) or len(value) > 1:
        raise ValueError("write it like {value: kubelet}, {label: node} or {duration: 2m}")
    return Variable(Kind(kind), _token(Kind(kind), text))


def _name(value: object) -> str:
    if isinstance(value, str) and _NAME.fullmatch(value):
        return value
    raise ValueError("must be lower-case letters, digits and underscores, at most 60")


def _query(value: object) -> str:
    if not isinstance(value, str) or not value.strip():
        raise ValueError("must be PromQL")
    promql.variables(value)
    return value.strip()


def _worse(value: object) -> WorseDirection:
    if isinstance(value, str) and value in tuple(WorseDirection):
        return WorseDirection(value)
    raise ValueError("must be higher, lower or either")


def _step_s(value: object) -> float:
    step_s = duration_s(value)
    if step_s < LEAST_STEP_S:
        raise ValueError(f"must be at least {LEAST_STEP_S:g}s")
    return step_s


class QueryEntry(Strict):
    """One item under `queries`."""

    name: Annotated[str, BeforeValidator(_name)]
    query: Annotated[str, BeforeValidator(_query)]
    instant: bool = False
    worse: Annotated[WorseDirection, BeforeValidator(_worse)] = WorseDirection.EITHER


class ProfileEntry(Strict):
    """The whole file."""

    profile: Name
    step: Annotated[float, BeforeValidator(_step_s)]
    variables: dict[str, Annotated[Variable, BeforeValidator(_variable)]] = Field(default_factory=dict)
    queries: list[QueryEntry] = Field(min_length=1)


_PARTS: Mapping[tuple[str, ...], type[BaseModel]] = {(): ProfileEntry, ("queries",): QueryEntry}


def load_profile(path: Path, given: Mapping[str, str], step: str | None = None) -> Profile:
    """Load the profile at `path`, with `overrides` for its variables and an optional `step`.

    Raises ConfigError with all validation errors.
    """
    document = read_yaml(path)
    mistakes = [*document.mistakes, *_across(document)]
    entry: ProfileEntry | None = None
    try:
        entry = ProfileEntry.model_validate(document.data)
    except ValidationError as error:
        places = (complaint(one, _PARTS) for one in error.errors(include_url=False))
        mistakes += [document.mistake(place, text) for place, text in places]
    refuse(document.path, mistakes)
    if entry is None:
        raise ConfigError((f"{document.path}:1: cannot be read",))
    tokens = {name: one.token for name, one in _set(entry.variables, given).items()}
    profile = _profile(entry, tokens)
    if step is not None:
        profile = replace(profile, step_s=_given_step_s(step))
    refuse(document.path, _ranges(document, profile))
    return profile


def _given_step_s(text: str) -> float:
    try:
        return _step_s(text)
    except ValueError as error:
        raise ConfigError((f"--step: {error}",)) from error


def _profile(entry: ProfileEntry, tokens: Mapping[str, str]) -> Profile:
    """`$elapsed` is not substituted here, because it differs for each span."""
    filling = {**tokens, ELAPSED: f"${ELAPSED}"}
    queries = (Query(q.name, promql.filled(q.query, filling), q.instant, q.worse) for q in entry.queries)
    return Profile(entry.profile, entry.step, tuple(queries))


def _set(variables: Mapping[str, Variable], given: Mapping[str, str]) -> dict[str, Variable]:
    found, mistakes = dict(variables), []
    for name, text in given.items():
        if name not in variables:
            near = did_you_mean(name, variables)
            mistakes.append(f"--set {name}: the profile has no such variable{near}")
            continue
        try:
            found[name] = variables[name].set(text)
        except ValueError as error:
            mistakes.append(f"--set {name}: {error}")
    if mistakes:
        raise ConfigError(tuple(mistakes))
    return found


def _ranges(document: Document, profile: Profile) -> Iterator[Mistake]:
    for index, query in enumerate(profile.queries):
        try:
            promql.looks_back_s(promql.filled(query.text, {ELAPSED: "1s"}))
        except ValueError as error:
            yield document.mistake(("queries", index, "query"), f"`query`: {error}")


def _across(document: Document) -> Iterator[Mistake]:
    """Find duplicate query names, and undeclared or unused variables. The file may have any shape here."""
    data = document.data if isinstance(document.data, dict) else {}
    variables, queries = data.get("variables"), data.get("queries")
    declared = variables if isinstance(variables, dict) else {}
    seen: dict[object, int] = {}
    used: set[str] = set()
    for index, query in enumerate(queries if isinstance(queries, list) else ()):
        entry = query if isinstance(query, dict) else {}
        name = entry.get("name")
        if isinstance(name, str) and seen.setdefault(name, index) != index:
            where = document.where(("queries", seen[name], "name"))
            yield document.mistake(("queries", index, "name"), f"`{name}` is already defined, {where}")
        used |= _used(entry.get("query"))
        for text in _unfilled(entry.get("query"), (*declared, ELAPSED)):
            yield document.mistake(("queries", index, "query"), text)
    yield from _idle(document, declared, used)


def _unfilled(query: object, known: Sequence[str]) -> Iterator[str]:
    """Find variables that would reach Prometheus unsubstituted."""
    for name in sorted(_used(query).difference(known)):
        near = did_you_mean(name, known)
        yield f"`query` uses ${name}, which is not among the variables{near}"
    for name in sorted(promql.in_strings(str(query)).intersection(known)):
        yield f"`query`: ${name} is not substituted inside quotes: remove the quotes"


def _used(query: object) -> frozenset[str]:
    """The pydantic model reports queries that cannot be parsed."""
    try:
        return promql.variables(query) if isinstance(query, str) else frozenset()
    except ValueError:
        return frozenset()


def _idle(document: Document, declared: Mapping[str, object], used: set[str]) -> Iterator[Mistake]:
    """Setting an unused variable would silently have no effect."""
    for name in declared:
        if name == ELAPSED:
            yield document.mistake(("variables", name), f"`{name}` is built in and cannot be declared")
        elif name not in used:
            yield document.mistake(("variables", name), f"no query uses `{name}`")
