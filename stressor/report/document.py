import json
from collections.abc import Mapping

SCHEMA_VERSION = 1


def document(verdict: str, exit_code: int, next_command: str | None, facts: Mapping[str, object]) -> str:
    """Render a command's JSON output: four standard keys, then `fields`, then a newline.

    Raises ValueError for NaN or infinity, which JSON cannot represent.
    """
    head = {
        "schema_version": SCHEMA_VERSION,
        "verdict": verdict,
        "exit_code": int(exit_code),
        "next_command": next_command,
    }
    return json.dumps({**head, **facts}, indent=2, allow_nan=False) + "\n"
