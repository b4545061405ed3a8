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
_LETTERS, _LETTERS_FROM = "kMGT", 99999.5


def ascii_only(text: str) -> str:
    """Return `text` on one line, with everything but printable ASCII escaped."""
    flat = " ".join(text.splitlines())
    shown = flat.encode("ascii", "backslashreplace").decode("ascii")
    return "".join(c if c.isprintable() else f"\\x{ord(c):02x}" for c in shown)


def row(label: str, text: str) -> list[str]:
    """Format a label of up to nine columns, followed by `text` wrapped in a column."""
    return _wrapped(text, f"{label:<9} ", " " * 10) or [label]


def folded(text: str, indent: int) -> list[str]:
    """Wrap `text`, indenting continuation lines by `indent`."""
    return _wrapped(text, "", " " * indent)


def item(text: str, indent: int = 2) -> list[str]:
    """Format an indented line whose continuation lines are indented further."""
    return _wrapped(text, " " * indent, " " * (indent + 4))


def _wrapped(text: str, first: str, rest: str) -> list[str]:
    """Wrap to WIDTH. Blank text gives no lines."""
    return textwrap.wrap(
        ascii_only(text),
        WIDTH,
        initial_indent=first,
        subsequent_indent=rest,
        break_on_hyphens=False,
    )


def number(value: float | None) -> str:
    """Format with four significant digits or as an integer; from 100,000 up, with k, M, G or T.

    An unknown value is `?`, never zero (I4).
    """
    if value is None:
        return "?"
    told = f"{value:.4g}"
    if "e+" not in told:
        return format_number(value, 4)
    if abs(value) < _LETTERS_FROM:
        return f"{value:.0f}"
    digits, _, exponent = told.partition("e+")
    power, rest = divmod(int(exponent), 3)
    return f"{float(digits) * 10**rest:g}{_LETTERS[power - 1]}" if power <= len(_LETTERS) else told


def observed(n: int | None, expected: int | None) -> str:
    """Format a sample count as `5 of 7`, or as the count alone if it exceeds the expected one."""
    if n is None:
        return ""
    return str(n) if expected is None or n > expected else f"{n} of {expected}"


def seconds(value: float | None) -> str:
    """Format as `12.34 s`, or `?` if unknown."""
    return "?" if value is None else f"{value:.2f} s"


def moment(unix_s: float | None) -> str:
    """Format a Unix time in UTC to the second, or `?` if unknown."""
    if unix_s is None:
        return "?"
    try:
        return datetime.fromtimestamp(unix_s, UTC).strftime("%Y-%m-%dT%H:%M:%SZ")
    except (ValueError, OverflowError, OSError):
        return "?"


def command(line: str) -> list[str]:
    """Wrap a command line with backslashes so that it can be pasted. Invalid shell syntax is wrapped as text."""
    try:
        words = shlex.split(ascii_only(line))
    except ValueError:
        return item(line)
    lines = ["  "]
    for word in map(shlex.quote, words):
        if len(lines[-1]) + len(word) > WIDTH - 2 and lines[-1].strip():
            lines[-1] += "\\"
            lines.append("    ")
        lines[-1] += f"{word} "
    return [one.rstrip(" ") for one in lines]
