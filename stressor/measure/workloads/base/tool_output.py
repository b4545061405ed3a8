"""Parse the JSON output and exit codes of load tools, and compare their running time with the request."""

import json
from collections.abc import Iterator, Mapping

MAX_METRIC_VALUE = 1e30
"""Far above any 64-bit counter, and far below overflow: the journal cannot store infinity, and a failed write stops the
controller."""
OVERRUN_SLACK_S = 2.0
"""Durations are rounded to whole seconds, and a tool finishes its last operation."""
EARLY_END_SLACK_S = 1.0
_COMMON_EXIT_MESSAGES = {124: "reached its time limit", 137: "killed (SIGKILL)", 143: "terminated (SIGTERM)"}


def iter_json_objects(text: str) -> Iterator[Mapping[str, object]]:
    """Yield the complete JSON objects in a log, skipping the text around them."""
    decoder = json.JSONDecoder()
    start = text.find("{")
    while start >= 0:
        try:
            document, end = decoder.raw_decode(text, start)
        except ValueError, RecursionError:
            return
        yield document
        start = text.find("{", end)


def get_json_value(document: object, *path: str) -> object:
    """Return the value at `path` in a JSON object, or None."""
    for key in path:
        document = document.get(key) if isinstance(document, Mapping) else None
    return document


def get_json_number(document: object, *path: str, scale: float = 1.0) -> float | None:
    """Return the number at `path` times `scale`, or None. Booleans and NaN are not numbers."""
    value = get_json_value(document, *path)
    if isinstance(value, bool) or not isinstance(value, int | float):
        return None
    return value * scale if abs(value) < MAX_METRIC_VALUE else None


def describe_exit_code(tool: str, exit_code: int | None, messages: Mapping[int, str]) -> tuple[str, ...]:
    """Describe a non-zero or unknown exit code, using the tool's `messages`."""
    if exit_code is None:
        return ("the exit code is not known",)
    if exit_code == 0:
        return ()
    meaning = {**_COMMON_EXIT_MESSAGES, **messages}.get(exit_code, f"not a known exit code of {tool}")
    return (f"exit code {exit_code}: {meaning}",)


def describe_early_end(ran_s: float, requested_s: float) -> tuple[str, ...]:
    """Return a problem if a tool ran markedly shorter than requested."""
    is_early = ran_s < requested_s - EARLY_END_SLACK_S
    return (f"ended early: ran {ran_s:.1f} s of {requested_s:.1f} s",) if is_early else ()


def describe_overrun(ran_s: float | None, requested_s: float) -> tuple[str, ...]:
    """Return a note if a tool ran markedly longer than requested. It does not change the verdict:
    the load was there."""
    if ran_s is None or ran_s <= requested_s + OVERRUN_SLACK_S:
        return ()
    return (
        f"ran {ran_s:.1f} s, {ran_s - requested_s:.1f} s longer than the {requested_s:.1f} s"
        " requested: check the node for stalled I/O or CPU starvation",
    )
