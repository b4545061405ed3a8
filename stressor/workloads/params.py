"""Parameters arrive as written (`40%`, `64MiB`). Every error names its parameter in backticks, so that the phase file
loader can point at the line."""

import difflib
from collections.abc import Callable, Iterable, Iterator, Mapping

from stressor.common import units
from stressor.model import ParamValue

ParamValidator = Callable[[ParamValue], str | None]
"""Returns an error message that follows the parameter's name, or None if the value is valid."""


def parse_size_param(value: ParamValue) -> int:
    """Parse a size such as `64MiB`. Raise ValueError if it is invalid."""
    size = units.try_parse_size(value)
    if size is None:
        raise ValueError(f"is not a size: {value!r}; write it like 4KiB, 64MiB or 2GiB")
    return size


def parse_ratio_param(value: ParamValue) -> float:
    """Parse a percentage: `40%` gives 0.4. Raise ValueError if it is invalid."""
    share = units.try_parse_percent(value)
    if share is None:
        raise ValueError(f"is not a percentage: {value!r}; write it like 40%")
    return share


def parse_int_param(value: ParamValue) -> int:
    """Return an integer. Raise ValueError for anything else, including a boolean."""
    if isinstance(value, bool) or not isinstance(value, int):
        raise ValueError(f"is not a whole number: {value!r}")
    return value


def require_range(parse: Callable[[ParamValue], float], low: str, high: str) -> ParamValidator:
    """Return a validator for values from `low` to `high` inclusive, which are literals too."""
    lowest, highest = parse(_parse_literal(low)), parse(_parse_literal(high))

    def check(value: ParamValue) -> str | None:
        try:
            number = parse(value)
        except ValueError as error:
            return str(error)
        return None if lowest <= number <= highest else f"must be {low} to {high}: {value!r}"

    return check


def require_choice(*choices: str) -> ParamValidator:
    """Return a validator that accepts only `choices`."""

    def check(value: ParamValue) -> str | None:
        return None if value in choices else f"must be one of {', '.join(choices)}: {value!r}"

    return check


def validate_bool(value: ParamValue) -> str | None:
    return None if isinstance(value, bool) else f"must be true or false: {value!r}"


def find_param_errors(
    params: Mapping[str, ParamValue], validators: Mapping[str, ParamValidator]
) -> Iterator[tuple[str, str]]:
    """Yield (name, message) for each unknown or invalid parameter."""
    for name, value in params.items():
        check = validators.get(name)
        if check is None:
            yield name, f"unknown parameter `{name}`{_suggest_param(name, validators)}"
        elif (problem := check(value)) is not None:
            yield name, f"`{name}` {problem}"


def _parse_literal(text: str) -> ParamValue:
    return int(text) if text.isdecimal() else text


def _suggest_param(name: str, names: Iterable[str]) -> str:
    close = difflib.get_close_matches(name, list(names), n=1)
    if close:
        return f" (did you mean `{close[0]}`?)"
    return f" (known: {', '.join(f'`{candidate}`' for candidate in names)})"
