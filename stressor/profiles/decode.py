"""Decoding takes two passes, because samples precede the tables that they refer to. The limits keep memory under 100
MiB for any input: Python needs about 40 bytes for a one-byte number."""

from array import array
from collections.abc import Mapping
from dataclasses import dataclass, field

from stressor.errors import ProfileError
from stressor.profiles.names import printable
from stressor.profiles.wire import fields, numbers, signed, unpacked

Stack = tuple[str, ...]
"""Function names, outermost first. Inlined functions are ordinary frames."""

CPU = "cpu/nanoseconds"
UNKNOWN = "[unknown]"
"""A function without a name, as perf writes it."""

MOST_STACKS = 60_000
"""Distinct stacks. 30 s on 20 busy cores give this many samples, and most stacks repeat."""
MOST_FRAMES = 2_000_000
"""Frames in all samples together, at 33 per sample."""
MOST_DEPTH = 1024
"""Go records the innermost 64 calls (maxCPUProfStack); inlined functions add to that."""
MOST_ENTRIES = 80_000
"""Functions or locations. A kubelet has about this many functions and calls few of them."""
MOST_LINES = 200_000
"""Lines of all locations: two or three each, because of inlining."""
MOST_STRINGS = 400_000
"""Function names, file names and labels."""
MOST_NAME_BYTES = 4 * 2**20
"""All function names together: 50 bytes for each of MAX_TABLE_ENTRIES."""
LONGEST_NAME_BYTES = 1000
"""Longer names are truncated. Kubernetes' are about 60 bytes."""
MOST_FIELDS = 1_000_000
"""All table entries and samples. This bounds unknown fields, which could take seconds to skip."""
MOST_KINDS = 16
"""Go's profiles have two or four sample types."""


@dataclass(frozen=True, slots=True)
class Profile:
    """CPU time in ns by stack. Never empty.

    `period_ns` is the CPU time per sample, `duration_ns` the recording time, and `started_ns` its Unix start. None
    means that the profile does not have the value.
    """

    stacks: Mapping[Stack, int]
    period_ns: int
    duration_ns: int | None
    began_ns: int | None

    @property
    def busy_ns(self) -> int:
        return sum(self.stacks.values())


@dataclass(slots=True)
class _Tables:
    """The tables that samples refer to, and the profile's scalar fields.

    Strings are stored as offsets. Sample types are pairs of string indexes.
    """

    kinds: list[tuple[int, int]] = field(default_factory=list)
    begins: "array[int]" = field(default_factory=lambda: array("I"))
    ends: "array[int]" = field(default_factory=lambda: array("I"))
    functions: dict[int, int] = field(default_factory=dict)
    locations: dict[int, tuple[int, ...]] = field(default_factory=dict)
    lines: int = 0
    began_ns: int = 0
    duration_ns: int = 0
    period_ns: int = 0


def decode(packed: bytes) -> Profile:
    """Decode a CPU profile. Raises ProfileError, which does not name the file."""
    data = unpacked(packed)
    tables = _tables(data)
    cpu = _cpu(data, tables)
    stacks = _stacks(data, _frames(data, tables), cpu, len(tables.kinds))
    if not any(stacks.values()):
        raise ProfileError("no samples: the program used no CPU. Record it under load, or longer")
    if all(name == UNKNOWN for stack in stacks for name in stack):
        raise ProfileError("the profile has no function names. It may not be from a Go program.")
    if tables.period_ns <= 0:
        raise ProfileError("the profile has no sampling period")
    return Profile(
        stacks,
        tables.period_ns,
        tables.duration_ns if tables.duration_ns > 0 else None,
        tables.began_ns if tables.began_ns > 0 else None,
    )


def _tables(data: bytes) -> _Tables:
    tables = _Tables()
    for count, (number, value, end) in enumerate(fields(data, 0, len(data))):
        _most(count, MOST_FIELDS, "entries")
        if end is None:
            _number(number, signed(value), tables)
        elif number == 1:
            tables.kinds.append(_pair(data, value, end))
            _most(len(tables.kinds), MOST_KINDS, "sample types")
        elif number == 4:
            _location(data, value, end, tables)
        elif number == 5:
            own, name = _pair(data, value, end)
            tables.functions[own] = name
            _most(len(tables.functions), MOST_ENTRIES, "functions")
        elif number == 6:
            tables.begins.append(value)
            tables.ends.append(min(end, value + LONGEST_NAME_BYTES))
            _most(len(tables.begins), MOST_STRINGS, "strings")
    return tables


