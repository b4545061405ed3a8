"""Load and validate a metrics profile (docs/results.md). All errors are reported at once, with line numbers.

Only Prometheus can check whether a query is valid PromQL.
"""

import re
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Annotated

from pydantic import BaseModel, BeforeValidator, Field, ValidationError

from stressor.access.config.schema import Name, StrictModel, describe_validation_error
from stressor.access.config.yaml_loader import FileError, YamlDocument, did_you_mean, raise_if_errors, read_yaml
from stressor.access.prometheus.query import (
    ELAPSED,
    RATE_INTERVAL,
    MetricsProfile,
    PromQuery,
    VariableKind,
    find_lookback_s,
    find_quoted_variables,
    find_variables,
    format_promql_duration,
    quote_promql_string,
    substitute_ranges,
    substitute_variables,
    validate_label_name,
)
from stressor.base.common.units import parse_duration
from stressor.base.errors import ConfigError
from stressor.base.stats.changepoint import WorseDirection

MIN_STEP_S = 1.0
"""Scrape intervals are usually 15 to 60 s, so a shorter step would only repeat values."""

_QUERY_NAME = re.compile(r"[a-z][a-z0-9_]{0,59}")


@dataclass(frozen=True, slots=True)
class QueryVariable:
    """A variable's kind, and the PromQL token that replaces it."""

    kind: VariableKind
    token: str

    def with_value(self, text: str) -> QueryVariable:
        """Return a copy with another value. Raises ValueError."""
        return QueryVariable(self.kind, _build_token(self.kind, text))


def _build_token(kind: VariableKind, text: object) -> str:
    if kind is VariableKind.DURATION:
        return format_promql_duration(parse_duration(text))
    if not isinstance(text, str):
        raise ValueError("must be text (put it in quotes)")
    return validate_label_name(text) if kind is VariableKind.LABEL else quote_promql_string(text)


def _parse_variable(value: object) -> QueryVariable:
    kind, text = next(iter(value.items())) if isinstance(value, dict) and value else ("", None)
    if kind not in tuple(VariableKind) or not isinstance(value, dict) or len(value) > 1:
        raise ValueError("write it like {value: kubelet}, {label: node} or {duration: 2m}")
    return QueryVariable(VariableKind(kind), _build_token(VariableKind(kind), text))


def _parse_query_name(value: object) -> str:
    if isinstance(value, str) and _QUERY_NAME.fullmatch(value):
        return value
    raise ValueError("must be lower-case letters, digits and underscores, at most 60")


def _parse_query(value: object) -> str:
    if not isinstance(value, str) or not value.strip():
        raise ValueError("must be PromQL")
    find_variables(value)
    return value.strip()


def _parse_direction(value: object) -> WorseDirection:
    if isinstance(value, str) and value in tuple(WorseDirection):
        return WorseDirection(value)
    raise ValueError("must be higher, lower or either")


def _parse_step(value: object) -> float:
    step_s = parse_duration(value)
    if step_s < MIN_STEP_S:
        raise ValueError(f"must be at least {MIN_STEP_S:g}s")
    return step_s


class QueryEntry(StrictModel):
    """One item under `queries`."""

    name: Annotated[str, BeforeValidator(_parse_query_name)]
    query: Annotated[str, BeforeValidator(_parse_query)]
    instant: bool = False
    worse: Annotated[WorseDirection, BeforeValidator(_parse_direction)] = WorseDirection.EITHER


class ProfileEntry(StrictModel):
    """The whole file."""

    profile: Name
    step: Annotated[float, BeforeValidator(_parse_step)]
    variables: dict[str, Annotated[QueryVariable, BeforeValidator(_parse_variable)]] = Field(default_factory=dict)
    queries: list[QueryEntry] = Field(min_length=1)


_MODELS_BY_PATH: Mapping[tuple[str, ...], type[BaseModel]] = {(): ProfileEntry, ("queries",): QueryEntry}


