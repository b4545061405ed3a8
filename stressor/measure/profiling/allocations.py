"""Find what a Go program allocated between two of its `allocs` profiles, each of which counts from its start.

An API server that has run for months has many times the stacks of a CPU profile, and few of them allocate during one
phase. So only those are kept, and the others only as a hash.
"""

from collections import Counter
from collections.abc import Mapping
from dataclasses import dataclass

from stressor.base.errors import ProfileError
from stressor.measure.profiling.pprof import (
    MAX_FRAMES,
    MAX_STACKS,
    ProfileTooLargeError,
    SampleType,
    Stack,
    decode_samples,
)

ALLOCATION_SAMPLES = SampleType("alloc_space/bytes", "an allocation profile", "allocated bytes", 64 * 2**20, 30_000_000)
"""The limits allow about 500,000 samples of 60 calls."""
_MAX_LOST_SHARE = 0.01
"""Of the added bytes. One process loses none, unless Go names a stack's inlined frames differently the second time."""
_PROFILER_PREFIX = "runtime/pprof."


@dataclass(frozen=True, slots=True)
class Allocations:
    """Allocated bytes by stack. Never empty. Go takes one sample for each `period_bytes`, on average."""

    stacks: Mapping[Stack, int]
    period_bytes: int


def subtract_allocations(before: bytes, after: bytes) -> Allocations:
    """Return what was allocated between two profiles of one process. Raises ProfileError, which names no file."""
    try:
        return _subtract_profiles(before, after)
    except ProfileTooLargeError as error:
        raise ProfileError(f"the allocation profile is too large: {error.excess}") from error


def _subtract_profiles(before: bytes, after: bytes) -> Allocations:
    unmatched: Counter[int] = Counter()
    for stack, size_bytes in decode_samples(before, ALLOCATION_SAMPLES).values:
        unmatched[hash(stack)] += size_bytes
    later = decode_samples(after, ALLOCATION_SAMPLES)
    added: Counter[Stack] = Counter()
    frames = 0
    for stack, size_bytes in later.values:
        key = hash(stack)
        old_bytes = min(size_bytes, unmatched[key])
        unmatched[key] -= old_bytes
        # Writing the first profile allocates, and more so the longer the program has run.
        if size_bytes == old_bytes or any(name.startswith(_PROFILER_PREFIX) for name in stack):
            continue
        if stack not in added:
            frames += len(stack)
        added[stack] += size_bytes - old_bytes
        if len(added) > MAX_STACKS or frames > MAX_FRAMES:
            raise ProfileTooLargeError(f"more than {MAX_STACKS:,} stacks or {MAX_FRAMES:,} calls allocated")
    if unmatched.total() > _MAX_LOST_SHARE * added.total():
        raise ProfileError("allocation totals fell: the program restarted, or another server gave the second profile")
    if not added:
        raise ProfileError("no allocation was sampled")
    if later.period <= 0:
        raise ProfileError("the profile has no sampling period")
    return Allocations(added, later.period)
