"""YAML lines."""

import re
import textwrap
from collections.abc import Iterator, Mapping, Sequence

import yaml

_PLAIN_SCALAR = re.compile(r"[A-Za-z0-9_/~][A-Za-z0-9_/~.+@-]*")
_COMMENT_WIDTH = 96


def format_yaml_value(value: object) -> str:
    """Format a value on one line, quoting text that looks like another type. Raises TypeError if unsupported."""
    match value:
        case bool():
            return "true" if value else "false"
        case int():
            return str(value)
        case str():
            return _quote_if_needed(value)
        case Mapping():
            return f"{{{', '.join(f'{format_yaml_value(key)}: {format_yaml_value(item)}' for key, item in value.items())}}}"
        case Sequence():
            return f"[{', '.join(map(format_yaml_value, value))}]"
        case _:
            raise TypeError(f"{value!r} cannot be written to an inventory")


def _quote_if_needed(value: str) -> str:
    if _PLAIN_SCALAR.fullmatch(value) and yaml.safe_load(value) == value:
        return value
    dumped = yaml.safe_dump(value, default_style='"', allow_unicode=True, width=float("inf"))
    return str(dumped).removesuffix("\n")


def render_entry(indent: int, key: str, value: object) -> Iterator[str]:
    yield f"{' ' * indent}{format_yaml_value(key)}: {format_yaml_value(value)}"


def render_comment(text: str, indent: int = 0) -> Iterator[str]:
    """Wrap untrusted text as comment lines, replacing line breaks and unprintable characters."""
    clean = " ".join("".join(c if c.isprintable() else " " for c in text).split())
    wrapped = textwrap.wrap(clean, _COMMENT_WIDTH - indent, break_long_words=False, break_on_hyphens=False)
    yield from (f"{' ' * indent}# {line}" for line in wrapped)


def render_example(indent: int, line: str) -> str:
    return f"{' ' * indent}# example: {line}"
