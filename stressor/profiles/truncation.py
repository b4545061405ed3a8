"""Go records only the innermost 64 calls of a stack. When a call chain gets shorter, outer callers become visible and
seem to have grown, although the program does the same work."""

from collections import Counter
from collections.abc import Iterable, Sequence

from stressor.profiles.decode import CpuProfile

MAX_RECORDED_DEPTH = 64
"""maxCPUProfStack of the Go runtime."""
EDGE_CALLS = 8
"""The outermost calls of a truncated stack, by which it is matched with stacks that show more. One
would not do: it may be the very function that the other version no longer calls."""


def is_truncated(stack: Sequence[str]) -> bool:
    """Whether outer calls may be missing. A profile does not mark this."""
    return len(stack) >= MAX_RECORDED_DEPTH


def compute_hidden_time(profile: CpuProfile, other: CpuProfile, names: Iterable[str]) -> Counter[str]:
    """Return, for each of `names`, the time in ns of the truncated stacks of `profile` that lack
    the function, but begin with calls that it makes somewhere in either profile."""
    truncated = {stack: ns for stack, ns in profile.stacks.items() if is_truncated(stack)}
    if not truncated:
        return Counter()
    # Sets of functions are bit masks, which keeps this linear in the number of calls.
    bits = {name: 1 << index for index, name in enumerate(names)}
    callers = {name: 0 for stack in truncated for name in stack[:EDGE_CALLS]}
    for stack in (*profile.stacks, *other.stacks):
        outer = 0
        for name in stack:
            if name in callers:
                callers[name] |= outer
            outer |= bits.get(name, 0)
    time_by_mask: Counter[int] = Counter()
    for stack, spent_ns in truncated.items():
        mask = 0
        for name in stack[:EDGE_CALLS]:
            mask |= callers[name]
        for name in stack:
            mask &= ~bits.get(name, 0)
        time_by_mask[mask] += spent_ns
    return Counter({name: sum(ns for mask, ns in time_by_mask.items() if mask & bit) for name, bit in bits.items()})
