"""Decode pprof CPU and allocation profiles: gzip around a protocol buffer (profile.proto of github.com/google/pprof).

The input is untrusted. Any damage raises ProfileError, and sizes are checked before data is copied. Function
names must be escaped for display.

Decoding takes two passes, because samples precede the tables that they refer to. The limits keep memory under 100 MiB
for any CPU profile: Python needs about 40 bytes for a one-byte number.
"""

import re
import zlib
from array import array
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field

from stressor.base.common.varint import parse_varint
from stressor.base.errors import ProfileError

MAX_PROFILE_BYTES = 16 * 2**20
"""A sample of 33 calls takes about 100 bytes and the tables are smaller, so this is twice what the decoder's other
limits allow."""
MAX_GZIP_BYTES = MAX_PROFILE_BYTES // 2
"""gzip shrinks real profiles to a quarter."""
MAX_PACKED_FIELD_BYTES = 2**14
"""Size limit of a packed repeated field. The deepest allowed stack fits."""

_GZIP_MAGIC = b"\x1f\x8b"
_FIRST_BYTES = frozenset(
    [number << 3 | 2 for number in (1, 2, 3, 4, 5, 6, 11, 13)]
    + [number << 3 for number in (7, 8, 9, 10, 12, 13, 14, 15)]
)
"""The tags of the fields in profile.proto. Writers put the fields in any order."""
_CONTROL_BYTE = re.compile(rb"[\x00-\x08\x0e-\x1a]")
"""Every profile has such bytes, and text has none. The tag is not enough: Go's first one is the letter H."""
_SIGN_BIT = 63
_VARINT, _FIXED64, _LENGTH_DELIMITED, _FIXED32 = 0, 1, 2, 5

ProtoField = tuple[int, int, int | None]
"""(number, value, None) for a varint; (number, start, end) for a string, message or packed field."""


class EmptyProfileError(ProfileError):
    """The profile is valid, but the program used no CPU time."""


class ProfileTooLargeError(ProfileError):
    """The profile exceeds one of the decoder's limits. Only a CPU profile shrinks with a shorter recording."""

    def __init__(self, excess: str) -> None:
        super().__init__(f"{excess}: record for less time")
        self.excess = excess


def decompress_profile(packed: bytes, max_bytes: int = MAX_PROFILE_BYTES) -> bytes:
    """Return the protocol buffer. Raises ProfileError if the input is not a profile, truncated or too large."""
    if not packed.startswith(_GZIP_MAGIC):
        if not packed or packed[0] not in _FIRST_BYTES or not _CONTROL_BYTE.search(packed):
            raise ProfileError("not a pprof profile. It may be text or an error response.")
        if len(packed) > max_bytes:
            raise ProfileTooLargeError(f"larger than {max_bytes >> 20} MiB")
        return packed
    if len(packed) > MAX_GZIP_BYTES:
        raise ProfileTooLargeError(f"larger than {MAX_GZIP_BYTES >> 20} MiB")
    stream = zlib.decompressobj(wbits=31)
    try:
        data = stream.decompress(packed, max_bytes + 1)
    except zlib.error as error:
        raise ProfileError(f"damaged: {error}") from error
    if len(data) > max_bytes:
        raise ProfileTooLargeError(f"more than {max_bytes >> 20} MiB unpacked")
    if not stream.eof:
        raise ProfileError("truncated: record it again")
    if stream.unused_data.strip():
        raise ProfileError("damaged: trailing data after the profile")
    return data


def iter_fields(data: bytes, offset: int, end: int) -> Iterator[ProtoField]:
    """Yield the fields between `offset` and `end`. Raises ProfileError if the encoding is broken.

    Fixed-width fields, which profiles do not use, are skipped.
    """
    while offset < end:
        tag, offset = _read_varint(data, offset, end)
        wire_type = tag & 7
        if wire_type == _VARINT:
            value, offset = _read_varint(data, offset, end)
            yield tag >> 3, value, None
        elif wire_type == _LENGTH_DELIMITED:
            size, offset = _read_varint(data, offset, end)
            _check_bounds(offset + size, end)
            yield tag >> 3, offset, offset + size
            offset += size
        elif wire_type in (_FIXED64, _FIXED32):
            offset += 8 if wire_type == _FIXED64 else 4
            _check_bounds(offset, end)
        else:
            raise ProfileError(f"damaged: no field begins at byte {offset}")


