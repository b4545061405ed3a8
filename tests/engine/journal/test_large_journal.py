"""A journal that is too large to keep in memory reads like any other."""

import tracemalloc
from pathlib import Path

import pytest

from stressor.base.common.checks import CheckLevel
from stressor.base.errors import JournalError
from stressor.engine.journal.reader import read_journal
from stressor.load.preflight.checks import capacity
from stressor.measure.report.builder import build_report
from tests.scale.controller_cost import build_plan, measure_cost
from tests.support.journals import build_aborted_run, encode_journal


@pytest.mark.parametrize("end", [None, -1, -400, 9])
def test_i8_streamed_journal_matches_in_memory_and_ignores_appends(tmp_path: Path, end: int | None) -> None:
    (path := tmp_path / "j").write_bytes(encode_journal(build_aborted_run())[:end])
    in_memory, streamed = read_journal(path), read_journal(path, max_in_memory_bytes=0)
    path.write_bytes(encode_journal(build_aborted_run()) * 2)
    assert (streamed.header, streamed.records[:], streamed.is_truncated) == (
        in_memory.header,
        in_memory.records,
        in_memory.is_truncated,
    )
    assert build_report(streamed) == build_report(in_memory)


def test_damage_is_reported_when_the_journal_is_opened(tmp_path: Path) -> None:
    (path := tmp_path / "j").write_bytes(encode_journal(build_aborted_run()).replace(b"\n", b"\n?", 1))
    with pytest.raises(JournalError, match="j:2: damaged"):
        read_journal(path, max_in_memory_bytes=0)


@pytest.mark.slow
def test_journal_fits_its_size_estimate(tmp_path: Path) -> None:
    size_bytes, plan = measure_cost(10, 1200, tmp_path / "j").journal_bytes, build_plan(10, 1200)
    assert size_bytes < capacity.estimate_journal_bytes(plan) * 1200 / plan.deadline_s < 4 * size_bytes


@pytest.mark.slow
def test_unpacked_journal_is_reported_in_less_memory_than_its_size(tmp_path: Path) -> None:
    size_bytes = measure_cost(10, 120, tmp_path / "j", is_packed=False).journal_bytes
    tracemalloc.start()
    try:
        build_report(read_journal(tmp_path / "j", max_in_memory_bytes=0))
        assert tracemalloc.get_traced_memory()[1] < size_bytes
    finally:
        tracemalloc.stop()


def test_day_long_run_fails_without_journal_space() -> None:
    findings = [capacity.check_journal_space(build_plan(10, 86400), free)[0] for free in (2**30, 2**26, None)]
    assert [finding.level for finding in findings] == [CheckLevel.PASS, CheckLevel.FAIL, CheckLevel.WARN]
