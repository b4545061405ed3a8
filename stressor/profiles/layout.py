from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass

from stressor.profiles.decode import Stack

MAX_LEVELS = 256
"""Deeper calls are omitted. Only malicious or endlessly recursive stacks have them."""
_ORIGIN = (0, 0)


@dataclass(frozen=True, slots=True)
class FlameFrame:
    """A function at one call path, `depth` calls deep and called by `caller`.

    `left_ns` and `after_ns` are its offset and width, in CPU time of the drawn profile. `before_ns` is its width in the
    other profile.
    """

    name: str
    caller: str
    depth: int
    left_ns: int
    before_ns: int
    after_ns: int


def lay_out_frames(
    before: Mapping[Stack, int], after: Mapping[Stack, int], min_fraction: float
) -> Iterator[FlameFrame]:
    """Yield the frames that make up at least `min_fraction` of either profile, callees first.

    A frame that only `before` has is 0 wide.
    """
    limits = sum(before.values()) * min_fraction, sum(after.values()) * min_fraction
    # The current offset in both profiles, and the offsets at which the open frames began.
    offset = _ORIGIN
    starts: list[tuple[int, int]] = []
    open_stack: Stack = ()
    for stack in (*sorted(before.keys() | after.keys()), ()):
        shared = _count_common_prefix(open_stack, stack)
        while len(starts) > shared:
            was, left = starts.pop()
            before_ns, after_ns = offset[0] - was, offset[1] - left
            depth = len(starts)
            if depth < MAX_LEVELS and (before_ns > limits[0] or after_ns > limits[1]):
                caller = open_stack[depth - 1] if depth else ""
                yield FlameFrame(open_stack[depth], caller, depth, left, before_ns, after_ns)
        starts += [offset] * (len(stack) - shared)
        open_stack = stack
        offset = offset[0] + before.get(stack, 0), offset[1] + after.get(stack, 0)


def find_removed_frames(visible_frames: Sequence[FlameFrame]) -> list[FlameFrame]:
    """Return the outermost frames that only the earlier profile has, largest first.

    `visible_frames` must be in the order of `lay_out_frames`.
    """
    removed: list[FlameFrame] = []
    within: int | None = None
    for frame in reversed(visible_frames):
        if within is not None and frame.depth > within:
            continue
        within = frame.depth if frame.after_ns == 0 else None
        if within is not None:
            removed.append(frame)
    return sorted(removed, key=lambda entry: -entry.before_ns)


def _count_common_prefix(first: Stack, second: Stack) -> int:
    count = 0
    for first_name, second_name in zip(first, second, strict=False):
        if first_name != second_name:
            break
        count += 1
    return count
