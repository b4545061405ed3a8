"""Check etcd before load starts: baseline health, database size and the fsync probe's rate."""

from collections.abc import Iterator, Sequence

from stressor.common.checks import CheckFinding, CheckLevel, make_unknown_finding
from stressor.common.units import format_duration
from stressor.model import Sample

BASELINE_CHECK = "etcd-baseline"
WARN_MEAN_S = 0.010
"""The etcd FAQ recommends a WAL fsync p99 below 10 ms. An idle member has too few fsyncs for a percentile, and 10 ms is
not a bucket boundary, so the mean is used."""
FAIL_P99_S = 0.128
"""The limit of the built-in safety gate, which would stop a run immediately."""
_DISK_REMEDY = "give etcd a faster or dedicated disk; test it with fio --fdatasync=1"


def check_etcd_baseline(host: str, windows: Sequence[Sequence[Sample]]) -> tuple[CheckFinding, ...]:
    """Evaluate a member's idle sampling windows; the last one decides.

    FAIL for no leader, an fsync over half the election timeout, a p99 over the safety gate, or missing data. WARN if
    only an earlier window failed, because the cause may have been transient.
    """
    if not windows:
        return _evaluate_window(host, ())
    last = _evaluate_window(host, windows[-1])
    earlier_failures = [
        finding
        for window in windows[:-1]
        for finding in _evaluate_window(host, window)
        if finding.level is CheckLevel.FAIL and not finding.unknown
    ]
    if earlier_failures and all(finding.level is not CheckLevel.FAIL for finding in last):
        text = f"{len(earlier_failures)} of {len(windows)} windows: {earlier_failures[0].text}"
        return (
            CheckFinding(
                BASELINE_CHECK, host, CheckLevel.WARN, text, earlier_failures[0].remedy, code="etcd-baseline-unstable"
            ),
        )
    return last


def is_window_healthy(samples: Sequence[Sample]) -> bool:
    """Return whether the window has no failure, so that no further window is needed."""
    return all(finding.level is not CheckLevel.FAIL for finding in _evaluate_window("", samples))


def _evaluate_window(host: str, samples: Sequence[Sample]) -> tuple[CheckFinding, ...]:
    values = {sample.signal: sample for sample in samples}
    problems = tuple(_find_problems(host, values))
    if problems:
        return problems
    mean, p99 = values["etcd_wal_fsync_mean_s"], values["etcd_wal_fsync_p99_s"]
    text = f"fsync mean {_format_latency(mean.value)}, p99 <={_format_latency(p99.value)} of {p99.n}, has a leader"
    return (CheckFinding(BASELINE_CHECK, host, CheckLevel.PASS, text),)


def _find_problems(host: str, values: dict[str, Sample]) -> Iterator[CheckFinding]:
    required = ("etcd_has_leader", "etcd_wal_fsync_slow_count", "etcd_wal_fsync_p99_s", "etcd_wal_fsync_mean_s")
    for signal in required:
        sample = values.get(signal)
        if sample is None or sample.value is None:
            detail = "no sample" if sample is None else sample.detail
            remedy = "check etcd_metrics_url: curl it on the host"
            yield make_unknown_finding(
                BASELINE_CHECK, host, CheckLevel.FAIL, f"{signal}: {detail}", remedy, code="etcd-metrics-unreadable"
            )
            # Report only the first: an unreachable member lacks every signal.
            return
    yield from _check_limits(host, values)


def _check_limits(host: str, values: dict[str, Sample]) -> Iterator[CheckFinding]:
    leader, slow, p99, mean = (
        values[signal].value or 0.0
        for signal in ("etcd_has_leader", "etcd_wal_fsync_slow_count", "etcd_wal_fsync_p99_s", "etcd_wal_fsync_mean_s")
    )
    if leader < 1:
        yield CheckFinding(
            BASELINE_CHECK,
            host,
            CheckLevel.FAIL,
            "has no leader",
            "run etcdctl endpoint status --cluster",
            code="etcd-no-leader",
        )
    if slow > 0:
        text = values["etcd_wal_fsync_slow_count"].detail
        yield CheckFinding(
            BASELINE_CHECK, host, CheckLevel.FAIL, f"without load, {text}", _DISK_REMEDY, code="etcd-slow-fsync"
        )
    if p99 > FAIL_P99_S:
        text = f"without load, fsync p99 {_format_latency(p99)} (limit {_format_latency(FAIL_P99_S)})"
        yield CheckFinding(BASELINE_CHECK, host, CheckLevel.FAIL, text, _DISK_REMEDY, code="fsync-p99-above-limit")
    elif mean > WARN_MEAN_S:
        text = f"without load, fsync mean {_format_latency(mean)} (limit {_format_latency(WARN_MEAN_S)})"
        yield CheckFinding(BASELINE_CHECK, host, CheckLevel.WARN, text, _DISK_REMEDY, code="fsync-mean-high")


def _format_latency(value_s: float | None) -> str:
    return "unknown" if value_s is None else format_duration(value_s)