def load_metrics_profile(path: Path, overrides: Mapping[str, str], step: str | None = None) -> MetricsProfile:
    """Load the profile at `path`, with `overrides` for its variables and an optional `step`.

    Raises ConfigError with all validation errors.
    """
    document = read_yaml(path)
    errors = [*document.errors, *_validate_references(document)]
    entry: ProfileEntry | None = None
    try:
        entry = ProfileEntry.model_validate(document.data)
    except ValidationError as error:
        problems = (describe_validation_error(item, _MODELS_BY_PATH) for item in error.errors(include_url=False))
        errors += [document.make_error(location, text) for location, text in problems]
    raise_if_errors(document.path, errors)
    if entry is None:
        raise ConfigError((f"{document.path}:1: cannot be read",))
    tokens = {name: item.token for name, item in _apply_overrides(entry.variables, overrides).items()}
    profile = _build_profile(entry, tokens)
    if step is not None:
        profile = replace(profile, step_s=parse_step_option(step))
    raise_if_errors(document.path, _validate_ranges(document, profile))
    return profile


def parse_step_option(text: str) -> float:
    try:
        return _parse_step(text)
    except ValueError as error:
        raise ConfigError((f"--step: {error}",)) from error


def _build_profile(entry: ProfileEntry, tokens: Mapping[str, str]) -> MetricsProfile:
    """The built-in variables are not substituted here, because they differ for each span."""
    substitutions = {RATE_INTERVAL: f"${RATE_INTERVAL}", **tokens, ELAPSED: f"${ELAPSED}"}
    queries = (
        PromQuery(q.name, substitute_variables(q.query, substitutions), q.instant, q.worse) for q in entry.queries
    )
    return MetricsProfile(entry.profile, entry.step, tuple(queries))


def _apply_overrides(variables: Mapping[str, QueryVariable], overrides: Mapping[str, str]) -> dict[str, QueryVariable]:
    resolved, errors = dict(variables), []
    for name, text in overrides.items():
        if name not in variables:
            suggestion = did_you_mean(name, variables)
            errors.append(f"--set {name}: the profile has no such variable{suggestion}")
            continue
        try:
            resolved[name] = variables[name].with_value(text)
        except ValueError as error:
            errors.append(f"--set {name}: {error}")
    if errors:
        raise ConfigError(tuple(errors))
    return resolved


def _validate_ranges(document: YamlDocument, profile: MetricsProfile) -> Iterator[FileError]:
    for index, query in enumerate(profile.queries):
        try:
            find_lookback_s(substitute_ranges(query.text, 1, 1))
        except ValueError as error:
            yield document.make_error(("queries", index, "query"), f"`query`: {error}")


def _validate_references(document: YamlDocument) -> Iterator[FileError]:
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
            where = document.describe_location(("queries", seen[name], "name"))
            yield document.make_error(("queries", index, "name"), f"`{name}` is already defined, {where}")
        used |= _find_used_variables(entry.get("query"))
        for text in _find_unsubstituted(entry.get("query"), (*declared, ELAPSED, RATE_INTERVAL)):
            yield document.make_error(("queries", index, "query"), text)
    yield from _find_unused_variables(document, declared, used)


def _find_unsubstituted(query: object, declared: Sequence[str]) -> Iterator[str]:
    """Find variables that would reach Prometheus unsubstituted."""
    for name in sorted(_find_used_variables(query).difference(declared)):
        suggestion = did_you_mean(name, declared)
        yield f"`query` uses ${name}, which is not among the variables{suggestion}"
    for name in sorted(find_quoted_variables(str(query)).intersection(declared)):
        yield f"`query`: ${name} is not substituted inside quotes: remove the quotes"


def _find_used_variables(query: object) -> frozenset[str]:
    """The pydantic model reports queries that cannot be parsed."""
    try:
        return find_variables(query) if isinstance(query, str) else frozenset()
    except ValueError:
        return frozenset()


def _find_unused_variables(
    document: YamlDocument, declared: Mapping[str, object], used: set[str]
) -> Iterator[FileError]:
    """Setting an unused variable would silently have no effect."""
    for name in declared:
        if name == ELAPSED:
            yield document.make_error(("variables", name), f"`{name}` is built in and cannot be declared")
        elif name not in used:
            yield document.make_error(("variables", name), f"no query uses `{name}`")
