"""Read the FILE argument of the commands that take a table, and declare their shared option."""

import codecs
import sys

import click

from stressor.base.common import userfile
from stressor.base.errors import ConfigError
from stressor.track.tables.model import DecimalMark

_BINARY_FORMATS = {
    b"PK\x03\x04": "a workbook or a ZIP archive. Save the sheet as CSV",
    b"\xd0\xcf\x11\xe0": "an Excel workbook. Save the sheet as CSV",
    b"\x1f\x8b": "compressed with gzip. Unpack it first",
}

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
        return _decode_table(file, content)
    except (OSError, UnicodeDecodeError) as error:
        raise ConfigError((userfile.describe_error(file, error),)) from error


def print_warning(file: str, message: str) -> None:
    """Report on standard error how an unclear part of the file was read."""
    click.echo(f"warning: {file}: {message}", err=True)


def _decode_table(file: str, content: bytes) -> str:
    for signature, advice in _BINARY_FORMATS.items():
        if content.startswith(signature):
            raise ConfigError((f"{file}: is {advice}",))
    # UTF-16 without a byte order mark: every other byte of an ASCII header is zero.
    for offset, encoding in enumerate(("utf-16-be", "utf-16-le")):
        if content[offset:8:2] == bytes(4):
            return content.decode(encoding)
    try:
        return userfile.decode_text(content)
    except UnicodeDecodeError as error:
        if error.encoding != "utf-8" or content.startswith(codecs.BOM_UTF8) or 0 in content:
            raise
        try:
            text = content.decode("cp1252")
        except UnicodeDecodeError:
            raise error from None
    print_warning(file, "is not UTF-8 and was read as Windows-1252. If names look wrong, use UTF-8")
    return text
