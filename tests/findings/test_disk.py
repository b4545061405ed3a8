"""Evaluating a disk phase."""

from collections.abc import Mapping
from dataclasses import replace

import pytest

from stressor.core.evidence import PhaseEvidence, Series, StepEvidence
from stressor.findings import judge
from stressor.model import LoadResult, Verdict
from tests.findings.phases import HOLD_S, QUIET_S, phase, series, step

PROBE = {"profile": "fsync"}
CALM_S = 0.002


def fsyncs(mean_s: float, *, count: int = 600, tail: float = 1.5) -> dict[str, float]:
    """Build fio's metrics. The p99 is `tail` times the mean."""
    found = {
        "runtime_s": 30.0,
        "write_iops": count / 30,
        "fdatasync_count": float(count),
        "fdatasync_mean_s": mean_s,
        "fdatasync_p50_s": mean_s,
        "fdatasync_p95_s": 1.2 * mean_s,
        "fdatasync_max_s": 2 * tail * mean_s,
    }
    return found | ({"fdatasync_p99_s": tail * mean_s} if count >= 500 else {})


def etcd(host: str, quiet_s: float, loaded_s: float | None = None) -> Series:
    """Build an etcd's mean fsync before and during the first step."""
    loaded_s = quiet_s if loaded_s is None else loaded_s
    seconds = range(round(QUIET_S + HOLD_S) + 1)
    readings = {float(at): quiet_s if at <= QUIET_S else loaded_s for at in seconds}
    return series("etcd_wal_fsync_mean_s", host, readings)


def probed(metrics: Mapping[str, float], *found: Series, **params: object) -> PhaseEvidence:
    return phase("disk", [step(0, ["n1"], {**PROBE, **params}, metrics)], found)


def test_the_disk_of_field_report_003_binds_the_control_plane() -> None:
    """At 43 ms per fsync and with 50 ms pauses, the probe makes 322 fsyncs in 30 s."""
    result = judge(probed(fsyncs(0.043, count=322), etcd("n1", 0.041)))
    assert result.verdict is Verdict.FAIL
    assert result.measured == "fsync p95 51.6 ms, 23/s"
    assert (result.limit, result.binds) == ("fsync p99 < 10 ms, >= 50/s", "the disk")
    assert result.confidence == "322 fsyncs"
    worst, probe = result.findings
    assert worst.severity is Verdict.FAIL
    assert worst.code == "fsync-rate-below-minimum"
    assert worst.text.startswith("the control plane is storage-bound: an fsync takes 43 ms on n1 (p95 51.6 ms)")
    assert "23 sequential writes/s (minimum 50, 500 for a busy cluster)" in worst.text
    assert worst.text.endswith("41 ms on n1")
    assert (probe.code, "44%" in probe.text) == ("fsync-probe-intrusive", True)
    assert "rate_iops: 2" in probe.advice


def test_a_slow_disk_beside_a_fast_etcd_does_not_bind_the_control_plane() -> None:
    (worst, *_) = judge(probed(fsyncs(0.043), etcd("n1", CALM_S))).findings
    assert worst.text.startswith("an etcd on this disk would be storage-bound")


@pytest.mark.parametrize(
    ("metrics", "verdict", "expected_text"),
    [
        (fsyncs(0.0005), Verdict.PASS, "2000 sequential writes/s"),
        (fsyncs(0.004), Verdict.PASS, "250 sequential writes/s; a busy cluster"),
        (fsyncs(0.004, tail=4.0), Verdict.FAIL, "intermittently too slow"),
        (fsyncs(0.03, tail=0.1), Verdict.FAIL, "storage-bound"),
        # Without a p99, the p95 can prove FAIL and the maximum PASS. Otherwise it is UNKNOWN.
        (fsyncs(0.009, count=100), Verdict.FAIL, "p95 10.8 ms"),
        (fsyncs(0.001, count=100), Verdict.PASS, "p95 1.2 ms"),
        (fsyncs(0.004, count=100), Verdict.UNKNOWN, ""),
        (fsyncs(0.001, count=19), Verdict.UNKNOWN, ""),
    ],
)
def test_the_probe_is_held_against_what_etcd_asks_for(metrics: dict[str, float], verdict: Verdict, words: str) -> None:
    result = judge(probed(metrics, etcd("n1", CALM_S)))
    assert result.verdict is verdict
    assert any(words in finding.text for finding in result.findings) or not words
    assert bool(result.reasons) is (verdict is Verdict.UNKNOWN)


