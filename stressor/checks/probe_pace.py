import math
from collections.abc import Mapping, Sequence

from stressor.checks.base import Finding, Level, unknown
from stressor.core.etcd_disk import MOST_SHARE, commits_per_s, gentle_per_s, share
from stressor.model import Sample

NAME = "probe-pace"
_MEAN = "etcd_wal_fsync_mean_s"
_ACCEPT = f'`run --accept "{NAME}=REASON"`'

Windows = Sequence[Sequence[Sample]]


def judge(rates_per_s: Mapping[str, int], members: Mapping[str, Windows], *, disposable: bool) -> tuple[Finding, ...]:
    """Check each phase's fsync probe rate against the slowest etcd disk, using each member's last idle window.

    FAIL if the rate exceeds the allowed share of that disk's capacity, or if the capacity is unknown. On a disposable
    cluster, WARN.
    """
    if not rates_per_s:
        return ()
    level, allowed = (Level.WARN, "; allowed: disposable: true") if disposable else (Level.FAIL, "")
    means_s = {host: mean_s for host, own in members.items() if (mean_s := _mean_s(own))}
    found = [_paced(phase, rate, means_s, level, allowed) for phase, rate in rates_per_s.items()]
    silent = ", ".join(host for host in members if host not in means_s)
    if means_s and not silent:
        return tuple(filter(None, found))
    why = f"no mean fsync latency from etcd on {silent}" if silent else "no host has an etcd_metrics_url"
    remedy = f"stressor preflight --only etcd-baseline; or {_ACCEPT}"
    too_fast = (one for one in found if one is not None and one.level is level)
    return (*too_fast, unknown(NAME, "", level, f"{why}{allowed}", remedy, code="etcd-disk-capacity-unknown"))


def _mean_s(windows: Windows) -> float | None:
    values = (one.value for one in (windows[-1] if windows else ()) if one.signal == _MEAN)
    return next((value for value in values if value and 0 < value < math.inf), None)


def _paced(phase: str, rate: int, means_s: Mapping[str, float], level: Level, allowed: str) -> Finding | None:
    taken = share(rate, means_s)
    if taken is None:
        return None
    host, part = taken
    most, can = gentle_per_s(means_s[host]), commits_per_s(means_s[host])
    text = f"phase {phase}: {rate} fsyncs/s is {part:.0%} of the {can:.0f}/s that etcd's disk on {host} sustains"
    if rate <= most:
        return Finding(NAME, "", Level.PASS, text)
    remedy = f"set rate_iops: {most}" if most else "remove the probe and rely on etcd's metrics"
    text = f"{text} (limit {MOST_SHARE:.0%}){allowed}"
    remedy = f"{remedy}; or, if the probe uses another disk, {_ACCEPT}"
    return Finding(NAME, "", level, text, remedy, code="probe-rate-too-high")
