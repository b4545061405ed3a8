"""The difference of two allocation profiles. The fixtures are Go's own."""

from dataclasses import replace

import pytest

from stressor.base.errors import ProfileError
from stressor.measure.profiling import allocations, pprof
from stressor.measure.profiling.allocations import subtract_allocations
from tests.support.pprof_builder import PERIOD_NS, build_raw_profile, encode_strings
from tests.support.pprof_fixtures import FIXTURES

BEFORE, AFTER, OTHER_PROCESS = (
    (FIXTURES / f"allocs-{name}.pb.gz").read_bytes() for name in ("extra-before", "extra-after", "healthy-after")
)


def build_allocations(stacks):
    cpu_type, allocations_type = encode_strings(("cpu", "nanoseconds")), encode_strings(("alloc_space", "bytes"))
    return build_raw_profile(stacks).replace(cpu_type, allocations_type)


def sum_bytes(result, function):
    return sum(size for stack, size in result.stacks.items() if function in stack)


def test_difference_equals_that_of_go_tool_pprof_without_the_profiler():
    result = subtract_allocations(BEFORE, AFTER)
    assert result.period_bytes == 512 * 1024
    assert sum_bytes(result, "main.getAllocatedPods") == 170_508_434
    assert sum(result.stacks.values()) == sum_bytes(result, "main.sync") == 400_905_464


@pytest.mark.parametrize(
    ("before", "after", "message"),
    [
        (AFTER, BEFORE, "the program restarted"),
        (BEFORE, OTHER_PROCESS, "the program restarted"),
        (BEFORE, BEFORE, "no allocation was sampled"),
        (BEFORE, AFTER[:-20], "truncated"),
        ((FIXTURES / "before.pb.gz").read_bytes(), AFTER, "not an allocation profile: it counts samples/count"),
    ],
    ids=["younger", "as-old", "idle", "truncated", "cpu"],
)
def test_i4_useless_pair_gives_no_profile(before, after, message):
    with pytest.raises(ProfileError, match=message):
        subtract_allocations(before, after)


@pytest.mark.slow
def test_old_server_may_have_more_stacks_than_a_cpu_profile():
    old = {(f"main.a{index // 300}", f"main.b{index % 300}"): 5 for index in range(pprof.MAX_STACKS + 1)}
    later = {**old, ("main.a0", "main.b0"): 7, ("main.new",): 3}
    result = subtract_allocations(build_allocations(old), build_allocations(later))
    assert result.stacks == {("main.a0", "main.b0"): 2 * PERIOD_NS, ("main.new",): 3 * PERIOD_NS}


@pytest.mark.parametrize(
    ("name", "limit"),
    [
        ("MAX_STACKS", 3),
        ("MAX_FRAMES", 10),
        ("ALLOCATION_SAMPLES", replace(allocations.ALLOCATION_SAMPLES, max_frames=10)),
        ("ALLOCATION_SAMPLES", replace(allocations.ALLOCATION_SAMPLES, max_bytes=100)),
    ],
)
def test_profile_above_a_limit_is_refused_without_advice_to_record_less(monkeypatch, name, limit):
    monkeypatch.setattr(allocations, name, limit)
    with pytest.raises(ProfileError, match="too large: more than") as raised:
        subtract_allocations(BEFORE, AFTER)
    assert "less time" not in str(raised.value)
