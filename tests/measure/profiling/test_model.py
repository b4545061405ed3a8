"""Profile collections: serialization, completeness and merging."""

import json
from dataclasses import replace

import pytest

from stressor.base.errors import ProfileError
from stressor.measure.profiling.diff import build_scale
from stressor.measure.profiling.model import (
    KubeComponent,
    ProfileCollection,
    ProfileRecording,
    RecordingState,
    dump_collection,
    find_common_hosts,
    merge_profiles,
    parse_collection,
)
from stressor.measure.profiling.pprof import EmptyProfileError, decode_profile
from tests.support import pprof_builder

KUBELET, SCHEDULER = KubeComponent.KUBELET, KubeComponent.SCHEDULER
COLLECTION = ProfileCollection(
    "c",
    1_790_000_000.5,
    30,
    "r1",
    "density",
    (
        ProfileRecording(KUBELET, "n1", RecordingState.RECORDED, "a.pb.gz", version="v1.36.0"),
        ProfileRecording(KUBELET, "n2", RecordingState.MISSING, reason="no answer", remedy="ask again"),
        ProfileRecording(SCHEDULER, "n1", RecordingState.IDLE),
        ProfileRecording(SCHEDULER, "n2", RecordingState.ABSENT, reason="nothing listens"),
    ),
)


def test_collection_round_trips() -> None:
    assert parse_collection(dump_collection(COLLECTION)) == COLLECTION


@pytest.mark.parametrize(
    "text",
    [
        "",
        "[]",
        '"text"',
        "{}",
        dump_collection(COLLECTION)[:-20],
        dump_collection(COLLECTION).replace('"idle"', '"asleep"'),
        dump_collection(COLLECTION).replace('"schema": 1', '"schema": 2'),
        json.dumps({**json.loads(dump_collection(COLLECTION)), "new": 1}),
        json.dumps({**json.loads(dump_collection(COLLECTION)), "began_unix_s": "today"}),
        dump_collection(COLLECTION).replace('"a.pb.gz"', "7"),
    ],
)
def test_invalid_index_is_refused(text: str) -> None:
    with pytest.raises(ProfileError, match=r"collection\.json (is damaged|was written by another)"):
        parse_collection(text)


def test_component_is_incomplete_if_missing_or_absent_everywhere() -> None:
    assert COLLECTION.incomplete_components == (KUBELET,)
    nowhere = replace(COLLECTION, recordings=COLLECTION.recordings[3:])
    assert nowhere.incomplete_components == (SCHEDULER,)


def test_common_hosts_include_idle_and_absent_but_not_missing() -> None:
    """The leader may have changed, so idle and absent count as known. Missing does not."""
    moved = replace(COLLECTION, recordings=(replace(COLLECTION.recordings[3], host="n1"), *COLLECTION.recordings))
    assert list(find_common_hosts(COLLECTION, moved, SCHEDULER)) == ["n1", "n2"]
    assert list(find_common_hosts(COLLECTION, COLLECTION, KUBELET)) == ["n1"]


def test_profiles_of_several_hosts_become_their_mean() -> None:
    busy = decode_profile(pprof_builder.build_profile_bytes({("main", "sync"): 300}, 10.0))
    quiet = decode_profile(pprof_builder.build_profile_bytes({("main", "sync"): 100, ("main", "gc"): 100}, 10.0))
    combined = merge_profiles((busy, quiet))
    assert combined.stacks[("main", "sync")] == 400 * pprof_builder.PERIOD_NS
    assert build_scale(combined, combined).after.utilization == pytest.approx(0.25)
    with_idle = merge_profiles((busy, quiet), idle_ns=20 * 10**9)
    assert build_scale(with_idle, with_idle).after.utilization == pytest.approx(0.125)


def test_idle_profile_error_starts_with_no_samples() -> None:
    with pytest.raises(EmptyProfileError):
        decode_profile(pprof_builder.build_profile_bytes({}))
