"""Evaluating a disk phase."""

from collections.abc import Mapping
from dataclasses import replace

import pytest

from stressor.base.model.outcomes import LoadResult, Verdict
from stressor.measure.registry import evaluate_phase
from stressor.measure.workloads.base.analysis import PhaseEvidence, SignalSeries, StepEvidence
from tests.support.phase_evidence import BASELINE_S, HOLD_S, build_phase, build_series, build_step

PROBE = {"profile": "fsync"}
IDLE_FSYNC_S = 0.002


def build_fsync_metrics(mean_s: float, *, count: int = 600, tail: float = 1.5) -> dict[str, float]:
    """Build fio's metrics. The p99 is `tail` times the mean."""
    metrics = {
        "runtime_s": 30.0,
        "write_iops": count / 30,
        "fdatasync_count": float(count),
        "fdatasync_mean_s": mean_s,
        "fdatasync_p50_s": mean_s,
        "fdatasync_p95_s": 1.2 * mean_s,
        "fdatasync_max_s": 2 * tail * mean_s,
    }
    return metrics | ({"fdatasync_p99_s": tail * mean_s} if count >= 500 else {})


def build_etcd_series(host: str, idle_s: float, loaded_s: float | None = None) -> SignalSeries:
    """Build an etcd's mean fsync before and during the first step."""
    loaded_s = idle_s if loaded_s is None else loaded_s
    seconds = range(round(BASELINE_S + HOLD_S) + 1)
    readings = {float(at): idle_s if at <= BASELINE_S else loaded_s for at in seconds}
    return build_series("etcd_wal_fsync_mean_s", host, readings)


def build_probe_phase(metrics: Mapping[str, float], *signals: SignalSeries, **params: object) -> PhaseEvidence:
    return build_phase("disk", [build_step(0, ["n1"], {**PROBE, **params}, metrics)], signals)


def test_slow_disk_and_slow_etcd_mean_storage_bound_control_plane() -> None:
    """At 43 ms per fsync and with 50 ms pauses, the probe makes 322 fsyncs in 30 s."""
    result = evaluate_phase(build_probe_phase(build_fsync_metrics(0.043, count=322), build_etcd_series("n1", 0.041)))
    assert result.verdict is Verdict.FAIL
    assert result.measured == "fsync p95 51.6 ms, 23/s"
    assert (result.limit, result.bottleneck) == ("fsync p99 < 10 ms, >= 50/s", "the disk")
    assert result.confidence == "322 fsyncs"
    worst, probe = result.findings
    assert worst.severity is Verdict.FAIL
    assert worst.code == "fsync-rate-below-minimum"
    assert worst.text.startswith("the control plane is storage-bound: an fsync takes 43 ms on n1 (p95 51.6 ms)")
    assert "23 sequential writes/s (minimum 50, 500 for a busy cluster)" in worst.text
    assert worst.text.endswith("41 ms on n1")
    assert (probe.code, "44%" in probe.text) == ("fsync-probe-intrusive", True)
    assert probe.settings == ("params.rate_iops=2",)


def test_slow_disk_with_fast_etcd_does_not_blame_control_plane() -> None:
    (worst, *_) = evaluate_phase(
        build_probe_phase(build_fsync_metrics(0.043), build_etcd_series("n1", IDLE_FSYNC_S))
    ).findings
    assert worst.text.startswith("an etcd on this disk would be storage-bound")


@pytest.mark.parametrize(
    ("metrics", "verdict", "expected_text"),
    [
        (build_fsync_metrics(0.0005), Verdict.PASS, "2000 sequential writes/s"),
        (build_fsync_metrics(0.004), Verdict.PASS, "250 sequential writes/s; a busy cluster"),
        (build_fsync_metrics(0.004, tail=4.0), Verdict.FAIL, "intermittently too slow"),
        (build_fsync_metrics(0.03, tail=0.1), Verdict.FAIL, "storage-bound"),
        # Without a p99, the p95 can prove FAIL and the maximum PASS. Otherwise it is UNKNOWN.
        (build_fsync_metrics(0.009, count=100), Verdict.FAIL, "p95 10.8 ms"),
        (build_fsync_metrics(0.001, count=100), Verdict.PASS, "p95 1.2 ms"),
        (build_fsync_metrics(0.004, count=100), Verdict.UNKNOWN, ""),
        (build_fsync_metrics(0.001, count=19), Verdict.UNKNOWN, ""),
    ],
)
def test_probe_verdict_follows_etcd_requirements(
    metrics: dict[str, float], verdict: Verdict, expected_text: str
) -> None:
    result = evaluate_phase(build_probe_phase(metrics, build_etcd_series("n1", IDLE_FSYNC_S)))
    assert result.verdict is verdict
    assert any(expected_text in finding.text for finding in result.findings) or not expected_text
    assert bool(result.reasons) is (verdict is Verdict.UNKNOWN)


