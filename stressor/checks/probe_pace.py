import math
from collections.abc import Mapping, Sequence

from stressor.common.checks import CheckFinding, CheckLevel, make_unknown_finding
from stressor.model import Sample
from stressor.workloads.disk.spec import (
    MAX_PROBE_SHARE,
    compute_safe_probe_rate,
    estimate_commits_per_s,
    estimate_probe_share,
)

PROBE_RATE_CHECK = "probe-pace"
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
    remedy = f"stressor preflight --only etcd-baseline; or {_ACCEPT_HINT}"
    too_fast = (finding for finding in findings if finding is not None and finding.level is level)
    return (
        *too_fast,
        make_unknown_finding(
            PROBE_RATE_CHECK, "", level, f"{reason}{suffix}", remedy, code="etcd-disk-capacity-unknown"
        ),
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
        return CheckFinding(PROBE_RATE_CHECK, "", CheckLevel.PASS, text)
    remedy = f"set rate_iops: {max_rate}" if max_rate else "remove the probe and rely on etcd's metrics"
    text = f"{text} (limit {MAX_PROBE_SHARE:.0%}){suffix}"
    remedy = f"{remedy}; or, if the probe uses another disk, {_ACCEPT_HINT}"
    return CheckFinding(PROBE_RATE_CHECK, "", level, text, remedy, code="probe-rate-too-high")
