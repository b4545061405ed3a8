"""Read the FILE argument of the commands that take a table, and declare their shared option."""

import sys

import charset_normalizer
import click

from stressor.base.common import userfile
from stressor.base.errors import ConfigError
from stressor.track.tables.model import DecimalMark

_BINARY_FORMATS = {
    b"PK\x03\x04": "a workbook or a ZIP archive. Save the sheet as CSV",
    b"\xd0\xcf\x11\xe0": "an Excel workbook. Save the sheet as CSV",
    b"\x1f\x8b": "compressed with gzip. Unpack it first",
}
_ENCODINGS = ["ascii", "utf_8", "utf_16", "utf_16_le", "utf_16_be", "utf_32", "cp1252"]
_MAX_MESS_RATIO = 3.5
"""The default of 0.2 is for prose, and refuses a table with `€` in each row. Zero bytes between letters score 4."""

decimal_option = click.option(
    "--decimal",
    type=click.Choice([mark.value for mark in DecimalMark]),
    callback=lambda _context, _option, value: value and DecimalMark(value),
    help="The decimal mark in the input, if values such as 1,234 leave it open.",
)


def read_table_text(file: str) -> str:
    """Return the text of a file, or of standard input for `-`. Raises ConfigError."""
    try:
        if file == "-":
            content = userfile.read_stream(sys.stdin.buffer, userfile.MAX_DATA_BYTES)
        else:
            content = userfile.read_bytes(file, userfile.MAX_DATA_BYTES)
    except OSError as error:
        raise ConfigError((userfile.describe_error(file, error),)) from error
    return _decode_table(file, content)


def print_warning(file: str, message: str) -> None:
    """Report on standard error how an unclear part of the file was read."""
    click.echo(f"warning: {file}: {message}", err=True)


def _decode_table(file: str, content: bytes) -> str:
    for signature, advice in _BINARY_FORMATS.items():
        if content.startswith(signature):
            raise ConfigError((f"{file}: is {advice}",))
    matches = charset_normalizer.from_bytes(
        content, cp_isolation=_ENCODINGS, threshold=_MAX_MESS_RATIO, preemptive_behaviour=False
    )
    # The matches are ranked as prose, so `Âµs` can come before `µs`. Valid UTF-8 is hardly ever an accident.
    match = min(matches, key=lambda candidate: candidate.encoding != "utf_8", default=None)
    if match is None:
        raise ConfigError((f"{file}: is not UTF-8, UTF-16 or Windows-1252 text. Save it as UTF-8",))
    if match.encoding == "cp1252":
        print_warning(file, "is not UTF-8 and was read as Windows-1252. If names look wrong, use UTF-8")
    return str(match)
