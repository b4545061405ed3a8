"""Plain-text output: wrapped lines, numbers, and the JSON envelope of every command.

Text is printable, and wrapped at 80 columns. A longer path or command stays on one line, so that it can be copied.
Host and tool output is untrusted and must pass through here: control characters could move the cursor, and
invisible ones could hide or reorder text.
"""

import json
import math
import os
import re
import textwrap
from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from datetime import UTC, datetime

from stressor.base.common.units import format_duration, format_number

WIDTH = 80
RULE = "-" * 62
COMMAND_VARIABLE = "STRESSOR_COMMAND"
"""What an operator types in place of `stressor` to get a schedule's user, state directory and inventory."""
_SI_PREFIXES, _SI_PREFIX_THRESHOLD = "kMGT", 99999.5
_BACKQUOTED = re.compile(r"`[^`]+`")
_URL_CREDENTIALS = re.compile(r"(?<=://)[^\s/]+@")
_UNBREAKABLE_SPACE = "\0"
"""Stands for a space while text is wrapped. Printable text cannot contain it."""


def escape_unprintable(text: str) -> str:
    """Return `text` on one line, with control and invisible characters escaped. Letters of any script stay."""
    return "".join(c if c.isprintable() else _escape_character(c) for c in " ".join(text.splitlines()))


def _escape_character(character: str) -> str:
    return f"\\x{ord(character):02x}" if character.isascii() else ascii(character)[1:-1]


def mask_url_credentials(lines: Iterable[str]) -> tuple[str, ...]:
    """Arguments, errors and mount sources may have a URL with a password. Chats and reports have more readers."""
    return tuple(_URL_CREDENTIALS.sub("***@", line) for line in lines)


def format_row(label: str, text: str) -> list[str]:
    """Format a label of up to nine columns, followed by `text` wrapped in a column."""
    return _wrap_text(text, f"{label:<9} ", " " * 10) or [label]


@dataclass(frozen=True, slots=True)
class NextStep:
    """The command that makes progress. `prerequisite` is what a person must do first, as an imperative."""

    command: str
    prerequisite: str = ""


def qualify_command(command: str) -> str:
    """Return a stressor command as it works in the operator's shell. Any other command is unchanged."""
    program, space, args = command.partition(" ")
    prefix = os.environ.get(COMMAND_VARIABLE)
    return f"{prefix}{space}{args}" if prefix and program == "stressor" else command


def format_next_step(step: NextStep, label: str = "NEXT") -> list[str]:
    """Format the NEXT row. The command ends the last line and is never wrapped, so that it can be copied."""
    if not step.prerequisite:
        return [escape_unprintable(f"{label:<9} {qualify_command(step.command)}")]
    return [*format_row(label, f"{step.prerequisite}, then run:"), format_command(step.command, indent=10)]


def format_name_list(names: Iterable[str], limit: int = 6) -> str:
    """Join names with commas. Those beyond `limit` are only counted."""
    listed = list(names)
    rest = f" and {len(listed) - limit} more" if len(listed) > limit else ""
    return ", ".join(listed[:limit]) + rest


def format_count(count: int, noun: str) -> str:
    """Format as `1 host` or `2 hosts`."""
    return f"{count} {noun}{'' if count == 1 else 's'}"


def wrap_hanging(text: str, indent: int) -> list[str]:
    """Wrap `text`, indenting continuation lines by `indent`."""
    return _wrap_text(text, "", " " * indent)


def format_item(text: str, indent: int = 2) -> list[str]:
    """Format an indented line whose continuation lines are indented further."""
    return _wrap_text(text, " " * indent, " " * (indent + 4))


def format_command(command: str, indent: int = 2) -> str:
    """Format a command as one indented line, however long: pasting a wrapped command would run a part of it."""
    return " " * indent + escape_unprintable(qualify_command(command))


def wrap_words(text: str, width: int, first_indent: str = "", next_indent: str = "") -> list[str]:
    """Wrap printable text between words. A long word or a `backquoted command` stays whole, even beyond `width`."""
    protected = _BACKQUOTED.sub(lambda match: match[0].replace(" ", _UNBREAKABLE_SPACE), text)
    wrapper = textwrap.TextWrapper(width, first_indent, next_indent, break_long_words=False, break_on_hyphens=False)
    return [line.replace(_UNBREAKABLE_SPACE, " ") for line in wrapper.wrap(protected)]


def _wrap_text(text: str, first_indent: str, next_indent: str) -> list[str]:
    """Escape, and wrap to WIDTH. Blank text gives no lines."""
    return wrap_words(escape_unprintable(text), WIDTH, first_indent, next_indent)


def format_compact(value: float | None) -> str:
    """Format with four significant digits or as an integer; from 100,000 up, with k, M, G or T.

    An unknown value is `?`, never zero (I4).
    """
    if value is None:
        return "?"
    text = f"{value:.4g}"
    if "e+" not in text:
        return format_number(value, 4)
    if abs(value) < _SI_PREFIX_THRESHOLD:
        return f"{value:.0f}"
    digits, _, exponent = text.partition("e+")
    power, rest = divmod(int(exponent), 3)
    return f"{float(digits) * 10**rest:g}{_SI_PREFIXES[power - 1]}" if power <= len(_SI_PREFIXES) else text


def format_sample_count(n: int | None, expected: int | None) -> str:
    """Format a sample count as `5 of 7`, or as the count alone if it exceeds the expected one."""
    if n is None:
        return ""
    return str(n) if expected is None or n > expected else f"{n} of {expected}"


def format_seconds(value: float | None) -> str:
    """Format as `12.34 s`, or `?` if unknown."""
    return "?" if value is None else f"{value:.2f} s"


def format_timestamp(unix_s: float | None) -> str:
    """Format a Unix time in UTC to the second, or `?` if unknown."""
    if unix_s is None:
        return "?"
    try:
        return datetime.fromtimestamp(unix_s, UTC).strftime("%Y-%m-%dT%H:%M:%SZ")
    except ValueError, OverflowError, OSError:
        return "?"


def format_signal_value(name: str, value: float | None) -> str:
    """Format a value in the unit that its signal's name ends in: `38 ms`, `1.26 s`, `4.1 %`; `?` if unknown."""
    if value is None:
        return "?"
    if name.endswith("_ratio"):
        return f"{format_number(value * 100, 3)} %"
    if name.endswith("_s") and not name.endswith("_per_s"):
        return format_duration(value) if abs(value) < 0.9995 else f"{format_compact(round(value, 2))} s"
    return format_compact(value)


def format_elapsed(span_s: float) -> str:
    """Format as `3:07`, or `1:03:07` from one hour up."""
    if not math.isfinite(span_s):
        return "?"
    minutes, seconds = divmod(round(span_s), 60)
    hours, minutes = divmod(minutes, 60)
    return f"{hours}:{minutes:02}:{seconds:02}" if hours else f"{minutes}:{seconds:02}"


SCHEMA_VERSION = 1


def render_json_document(verdict: str, exit_code: int, next_command: str | None, fields: Mapping[str, object]) -> str:
    """Render a command's JSON output: four standard keys, then `fields`, then a newline.

    Raises ValueError for NaN or infinity, which JSON cannot represent.
    """
    envelope = {
        "schema_version": SCHEMA_VERSION,
        "verdict": verdict,
        "exit_code": int(exit_code),
        "next_command": next_command,
    }
    return json.dumps({**envelope, **fields}, indent=2, allow_nan=False) + "\n"
