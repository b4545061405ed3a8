"""Check etcd before load starts: baseline health, database size and the fsync probe's rate."""

import math
from collections.abc import Iterator, Mapping, Sequence

from stressor.base.common.checks import Check, CheckFinding, CheckLevel
from stressor.base.common.units import format_duration
from stressor.base.model.signals import Sample
from stressor.engine.controller.slow_disk import FASTER_DISK_ADVICE
from stressor.measure.probe.planning import ETCD_SPACE_CHECK
from stressor.measure.workloads.base.disk_job import (
    MAX_PROBE_SHARE,
    compute_safe_probe_rate,
    estimate_commits_per_s,
    estimate_probe_share,
)
from stressor.safety.etcd.model.readings import DbUsage, format_db_usage

BASELINE_CHECK = "etcd-baseline"
_BASELINE = Check(BASELINE_CHECK)
WARN_MEAN_S = 0.010
"""The etcd FAQ recommends a WAL fsync p99 below 10 ms. An idle member has too few fsyncs for a percentile, and 10 ms is
not a bucket boundary, so the mean is used."""
FAIL_P99_S = 0.128
"""The limit of the built-in safety gate, which would stop a run immediately."""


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
        # A lost leader rules out READY, and one slow fsync does not.
        has_lost_leader = any(finding.code == "etcd-no-leader" for finding in earlier_failures)
        code = "etcd-no-leader" if has_lost_leader else "etcd-baseline-unstable"
        return (_BASELINE.warn(text, earlier_failures[0].remedy, host, code=code),)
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
    return (_BASELINE.ok(text, host),)


def _find_problems(host: str, values: dict[str, Sample]) -> Iterator[CheckFinding]:
    required = ("etcd_has_leader", "etcd_wal_fsync_slow_count", "etcd_wal_fsync_p99_s", "etcd_wal_fsync_mean_s")
    for signal in required:
        sample = values.get(signal)
        if sample is None or sample.value is None:
            detail = "no sample" if sample is None else sample.detail
            remedy = "check etcd_metrics_url: curl it on the host"
            yield _BASELINE.fail_unknown(f"{signal}: {detail}", remedy, host, code="etcd-metrics-unreadable")
            # Report only the first: an unreachable member lacks every signal.
            return
    yield from _check_limits(host, values)


def _check_limits(host: str, values: dict[str, Sample]) -> Iterator[CheckFinding]:
    leader, slow, p99, mean = (
        values[signal].value or 0.0
        for signal in ("etcd_has_leader", "etcd_wal_fsync_slow_count", "etcd_wal_fsync_p99_s", "etcd_wal_fsync_mean_s")
    )
    if leader < 1:
        yield _BASELINE.fail("has no leader", "run `etcdctl endpoint status --cluster`", host, code="etcd-no-leader")
    if slow > 0:
        text = values["etcd_wal_fsync_slow_count"].detail
        yield _BASELINE.fail(f"without load, {text}", FASTER_DISK_ADVICE, host, code="etcd-slow-fsync")
    if p99 > FAIL_P99_S:
        text = f"without load, fsync p99 {_format_latency(p99)} (limit {_format_latency(FAIL_P99_S)})"
        yield _BASELINE.fail(text, FASTER_DISK_ADVICE, host, code="fsync-p99-above-limit")
    elif mean > WARN_MEAN_S:
        text = (
            f"without load, fsync mean {_format_latency(mean)} (guideline: p99 < {_format_latency(WARN_MEAN_S)});"
            f" a run starts no load if its probe's writes keep the p99 above {_format_latency(FAIL_P99_S)}"
        )
        yield _BASELINE.warn(text, FASTER_DISK_ADVICE, host, code="fsync-mean-high")


def _format_latency(value_s: float | None) -> str:
    return "unknown" if value_s is None else format_duration(value_s)


DB_SIZE_CHECK = ETCD_SPACE_CHECK
_DB_SIZE = Check(DB_SIZE_CHECK)
_DB_WARNINGS = ((0.85, "etcd-db-nearly-full"), (0.75, "etcd-db-filling"))
"""The shares of the quota at which OpenShift's alert etcdDatabaseQuotaLowSpace is critical, and a warning."""


