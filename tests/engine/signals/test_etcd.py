"""etcd signals from recorded expositions (etcd 3.4.23, two members on loopback)."""

from dataclasses import replace

import pytest

from stressor.base.model.signals import Sample
from stressor.engine.signals.etcd import (
    ETCD_SIGNALS,
    EtcdScrape,
    compute_etcd_samples,
    parse_etcd_metrics,
)
from stressor.engine.signals.unknown import build_unknown_samples
from tests.support.paths import FIXTURE_DIR

FIXTURES = FIXTURE_DIR / "etcd"
EDGES = tuple(0.001 * 2**n for n in range(14))
BEFORE = parse_etcd_metrics((FIXTURES / "before.txt").read_bytes())
AFTER = parse_etcd_metrics((FIXTURES / "after.txt").read_bytes())


def build_scrape(*durations_s: float, changes: int = 1, start_s: float = 7.0) -> EtcdScrape:
    """An exposition after fsyncs of these durations, in etcd's buckets."""
    edges = (*EDGES, float("inf"))
    buckets = tuple((edge, sum(d <= edge for d in durations_s)) for edge in edges)
    return EtcdScrape(buckets, sum(durations_s), len(durations_s), True, False, changes, process_start_s=start_s)


EMPTY = build_scrape()


def compute_signals(before: EtcdScrape, after: EtcdScrape, slow_above_s: float = 0.5) -> dict[str, Sample]:
    samples = compute_etcd_samples(before, after, source="cp-1", at_s=9.0, slow_above_s=slow_above_s)
    return {sample.signal: sample for sample in samples}


def test_a_recorded_exposition_is_read() -> None:
    assert AFTER.fsync_count == 189
    assert AFTER.fsync_buckets[0] == (0.001, 185)
    assert AFTER.fsync_buckets[-1] == (float("inf"), 189)
    assert AFTER.fsync_sum_s == pytest.approx(0.106143341)
    assert (AFTER.has_leader, AFTER.is_leader, AFTER.leader_changes) == (True, True, 1)
    assert AFTER.process_start_s == 1.79608352047e09


def test_text_and_bytes_read_alike() -> None:
    assert parse_etcd_metrics((FIXTURES / "after.txt").read_text()) == AFTER


def test_a_lost_leader_is_seen() -> None:
    leaderless = parse_etcd_metrics((FIXTURES / "no_leader.txt").read_bytes())
    samples = compute_signals(AFTER, leaderless)
    assert samples["etcd_has_leader"].value == 0.0


def test_is_leader_comes_from_the_members_own_metric() -> None:
    results = [compute_signals(AFTER, replace(AFTER, is_leader=is_leader)) for is_leader in (True, False, None)]
    assert [by_signal["etcd_is_leader"].value for by_signal in results] == [1.0, 0.0, None]
    assert results[2]["etcd_is_leader"].detail == "etcd_server_is_leader is missing"
    assert results[2]["etcd_has_leader"].value == 1.0


def test_recorded_window_gives_the_expected_values() -> None:
    samples = compute_signals(BEFORE, AFTER)
    assert samples["etcd_wal_fsync_slow_count"] == Sample(9.0, "etcd_wal_fsync_slow_count", "cp-1", 0.0, 150)
    p99 = samples["etcd_wal_fsync_p99_s"]
    assert p99.n == 150
    # rank 148.5 lies between 148 (≤1 ms) and 149 (≤2 ms)
    assert p99.value == pytest.approx(0.0015)
    assert samples["etcd_wal_fsync_mean_s"].value == pytest.approx((0.106143341 - 0.018611949) / 150)
    assert samples["etcd_leader_changes_count"].value == 0.0


def test_every_declared_signal_is_reported() -> None:
    names = {spec.name for spec in ETCD_SIGNALS}
    assert set(compute_signals(BEFORE, AFTER)) == names
    assert {sample.signal for sample in build_unknown_samples(ETCD_SIGNALS, "cp-1", 1.0, "timed out")} == names


def test_truncated_last_line_is_ignored() -> None:
    assert parse_etcd_metrics("etcd_server_has_leader 1\nprocess_start_time_seconds 17") == EtcdScrape(has_leader=True)


@pytest.mark.parametrize("value", ["NaN", "many", "+Inf", ""])
def test_non_numeric_value_is_missing(value: str) -> None:
    assert parse_etcd_metrics(f"etcd_server_has_leader {value}\n").has_leader is None


def test_metric_with_the_same_prefix_is_ignored() -> None:
    text = "etcd_server_has_leader_since_seconds 0\netcd_server_has_leader 1\n"
    assert parse_etcd_metrics(text).has_leader is True