def test_figures_say_how_many_fsyncs_they_rest_on_and_how_many_were_wanted() -> None:
    figures = {one.name: one for one in judge(probed(fsyncs(0.001, count=100))).figures}
    assert list(figures) == ["fsync_p50_s", "fsync_p95_s", "fsync_max_s", "fsyncs_per_s"]
    assert {(one.n, one.expected) for one in figures.values()} == {(100, 600)}
    assert figures["fsyncs_per_s"].value == pytest.approx(1000.0)
    (figure, *_) = judge(probed(fsyncs(0.001, count=60), rate_iops=2)).figures
    assert (figure.n, figure.expected) == (60, 60)


def test_what_the_probe_took_of_the_disk_is_said_or_unknown() -> None:
    quiet = judge(probed(fsyncs(0.001), etcd("n1", CALM_S)))
    assert not [one for one in quiet.findings if one.code == "fsync-probe-intrusive"]
    blind = judge(probed(fsyncs(0.001)))
    assert blind.verdict is Verdict.PASS
    assert any(one.code == "fsync-probe-impact-unknown" for one in blind.findings)


def test_that_an_etcd_slowed_down_is_told_and_whose_doing_it_was_is_not() -> None:
    """Without a sham, other work on the machine would look the same."""
    felt = [etcd("n1", 0.002, 0.003), etcd("far1", 0.002, 0.012)]
    load = step(0, ["n1"], {"profile": "randwrite"}, {"write_iops": 80.0, "write_bytes_per_s": 1e6})
    result = judge(phase("disk", [load], felt))
    assert (result.verdict, result.binds) == (Verdict.UNKNOWN, "")
    (far,) = result.findings
    assert far.severity is Verdict.UNKNOWN
    assert far.code == "etcd-fsync-slowed"
    assert "far1 took 6.0 times as long during step 0 (2 ms idle, 12 ms under load)" in far.text
    assert "`isolation` suite" in far.advice


def test_a_slowdown_is_told_of_a_step_that_it_stopped() -> None:
    """The gate breach makes the phase FAIL, not this finding."""
    load = replace(step(0, ["n1"]), stopped=True, results=())
    result = judge(phase("disk", [load], [etcd("n2", 0.002, 0.5)]))
    assert result.verdict is Verdict.UNKNOWN
    assert result.measured == "aborted before a valid measurement"
    assert "step 0: the run was stopped during this step" in result.reasons
    assert "took 250.0 times as long" in result.findings[0].text


def test_a_few_slow_seconds_in_one_of_many_steps_are_chance() -> None:
    """Recorded on a busy shared machine: one step was 3.3 times slower than idle, and four with the same load
    were not."""
    quiet_ms, slow_ms, calm_ms = (1.9, 5.4, 2.7, 6.7), (17.6, 18.0, 2.7, 9.1), (2.4, 2.8, 2.5, 3.0)
    steps = [step(at, ["n1"], {"profile": "sync"}, {"write_iops": 20.0}) for at in range(5)]
    readings: dict[float, float | None] = {10.0 + at: one / 1000 for at, one in enumerate(quiet_ms)}
    for one in steps:
        assert one.held is not None
        found_ms = calm_ms if one.index else slow_ms
        readings |= {one.held.from_s + 1 + at: ms / 1000 for at, ms in enumerate(found_ms)}
    etcds = [series("etcd_wal_fsync_mean_s", host, readings) for host in ("n2", "n3", "far1")]
    result = judge(phase("disk", steps, etcds))
    assert (result.verdict, result.findings) == (Verdict.PASS, ())


