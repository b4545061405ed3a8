"""Plain-text output: wrapped lines, tables, numbers, and the JSON envelope of every command.

Text is printable ASCII of at most 80 columns. Host and tool output is untrusted and must pass through here: control
characters could move the cursor, and other characters may not display.
"""

import shlex
import textwrap
from datetime import UTC, datetime

from stressor.formatting import format_number

WIDTH = 80
RULE = "-" * 62
_SI_PREFIXES, _SI_PREFIX_THRESHOLD = "kMGT", 99999.5


def escape_to_ascii(text: str) -> str:
    """Return `text` on one line, with everything but printable ASCII escaped."""
    flat = " ".join(text.splitlines())
    escaped = flat.encode("ascii", "backslashreplace").decode("ascii")
    return "".join(c if c.isprintable() else f"\\x{ord(c):02x}" for c in escaped)


def format_row(label: str, text: str) -> list[str]:
    """Format a label of up to nine columns, followed by `text` wrapped in a column."""
    return _wrap_text(text, f"{label:<9} ", " " * 10) or [label]


def wrap_hanging(text: str, indent: int) -> list[str]:
    """Wrap `text`, indenting continuation lines by `indent`."""
    return _wrap_text(text, "", " " * indent)


def format_item(text: str, indent: int = 2) -> list[str]:
    """Format an indented line whose continuation lines are indented further."""
    return _wrap_text(text, " " * indent, " " * (indent + 4))


def _wrap_text(text: str, first_indent: str, next_indent: str) -> list[str]:
    """Wrap to WIDTH. Blank text gives no lines."""
    return textwrap.wrap(
        escape_to_ascii(text), WIDTH, initial_indent=first_indent, subsequent_indent=next_indent, break_on_hyphens=False
    )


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
    except (ValueError, OverflowError, OSError):
        return "?"


def wrap_command(line: str) -> list[str]:
    """Wrap a command line with backslashes so that it can be pasted. Invalid shell syntax is wrapped as text."""
    try:
        args = shlex.split(escape_to_ascii(line))
    except ValueError:
        return format_item(line)
    lines = ["  "]
    for arg in map(shlex.quote, args):
        if len(lines[-1]) + len(arg) > WIDTH - 2 and lines[-1].strip():
            lines[-1] += "\\"
            lines.append("    ")
        lines[-1] += f"{arg} "
    return [part.rstrip(" ") for part in lines]