def test_measurements_have_actual_and_expected_fsync_count() -> None:
    measurements = {
        entry.name: entry
        for entry in evaluate_phase(build_probe_phase(build_fsync_metrics(0.001, count=100))).measurements
    }
    assert list(measurements) == ["fsync_p50_s", "fsync_p95_s", "fsync_max_s", "fsyncs_per_s"]
    assert {(entry.n, entry.expected) for entry in measurements.values()} == {(100, 600)}
    assert measurements["fsyncs_per_s"].value == pytest.approx(1000.0)
    (first, *_) = evaluate_phase(build_probe_phase(build_fsync_metrics(0.001, count=60), rate_iops=2)).measurements
    assert (first.n, first.expected) == (60, 60)


def test_probe_impact_is_unknown_without_etcd_baseline() -> None:
    quiet = evaluate_phase(build_probe_phase(build_fsync_metrics(0.001), build_etcd_series("n1", IDLE_FSYNC_S)))
    assert not [entry for entry in quiet.findings if entry.code == "fsync-probe-intrusive"]
    blind = evaluate_phase(build_probe_phase(build_fsync_metrics(0.001)))
    assert blind.verdict is Verdict.PASS
    assert any(entry.code == "fsync-probe-impact-unknown" for entry in blind.findings)


def test_etcd_slowdown_is_reported_without_a_cause() -> None:
    """Without a sham, other work on the machine would look the same."""
    signals = [build_etcd_series("n1", 0.002, 0.003), build_etcd_series("far1", 0.002, 0.012)]
    load = build_step(0, ["n1"], {"profile": "randwrite"}, {"write_iops": 80.0, "write_bytes_per_s": 1e6})
    result = evaluate_phase(build_phase("disk", [load], signals))
    assert (result.verdict, result.bottleneck) == (Verdict.UNKNOWN, "")
    (far,) = result.findings
    assert far.severity is Verdict.UNKNOWN
    assert far.code == "etcd-fsync-slowed"
    assert "far1 took 6.0 times as long during step 0 (2 ms idle, 12 ms under load)" in far.text
    assert "`isolation` suite" in far.advice


def test_slowdown_is_reported_for_stopped_step() -> None:
    """The gate breach makes the phase FAIL, not this finding."""
    load = replace(build_step(0, ["n1"]), stopped=True, results=())
    result = evaluate_phase(build_phase("disk", [load], [build_etcd_series("n2", 0.002, 0.5)]))
    assert result.verdict is Verdict.UNKNOWN
    assert result.measured == "aborted before a valid measurement"
    assert "step 0: the run was stopped during this step" in result.reasons
    assert "took 250.0 times as long" in result.findings[0].text


def test_a_few_slow_seconds_in_one_of_many_steps_are_chance() -> None:
    """Recorded on a busy shared machine: one step was 3.3 times slower than idle, and four with the same load
    were not."""
    idle_ms, slow_ms, normal_ms = (1.9, 5.4, 2.7, 6.7), (17.6, 18.0, 2.7, 9.1), (2.4, 2.8, 2.5, 3.0)
    steps = [build_step(at, ["n1"], {"profile": "sync"}, {"write_iops": 20.0}) for at in range(5)]
    readings: dict[float, float | None] = {10.0 + at: entry / 1000 for at, entry in enumerate(idle_ms)}
    for entry in steps:
        assert entry.held is not None
        step_ms = normal_ms if entry.index else slow_ms
        readings |= {entry.held.from_s + 1 + at: ms / 1000 for at, ms in enumerate(step_ms)}
    etcds = [build_series("etcd_wal_fsync_mean_s", host, readings) for host in ("n2", "n3", "far1")]
    result = evaluate_phase(build_phase("disk", steps, etcds))
    assert (result.verdict, result.findings) == (Verdict.PASS, ())