def check_etcd_db_size(host: str, usage: DbUsage | None) -> CheckFinding:
    """Check a member's database size, because etcd rejects writes at its quota.

    FAIL above 95 % of the quota or if unknown. WARN above 75 %, or if more than half of a large file is unused.
    """
    if usage is None or usage.size is None or usage.quota is None:
        reason = "the size or quota of the etcd database"
        return _DB_SIZE.fail_unknown(reason, "stressor etcd status", host, code="etcd-db-size-unknown")
    remedy = "run `stressor etcd compact`, then defrag, or raise the quota"
    if usage.is_nearly_full:
        return _DB_SIZE.fail(format_db_usage(usage), remedy, host, code="etcd-db-near-quota")
    for limit, code in _DB_WARNINGS:
        if usage.filled_ratio is not None and usage.filled_ratio > limit:
            return _DB_SIZE.warn(f"{format_db_usage(usage)} (limit {limit:.0%})", remedy, host, code=code)
    if usage.is_fragmented:
        return _DB_SIZE.warn(format_db_usage(usage), "stressor etcd defrag", host, code="etcd-db-fragmented")
    return _DB_SIZE.ok(format_db_usage(usage), host)


PROBE_RATE_CHECK = "probe-pace"
_PROBE_RATE = Check(PROBE_RATE_CHECK)
_MEAN_SIGNAL = "etcd_wal_fsync_mean_s"
_ACCEPT_HINT = f'`run --accept "{PROBE_RATE_CHECK}=REASON"`'

SampleWindows = Sequence[Sequence[Sample]]


def check_probe_rate(
    rates_per_s: Mapping[str, int], members: Mapping[str, SampleWindows], *, disposable: bool
) -> tuple[CheckFinding, ...]:
    """Check each phase's fsync probe rate against the slowest etcd disk, using each member's last idle window.

    FAIL if the rate exceeds the allowed share of that disk's capacity, or if the capacity is unknown. On a disposable
    cluster, WARN.
    """
    if not rates_per_s:
        return ()
    level, suffix = (CheckLevel.WARN, "; allowed: disposable: true") if disposable else (CheckLevel.FAIL, "")
    means_s = {host: mean_s for host, windows in members.items() if (mean_s := _get_last_mean_s(windows))}
    findings = [_check_phase_rate(phase, rate, means_s, level, suffix) for phase, rate in rates_per_s.items()]
    unmeasured = ", ".join(host for host in members if host not in means_s)
    if means_s and not unmeasured:
        return tuple(filter(None, findings))
    reason = f"no mean fsync latency from etcd on {unmeasured}" if unmeasured else "no host has an etcd_metrics_url"
    remedy = f"`stressor preflight --only etcd-baseline`; or {_ACCEPT_HINT}"
    too_fast = (finding for finding in findings if finding is not None and finding.level is level)
    return (
        *too_fast,
        _PROBE_RATE.report_unknown(level, f"{reason}{suffix}", remedy, code="etcd-disk-capacity-unknown"),
    )


def _get_last_mean_s(windows: SampleWindows) -> float | None:
    values = (sample.value for sample in (windows[-1] if windows else ()) if sample.signal == _MEAN_SIGNAL)
    return next((value for value in values if value and 0 < value < math.inf), None)


def _check_phase_rate(
    phase: str, rate: int, means_s: Mapping[str, float], level: CheckLevel, suffix: str
) -> CheckFinding | None:
    usage = estimate_probe_share(rate, means_s)
    if usage is None:
        return None
    host, fraction = usage
    max_rate, capacity = compute_safe_probe_rate(means_s[host]), estimate_commits_per_s(means_s[host])
    text = (
        f"phase {phase}: {rate} fsyncs/s is {fraction:.0%} of the {capacity:.0f}/s that etcd's disk on {host} sustains"
    )
    if rate <= max_rate:
        return _PROBE_RATE.ok(text)
    remedy = f"set rate_iops: {max_rate}" if max_rate else "remove the probe and rely on etcd's metrics"
    text = f"{text} (limit {MAX_PROBE_SHARE:.0%}){suffix}"
    remedy = f"{remedy}; or, if the probe uses another disk, {_ACCEPT_HINT}"
    return _PROBE_RATE.report(level, text, remedy, code="probe-rate-too-high")
