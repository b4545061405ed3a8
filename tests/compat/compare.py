"""Compares today's JSON output with released output: additions and announced removals pass, and nothing else."""

import json
import math

from tests.compat.changelog import read_announced_names
from tests.compat.workspace import RELEASE

VOLATILE_KEYS = frozenset("took_s elapsed_s silent_s version judged_by next_command findings reasons".split())
"""These must be present. Their values depend on the clock or the version, or are advice."""
EXACT_KEYS = frozenset({"asked", "source"})
"""A query and the source of a metric contain spaces, but are not messages."""
STORED_OUTPUTS = ("report-", "history-")
STORED_KEYS = frozenset("phases phase figures name value series points runs run".split())
"""In STORED_OUTPUTS, these keys show that stored data opens whole. No changelog entry excuses their loss."""


def find_breaks(released, current, path="", announced=frozenset()):
    """Yield a message for each released key or value that `current` lacks. Keys in `announced` may be gone."""
    if isinstance(released, dict) and isinstance(current, dict):
        for key, value in released.items():
            if key not in current:
                if key not in announced:
                    yield f"{path}.{key} is missing"
            elif key in EXACT_KEYS and current[key] != value:
                yield f"{path}.{key} is {current[key]!r}, was {value!r}"
            elif key not in VOLATILE_KEYS:
                yield from find_breaks(value, current[key], f"{path}.{key}", announced)
            elif key == "findings":
                yield from _find_missing_keys(value, current[key], f"{path}.{key}", announced)
    elif isinstance(released, list) and isinstance(current, list):
        yield from _find_missing_items(released, current, path, announced)
    elif not _is_same_value(released, current):
        yield f"{path} is {current!r}, was {released!r}"


def assert_compatible(name, current, release=RELEASE):
    released = json.loads((release / "expected" / f"{name}.json").read_text())
    announced = read_announced_names()
    if name.startswith(STORED_OUTPUTS):
        announced -= STORED_KEYS
    if "assessment" in released and "assessment" in current:
        released, current = (_sort_assessment(document, announced) for document in (released, current))
    breaks = list(find_breaks(released, current, announced=announced))
    assert not breaks, "\n".join(breaks)


def _sort_assessment(document, announced):
    """0.6 announces another order, and other codes for some fixes. A row's `source` is a message."""
    assessment = document["assessment"]
    rows = [{**row, "source": bool(row["source"])} for row in assessment["requirements"]]
    if "half-load" in announced:
        rows = [{**row, "code": "hold"} if row["code"] == "half-load" else row for row in rows]
    fixes = [fix for fix in assessment["fixes"] if fix["code"] not in announced]
    rows, fixes = (sorted(items, key=lambda item: item["code"]) for items in (rows, fixes))
    return {**document, "assessment": {**assessment, "requirements": rows, "fixes": fixes}}


def _find_missing_items(released, current, path, announced):
    """Released items keep their order; new items may come between them."""
    position = 0
    for index, item in enumerate(released):
        matches = (n for n in range(position, len(current)) if not any(find_breaks(item, current[n], path, announced)))
        match = next(matches, None)
        if match is not None:
            position = match + 1
        elif len(current) == len(released) and position <= index:
            yield from find_breaks(item, current[index], f"{path}[{index}]", announced)
        else:
            yield f"{path}[{index}] is missing: {json.dumps(item)[:200]}"


def _find_missing_keys(released, current, path, announced):
    """A key that only some released items have is optional."""
    released_keys = set.intersection(*map(set, released)) if released else set()
    for key in sorted({key for item in current for key in released_keys - announced - item.keys()}):
        yield f"{path}[].{key} is missing"


def _is_same_value(released, current):
    if isinstance(released, str) and " " in released:
        # The wording of messages is not part of the interface.
        return isinstance(current, str) and current != ""
    if isinstance(released, float) and type(current) in (int, float):
        return math.isclose(released, current, rel_tol=1e-6)
    return type(released) is type(current) and released == current
