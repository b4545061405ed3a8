"""Messages for an etcd disk that breaches its gate without any load."""

from statistics import median

from stressor.base.common.units import format_duration
from stressor.base.model.signals import Breach, Comparison
from stressor.engine.controller.gate_margin import IdleValues
from stressor.engine.controller.quorum import WAL_FSYNC_SIGNAL

FASTER_DISK_ADVICE = "move etcd's data to a faster or dedicated disk; test it with fio --fdatasync=1"


def describe_too_slow_disk(member: str, mean_s: float | None, limit_s: float) -> str:
    mean = "" if mean_s is None else f"a mean fsync took {format_duration(mean_s)}, and "
    return (
        f"etcd's disk on {member} is too slow for any load: at idle, {mean}the fsync p99 was above the gate's limit of "
        f"{format_duration(limit_s)} (etcd's guideline: 10 ms)"
    )


def describe_idle_breach(breach: Breach, idle: IdleValues) -> str:
    """Return "" unless fsyncs stayed slow. One slow fsync, or none that completed, says little about a disk (I12)."""
    gate = breach.gate
    is_fsync_gate = gate.signal == "etcd_wal_fsync_p99_s" and gate.comparison is Comparison.ABOVE
    if not is_fsync_gate or breach.stale or not gate.hold_s:
        return ""
    means_s = idle.get((WAL_FSYNC_SIGNAL, breach.source))
    mean_s = median(means_s) if means_s else None
    return f"{describe_too_slow_disk(breach.source, mean_s, gate.limit)}; {FASTER_DISK_ADVICE}"
