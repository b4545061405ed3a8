"""Summarize the trials, and evaluate a guard's cost against invariant I10. No I/O."""

from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass
from typing import Any

ARMED = ("stressor, armed, paramiko", "stressor, armed, OpenSSH")
COLD_ABORT, LIVE_ABORT, PLAIN_SSH = "stressor abort, cold", "stressor abort, live run", "ssh"
GUARD_CORE_SHARE, GUARD_MIB = 0.01, 4.0

Document = Mapping[str, Any]


@dataclass(frozen=True, slots=True)
class TargetResult:
    """A measurement, and whether it met its `goal`."""

    label: str
    goal: str
    measured: str
    met: bool | None
    baseline: str = ""

    def format_comparison(self) -> str:
        return f"{self.measured} against {self.baseline}" if self.baseline else self.measured


def list_clock_values(trials: Iterable[Document], name: str, value: str) -> tuple[float, ...]:
    """`value` (median_ms, p99_ms) of the clock `name` in each trial that has every host."""
    results = (trial.get(name) for trial in trials)
    return tuple(entry[value] for entry in results if entry and not entry["missing"] and entry[value] is not None)


def compute_worst_ms(trials: Iterable[Document], name: str = "acked") -> float | None:
    """Return the worst p99 in ms, or None if a trial lacks a host."""
    trials = tuple(trials)
    values = list_clock_values(trials, name, "p99_ms")
    return max(values) if values and len(values) == len(trials) else None


def evaluate_guard_cost(document: Document) -> Iterator[TargetResult]:
    """Yield the CPU and the memory of one guard without load."""
    cost = document.get("cost")
    for label, key, limit, template in (
        ("An idle guard's CPU", "guard_core_share", GUARD_CORE_SHARE, "{:.2%} of a core"),
        ("An idle guard's memory", "guard_pss_mib", GUARD_MIB, "{:.3g} MiB"),
    ):
        goal = template.format(limit)
        # A guard that has exited, or was not found, costs nothing. That must not meet the target.
        if not cost or not cost["one_host"]["guard_processes"]:
            yield TargetResult(label, goal, "not measured", None)
            continue
        value = cost["one_host"][key]
        yield TargetResult(label, goal, template.format(value), value <= limit)
