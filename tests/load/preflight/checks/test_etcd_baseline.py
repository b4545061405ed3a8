"""The etcd baseline check."""

import pytest

from stressor.base.common.checks import CheckLevel
from stressor.base.errors import RemoteError
from stressor.base.model.signals import Sample
from stressor.load.preflight.checks import etcd
from stressor.load.preflight.etcd_baseline import BaselineSampler
from stressor.measure.workloads.base.spec import FSYNC_P99_LIMIT_S

GOOD = {
    "etcd_has_leader": 1.0,
    "etcd_wal_fsync_slow_count": 0.0,
    "etcd_wal_fsync_p99_s": 0.004,
    "etcd_wal_fsync_mean_s": 0.002,
}


def make_samples(**changes: float | None) -> tuple[Sample, ...]:
    values: dict[str, float | None] = {**GOOD, **changes}
    return tuple(
        Sample(0.0, name, "node1", value, 8, "why" if value is None else "1 of 8 took more")
        for name, value in values.items()
    )


def test_healthy_member_passes_with_its_latencies() -> None:
    (finding,) = etcd.check_etcd_baseline("node1", [make_samples()])
    assert finding.level is CheckLevel.PASS
    assert finding.text == "fsync mean 2 ms, p99 <=4 ms of 8, has a leader"


@pytest.mark.parametrize(
    ("changes", "level", "text"),
    [
        ({"etcd_has_leader": 0.0}, CheckLevel.FAIL, "has no leader"),
        ({"etcd_wal_fsync_slow_count": 1.0}, CheckLevel.FAIL, "without load, 1 of 8"),
        ({"etcd_wal_fsync_p99_s": 0.256}, CheckLevel.FAIL, "fsync p99 256 ms"),
        ({"etcd_wal_fsync_mean_s": 0.043}, CheckLevel.WARN, "fsync mean 43 ms"),
        ({"etcd_wal_fsync_p99_s": None}, CheckLevel.FAIL, "unknown: etcd_wal_fsync_p99_s: why"),
        ({"etcd_has_leader": None}, CheckLevel.FAIL, "unknown: etcd_has_leader: why"),
    ],
)
def test_unhealthy_member_is_reported(changes: dict[str, float | None], level: CheckLevel, text: str) -> None:
    (finding,) = etcd.check_etcd_baseline("node1", [make_samples(**changes)])
    assert (finding.level, finding.host) == (level, "node1")
    assert text in finding.text
    assert finding.unknown is (None in changes.values())


SLOW = {"etcd_wal_fsync_p99_s": 0.256}
SILENT: dict[str, float | None] = {"etcd_has_leader": None}


@pytest.mark.parametrize(
    ("windows", "level", "text"),
    [
        ((SLOW, {}), CheckLevel.WARN, "1 of 2 windows: without load, fsync p99 256 ms"),
        ((SLOW, SLOW, {}), CheckLevel.WARN, "2 of 3 windows"),
        ((SLOW, SLOW, SLOW), CheckLevel.FAIL, "fsync p99 256 ms"),
        ((SLOW, SILENT), CheckLevel.FAIL, "unknown: etcd_has_leader"),
        ((SILENT, {}), CheckLevel.PASS, "has a leader"),
    ],
)
def test_last_window_decides_and_earlier_failure_warns(
    windows: tuple[dict[str, float | None], ...], level: CheckLevel, text: str
) -> None:
    (finding,) = etcd.check_etcd_baseline("node1", [make_samples(**changes) for changes in windows])
    assert finding.level is level
    assert text in finding.text


def test_no_samples_is_unknown() -> None:
    (finding,) = etcd.check_etcd_baseline("node1", [])
    assert finding.unknown
    assert finding.level is CheckLevel.FAIL


def test_p99_limit_equals_the_safety_gate() -> None:
    assert etcd.FAIL_P99_S == FSYNC_P99_LIMIT_S


def render_metrics(count: int) -> bytes:
    name = "etcd_disk_wal_fsync_duration_seconds"
    return f"""\
{name}_bucket{{le="0.001"}} {count}
{name}_bucket{{le="8.192"}} {count}
{name}_bucket{{le="+Inf"}} {count}
{name}_sum {count * 0.0005}
{name}_count {count}
etcd_server_has_leader 1
etcd_server_is_leader 0
etcd_server_leader_changes_seen_total 1
process_start_time_seconds 1000
""".encode()


def test_idle_member_is_sampled_again_before_it_is_unknown() -> None:
    """The third scrape is the first with a new fsync."""
    counts = iter((10, 10, 12))
    slept: list[float] = []
    sampler = BaselineSampler(0.5, slept.append, lambda: 0.0)
    read = sampler.read({"node1": lambda _: render_metrics(next(counts))})
    (finding,) = etcd.check_etcd_baseline("node1", read["node1"])
    assert finding.level is CheckLevel.PASS
    assert len(slept) == 2


def test_member_that_first_answers_the_last_scrape_still_gets_a_window():
    counts = iter((None, None, None, 10, 12))

    def scrape_after_slow_login(_deadline_s):
        count = next(counts)
        if count is None:
            raise RemoteError("no response within 1 s")
        return render_metrics(count)

    read = BaselineSampler(0.5, lambda _: None, lambda: 0.0).read({"node1": scrape_after_slow_login})
    (finding,) = etcd.check_etcd_baseline("node1", read["node1"])
    assert finding.level is CheckLevel.PASS, finding.text


def test_a_member_that_never_syncs_or_answers_is_unknown() -> None:
    def refuses(_deadline_s: float) -> bytes:
        raise RemoteError("connection refused")

    sampler = BaselineSampler(0.5, lambda _: None, lambda: 0.0)
    read = sampler.read({"still": lambda _: render_metrics(10), "down": refuses})
    still, down = (
        etcd.check_etcd_baseline("still", read["still"]),
        etcd.check_etcd_baseline("down", read["down"]),
    )
    assert still[0].unknown
    assert down[0].unknown
    assert "connection refused" in down[0].text
