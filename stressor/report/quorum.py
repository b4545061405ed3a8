"""etcd quorum and recovery."""

from collections.abc import Iterator

from stressor.core.quorum import QuorumStatus
from stressor.report.facts import RecoveryFact
from stressor.report.lines import item, row

_SEEN = {QuorumStatus.LOST: "no quorum", QuorumStatus.UNKNOWN: "quorum unknown"}
CUT_OFF = "recovery is running or was interrupted; if interrupted, hosts restart stopped units automatically"


def rule(recover_s: float | None) -> str:
    """Describe what a run may do if etcd loses quorum after a breach."""
    if recover_s is None:
        return "off: if etcd loses quorum after a breach, the recovery steps are only printed"
    return (
        "auto: if etcd loses quorum after a breach, recovery levels R0 to R4 of `stressor recover` "
        f"run for up to {recover_s:g} s; they never modify data"
    )


def short(fact: RecoveryFact) -> Iterator[str]:
    yield from row("ETCD", f"{_seen(fact)}; {fact.verdict or CUT_OFF}")
    for rung in fact.rungs:
        yield from item(rung, 10)


def whole(fact: RecoveryFact) -> Iterator[str]:
    """Render the quorum state, recovery messages and member diagnosis."""
    yield from row("ETCD", _seen(fact))
    if fact.budget_s is not None:
        yield from item(f"automatic recovery was allowed for {fact.budget_s:g} s")
    for line in fact.told:
        yield from item(line, 4)
    for line in fact.members:
        yield from item(line)


def _seen(fact: RecoveryFact) -> str:
    seen = next((text for known, text in _SEEN.items() if known == fact.quorum), "quorum unknown")
    return f"{seen} at the end of the run ({fact.why})" if fact.why else f"{seen} at the end of the run"