def _number(number: int, value: int, tables: _Tables) -> None:
    if number == 9:
        tables.began_ns = value
    elif number == 10:
        tables.duration_ns = value
    elif number == 12:
        tables.period_ns = value


def _pair(data: bytes, at: int, end: int) -> tuple[int, int]:
    """Read the first two numbers of a ValueType (type, unit), Function (id, name) or Line (function, line)."""
    first = second = 0
    for number, value, stop in fields(data, at, end):
        if number == 1 and stop is None:
            first = value
        elif number == 2 and stop is None:
            second = value
    return first, second


def _location(data: bytes, at: int, end: int, tables: _Tables) -> None:
    """Read a Location. Its lines are the inlined functions, innermost first."""
    own, lines = 0, []
    for number, value, stop in fields(data, at, end):
        if number == 1 and stop is None:
            own = value
        elif number == 4 and stop is not None:
            lines.append(_pair(data, value, stop)[0])
            _most(tables.lines + len(lines), MOST_LINES, "inlined functions")
    tables.locations[own] = tuple(lines)
    tables.lines += len(lines)
    _most(len(tables.locations), MOST_ENTRIES, "code locations")


def _cpu(data: bytes, tables: _Tables) -> int:
    """Return the index of the CPU time among a sample's values."""
    kinds = ["/".join(_text(data, tables, index) for index in kind) for kind in tables.kinds]
    if CPU not in kinds:
        found = ", ".join(printable(kind[:40]) for kind in kinds)
        raise ProfileError(f"not a CPU profile: it counts {found or 'nothing'}")
    return kinds.index(CPU)


def _text(data: bytes, tables: _Tables, index: int) -> str:
    if index >= len(tables.begins):
        raise ProfileError(f"damaged: there is no string {index}")
    return str(data[tables.begins[index] : tables.ends[index]], "utf-8", "replace")


def _frames(data: bytes, tables: _Tables) -> dict[int, Stack]:
    """Return the functions at each location, innermost first. Empties the location table."""
    names = {0: UNKNOWN}
    spent = 0

    def name_of(function: int) -> str:
        nonlocal spent
        index = tables.functions.get(function, 0)
        if index not in names:
            names[index] = _text(data, tables, index) or UNKNOWN
            spent += tables.ends[index] - tables.begins[index]
            _most(spent, MOST_NAME_BYTES, "bytes of names")
        return names[index]

    frames: dict[int, Stack] = {}
    while tables.locations:
        own, lines = tables.locations.popitem()
        frames[own] = tuple(map(name_of, lines)) or (UNKNOWN,)
    return frames


def _stacks(data: bytes, frames: Mapping[int, Stack], cpu: int, values_each: int) -> dict[Stack, int]:
    stacks: dict[Stack, int] = {}
    total = 0
    for number, at, end in fields(data, 0, len(data)):
        if number != 2 or end is None:
            continue
        places, values = _sample(data, at, end)
        if len(values) != values_each:
            raise ProfileError("damaged: a sample's value count differs from the number of sample types")
        spent_ns = signed(values[cpu])
        if spent_ns < 0:
            raise ProfileError("negative CPU time. It may be a diff of two profiles.")
        stack = _stack(places, frames)
        total += len(stack)
        _most(total, MOST_FRAMES, "calls in all samples")
        stacks[stack] = stacks.get(stack, 0) + spent_ns
        _most(len(stacks), MOST_STACKS, "distinct stacks")
    return stacks


def _sample(data: bytes, at: int, end: int) -> tuple[list[int], list[int]]:
    """Return a sample's location ids, innermost first, and its values."""
    places: list[int] = []
    values: list[int] = []
    for number, value, stop in fields(data, at, end):
        if number == 1:
            places += numbers(data, value, stop)
            _most(len(places), MOST_DEPTH, "calls in one stack")
        elif number == 2:
            values += numbers(data, value, stop)
            _most(len(values), MOST_KINDS, "values of one sample")
    return places, values


def _stack(places: list[int], frames: Mapping[int, Stack]) -> Stack:
    found: list[str] = []
    for place in places:
        if place not in frames:
            raise ProfileError(f"damaged: a sample refers to the unknown location {place}")
        found += frames[place]
        _most(len(found), MOST_DEPTH, "calls in one stack")
    found.reverse()
    return tuple(found) or (UNKNOWN,)


def _most(count: int, most: int, what: str) -> None:
    if count > most:
        raise ProfileError(f"more than {most:,} {what}: record for less time")