def read_repeated_varints(data: bytes, value: int, end: int | None) -> list[int]:
    """Return the values of a repeated field, packed or not."""
    if end is None:
        return [value]
    if end - value > MAX_PACKED_FIELD_BYTES:
        raise ProfileError(
            f"a sample has {end - value} bytes of numbers (limit {MAX_PACKED_FIELD_BYTES}): not a CPU profile"
        )
    values, offset = [], value
    while offset < end:
        # Most fit into one byte.
        number = data[offset]
        if number < 0x80:
            offset += 1
        else:
            number, offset = _read_varint(data, offset, end)
        values.append(number)
    return values


def to_int64(value: int) -> int:
    """Interpret an unsigned 64-bit value as an int64."""
    return value - 2**64 if value >> _SIGN_BIT else value


def _read_varint(data: bytes, offset: int, end: int) -> tuple[int, int]:
    try:
        return parse_varint(data, offset, end)
    except ValueError as error:
        raise ProfileError(f"damaged: {error}") from error


def _check_bounds(offset: int, end: int) -> None:
    if offset > end:
        raise ProfileError(f"damaged: a field ends {offset - end} bytes after its message")


def escape_unprintable(name: str) -> str:
    """Escape control and invisible characters, which are unsafe in terminals and XML. Other characters stay."""
    if name.isprintable():
        return name
    return "".join(c if c.isprintable() else f"\\x{ord(c):02x}" for c in name)


def shorten_function_name(name: str) -> str:
    """Shorten `k8s.io/kubernetes/pkg/kubelet/pleg.(*GenericPLEG).Relist` to `pleg.(*GenericPLEG).Relist`.

    Type arguments, which may be whole structs, become `[...]` as in Go's traces.
    """
    function, _, rest = name.partition("[")
    _, closed, method = rest.rpartition("]")
    text = f"{function}[...]{method}" if closed else name
    return text.rpartition("/")[2] or name


def format_share(share: float) -> str:
    """Format a share as a percentage with three significant digits and at most three decimals.

    A few thousand samples support no more. Values of 1000 and up (many cores) keep all their digits.
    """
    value = round(100 * share, 3)
    return f"{value:.0f}" if 999.5 <= abs(value) < 1e6 else f"{value:.3g}"


Stack = tuple[str, ...]
"""Function names, outermost first. Inlined functions are ordinary frames."""

UNKNOWN_FUNCTION = "[unknown]"
"""A function without a name, as perf writes it."""

MAX_STACKS = 60_000
"""Distinct stacks. 30 s on 20 busy cores give this many samples, and most stacks repeat."""
MAX_FRAMES = 2_000_000
"""Frames in all samples together, at 33 per sample."""
MAX_STACK_DEPTH = 1024
"""Go records the innermost 64 calls (maxCPUProfStack); inlined functions add to that."""
MAX_TABLE_ENTRIES = 80_000
"""Functions or locations. A kubelet has about this many functions and calls few of them."""
MAX_LINES = 200_000
"""Lines of all locations: two or three each, because of inlining."""
MAX_STRINGS = 400_000
"""Function names, file names and labels."""
MAX_TOTAL_NAME_BYTES = 4 * 2**20
"""All function names together: 50 bytes for each of MAX_TABLE_ENTRIES."""
MAX_NAME_BYTES = 1000
"""Longer names are truncated. Kubernetes' are about 60 bytes."""
MAX_FIELDS = 1_000_000
"""All table entries and samples. This bounds unknown fields, which could take seconds to skip."""
MAX_SAMPLE_TYPES = 16
"""Go's profiles have two or four sample types."""


@dataclass(frozen=True, slots=True)
class SampleType:
    """The value that is read from each sample, and the limits of a profile that has it."""

    name: str
    title: str
    quantity: str
    max_bytes: int
    max_frames: int


CPU_SAMPLES = SampleType("cpu/nanoseconds", "a CPU profile", "CPU time", MAX_PROFILE_BYTES, MAX_FRAMES)


@dataclass(frozen=True, slots=True)
class ProfileSamples:
    """Each sample's stack and value, decoded as they are iterated. A stack may occur in several samples.

    `period` is the value that one sample stands for. It and the times are 0 if the profile does not have them.
    """

    values: Iterator[tuple[Stack, int]]
    period: int
    duration_ns: int
    started_ns: int


@dataclass(frozen=True, slots=True)
class CpuProfile:
    """CPU time in ns by stack. Never empty.

    `period_ns` is the CPU time per sample, `duration_ns` the recording time, and `started_ns` its Unix start. None
    means that the profile does not have the value.
    """

    stacks: Mapping[Stack, int]
    period_ns: int
    duration_ns: int | None
    started_ns: int | None

    @property
    def busy_ns(self) -> int:
        return sum(self.stacks.values())