@pytest.mark.parametrize(
    "fsync_series",
    [
        series("etcd_wal_fsync_mean_s", "n2", {29.0: 0.002, 35.0: 0.5, 36.0: 0.5, 37.0: 0.5}),
        series("etcd_wal_fsync_mean_s", "n2", {float(at): None for at in range(60)}),
        # An idle fsync was as slow, too.
        series(
            "etcd_wal_fsync_mean_s",
            "n2",
            {float(at): 0.009 if at == 10 else 0.002 if at < 30 else 0.008 for at in range(50)},
        ),
    ],
)
def test_too_few_readings_or_a_restless_disk_show_no_slowdown(found: Series) -> None:
    metrics = {"write_iops": 80.0, "write_bytes_per_s": 1e6}
    result = judge(phase("disk", [step(0, ["n1"], {}, metrics)], [found]))
    assert (result.verdict, result.findings) == (Verdict.PASS, ())


def got(iops: float) -> dict[str, float]:
    return {
        "runtime_s": 20.0,
        "read_iops": iops,
        "read_bytes_per_s": 4096 * iops,
        "read_count": 20 * iops,
        "read_p50_s": 0.001,
        "read_max_s": 0.03,
    }


def test_profiles_say_what_pods_get_and_when_the_disk_set_the_pace() -> None:
    params = {"profile": "randread", "rate_iops": 50, "jobs": 2}
    steps: list[StepEvidence] = [step(0, ["n1", "n2"], params, got(100.0))]
    slow = LoadResult("n2", Verdict.PASS, got(60.0))
    steps[0] = replace(steps[0], results=(steps[0].results[0], slow))
    result = judge(phase("disk", steps))
    assert result.verdict is Verdict.PASS
    assert result.measured == "randread 60 IOPS"
    assert [(one.name, one.source, one.n, one.expected) for one in result.figures[:2]] == [
        ("randread_iops", "fio on n1", 2000, 2000),
        ("randread_bytes_per_s", "fio on n1", 2000, 2000),
    ]
    (short,) = result.findings
    assert short.code == "disk-iops-below-target"
    assert short.text.startswith("n2 reached 60 of the requested 100 randread IOPS")


def test_the_scorecard_has_the_pace_once_and_never_as_what_a_disk_can_do() -> None:
    paced = [
        step(at, ["n1"], {"profile": name, "rate_iops": 20}, got(20.0))
        for at, name in enumerate(("sync", "randread", "read"))
    ]
    assert judge(phase("disk", paced)).measured == "3 profiles reached the requested 20 IOPS"
    (one, *_) = paced
    assert judge(phase("disk", [one])).measured == "sync reached the requested 20 IOPS"
    slow = step(3, ["n1"], {"profile": "randwrite", "rate_iops": 20}, got(9.0))
    free = step(4, ["n1"], {"profile": "write"}, got(810.0))
    assert judge(phase("disk", [*paced, slow, free])).measured == (
        "randwrite 9, write 810 IOPS; 3 profiles reached the requested 20 IOPS"
    )
    other = step(5, ["n1"], {"profile": "write", "rate_iops": 50}, got(50.0))
    assert judge(phase("disk", [one, other])).measured == "2 profiles reached the requested rates"


def test_one_void_step_keeps_a_phase_from_passing() -> None:
    good = step(0, ["n1"], {"profile": "randread"}, got(100.0))
    bad = replace(step(1, ["n1"], {"profile": "read"}, got(100.0)), seen={})
    result = judge(phase("disk", [good, bad]))
    assert result.verdict is Verdict.UNKNOWN
    assert result.reasons == ("step 1: n1: no guard saw the load",)
    assert result.measured.startswith("randread 100")


def test_output_without_figures_is_unknown() -> None:
    for params in (PROBE, {}):
        result = judge(phase("disk", [step(0, ["n1"], params, {"runtime_s": 30.0})]))
        assert (result.verdict, len(result.reasons)) == (Verdict.UNKNOWN, 1)
