"""Signals, breaches and proofs in plain words, for readers who do not know the names in the journal."""

from stressor.base.common.signal_titles import SIGNAL_TITLES
from stressor.base.common.text import format_compact, format_signal_value
from stressor.base.common.units import format_duration
from stressor.base.model.signals import HEALTH_SIGNAL
from stressor.measure.report.model import BreachFact, SlowFsyncFact

_COMPONENTS = (
    ("etcd_wal_fsync", "etcd's disk writes", "give etcd on {} its own disk and enough CPU, or lower the load"),
    ("etcd_", "etcd", "check etcd's log on {} for slow disk or network before you raise the load again"),
    ("apiserver_", "the API server", "reserve CPU and memory for the API server on {}, or lower the load"),
    ("psi_cpu", "CPU", "add CPU to {}, or lower the load"),
    ("psi_io", "disk I/O", "give {} faster storage, or lower the load"),
    ("psi_memory", "memory", "add memory to {}, or lower the load"),
)
"""A signal's prefix, the component that it measures, and the advice after a breach."""
_SCAN_METHODS = frozenset({"grep", "builtin"})
_SCAN_PROBLEMS = {
    "not-root": "the scan did not run as root",
    "unseen-load": "a pod may have load that the scan cannot see",
    "left": "processes still running: {}",
    "unsettled": "processes were still starting or ending",
    "unclear": "process {} could not be read",
    "cgroups-gone": "the host's cgroups could not be read",
    "still-scanning": "the scan has not finished",
    "no-scan-answer": "the scan stopped answering",
    "scan-too-slow": "the scan took too long",
    "answer-cut": "the scan's answer was cut off",
    "no-folder": "the scan could not store its answer",
    "guard-exit": "the guard exited",
    "kill-exit": "the kill ended without a proof",
}
"""The words of a guard's `detail` (stressor/safety/guard/proof.sh). `{}` is the value after a word's colon."""


def get_signal_title(signal: str) -> str:
    return SIGNAL_TITLES.get(signal, signal)


def describe_breach(breach: BreachFact, slow_fsync: SlowFsyncFact | None = None) -> str:
    """Describe the value and its limit in one sentence, without a full stop."""
    if breach.signal == HEALTH_SIGNAL:
        problem = "did not answer" if breach.stale else "failed"
        return f"The service {breach.source} {problem} its health check{_describe_length(breach)}"
    subject = f"{get_signal_title(breach.signal)} on {breach.source}"
    if breach.stale:
        return f"{subject} could no longer be measured"
    if slow_fsync is not None:
        return _describe_slow_fsync(breach, slow_fsync)
    if breach.value == 0 and breach.signal in ("etcd_has_leader", "apiserver_ready"):
        state = "etcd on {} had no leader" if breach.signal == "etcd_has_leader" else "The API server on {} was unready"
        return f"{state.format(breach.source)}{_describe_length(breach)}"
    value, limit = (format_signal_value(breach.signal, number) for number in (breach.value, breach.limit))
    verb = "fell to" if breach.comparison == "below" else "reached"
    return f"{subject} {verb} {value}, {breach.comparison} the limit of {limit}"


def _describe_length(breach: BreachFact) -> str:
    if breach.at_s is None or breach.since_s is None:
        return ""
    return f" for {format_duration(breach.at_s - breach.since_s)}"


def describe_breached_component(breach: BreachFact) -> tuple[str, str]:
    """Return what reached its limit and what to do about it. The advice is empty for an unknown signal."""
    if breach.signal.startswith("health_check"):
        return f"the service {breach.source}", f"read the log of {breach.source} for that time, or lower the load"
    for prefix, component, advice in _COMPONENTS:
        if breach.signal.startswith(prefix):
            return f"{component} on {breach.source}", advice.format(breach.source)
    return f"{breach.signal} on {breach.source}", ""


def _describe_slow_fsync(breach: BreachFact, slow: SlowFsyncFact) -> str:
    count = f"{format_compact(breach.value)} fsync{'' if breach.value == 1 else 's'}"
    excess = f"took longer than the limit of {format_duration(slow.limit_s)}"
    if slow.p99_s is None:
        return f"In etcd on {breach.source}, {count} {excess}"
    p99 = f"{'up to ' if slow.is_upper_bound else ''}{format_duration(slow.p99_s)}"
    return f"etcd fsync p99 on {breach.source} reached {p99}, and {count} {excess}"


def describe_proof_detail(detail: str) -> str:
    """Put a proof's detail in plain words. It starts with the guard's own words; notes on the route may follow."""
    guard_detail, _, notes = detail.partition("; ")
    phrases = []
    for word in guard_detail.split(","):
        name, _, value = word.partition(":")
        if name in _SCAN_PROBLEMS:
            phrases.append(_SCAN_PROBLEMS[name].format(value))
        elif word not in _SCAN_METHODS:
            return detail
    return "; ".join(filter(None, (*phrases, notes)))
