"""Decoding pprof: what Go writes, what the format allows, and damaged input."""

import gzip
from collections.abc import Callable

import pytest
from hypothesis import given
from hypothesis import strategies as st

from stressor.errors import ExitCode, ProfileError
from stressor.profiles import decode as limits
from stressor.profiles.decode import Profile, decode
from stressor.profiles.stacks import by_function
from stressor.profiles.wire import MOST_BYTES, MOST_GZIP_BYTES
from tests.profiles import made
from tests.profiles.made import HEAD, KINDS, PERIOD_NS, number, one_by_one, packed, span, strings
from tests.profiles.mutations import SMALL, edited
from tests.profiles.recorded import recorded, top

ENDS = number(12, PERIOD_NS)
NAMED = strings((*KINDS, "main", "leaf"))
FUNCTIONS = span(5, number(1, 1) + number(2, 5)) + span(5, number(1, 2) + number(2, 6))
PLACES = span(4, number(1, 1) + span(4, number(1, 1))) + span(4, number(1, 2) + span(4, number(1, 2)))
TABLES = FUNCTIONS + PLACES + NAMED + ENDS
SAMPLE = span(2, packed(1, (2, 1)) + packed(2, (3, 3 * PERIOD_NS)))


def read(data: bytes) -> Profile:
    return decode(gzip.compress(data, 1))


@pytest.mark.parametrize("name", ["allocated", "mix"])
def test_every_function_has_the_figures_of_go_tool_pprof(name: str) -> None:
    """`mix` has hot inlined functions. pprof rounds times to the 10 ms sampling period."""
    found = by_function(recorded(name).stacks)
    assert len(found) > 200
    assert found == top(name)


def test_a_profile_says_when_and_how_long_it_was_recorded() -> None:
    found = recorded("allocated")
    assert (found.busy_ns, found.period_ns) == (7_570_000_000, 10_000_000)
    assert found.duration_ns == pytest.approx(13.14e9, abs=5e6)
    assert found.began_ns == pytest.approx(1797942969e9, abs=1e9)


def test_a_stack_begins_with_its_outermost_function() -> None:
    assert read(HEAD + SAMPLE + TABLES).stacks == {("main", "leaf"): 3 * PERIOD_NS}


def test_inlined_functions_stand_between_their_callers_and_what_they_call() -> None:
    """The first line of a location is the innermost (profile.proto, Location.line)."""
    place = span(4, number(1, 3) + span(4, number(1, 2)) + span(4, number(1, 1)))
    sample = span(2, packed(1, (2, 3, 1)) + packed(2, (1, 7)))
    found = read(HEAD + sample + place + TABLES)
    assert found.stacks == {("main", "main", "leaf", "leaf"): 7}


def test_numbers_may_be_packed_or_not_and_stacks_may_repeat() -> None:
    loose = span(2, one_by_one(1, (2, 1)) + one_by_one(2, (1, 5)))
    mixed = span(2, packed(1, (2,)) + number(1, 1) + number(2, 1) + packed(2, (6,)))
    assert read(HEAD + loose + SAMPLE + mixed + TABLES).stacks == {("main", "leaf"): 3 * PERIOD_NS + 11}


def test_fields_that_nobody_knows_are_passed_over() -> None:
    unknown = (
        number(99, 2**64 - 1)
        + span(98, b"\xff" * 9)
        + made.varint(97 << 3 | 1)
        + b"\xff" * 8
        + made.varint(96 << 3 | 5)
        + b"\xff" * 4
    )
    sample = span(2, unknown + packed(1, (2, 1)) + span(3, unknown) + packed(2, (1, 4)))
    assert read(unknown + HEAD + sample + TABLES + unknown).stacks == {("main", "leaf"): 4}


def test_what_has_no_name_is_unknown() -> None:
    nameless = span(4, number(1, 3)) + span(4, number(1, 4) + span(4, number(1, 77)))
    sample = span(2, packed(1, (3, 4)) + packed(2, (1, 4)))
    nowhere = span(2, packed(2, (1, 5)))
    named = span(2, packed(1, (1,)) + packed(2, (1, 6)))
    found = read(HEAD + sample + nowhere + named + nameless + TABLES)
    assert found.stacks == {("[unknown]", "[unknown]"): 4, ("[unknown]",): 5, ("main",): 6}
    assert (found.duration_ns, found.began_ns) == (None, None)


def each(count: int, field: int, content: bytes = b"") -> bytes:
    """Encode `count` messages with distinct ids."""
    return b"".join(span(field, number(1, at) + content) for at in range(1, count + 1))


DEEP = span(4, number(1, 3) + span(4, number(1, 1)) * 600)


