import json
from collections.abc import Iterator, Mapping

LARGEST = 1e30
"""Far above any 64-bit counter, and far below overflow: the journal cannot store infinity, and a failed write stops the
controller."""
OVERRUN_SLACK_S = 2.0
"""Durations are rounded to whole seconds, and a tool finishes its last operation."""
_ANY_TOOL = {
    124: "reached its time limit",
    137: "killed (SIGKILL)",
    143: "terminated (SIGTERM)",
}


def documents(text: str) -> Iterator[Mapping[str, object]]:
    """Yield the complete JSON objects in a log, skipping the text around them."""
    decoder = json.JSONDecoder()
    start = text.find("{")
    while start >= 0:
        try:
            document, end = decoder.raw_decode(text, start)
        except (ValueError, RecursionError):
            return
        yield document
        start = text.find("{", end)


def at(said: object, *path: str) -> object:
    """Return the value at `path` in a JSON object, or None."""
    for key in path:
        said = said.get(key) if isinstance(said, Mapping) else None
    return said


def figure(said: object, *path: str, scale: float = 1.0) -> float | None:
    """Return the number at `path` times `scale`, or None. Booleans and NaN are not numbers."""
    value = at(said, *path)
    if isinstance(value, bool) or not isinstance(value, int | float):
        return None
    return value * scale if abs(value) < LARGEST else None


def exit_problems(tool: str, exit_code: int | None, words: Mapping[int, str]) -> tuple[str, ...]:
    """Describe a non-zero or unknown exit code, using the tool's `messages`."""
    if exit_code is None:
        return ("the exit code is not known",)
    if exit_code == 0:
        return ()
    told = {**_ANY_TOOL, **words}.get(exit_code, f"not a known exit code of {tool}")
    return (f"exit code {exit_code}: {told}",)


def describe_overrun(ran_s: float | None, requested_s: float) -> tuple[str, ...]:
    """Return a note if a tool ran markedly longer than requested. It does not change the verdict:
    the load was there."""
    if ran_s is None or ran_s <= requested_s + OVERRUN_SLACK_S:
        return ()
    return (
        f"ran {ran_s:.1f} s, {ran_s - requested_s:.1f} s longer than the {requested_s:.1f} s"
        " requested: check the node for stalled I/O or CPU starvation",
    )
