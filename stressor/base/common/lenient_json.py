"""Parse JSON from servers and tools whose output may be anything."""

import json
import sys
from collections.abc import Mapping
from typing import Any


def parse_json_object(body: bytes) -> dict[str, Any]:
    """Return the JSON object in `body`, or an empty one if `body` is anything else."""
    try:
        data = json.loads(body)
    except ValueError, RecursionError:
        return {}
    return data if isinstance(data, dict) else {}


def get_number(data: Mapping[str, object], key: str) -> float | None:
    """Return a finite number, or None."""
    value = data.get(key)
    if not isinstance(value, int | float) or isinstance(value, bool):
        return None
    return float(value) if abs(value) <= sys.float_info.max else None


def get_int(data: Mapping[str, object], key: str) -> int | None:
    """Return an integer, or None."""
    value = get_number(data, key)
    return None if value is None else int(value)


def get_text(data: Mapping[str, object], key: str) -> str:
    """Return a string, or ""."""
    value = data.get(key)
    return value if isinstance(value, str) else ""


def get_texts(data: Mapping[str, object], key: str) -> tuple[str, ...]:
    """Return a list's items as strings; empty if it is no list."""
    value = data.get(key)
    return tuple(str(item) for item in value) if isinstance(value, list) else ()


def get_mapping(data: Mapping[str, object], key: str) -> Mapping[str, object]:
    """Return a nested mapping, or an empty one."""
    value = data.get(key)
    return value if isinstance(value, dict) else {}


def get_mappings(data: Mapping[str, object], key: str) -> tuple[Mapping[str, object], ...]:
    """Return the mappings in a list; empty if it is no list."""
    value = data.get(key)
    return tuple(item for item in value if isinstance(item, dict)) if isinstance(value, list) else ()
