"""Build and parse the parts of a measurement's name and source that code reads back.

These are formats, not messages. Name and source are the key of a series in the history, and released journals hold
them, so they must not be reworded.
"""

import re

STEP_REFERENCE = re.compile(r"(^|, )step (\d{1,9})(?=$|: )")
"""Matches the step in the results of `format_step_source` and `format_step_reason`."""
_CORES_NAME = re.compile(r"at (?P<cores>\d+(?:\.\d+)?(?:e[+-]\d\d)?) cores: (?P<name>.+)")


def format_step(index: int) -> str:
    return f"step {index}"


def format_step_source(source: str, index: int) -> str:
    """Return the source of a measurement that one step made."""
    return f"{source}, {format_step(index)}"


def format_step_reason(index: int, reason: str) -> str:
    """Return an item of `PhaseResult.reasons` about one step. The history discards that step's measurements."""
    return f"{format_step(index)}: {reason}"


def find_step(text: str) -> int | None:
    """Return the index of the step that a source or a reason names."""
    match = STEP_REFERENCE.search(text)
    return int(match[2]) if match else None


def format_cores_prefix(cores: float) -> str:
    """Return the start of the name of a measurement at one level of a CPU ramp."""
    return f"at {cores:.2g} cores: "


def parse_cores(full_name: str, name: str) -> float | None:
    """Return the busy cores if `full_name` is `name` after a `format_cores_prefix`, else None."""
    match = _CORES_NAME.fullmatch(full_name)
    if match is None or match["name"] != name:
        return None
    return float(match["cores"])


def split_condition(full_name: str) -> tuple[str, str]:
    """Split a name into its condition prefix, such as "at 0.41 cores: " or "", and the rest."""
    condition, separator, name = full_name.rpartition(": ")
    return condition + separator, name
