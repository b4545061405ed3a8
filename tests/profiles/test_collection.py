"""Profile collections: serialization, completeness and merging."""

import json
from dataclasses import replace

import pytest

from stressor.errors import ProfileError
from stressor.profiles.change import pair
from stressor.profiles.collection import (
    NO_SAMPLES,
    Collection,
    Recording,
    State,
    as_json,
    common,
    merged,
    parse,
)
from stressor.profiles.components import Component
from stressor.profiles.decode import decode
from tests.profiles import made

KUBELET, SCHEDULER = Component.KUBELET, Component.SCHEDULER
NIGHT = Collection(
    "c",
    1_790_000_000.5,
    30,
    "r1",
    "density",
    (
        Recording(KUBELET, "n1", State.RECORDED, "a.pb.gz", version="v1.36.0"),
        Recording(KUBELET, "n2", State.MISSING, why="no answer", remedy="ask again"),
        Recording(SCHEDULER, "n1", State.IDLE),
        Recording(SCHEDULER, "n2", State.ABSENT, why="nothing listens"),
    ),
)


def test_a_collection_is_read_back_as_it_was() -> None:
    assert parse(as_json(NIGHT)) == NIGHT


@pytest.mark.parametrize(
    "text",
    [
        "",
        "[]",
        '"text"',
        "{}",
        as_json(NIGHT)[:-20],
        as_json(NIGHT).replace('"idle"', '"asleep"'),
        as_json(NIGHT).replace('"schema": 1', '"schema": 2'),
        json.dumps({**json.loads(as_json(NIGHT)), "new": 1}),
        json.dumps({**json.loads(as_json(NIGHT)), "began_unix_s": "today"}),
        as_json(NIGHT).replace('"a.pb.gz"', "7"),
    ],
)
def test_what_is_none_is_refused(text: str) -> None:
    with pytest.raises(ProfileError, match=r"collection\.json (is damaged|was written by another)"):
        parse(text)


def test_a_component_lacks_a_profile_where_one_is_missing_or_none_runs() -> None:
    assert NIGHT.lacking == (KUBELET,)
    nowhere = replace(NIGHT, recordings=NIGHT.recordings[3:])
    assert nowhere.lacking == (SCHEDULER,)


def test_hosts_count_where_both_nights_know_them() -> None:
    """The leader may have changed, so idle and absent count as known. Missing does not."""
    moved = replace(NIGHT, recordings=(replace(NIGHT.recordings[3], host="n1"), *NIGHT.recordings))
    assert list(common(NIGHT, moved, SCHEDULER)) == ["n1", "n2"]
    assert list(common(NIGHT, NIGHT, KUBELET)) == ["n1"]


def test_profiles_of_several_hosts_become_their_mean() -> None:
    busy = decode(made.profile({("main", "sync"): 300}, 10.0))
    calm = decode(made.profile({("main", "sync"): 100, ("main", "gc"): 100}, 10.0))
    whole = merged((busy, calm))
    assert whole.stacks[("main", "sync")] == 400 * made.PERIOD_NS
    assert pair(whole, whole).after.busy == pytest.approx(0.25)
    with_idle = merged((busy, calm), idle_ns=20 * 10**9)
    assert pair(with_idle, with_idle).after.busy == pytest.approx(0.125)


def test_how_an_idle_program_is_told_from_a_damaged_profile() -> None:
    with pytest.raises(ProfileError, match=f"^{NO_SAMPLES}"):
        decode(made.profile({}))