@pytest.mark.parametrize(
    ("data", "message"),
    [
        (HEAD + TABLES, "no samples: the program used no CPU"),
        (HEAD + SAMPLE + each(2, 4) + TABLES[len(FUNCTIONS + PLACES) :], "no function names"),
        (HEAD + SAMPLE + FUNCTIONS + PLACES + NAMED, "no sampling period"),
        (HEAD[:6] + strings(KINDS), "not a CPU profile: it counts samples/count"),
        (strings(KINDS), "it counts nothing"),
        (HEAD, "there is no string 1"),
        (HEAD + span(2, packed(1, (9,)) + packed(2, (1, 1))) + TABLES, "unknown location 9"),
        (HEAD + span(2, packed(1, (1,)) + packed(2, (1,))) + TABLES, "value count differs"),
        (HEAD + span(2, packed(1, (1,)) + packed(2, (1, -1))) + TABLES, "diff of two"),
        (b"\x0f", "no field begins at byte 1"),
        (b"\x08" + b"\xff" * 11, "unterminated number"),
        (b"\x0a\x05abc", "ends 2 bytes after its message"),
        (b"\x09\x00", "ends 7 bytes after its message"),
        (
            HEAD + span(2, packed(1, (3, 3)) + packed(2, (1, 1))) + DEEP + TABLES,
            "more than 1,024 calls in one stack",
        ),
        (HEAD + span(2, one_by_one(1, (1,) * 1025)) + TABLES, "more than 1,024 calls in one stack"),
        (HEAD + span(2, packed(1, (1,) * 2**15)) + TABLES, "32768 bytes of numbers"),
        (HEAD + span(1, b"") * 17, "more than 16 sample types"),
    ],
)
def test_what_cannot_be_read_is_named(data: bytes, why: str) -> None:
    with pytest.raises(ProfileError) as error:
        read(data)
    assert why in str(error.value)
    assert error.value.exit_code is ExitCode.USAGE


def different(count: int) -> bytes:
    """Encode samples with `count` distinct stacks."""
    ways = (map(int, f"{at:017b}") for at in range(count))
    samples = (span(2, packed(1, way) + packed(2, (1, 1))) for way in ways)
    return b"".join(samples) + span(4, number(1, 0)) + TABLES


@pytest.mark.slow
@pytest.mark.parametrize(
    ("make", "message"),
    [
        (lambda: span(6, b"") * (limits.MOST_STRINGS + 1), "strings"),
        (lambda: each(limits.MOST_ENTRIES + 1, 5), "functions"),
        (lambda: each(limits.MOST_ENTRIES + 1, 4), "code locations"),
        (lambda: each(1001, 4, span(4, number(1, 1)) * 200), "inlined functions"),
        (lambda: b"\x78\x01" * (limits.MOST_FIELDS + 1), "entries"),
        (lambda: different(limits.MOST_STACKS + 1), "distinct stacks"),
    ],
)
def test_what_would_take_too_much_memory_is_refused(make: Callable[[], bytes], why: str) -> None:
    with pytest.raises(ProfileError, match=f"more than [0-9,]+ {why}: record for less time"):
        read(HEAD + make())


def test_what_is_no_whole_gzip_is_named() -> None:
    whole = gzip.compress(HEAD + SAMPLE + TABLES)
    for packed_, why in (
        (b'{"kind":"Status","code":403}', "not a pprof profile"),
        (b"", "not a pprof profile"),
        (whole[:-9], "truncated"),
        (whole[:-8] + b"\0" * 8, "damaged"),
        (whole + whole, "trailing data"),
        (b"\x1f\x8b" + bytes(MOST_GZIP_BYTES), "larger than 8 MiB"),
    ):
        with pytest.raises(ProfileError, match=why):
            decode(packed_)
    assert decode(whole + b"\n").busy_ns


def test_a_profile_that_somebody_unpacked_is_read() -> None:
    """As `go tool pprof` does."""
    assert decode(HEAD + SAMPLE + TABLES) == read(HEAD + SAMPLE + TABLES)


@pytest.mark.parametrize("first", [number(9, 1_790_000_000 * 10**9), number(14, 0), SAMPLE])
def test_uncompressed_profile_may_begin_with_any_field(first: bytes) -> None:
    content = first + HEAD + SAMPLE + TABLES
    assert decode(content) == read(content)


@pytest.mark.parametrize("text", [b"HTTP/1.1 403 Forbidden\r\n", b"\n<html>", b'"denied"'])
def test_text_that_begins_like_a_field_is_not_a_profile(text: bytes) -> None:
    with pytest.raises(ProfileError, match="not a pprof profile"):
        decode(text)


def test_a_bomb_is_not_unpacked() -> None:
    with pytest.raises(ProfileError, match="more than 16 MiB unpacked"):
        decode(gzip.compress(bytes(MOST_BYTES + 1), 1))


def test_an_error_carries_nothing_that_a_terminal_obeys() -> None:
    hostile = span(1, number(1, 1) + number(2, 2)) + strings(("", "\x1b[2J", "x" * 10**5))
    with pytest.raises(ProfileError) as error:
        read(hostile)
    assert "\\x1b[2J/xxx" in str(error.value)
    assert len(str(error.value)) < 100


edits = st.tuples(st.floats(0, 1), st.integers(0, 6), st.binary(max_size=6))


@given(st.lists(edits, min_size=1, max_size=4), st.booleans())
def test_a_damaged_profile_is_read_or_refused_and_nothing_else(
    changes: list[tuple[float, int, bytes]], outside: bool
) -> None:
    data = edited(gzip.compress(SMALL, 1), changes) if outside else edited(SMALL, changes)
    try:
        found = decode(data if outside else gzip.compress(data, 1))
    except ProfileError:
        return
    assert found.busy_ns > 0
    assert all(found.stacks)
