"""Short descriptions of the probe's failed requests. They reach terminals, reports and notifications."""

import json

MAX_ERROR_LENGTH = 160


def describe_http_error(status: int, body: bytes) -> str:
    """Return the HTTP status with the start of the API's message, or of the body if that is no Status object."""
    message = body.decode(errors="replace")
    try:
        document = json.loads(message)
    except ValueError, RecursionError:
        document = None
    if isinstance(document, dict):
        message = str(document.get("message") or "")
    return shorten_error(f"HTTP {status}: {message}").removesuffix(":")


def shorten_error(text: str) -> str:
    """Return one short line. A webhook chooses its message, so control characters are removed."""
    start = text[: 4 * MAX_ERROR_LENGTH]
    printable = "".join(character if character.isprintable() else " " for character in start)
    line = " ".join(printable.split())
    return line if len(line) <= MAX_ERROR_LENGTH else f"{line[: MAX_ERROR_LENGTH - 3]}..."
