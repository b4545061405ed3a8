import json
from collections.abc import Mapping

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
