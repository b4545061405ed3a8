"""Parse JSON from servers and tools whose output may be anything."""

import json
from typing import Any


def parse_json_object(body: bytes) -> dict[str, Any]:
    """Return the JSON object in `body`, or an empty one if `body` is anything else."""
    try:
        data = json.loads(body)
    except ValueError, RecursionError:
        return {}
    return data if isinstance(data, dict) else {}
