"""What load tools leave behind: JSON somewhere in a container's log, and an exit code."""

import json
from collections.abc import Iterator, Mapping

LARGEST = 1e30
"""Far beyond any counter of 64 bits, and far from where sums become infinite: the journal takes
no infinity, and the decider ends over what it cannot write down."""
OVERRUN_SLACK_S = 2.0
"""Durations are rounded to whole seconds, and a tool finishes its last operation."""
_ANY_TOOL = {
    124: "ended by its own time limit",
    137: "killed (SIGKILL)",
    143: "terminated (SIGTERM)",
}


def documents(text: str) -> Iterator[Mapping[str, object]]:
    """The whole JSON objects in a log, in their order: text may stand before and between them."""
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
    """What stands at `path` in a JSON object; None where nothing does."""
    for key in path:
        said = said.get(key) if isinstance(said, Mapping) else None
    return said


def figure(said: object, *path: str, scale: float = 1.0) -> float | None:
    """The number at `path`, times `scale`; None where there is none. Neither `true` nor NaN is
    one."""
    value = at(said, *path)
    if isinstance(value, bool) or not isinstance(value, int | float):
        return None
    return value * scale if abs(value) < LARGEST else None


def exit_problems(tool: str, exit_code: int | None, words: Mapping[int, str]) -> tuple[str, ...]:
    """What the exit code of `tool` says, in its own `words`; empty for 0, which says nothing."""
    if exit_code is None:
        return ("the exit code is not known",)
    if exit_code == 0:
        return ()
    told = {**_ANY_TOOL, **words}.get(exit_code, f"not one of {tool}")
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