@pytest.mark.parametrize(
    "fsync_series",
    [
        build_series("etcd_wal_fsync_mean_s", "n2", {29.0: 0.002, 35.0: 0.5, 36.0: 0.5, 37.0: 0.5}),
        build_series("etcd_wal_fsync_mean_s", "n2", {float(at): None for at in range(60)}),
        # An idle fsync was as slow, too.
        build_series(
            "etcd_wal_fsync_mean_s",
            "n2",
            {float(at): 0.009 if at == 10 else 0.002 if at < 30 else 0.008 for at in range(50)},
        ),
    ],
)
def test_few_or_noisy_readings_show_no_slowdown(fsync_series: SignalSeries) -> None:
    metrics = {"write_iops": 80.0, "write_bytes_per_s": 1e6}
    result = evaluate_phase(build_phase("disk", [build_step(0, ["n1"], {}, metrics)], [fsync_series]))
    assert (result.verdict, result.findings) == (Verdict.PASS, ())


def build_read_metrics(iops: float) -> dict[str, float]:
    return {
        "runtime_s": 20.0,
        "read_iops": iops,
        "read_bytes_per_s": 4096 * iops,
        "read_count": 20 * iops,
        "read_p50_s": 0.001,
        "read_max_s": 0.03,
    }


def test_profile_reports_iops_of_slowest_node() -> None:
    params = {"profile": "randread", "rate_iops": 50, "jobs": 2}
    steps: list[StepEvidence] = [build_step(0, ["n1", "n2"], params, build_read_metrics(100.0))]
    slow = LoadResult("n2", Verdict.PASS, build_read_metrics(60.0))
    steps[0] = replace(steps[0], results=(steps[0].results[0], slow))
    result = evaluate_phase(build_phase("disk", steps))
    assert result.verdict is Verdict.PASS
    assert result.measured == "randread 60 IOPS"
    assert [(entry.name, entry.source, entry.n, entry.expected) for entry in result.measurements[:2]] == [
        ("randread_iops", "fio on n1", 2000, 2000),
        ("randread_bytes_per_s", "fio on n1", 2000, 2000),
    ]
    (short,) = result.findings
    assert short.code == "disk-iops-below-target"
    assert short.text.startswith("n2 reached 60 of the requested 100 randread IOPS")


def test_rate_limited_profiles_are_summarized_together() -> None:
    paced = [
        build_step(at, ["n1"], {"profile": name, "rate_iops": 20}, build_read_metrics(20.0))
        for at, name in enumerate(("sync", "randread", "read"))
    ]
    assert evaluate_phase(build_phase("disk", paced)).measured == "3 profiles paced at 20 IOPS"
    (entry, *_) = paced
    assert evaluate_phase(build_phase("disk", [entry])).measured == "sync paced at 20 IOPS"
    slow = build_step(3, ["n1"], {"profile": "randwrite", "rate_iops": 20}, build_read_metrics(9.0))
    free = build_step(4, ["n1"], {"profile": "write"}, build_read_metrics(810.0))
    assert evaluate_phase(build_phase("disk", [*paced, slow, free])).measured == (
        "randwrite 9, write 810 IOPS; 3 profiles paced at 20 IOPS"
    )
    other = build_step(5, ["n1"], {"profile": "write", "rate_iops": 50}, build_read_metrics(50.0))
    assert evaluate_phase(build_phase("disk", [entry, other])).measured == "2 profiles paced at the requested rates"


def test_one_invalid_step_makes_phase_unknown() -> None:
    good = build_step(0, ["n1"], {"profile": "randread"}, build_read_metrics(100.0))
    bad = replace(build_step(1, ["n1"], {"profile": "read"}, build_read_metrics(100.0)), seen={})
    result = evaluate_phase(build_phase("disk", [good, bad]))
    assert result.verdict is Verdict.UNKNOWN
    assert result.reasons == ("step 1: n1: no guard saw the load",)
    assert result.measured.startswith("randread 100")


def test_output_without_metrics_is_unknown() -> None:
    for params in (PROBE, {}):
        result = evaluate_phase(build_phase("disk", [build_step(0, ["n1"], params, {"runtime_s": 30.0})]))
        assert (result.verdict, len(result.reasons)) == (Verdict.UNKNOWN, 1)


def test_capacity_is_the_rate_of_sequential_fsyncs() -> None:
    capacity = evaluate_phase(build_probe_phase(build_fsync_metrics(0.004))).capacity
    assert capacity is not None
    assert (capacity.carried, capacity.unit) == (250, "fsyncs/s")
