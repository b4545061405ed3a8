"""Decoding pprof: what Go writes, what the format allows, and damaged input."""

import gzip
from collections.abc import Callable

import pytest
from hypothesis import given
from hypothesis import strategies as st

from stressor.base.errors import ExitCode, ProfileError
from stressor.measure.profiling import pprof
from stressor.measure.profiling.diff import aggregate_by_function
from stressor.measure.profiling.pprof import MAX_GZIP_BYTES, MAX_PROFILE_BYTES, CpuProfile, decode_profile
from tests.support import pprof_builder
from tests.support.pprof_builder import (
    BASE_STRINGS,
    PERIOD_NS,
    SAMPLE_TYPES,
    encode_bytes,
    encode_number,
    encode_packed,
    encode_strings,
    encode_unpacked,
)
from tests.support.pprof_fixtures import load_pprof_top, load_recorded_profile
from tests.support.pprof_mutations import SMALL, apply_edits

TRAILER = encode_number(12, PERIOD_NS)
STRING_TABLE = encode_strings((*BASE_STRINGS, "main", "leaf"))
FUNCTIONS = encode_bytes(5, encode_number(1, 1) + encode_number(2, 5)) + encode_bytes(
    5, encode_number(1, 2) + encode_number(2, 6)
)
LOCATIONS = encode_bytes(4, encode_number(1, 1) + encode_bytes(4, encode_number(1, 1))) + encode_bytes(
    4, encode_number(1, 2) + encode_bytes(4, encode_number(1, 2))
)
TABLES = FUNCTIONS + LOCATIONS + STRING_TABLE + TRAILER
SAMPLE = encode_bytes(2, encode_packed(1, (2, 1)) + encode_packed(2, (3, 3 * PERIOD_NS)))


def decode_compressed(data: bytes) -> CpuProfile:
    return decode_profile(gzip.compress(data, 1))


@pytest.mark.parametrize("name", ["allocated", "mix"])
def test_function_times_match_go_tool_pprof(name: str) -> None:
    """`mix` has hot inlined functions. pprof rounds times to the 10 ms sampling period."""
    decoded = aggregate_by_function(load_recorded_profile(name).stacks)
    assert len(decoded) > 200
    assert decoded == load_pprof_top(name)


def test_start_time_and_duration_are_decoded() -> None:
    decoded = load_recorded_profile("allocated")
    assert (decoded.busy_ns, decoded.period_ns) == (7_570_000_000, 10_000_000)
    assert decoded.duration_ns == pytest.approx(13.14e9, abs=5e6)
    assert decoded.started_ns == pytest.approx(1797942969e9, abs=1e9)


def test_a_stack_begins_with_its_outermost_function() -> None:
    assert decode_compressed(SAMPLE_TYPES + SAMPLE + TABLES).stacks == {("main", "leaf"): 3 * PERIOD_NS}


def test_inlined_functions_are_between_callers_and_callees() -> None:
    """The first line of a location is the innermost (profile.proto, Location.line)."""
    location = encode_bytes(
        4, encode_number(1, 3) + encode_bytes(4, encode_number(1, 2)) + encode_bytes(4, encode_number(1, 1))
    )
    sample = encode_bytes(2, encode_packed(1, (2, 3, 1)) + encode_packed(2, (1, 7)))
    decoded = decode_compressed(SAMPLE_TYPES + sample + location + TABLES)
    assert decoded.stacks == {("main", "main", "leaf", "leaf"): 7}


def test_numbers_may_be_packed_or_not_and_stacks_may_repeat() -> None:
    loose = encode_bytes(2, encode_unpacked(1, (2, 1)) + encode_unpacked(2, (1, 5)))
    mixed = encode_bytes(2, encode_packed(1, (2,)) + encode_number(1, 1) + encode_number(2, 1) + encode_packed(2, (6,)))
    assert decode_compressed(SAMPLE_TYPES + loose + SAMPLE + mixed + TABLES).stacks == {
        ("main", "leaf"): 3 * PERIOD_NS + 11
    }


