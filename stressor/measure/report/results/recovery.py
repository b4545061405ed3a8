"""Describe etcd quorum and recovery after a stopped run."""

from collections.abc import Iterator

from stressor.base.common.text import format_item, format_row
from stressor.engine.controller.quorum import QuorumStatus
from stressor.measure.report.model import RecoveryFact

_RECOVERY_UNFINISHED_NOTE = (
    "recovery is running or was interrupted; if interrupted, hosts restart stopped units automatically"
)


def describe_recovery_policy(recover_s: float | None, *, workers_only: bool = False) -> str:
    """Describe what a run may do if etcd loses quorum after a breach."""
    if workers_only:
        return "off: the provider runs this cluster's etcd, and only the provider can recover it"
    if recover_s is None:
        return "off: if etcd loses quorum after a breach, the recovery steps are only printed"
    return (
        "auto: if etcd loses quorum after a breach, recovery levels R0 to R4 of `stressor recover` "
        f"run for up to {recover_s:g} s; they never modify data"
    )


def render_recovery_outcome(fact: RecoveryFact) -> Iterator[str]:
    yield from format_row("ETCD", f"{_describe_quorum(fact)}; {fact.verdict or _RECOVERY_UNFINISHED_NOTE}")
    for level in fact.levels:
        yield from format_item(level, 10)


def render_recovery_details(fact: RecoveryFact) -> Iterator[str]:
    """Render the quorum state, recovery messages and member diagnosis."""
    yield from format_row("ETCD", _describe_quorum(fact))
    if fact.budget_s is not None:
        yield from format_item(f"automatic recovery was allowed for {fact.budget_s:g} s")
    for line in fact.messages:
        yield from format_item(line, 4)
    for line in fact.members:
        yield from format_item(line)


def _describe_quorum(fact: RecoveryFact) -> str:
    label = "no quorum" if fact.quorum == QuorumStatus.LOST else "quorum unknown"
    return f"{label} at the end of the run ({fact.reason})" if fact.reason else f"{label} at the end of the run"
