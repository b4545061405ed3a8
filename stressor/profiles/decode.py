"""From a pprof profile (profile.proto of github.com/google/pprof) to CPU time by stack.

Two passes over the protocol buffer, as samples come before the tables that they point into. What is
counted has a limit, so that no input makes this take more than 100 MiB: Python keeps a number of
one byte in forty.
"""

from array import array
from collections.abc import Mapping
from dataclasses import dataclass, field

from stressor.errors import ProfileError
from stressor.profiles.names import printable
from stressor.profiles.wire import fields, numbers, signed, unpacked

Stack = tuple[str, ...]
"""Names of functions, the outermost first. Inlined ones are functions like any other."""

CPU = "cpu/nanoseconds"
UNKNOWN = "[unknown]"
"""A function without a name, as perf writes it."""

MOST_STACKS = 60_000
"""Different ones. 30 s of 20 busy cores are as many samples, and most stacks repeat."""
MOST_FRAMES = 2_000_000
"""Calls in all samples together, 33 in each."""
MOST_DEPTH = 1024
"""Go records the innermost 64 calls of a stack (maxCPUProfStack); inlined functions come on top."""
MOST_ENTRIES = 80_000
"""Functions, and places in code: a kubelet has about as many functions, and calls few of them."""
MOST_LINES = 200_000
"""Functions at all places: two or three each, by what is inlined."""
MOST_STRINGS = 400_000
"""Names of functions and files, and labels."""
MOST_NAME_BYTES = 4 * 2**20
"""All names of functions: 50 bytes for each of MOST_ENTRIES."""
LONGEST_NAME_BYTES = 1000
"""The rest of a name is left out. Those of Kubernetes have 60."""
MOST_FIELDS = 1_000_000
"""Entries of all tables together, and samples: the limits above allow no more. This one is for what
the format does not know, which would take seconds to pass over."""
MOST_KINDS = 16
"""What samples may count. Go's profiles count two or four things."""


@dataclass(frozen=True, slots=True)
class Profile:
    """CPU time in ns by stack, never without any.

    `period_ns` is the CPU time that one sample stands for; `duration_ns` how long was recorded, and
    `began_ns` since when (Unix). None: the profile does not say.
    """

    stacks: Mapping[Stack, int]
    period_ns: int
    duration_ns: int | None
    began_ns: int | None

    @property
    def busy_ns(self) -> int:
        """All CPU time."""
        return sum(self.stacks.values())


@dataclass(slots=True)
class _Tables:
    """What samples point into, by id, and the numbers of the profile itself. Strings are kept as
    the places where they begin and end; `kinds` are pairs of strings."""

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
    """The CPU profile in a file's bytes. Raises ProfileError, without the file's name."""
    data = unpacked(packed)
    tables = _tables(data)
    cpu = _cpu(data, tables)
    stacks = _stacks(data, _frames(data, tables), cpu, len(tables.kinds))
    if not any(stacks.values()):
        raise ProfileError("no samples: the program took no CPU. Record it under load, or longer")
    if all(name == UNKNOWN for stack in stacks for name in stack):
        raise ProfileError("no names of functions in it: is it of a program that is not Go's?")
    if tables.period_ns <= 0:
        raise ProfileError("it does not say how much CPU time a sample stands for")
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
            _most(len(tables.kinds), MOST_KINDS, "kinds of values")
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
    """The first two numbers of a message: type and unit of a value, id and name of a function,
    function and line of a call."""
    first = second = 0
    for number, value, stop in fields(data, at, end):
        if number == 1 and stop is None:
            first = value
        elif number == 2 and stop is None:
            second = value
    return first, second


def _location(data: bytes, at: int, end: int, tables: _Tables) -> None:
    """Its lines are the functions that were inlined there, the innermost first."""
    own, lines = 0, []
    for number, value, stop in fields(data, at, end):
        if number == 1 and stop is None:
            own = value
        elif number == 4 and stop is not None:
            lines.append(_pair(data, value, stop)[0])
            _most(tables.lines + len(lines), MOST_LINES, "inlined functions")
    tables.locations[own] = tuple(lines)
    tables.lines += len(lines)
    _most(len(tables.locations), MOST_ENTRIES, "places in code")


def _cpu(data: bytes, tables: _Tables) -> int:
    """Which of a sample's values is CPU time."""
    kinds = ["/".join(_text(data, tables, index) for index in kind) for kind in tables.kinds]
    if CPU not in kinds:
        found = ", ".join(printable(kind[:40]) for kind in kinds)
        raise ProfileError(f"no CPU profile: it counts {found or 'nothing'}")
    return kinds.index(CPU)


def _text(data: bytes, tables: _Tables, index: int) -> str:
    if index >= len(tables.begins):
        raise ProfileError(f"damaged: there is no string {index}")
    return str(data[tables.begins[index] : tables.ends[index]], "utf-8", "replace")


def _frames(data: bytes, tables: _Tables) -> dict[int, Stack]:
    """The functions at each place, the innermost first. Empties the table of places."""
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
            raise ProfileError("damaged: a sample has more or fewer values than there are kinds")
        spent_ns = signed(values[cpu])
        if spent_ns < 0:
            raise ProfileError("CPU time below 0: is it a difference of two profiles?")
        stack = _stack(places, frames)
        total += len(stack)
        _most(total, MOST_FRAMES, "calls in all samples")
        stacks[stack] = stacks.get(stack, 0) + spent_ns
        _most(len(stacks), MOST_STACKS, "different stacks")
    return stacks


def _sample(data: bytes, at: int, end: int) -> tuple[list[int], list[int]]:
    """Its places, the innermost first, and its values."""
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
            raise ProfileError(f"damaged: a sample was taken at a place {place} that is not there")
        found += frames[place]
        _most(len(found), MOST_DEPTH, "calls in one stack")
    found.reverse()
    return tuple(found) or (UNKNOWN,)


def _most(count: int, most: int, what: str) -> None:
    if count > most:
        raise ProfileError(f"more than {most:,} {what}: record for less time")