def test_unknown_fields_are_skipped() -> None:
    unknown = (
        encode_number(99, 2**64 - 1)
        + encode_bytes(98, b"\xff" * 9)
        + pprof_builder.encode_varint(97 << 3 | 1)
        + b"\xff" * 8
        + pprof_builder.encode_varint(96 << 3 | 5)
        + b"\xff" * 4
    )
    sample = encode_bytes(2, unknown + encode_packed(1, (2, 1)) + encode_bytes(3, unknown) + encode_packed(2, (1, 4)))
    assert decode_compressed(unknown + SAMPLE_TYPES + sample + TABLES + unknown).stacks == {("main", "leaf"): 4}


def test_unnamed_functions_become_unknown() -> None:
    nameless = encode_bytes(4, encode_number(1, 3)) + encode_bytes(
        4, encode_number(1, 4) + encode_bytes(4, encode_number(1, 77))
    )
    sample = encode_bytes(2, encode_packed(1, (3, 4)) + encode_packed(2, (1, 4)))
    nowhere = encode_bytes(2, encode_packed(2, (1, 5)))
    named = encode_bytes(2, encode_packed(1, (1,)) + encode_packed(2, (1, 6)))
    decoded = decode_compressed(SAMPLE_TYPES + sample + nowhere + named + nameless + TABLES)
    assert decoded.stacks == {("[unknown]", "[unknown]"): 4, ("[unknown]",): 5, ("main",): 6}
    assert (decoded.duration_ns, decoded.started_ns) == (None, None)


def encode_messages(count: int, field: int, content: bytes = b"") -> bytes:
    """Encode `count` messages with distinct ids."""
    return b"".join(encode_bytes(field, encode_number(1, index) + content) for index in range(1, count + 1))


DEEP = encode_bytes(4, encode_number(1, 3) + encode_bytes(4, encode_number(1, 1)) * 600)


@pytest.mark.parametrize(
    ("data", "message"),
    [
        (SAMPLE_TYPES + TABLES, "no samples: the program used no CPU"),
        (SAMPLE_TYPES + SAMPLE + encode_messages(2, 4) + TABLES[len(FUNCTIONS + LOCATIONS) :], "no function names"),
        (SAMPLE_TYPES + SAMPLE + FUNCTIONS + LOCATIONS + STRING_TABLE, "no sampling period"),
        (SAMPLE_TYPES[:6] + encode_strings(BASE_STRINGS), "not a CPU profile: it counts samples/count"),
        (encode_strings(BASE_STRINGS), "it counts nothing"),
        (SAMPLE_TYPES, "there is no string 1"),
        (
            SAMPLE_TYPES + encode_bytes(2, encode_packed(1, (9,)) + encode_packed(2, (1, 1))) + TABLES,
            "unknown location 9",
        ),
        (
            SAMPLE_TYPES + encode_bytes(2, encode_packed(1, (1,)) + encode_packed(2, (1,))) + TABLES,
            "value count differs",
        ),
        (SAMPLE_TYPES + encode_bytes(2, encode_packed(1, (1,)) + encode_packed(2, (1, -1))) + TABLES, "diff of two"),
        (b"\x0f", "no field begins at byte 1"),
        (b"\x08" + b"\xff" * 11, "unterminated number"),
        (b"\x0a\x05abc", "ends 2 bytes after its message"),
        (b"\x09\x00", "ends 7 bytes after its message"),
        (
            SAMPLE_TYPES + encode_bytes(2, encode_packed(1, (3, 3)) + encode_packed(2, (1, 1))) + DEEP + TABLES,
            "more than 1,024 calls in one stack",
        ),
        (
            SAMPLE_TYPES + encode_bytes(2, encode_unpacked(1, (1,) * 1025)) + TABLES,
            "more than 1,024 calls in one stack",
        ),
        (SAMPLE_TYPES + encode_bytes(2, encode_packed(1, (1,) * 2**15)) + TABLES, "32768 bytes of numbers"),
        (SAMPLE_TYPES + encode_bytes(1, b"") * 17, "more than 16 sample types"),
    ],
)
def test_invalid_profile_error_names_the_cause(data: bytes, message: str) -> None:
    with pytest.raises(ProfileError) as error:
        decode_compressed(data)
    assert message in str(error.value)
    assert error.value.exit_code is ExitCode.USAGE


