"""A journal that is too large to keep in memory reads like any other."""

import tracemalloc
from pathlib import Path

import pytest

from stressor.checks import journal_room
from stressor.checks.base import Level
from stressor.errors import JournalError
from stressor.journal import read
from stressor.report.fold import fold
from tests.report.journals import aborted, raw
from tests.scale.fleet import cost, plan_of


@pytest.mark.parametrize("end", [None, -1, -400, 9])
def test_i8_it_is_reported_alike_and_only_as_far_as_it_went(tmp_path: Path, end: int | None) -> None:
    (path := tmp_path / "j").write_bytes(raw(aborted())[:end])
    kept, left = read(path), read(path, kept_bytes=0)
    path.write_bytes(raw(aborted()) * 2)
    assert (left.header, left.records[:], left.cut) == (kept.header, kept.records, kept.cut)
    assert fold(left) == fold(kept)


def test_damage_is_named_at_once(tmp_path: Path) -> None:
    (path := tmp_path / "j").write_bytes(raw(aborted()).replace(b"\n", b"\n?", 1))
    with pytest.raises(JournalError, match="j:2: damaged"):
        read(path, kept_bytes=0)


@pytest.mark.slow
def test_it_takes_no_more_disk_than_foretold_and_less_memory(tmp_path: Path) -> None:
    size_bytes, plan = cost(10, 120, tmp_path / "j").journal_bytes, plan_of(10, 120)
    assert size_bytes < journal_room.journal_bytes(plan) * 120 / plan.deadline_s < 3 * size_bytes
    tracemalloc.start()
    try:
        fold(read(tmp_path / "j", kept_bytes=0))
        assert tracemalloc.get_traced_memory()[1] < size_bytes
    finally:
        tracemalloc.stop()


def test_a_day_is_refused_where_it_has_no_room() -> None:
    found = [journal_room.judge(plan_of(10, 86400), free)[0] for free in (2**33, 2**30, None)]
    assert [one.level for one in found] == [Level.PASS, Level.FAIL, Level.WARN]
