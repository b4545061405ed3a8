"""Stored profile collections are private, written atomically, and pruned."""

import stat
from dataclasses import replace
from pathlib import Path

import pytest

from stressor.engine.profile_folder import (
    KEEP,
    around,
    earlier,
    load,
    profiles,
    stamp,
    store,
    trim,
)
from stressor.errors import ConfigError, ProfileError
from stressor.profiles.collection import LISTING, Collection, Recording, State
from stressor.profiles.components import Component
from tests.profiles.recorded import FIXTURES

PROFILE = (FIXTURES / "before.pb.gz").read_bytes()
NAME = "kubelet-n1.pb.gz"
NIGHT = Collection("c", 1.7e9, 30, "", "", (Recording(Component.KUBELET, "n1", State.RECORDED, NAME),))
DAY_S = 86400


def kept(root: Path, nights: int, size: int = 10) -> list[Path]:
    """Store `count` daily collections, each with a profile of `size` bytes."""
    found = (replace(NIGHT, began_unix_s=NIGHT.began_unix_s + at * DAY_S) for at in range(nights))
    return [store(root, one, {NAME: b"x" * size}) for one in found]


def test_only_their_owner_reads_them(tmp_path: Path) -> None:
    folder = store(tmp_path / "new", NIGHT, {NAME: PROFILE})
    assert folder.name == "20231114T221320Z"
    modes = {path.name: stat.S_IMODE(path.stat().st_mode) for path in (folder, *folder.iterdir())}
    assert modes == {folder.name: 0o700, NAME: 0o600, LISTING: 0o600}
    assert load(folder) == NIGHT
    (found,) = profiles(folder, NIGHT.of(Component.KUBELET))
    assert found.busy_ns == 5_930_000_000


def test_nothing_is_written_over_and_no_half_is_left(tmp_path: Path) -> None:
    folder = store(tmp_path, NIGHT, {NAME: b"mine"})
    with pytest.raises(ConfigError, match="cannot be written"):
        store(tmp_path, NIGHT, {NAME: b"other"})
    assert [path.name for path in tmp_path.iterdir()] == [folder.name]
    assert (folder / NAME).read_bytes() == b"mine"


def test_the_oldest_go_by_number_and_by_size(tmp_path: Path) -> None:
    folders = kept(tmp_path, 5, size=1000)
    trim(tmp_path, kept=4)
    assert sorted(tmp_path.iterdir()) == folders[1:]
    trim(tmp_path, kept=4, most_bytes=3500)
    assert sorted(tmp_path.iterdir()) == folders[3:]
    trim(tmp_path, kept=4, most_bytes=1)
    assert sorted(tmp_path.iterdir()) == folders[4:]


def test_who_looks_for_a_cause_pushes_no_good_night_out(tmp_path: Path) -> None:
    """Several manual recordings follow the nightly one."""
    good = store(tmp_path, replace(NIGHT, phase="density"), {NAME: PROFILE})
    for at in range(1, 5):
        store(tmp_path, replace(NIGHT, began_unix_s=NIGHT.began_unix_s + at), {NAME: PROFILE})
    trim(tmp_path, kept=2)
    assert good.exists()
    assert len(list(tmp_path.iterdir())) == 3


def test_what_was_removed_by_half_goes_and_a_foreign_listing_reaches_nothing(
    tmp_path: Path,
) -> None:
    half, hostile, _ = kept(tmp_path, 3)
    (half / NAME).unlink()
    other = tmp_path / "other.pb.gz"
    other.write_bytes(PROFILE)
    listing = hostile / LISTING
    listing.write_text(listing.read_text().replace(NAME, "../other.pb.gz"))
    trim(tmp_path, kept=1)
    assert not half.exists()
    assert other.exists()


def test_what_somebody_wants_to_keep_stays(tmp_path: Path) -> None:
    good, drawn, *others = kept(tmp_path, 4)
    (others[0] / "by-hand.pb.gz").write_bytes(PROFILE)
    (good / KEEP).touch()
    (drawn / "kubelet.svg").write_text("<svg/>")
    (tmp_path / "notes").mkdir()
    trim(tmp_path, kept=1)
    assert (good / NAME).exists()
    assert [path.name for path in drawn.iterdir()] == ["kubelet.svg"]
    assert [path.name for path in others[0].iterdir()] == ["by-hand.pb.gz"]
    assert (others[1] / NAME).exists()
    assert (tmp_path / "notes").exists()


def test_the_nights_around_a_change_are_found_by_their_load(tmp_path: Path) -> None:
    first, second, third = kept(tmp_path, 3)
    other = replace(NIGHT, began_unix_s=NIGHT.began_unix_s + 1.5 * DAY_S, phase="api")
    under_api = store(tmp_path, other, {NAME: PROFILE})
    noon = stamp(NIGHT.began_unix_s + 1.2 * DAY_S)
    # The only collection of the other phase has no counterpart.
    assert around(tmp_path, noon, None) == around(tmp_path, noon, "") == (second, third)
    assert around(tmp_path, noon, "api") is None
    assert around(tmp_path, first.name, "") is None
    assert earlier(tmp_path, noon, "") == earlier(tmp_path, third.name, "") == second
    assert earlier(tmp_path, first.name, "") is None
    assert earlier(tmp_path, under_api.name, "api") is None


def test_a_folder_that_is_no_collection_is_named(tmp_path: Path) -> None:
    with pytest.raises(ProfileError, match=f"{tmp_path}: not a profile collection"):
        load(tmp_path)
    (tmp_path / LISTING).write_text("{")
    with pytest.raises(ProfileError, match=f"{tmp_path}: collection.json is damaged"):
        load(tmp_path)


def test_a_listing_leads_to_no_other_folder(tmp_path: Path) -> None:
    (tmp_path / "other.pb.gz").write_bytes(PROFILE)
    folder = store(tmp_path / "nights", NIGHT, {NAME: PROFILE})
    outside = replace(NIGHT.recordings[0], file="../../other.pb.gz")
    with pytest.raises(ProfileError, match="No such file"):
        next(profiles(folder, {"n1": outside}))