def encode_distinct_stacks(count: int) -> bytes:
    """Encode samples with `count` distinct stacks."""
    paths = (map(int, f"{index:017b}") for index in range(count))
    samples = (encode_bytes(2, encode_packed(1, path) + encode_packed(2, (1, 1))) for path in paths)
    return b"".join(samples) + encode_bytes(4, encode_number(1, 0)) + TABLES


@pytest.mark.slow
@pytest.mark.parametrize(
    ("make", "message"),
    [
        (lambda: encode_bytes(6, b"") * (pprof.MAX_STRINGS + 1), "strings"),
        (lambda: encode_messages(pprof.MAX_TABLE_ENTRIES + 1, 5), "functions"),
        (lambda: encode_messages(pprof.MAX_TABLE_ENTRIES + 1, 4), "code locations"),
        (lambda: encode_messages(1001, 4, encode_bytes(4, encode_number(1, 1)) * 200), "inlined functions"),
        (lambda: b"\x78\x01" * (pprof.MAX_FIELDS + 1), "entries"),
        (lambda: encode_distinct_stacks(pprof.MAX_STACKS + 1), "distinct stacks"),
    ],
)
def test_profile_above_a_size_limit_is_refused(make: Callable[[], bytes], message: str) -> None:
    with pytest.raises(ProfileError, match=f"more than [0-9,]+ {message}: record for less time"):
        decode_compressed(SAMPLE_TYPES + make())


def test_invalid_gzip_error_names_the_cause() -> None:
    valid = gzip.compress(SAMPLE_TYPES + SAMPLE + TABLES)
    for packed_, message in (
        (b'{"kind":"Status","code":403}', "not a pprof profile"),
        (b"", "not a pprof profile"),
        (valid[:-9], "truncated"),
        (valid[:-8] + b"\0" * 8, "damaged"),
        (valid + valid, "trailing data"),
        (b"\x1f\x8b" + bytes(MAX_GZIP_BYTES), "larger than 8 MiB"),
    ):
        with pytest.raises(ProfileError, match=message):
            decode_profile(packed_)
    assert decode_profile(valid + b"\n").busy_ns


def test_uncompressed_profile_is_read() -> None:
    """As `go tool pprof` does."""
    assert decode_profile(SAMPLE_TYPES + SAMPLE + TABLES) == decode_compressed(SAMPLE_TYPES + SAMPLE + TABLES)


@pytest.mark.parametrize("first", [encode_number(9, 1_790_000_000 * 10**9), encode_number(14, 0), SAMPLE])
def test_uncompressed_profile_may_begin_with_any_field(first: bytes) -> None:
    content = first + SAMPLE_TYPES + SAMPLE + TABLES
    assert decode_profile(content) == decode_compressed(content)


@pytest.mark.parametrize("text", [b"HTTP/1.1 403 Forbidden\r\n", b"\n<html>", b'"denied"'])
def test_text_that_begins_like_a_field_is_not_a_profile(text: bytes) -> None:
    with pytest.raises(ProfileError, match="not a pprof profile"):
        decode_profile(text)


def test_a_bomb_is_not_unpacked() -> None:
    with pytest.raises(ProfileError, match="more than 16 MiB unpacked"):
        decode_profile(gzip.compress(bytes(MAX_PROFILE_BYTES + 1), 1))


def test_error_message_is_escaped_and_truncated() -> None:
    hostile = encode_bytes(1, encode_number(1, 1) + encode_number(2, 2)) + encode_strings(("", "\x1b[2J", "x" * 10**5))
    with pytest.raises(ProfileError) as error:
        decode_compressed(hostile)
    assert "\\x1b[2J/xxx" in str(error.value)
    assert len(str(error.value)) < 100


edits = st.tuples(st.floats(0, 1), st.integers(0, 6), st.binary(max_size=6))


@given(st.lists(edits, min_size=1, max_size=4), st.booleans())
def test_a_damaged_profile_is_read_or_refused_and_nothing_else(
    changes: list[tuple[float, int, bytes]], outside: bool
) -> None:
    data = apply_edits(gzip.compress(SMALL, 1), changes) if outside else apply_edits(SMALL, changes)
    try:
        decoded = decode_profile(data if outside else gzip.compress(data, 1))
    except ProfileError:
        return
    assert decoded.busy_ns > 0
    assert all(decoded.stacks)
