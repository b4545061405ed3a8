from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass

from stressor.profiles.decode import Stack

MOST_LEVELS = 256
"""Deeper calls are omitted. Only malicious or endlessly recursive stacks have them."""
_NONE = (0, 0)


@dataclass(frozen=True, slots=True)
class Frame:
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


def frames(before: Mapping[Stack, int], after: Mapping[Stack, int], least: float) -> Iterator[Frame]:
    """Yield the frames that make up at least `min_fraction` of either profile, callees first.

    A frame that only `before` has is 0 wide.
    """
    limits = sum(before.values()) * least, sum(after.values()) * least
    # The current offset in both profiles, and the offsets at which the open frames began.
    at = _NONE
    begun: list[tuple[int, int]] = []
    open_: Stack = ()
    for stack in (*sorted(before.keys() | after.keys()), ()):
        shared = _shared(open_, stack)
        while len(begun) > shared:
            was, left = begun.pop()
            before_ns, after_ns = at[0] - was, at[1] - left
            depth = len(begun)
            if depth < MOST_LEVELS and (before_ns > limits[0] or after_ns > limits[1]):
                caller = open_[depth - 1] if depth else ""
                yield Frame(open_[depth], caller, depth, left, before_ns, after_ns)
        begun += [at] * (len(stack) - shared)
        open_ = stack
        at = at[0] + before.get(stack, 0), at[1] + after.get(stack, 0)


def elided(drawn: Sequence[Frame]) -> list[Frame]:
    """Return the outermost frames that only the earlier profile has, largest first.

    `visible_frames` must be in the order of `lay_out_frames`.
    """
    found: list[Frame] = []
    within: int | None = None
    for frame in reversed(drawn):
        if within is not None and frame.depth > within:
            continue
        within = frame.depth if frame.after_ns == 0 else None
        if within is not None:
            found.append(frame)
    return sorted(found, key=lambda one: -one.before_ns)


def _shared(one: Stack, other: Stack) -> int:
    count = 0
    for mine, yours in zip(one, other, strict=False):
        if mine != yours:
            break
        count += 1
    return count