@dataclass(slots=True)
class _Tables:
    """The tables that samples refer to, and the profile's scalar fields.

    Strings are stored as offsets. Sample types are pairs of string indexes.
    """

    sample_types: list[tuple[int, int]] = field(default_factory=list)
    string_starts: array[int] = field(default_factory=lambda: array("I"))
    string_ends: array[int] = field(default_factory=lambda: array("I"))
    functions: dict[int, int] = field(default_factory=dict)
    locations: dict[int, tuple[int, ...]] = field(default_factory=dict)
    lines: int = 0
    started_ns: int = 0
    duration_ns: int = 0
    period: int = 0


def decode_profile(packed: bytes) -> CpuProfile:
    """Decode a CPU profile. Raises ProfileError, which does not name the file."""
    samples = decode_samples(packed, CPU_SAMPLES)
    stacks: dict[Stack, int] = {}
    for stack, spent_ns in samples.values:
        stacks[stack] = stacks.get(stack, 0) + spent_ns
        _check_limit(len(stacks), MAX_STACKS, "distinct stacks")
    if not any(stacks.values()):
        raise EmptyProfileError("no samples: the program used no CPU. Record it under load, or longer")
    if all(name == UNKNOWN_FUNCTION for stack in stacks for name in stack):
        raise ProfileError("the profile has no function names. It may not be from a Go program.")
    if samples.period <= 0:
        raise ProfileError("the profile has no sampling period")
    return CpuProfile(
        stacks,
        samples.period,
        samples.duration_ns if samples.duration_ns > 0 else None,
        samples.started_ns if samples.started_ns > 0 else None,
    )


def decode_samples(packed: bytes, sample_type: SampleType) -> ProfileSamples:
    """Decode a profile's tables. This, and iterating its samples, raise ProfileError."""
    data = decompress_profile(packed, sample_type.max_bytes)
    tables = _read_tables(data)
    index = _find_value_index(data, tables, sample_type)
    values = _iter_samples(data, _resolve_locations(data, tables), sample_type, index, len(tables.sample_types))
    return ProfileSamples(values, tables.period, tables.duration_ns, tables.started_ns)


def _read_tables(data: bytes) -> _Tables:
    tables = _Tables()
    for count, (number, value, end) in enumerate(iter_fields(data, 0, len(data))):
        _check_limit(count, MAX_FIELDS, "entries")
        if end is None:
            _store_scalar(number, to_int64(value), tables)
        elif number == 1:
            tables.sample_types.append(_read_pair(data, value, end))
            _check_limit(len(tables.sample_types), MAX_SAMPLE_TYPES, "sample types")
        elif number == 4:
            _read_location(data, value, end, tables)
        elif number == 5:
            function_id, name = _read_pair(data, value, end)
            tables.functions[function_id] = name
            _check_limit(len(tables.functions), MAX_TABLE_ENTRIES, "functions")
        elif number == 6:
            tables.string_starts.append(value)
            tables.string_ends.append(min(end, value + MAX_NAME_BYTES))
            _check_limit(len(tables.string_starts), MAX_STRINGS, "strings")
    return tables


def _store_scalar(number: int, value: int, tables: _Tables) -> None:
    if number == 9:
        tables.started_ns = value
    elif number == 10:
        tables.duration_ns = value
    elif number == 12:
        tables.period = value


def _read_pair(data: bytes, offset: int, end: int) -> tuple[int, int]:
    """Read the first two numbers of a ValueType (type, unit), Function (id, name) or Line (function, line)."""
    first = second = 0
    for number, value, stop in iter_fields(data, offset, end):
        if number == 1 and stop is None:
            first = value
        elif number == 2 and stop is None:
            second = value
    return first, second


def _read_location(data: bytes, offset: int, end: int, tables: _Tables) -> None:
    """Read a Location. Its lines are the inlined functions, innermost first."""
    location_id, lines = 0, []
    for number, value, stop in iter_fields(data, offset, end):
        if number == 1 and stop is None:
            location_id = value
        elif number == 4 and stop is not None:
            lines.append(_read_pair(data, value, stop)[0])
            _check_limit(tables.lines + len(lines), MAX_LINES, "inlined functions")
    tables.locations[location_id] = tuple(lines)
    tables.lines += len(lines)
    _check_limit(len(tables.locations), MAX_TABLE_ENTRIES, "code locations")


