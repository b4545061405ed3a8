"""The JSON that a verb prints: one object that begins with the same four keys for all of them."""

import json
from collections.abc import Mapping

SCHEMA_VERSION = 1


def document(verdict: str, exit_code: int, next_command: str | None, facts: Mapping[str, object]) -> str:
    """`facts` come after the four keys. Ends in a newline. ValueError: NaN or infinity, which JSON
    does not know."""
    head = {
        "schema_version": SCHEMA_VERSION,
        "verdict": verdict,
        "exit_code": int(exit_code),
        "next_command": next_command,
    }
    return json.dumps({**head, **facts}, indent=2, allow_nan=False) + "\n"
