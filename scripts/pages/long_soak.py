"""The target and the result of the `long-soak` experiment."""

from collections.abc import Iterator, Mapping
from typing import Any

from scripts.pages.summary import Evaluation

SOAK_S, CUT_COUNT, MAX_MEMORY_GROWTH = 7200, 3, 0.1


def measure_growth(attempt: Mapping[str, Any]) -> tuple[float, float]:
    """Return the growth of memory, as a share, and of descriptors: from minutes 5 to 10 to the last five."""
    first, last = attempt["usage"][1], attempt["usage"][-1]
    return last["memory_bytes"] / first["memory_bytes"] - 1, last["descriptors"] - first["descriptors"]


def list_long_soak_problems(attempt: Mapping[str, Any]) -> Iterator[str]:
    if attempt["exit_code"] != 0 or "gaps_s" not in attempt:
        yield f"{attempt['last_command']} ended with exit code {attempt['exit_code']}"
        return
    memory_growth, descriptor_growth = measure_growth(attempt)
    if len(attempt["gaps_s"]) < CUT_COUNT:
        yield f"{len(attempt['gaps_s'])} gaps for {CUT_COUNT} cuts"
    if memory_growth > MAX_MEMORY_GROWTH:
        yield f"memory {memory_growth:+.0%}"
    if descriptor_growth > 0:
        yield f"descriptors {descriptor_growth:+g}"


def evaluate_long_soak(data: Mapping[str, Any]) -> Evaluation:
    attempt = data["attempts"][-1]
    if problems := list(list_long_soak_problems(attempt)):
        return ", ".join(problems), False
    memory_growth, _ = measure_growth(attempt)
    return f"{memory_growth:+.1%} memory", True