def test_slow_fsyncs_are_counted_from_the_first_certain_edge() -> None:
    slow = compute_signals(EMPTY, build_scrape(0.01, 0.511, 0.6, 1.3))["etcd_wal_fsync_slow_count"]
    assert (slow.value, slow.n) == (2.0, 4)
    assert (slow.detail, slow.threshold) == ("2 of 4 fsyncs took more than 0.512 s", 0.512)


def test_an_edge_equal_to_the_limit_is_the_first_certain_one() -> None:
    samples = compute_signals(EMPTY, build_scrape(0.6), slow_above_s=0.512)
    assert samples["etcd_wal_fsync_slow_count"].value == 1.0


def test_an_election_timeout_beyond_the_histogram_counts_from_its_last_edge() -> None:
    samples = compute_signals(EMPTY, build_scrape(9.0, 8.0), slow_above_s=25.0)
    assert samples["etcd_wal_fsync_slow_count"].value == 1.0


def test_p99_of_few_fsyncs_is_the_largest_bucket_with_a_caveat() -> None:
    p99 = compute_signals(EMPTY, build_scrape(*[0.003] * 98, 0.05))["etcd_wal_fsync_p99_s"]
    assert (p99.value, p99.n) == (0.064, 99)
    assert "99 fsyncs are too few" in p99.detail


def test_a_hundred_fsyncs_are_interpolated() -> None:
    p99 = compute_signals(EMPTY, build_scrape(*[0.003] * 98, 0.05, 0.05))["etcd_wal_fsync_p99_s"]
    assert p99.value == pytest.approx(0.048)
    assert p99.detail == ""


@pytest.mark.parametrize("fast", [0, 150])
def test_p99_beyond_the_last_bucket_is_a_lower_bound(fast: int) -> None:
    p99 = compute_signals(EMPTY, build_scrape(*[0.003] * fast, *[9.0] * 5))["etcd_wal_fsync_p99_s"]
    assert p99.value == 8.192
    assert p99.detail.startswith(">=8.192 s")


FSYNC = ("etcd_wal_fsync_slow_count", "etcd_wal_fsync_p99_s", "etcd_wal_fsync_mean_s")
SOME = build_scrape(0.01, 0.02)


@pytest.mark.parametrize(
    ("before", "after", "reason"),
    [
        (SOME, SOME, "no fsync finished"),
        (SOME, build_scrape(0.01, 0.02, 0.02, start_s=8.0), "restarted"),
        (SOME, replace(SOME, process_start_s=None), "process_start_time_seconds is missing"),
        (SOME, build_scrape(0.01), "backwards"),
        (build_scrape(0.01, 0.3), build_scrape(0.01, 0.02, 0.02), "backwards"),
        (SOME, EtcdScrape(process_start_s=7.0), "is missing"),
        (EtcdScrape(process_start_s=7.0), SOME, "is missing"),
        (SOME, replace(SOME, fsync_buckets=SOME.fsync_buckets[:-1]), "incomplete"),
        (SOME, replace(SOME, fsync_count=3), "incomplete"),
        (replace(SOME, fsync_buckets=SOME.fsync_buckets[1:]), SOME, "buckets changed"),
    ],
)
def test_empty_or_inconsistent_window_is_unknown(before: EtcdScrape, after: EtcdScrape, reason: str) -> None:
    samples = compute_signals(before, after)
    for name in FSYNC:
        assert samples[name].value is None
        assert reason in samples[name].detail


@pytest.mark.parametrize(
    ("after", "reason"),
    [
        (replace(SOME, leader_changes=None), "is missing"),
        (replace(SOME, leader_changes=0), "backwards"),
        (replace(SOME, process_start_s=8.0), "restarted"),
    ],
)
def test_leader_changes_that_cannot_be_counted_are_unknown(after: EtcdScrape, reason: str) -> None:
    changes = compute_signals(SOME, after)["etcd_leader_changes_count"]
    assert changes.value is None
    assert reason in changes.detail


def test_leader_changes_are_counted_without_any_fsync() -> None:
    samples = compute_signals(SOME, replace(SOME, leader_changes=3))
    assert samples["etcd_leader_changes_count"].value == 2.0


def test_a_silent_member_is_unknown_and_never_zero() -> None:
    for sample in (
        *build_unknown_samples(ETCD_SIGNALS, "cp-1", 1.0, "timed out"),
        *compute_signals(EtcdScrape(), EtcdScrape()).values(),
    ):
        assert sample.value is None
        assert sample.detail


def test_database_size_is_that_of_the_file() -> None:
    text = "etcd_mvcc_db_total_size_in_bytes 2.097152e+07\netcd_mvcc_db_total_size_in_use_in_bytes 4096\n"
    assert compute_signals(BEFORE, parse_etcd_metrics(text))["etcd_db_size_bytes"].value == 20 * 2**20
