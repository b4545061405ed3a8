"""Plain text for any terminal, pager or phone: printable ASCII, at most 80 columns.

What hosts and tools said is hostile until it went through here: control characters would move the
cursor, and other letters may not exist where this is read.
"""

import shlex
import textwrap
from datetime import UTC, datetime

from stressor.formatting import format_number

WIDTH = 80
RULE = "-" * 62
_LETTERS, _LETTERS_FROM = "kMGT", 99999.5


def ascii_only(text: str) -> str:
    """The text with everything but printable ASCII escaped, on one line."""
    flat = " ".join(text.splitlines())
    shown = flat.encode("ascii", "backslashreplace").decode("ascii")
    return "".join(c if c.isprintable() else f"\\x{ord(c):02x}" for c in shown)


def row(label: str, text: str) -> list[str]:
    """A label of up to nine columns and its text, wrapped below itself."""
    return _wrapped(text, f"{label:<9} ", " " * 10) or [label]


def folded(text: str, indent: int) -> list[str]:
    """The text as it is, what does not fit below it with `indent` columns before it."""
    return _wrapped(text, "", " " * indent)


def item(text: str, indent: int = 2) -> list[str]:
    """An indented line, wrapped with a deeper indent."""
    return _wrapped(text, " " * indent, " " * (indent + 4))


def _wrapped(text: str, first: str, rest: str) -> list[str]:
    """Lines of at most WIDTH; none for a text without a word."""
    return textwrap.wrap(
        ascii_only(text),
        WIDTH,
        initial_indent=first,
        subsequent_indent=rest,
        break_on_hyphens=False,
    )


def number(value: float | None) -> str:
    """Four digits at most, or a whole number; `?` for unknown, which is never a zero (I4). From a
    hundred thousand on it ends in k, M, G or T: thousands, millions and so on."""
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
    """How many observations a figure has: `5 of 7`. Where more came than a signal promises, nothing
    is missing, and the promise is left out."""
    if n is None:
        return ""
    return str(n) if expected is None or n > expected else f"{n} of {expected}"


def seconds(value: float | None) -> str:
    """A time since the anchor or a span: `12.34 s`; `?` for unknown."""
    return "?" if value is None else f"{value:.2f} s"


def moment(unix_s: float | None) -> str:
    """A wall-clock time in UTC, to the second; `?` for unknown."""
    if unix_s is None:
        return "?"
    try:
        return datetime.fromtimestamp(unix_s, UTC).strftime("%Y-%m-%dT%H:%M:%SZ")
    except (ValueError, OverflowError, OSError):
        return "?"


def command(line: str) -> list[str]:
    """A command line, folded with backslashes so that it can be copied as it stands. What no shell
    could read is shown as text."""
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
