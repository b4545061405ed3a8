"""Stored profile collections are private, written atomically, and pruned."""

import stat
from dataclasses import replace
from pathlib import Path

import pytest

from stressor.base.errors import ConfigError, ProfileError
from stressor.measure.profiling.model import (
    INDEX_FILE,
    KubeComponent,
    ProfileCollection,
    ProfileRecording,
    RecordingState,
)
from stressor.measure.profiling.store import (
    KEEP_MARKER,
    find_pair_around,
    find_previous_collection,
    format_stamp,
    load_collection,
    prune_collections,
    read_profiles,
    store_collection,
)
from tests.support.pprof_fixtures import FIXTURES

PROFILE = (FIXTURES / "before.pb.gz").read_bytes()
NAME = "kubelet-n1.pb.gz"
COLLECTION = ProfileCollection(
    "c", 1.7e9, 30, "", "", (ProfileRecording(KubeComponent.KUBELET, "n1", RecordingState.RECORDED, NAME),)
)
DAY_S = 86400


def store_daily_collections(root: Path, count: int, size: int = 10) -> list[Path]:
    """Store `count` daily collections, each with a profile of `size` bytes."""
    collections = (
        replace(COLLECTION, started_unix_s=COLLECTION.started_unix_s + index * DAY_S) for index in range(count)
    )
    return [store_collection(root, collection, {NAME: b"x" * size}) for collection in collections]


def test_stored_collection_is_private_and_loads(tmp_path: Path) -> None:
    folder = store_collection(tmp_path / "new", COLLECTION, {NAME: PROFILE})
    assert folder.name == "20231114T221320Z"
    modes = {path.name: stat.S_IMODE(path.stat().st_mode) for path in (folder, *folder.iterdir())}
    assert modes == {folder.name: 0o700, NAME: 0o600, INDEX_FILE: 0o600}
    assert load_collection(folder) == COLLECTION
    (profile,) = read_profiles(folder, COLLECTION.get_recordings(KubeComponent.KUBELET))
    assert profile.busy_ns == 5_930_000_000


def test_store_never_overwrites_or_leaves_partial_output(tmp_path: Path) -> None:
    folder = store_collection(tmp_path, COLLECTION, {NAME: b"mine"})
    with pytest.raises(ConfigError, match="cannot be written"):
        store_collection(tmp_path, COLLECTION, {NAME: b"other"})
    assert [path.name for path in tmp_path.iterdir()] == [folder.name]
    assert (folder / NAME).read_bytes() == b"mine"


def test_oldest_collections_are_pruned_by_count_and_size(tmp_path: Path) -> None:
    folders = store_daily_collections(tmp_path, 5, size=1000)
    prune_collections(tmp_path, max_per_phase=4)
    assert sorted(tmp_path.iterdir()) == folders[1:]
    prune_collections(tmp_path, max_per_phase=4, max_bytes=3500)
    assert sorted(tmp_path.iterdir()) == folders[3:]
    prune_collections(tmp_path, max_per_phase=4, max_bytes=1)
    assert sorted(tmp_path.iterdir()) == folders[4:]


def test_manual_collections_do_not_displace_nightly_ones(tmp_path: Path) -> None:
    """Several manual recordings follow the nightly one."""
    good = store_collection(tmp_path, replace(COLLECTION, phase="density"), {NAME: PROFILE})
    for index in range(1, 5):
        store_collection(
            tmp_path, replace(COLLECTION, started_unix_s=COLLECTION.started_unix_s + index), {NAME: PROFILE}
        )
    prune_collections(tmp_path, max_per_phase=2)
    assert good.exists()
    assert len(list(tmp_path.iterdir())) == 3


def test_prune_removes_partial_collections_but_no_outside_files(tmp_path: Path) -> None:
    half, hostile, _ = store_daily_collections(tmp_path, 3)
    (half / NAME).unlink()
    other = tmp_path / "other.pb.gz"
    other.write_bytes(PROFILE)
    listing = hostile / INDEX_FILE
    listing.write_text(listing.read_text().replace(NAME, "../other.pb.gz"))
    prune_collections(tmp_path, max_per_phase=1)
    assert not half.exists()
    assert other.exists()


def test_prune_spares_marked_collections_and_foreign_files(tmp_path: Path) -> None:
    good, drawn, *others = store_daily_collections(tmp_path, 4)
    (others[0] / "by-hand.pb.gz").write_bytes(PROFILE)
    (good / KEEP_MARKER).touch()
    (drawn / "kubelet.svg").write_text("<svg/>")
    (tmp_path / "notes").mkdir()
    prune_collections(tmp_path, max_per_phase=1)
    assert (good / NAME).exists()
    assert [path.name for path in drawn.iterdir()] == ["kubelet.svg"]
    assert [path.name for path in others[0].iterdir()] == ["by-hand.pb.gz"]
    assert (others[1] / NAME).exists()
    assert (tmp_path / "notes").exists()


def test_collections_around_a_time_are_matched_by_phase(tmp_path: Path) -> None:
    first, second, third = store_daily_collections(tmp_path, 3)
    other = replace(COLLECTION, started_unix_s=COLLECTION.started_unix_s + 1.5 * DAY_S, phase="api")
    under_api = store_collection(tmp_path, other, {NAME: PROFILE})
    noon = format_stamp(COLLECTION.started_unix_s + 1.2 * DAY_S)
    # The only collection of the other phase has no counterpart.
    assert find_pair_around(tmp_path, noon, None) == find_pair_around(tmp_path, noon, "") == (second, third)
    assert find_pair_around(tmp_path, noon, "api") is None
    assert find_pair_around(tmp_path, first.name, "") is None
    assert find_previous_collection(tmp_path, noon, "") == find_previous_collection(tmp_path, third.name, "") == second
    assert find_previous_collection(tmp_path, first.name, "") is None
    assert find_previous_collection(tmp_path, under_api.name, "api") is None


def test_invalid_collection_error_names_the_directory(tmp_path: Path) -> None:
    with pytest.raises(ProfileError, match=f"{tmp_path}: not a profile collection"):
        load_collection(tmp_path)
    (tmp_path / INDEX_FILE).write_text("{")
    with pytest.raises(ProfileError, match=f"{tmp_path}: collection.json is damaged"):
        load_collection(tmp_path)


def test_index_cannot_refer_to_another_directory(tmp_path: Path) -> None:
    (tmp_path / "other.pb.gz").write_bytes(PROFILE)
    folder = store_collection(tmp_path / "nights", COLLECTION, {NAME: PROFILE})
    outside = replace(COLLECTION.recordings[0], file="../../other.pb.gz")
    with pytest.raises(ProfileError, match="No such file"):
        next(read_profiles(folder, {"n1": outside}))