def _find_value_index(data: bytes, tables: _Tables, sample_type: SampleType) -> int:
    """Return the index of `sample_type` among a sample's values."""
    kinds = ["/".join(_read_string(data, tables, index) for index in kind) for kind in tables.sample_types]
    if sample_type.name not in kinds:
        listed = ", ".join(escape_unprintable(kind[:40]) for kind in kinds)
        raise ProfileError(f"not {sample_type.title}: it counts {listed or 'nothing'}")
    return kinds.index(sample_type.name)


def _read_string(data: bytes, tables: _Tables, index: int) -> str:
    if index >= len(tables.string_starts):
        raise ProfileError(f"damaged: there is no string {index}")
    return str(data[tables.string_starts[index] : tables.string_ends[index]], "utf-8", "replace")


def _resolve_locations(data: bytes, tables: _Tables) -> dict[int, Stack]:
    """Return the functions at each location, innermost first. Empties the location table."""
    names = {0: UNKNOWN_FUNCTION}
    name_bytes = 0

    def resolve_name(function: int) -> str:
        nonlocal name_bytes
        index = tables.functions.get(function, 0)
        if index not in names:
            names[index] = _read_string(data, tables, index) or UNKNOWN_FUNCTION
            name_bytes += tables.string_ends[index] - tables.string_starts[index]
            _check_limit(name_bytes, MAX_TOTAL_NAME_BYTES, "bytes of names")
        return names[index]

    frames: dict[int, Stack] = {}
    while tables.locations:
        location_id, lines = tables.locations.popitem()
        frames[location_id] = tuple(map(resolve_name, lines)) or (UNKNOWN_FUNCTION,)
    return frames


def _iter_samples(
    data: bytes, frames: Mapping[int, Stack], sample_type: SampleType, index: int, values_each: int
) -> Iterator[tuple[Stack, int]]:
    total = 0
    for number, offset, end in iter_fields(data, 0, len(data)):
        if number != 2 or end is None:
            continue
        location_ids, values = _read_sample(data, offset, end)
        if len(values) != values_each:
            raise ProfileError("damaged: a sample's value count differs from the number of sample types")
        value = to_int64(values[index])
        if value < 0:
            raise ProfileError(f"negative {sample_type.quantity}. It may be a diff of two profiles.")
        stack = _build_stack(location_ids, frames)
        total += len(stack)
        _check_limit(total, sample_type.max_frames, "calls in all samples")
        yield stack, value


def _read_sample(data: bytes, offset: int, end: int) -> tuple[list[int], list[int]]:
    """Return a sample's location ids, innermost first, and its values."""
    location_ids: list[int] = []
    values: list[int] = []
    for number, value, stop in iter_fields(data, offset, end):
        if number == 1:
            location_ids += read_repeated_varints(data, value, stop)
            _check_limit(len(location_ids), MAX_STACK_DEPTH, "calls in one stack")
        elif number == 2:
            values += read_repeated_varints(data, value, stop)
            _check_limit(len(values), MAX_SAMPLE_TYPES, "values of one sample")
    return location_ids, values


def _build_stack(location_ids: list[int], frames: Mapping[int, Stack]) -> Stack:
    names: list[str] = []
    for location_id in location_ids:
        if location_id not in frames:
            raise ProfileError(f"damaged: a sample refers to the unknown location {location_id}")
        names += frames[location_id]
        _check_limit(len(names), MAX_STACK_DEPTH, "calls in one stack")
    names.reverse()
    return tuple(names) or (UNKNOWN_FUNCTION,)


def _check_limit(count: int, limit: int, what: str) -> None:
    if count > limit:
        raise ProfileTooLargeError(f"more than {limit:,} {what}")


_MAPPING_FIELD, _STRING_FIELD, _FILENAME_FIELD = 3, 6, 5
"""Field numbers in profile.proto. A mapping names its file by a string index."""


def read_program_name(packed: bytes) -> str:
    """Return the base name of the profiled binary (the first mapping), or empty if unknown.

    Call it after `decode_profile`, which raises the same errors.
    """
    data, name_index, strings = decompress_profile(packed), None, 0
    for number, value, end in iter_fields(data, 0, len(data)):
        if end is None:
            continue
        if number == _MAPPING_FIELD and name_index is None:
            inner = iter_fields(data, value, end)
            name_index = next(
                (index for field_number, index, stop in inner if field_number == _FILENAME_FIELD and stop is None), 0
            )
        elif number == _STRING_FIELD:
            # Go writes all strings after the mappings.
            if strings == name_index:
                path = data[value:end].decode("utf-8", "replace")
                return escape_unprintable(path.rpartition("/")[2])
            strings += 1
    return ""
