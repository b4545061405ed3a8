"""What the load leaves in etcd: database space that needs defragmentation, and keys not confirmed deleted."""

from collections.abc import Iterator, Mapping, Sequence

from stressor.core.evidence import PhaseEvidence, StepEvidence
from stressor.core.findings import Figure, Finding
from stressor.core.write_capacity import DbSize, Growth, by_gateway, growths
from stressor.model import Verdict

DB_BEFORE, DB_AFTER = "etcd_db_before", "etcd_db_after"
DB_GIVEN_BACK, KEYS = "etcd_db_given_back", "etcd_keys"
"""Fact topics: each member's database size before a step, after it and after defragmentation; remaining keys."""
WORTH_BYTES = 2**20
"""Reclaiming less is not worth pausing a member."""
_CHORES = ("compact", "defrag")
_MIB = 2**20


def left_keys(step: StepEvidence) -> int | None:
    """Return the number of the step's keys that remain in etcd, or None if unknown."""
    found = next((fact.data.get("left") for fact in step.facts if fact.topic == KEYS), None)
    return found if isinstance(found, int) else None


def figures(phase: PhaseEvidence) -> Iterator[Figure]:
    """Yield the database sizes of the member that grew most over the phase."""
    grown = _grown(phase)
    if grown is None:
        return
    source = f"etcd on {grown.member}"
    now = _now(phase, grown.member)
    yield Figure("etcd_db_before_bytes", float(grown.before_bytes), source)
    yield Figure("etcd_db_after_bytes", float(grown.after_bytes), source)
    yield Figure("etcd_db_given_back_bytes", None if now is None else grown.after_bytes - now, source)


def findings(phase: PhaseEvidence) -> Iterator[Finding]:
    """Report leftover keys and database growth."""
    if any(_began(step) and left_keys(step) != 0 for step in phase.steps):
        run = _name(phase, "run")
        text = f"keys written by the load may remain in etcd under /stressor/{run}/"
        yield Finding(Verdict.UNKNOWN, text, f"stressor cleanup --run {run}", code="etcd-keys-left-behind")
    grown = _grown(phase)
    if grown is not None and grown.back_bytes >= WORTH_BYTES:
        yield _growth(phase, grown)


def _began(step: StepEvidence) -> bool:
    """Guards cannot see the built-in client's writes, so other evidence is used for it."""
    if not by_gateway(step.params):
        return bool(step.seen)
    return step.held is not None or any(fact.topic == DB_BEFORE for fact in step.facts)


def _growth(phase: PhaseEvidence, grown: Growth) -> Finding:
    span = f"from {_mib(grown.before_bytes)} to {_mib(grown.after_bytes)} MiB"
    now = _now(phase, grown.member)
    if now is not None:
        text = f"etcd's database grew {span}; after defragmentation it is {_mib(now)} MiB"
        return Finding(Verdict.PASS, text, code="etcd-db-defragmented")
    back = f"about {_mib(grown.back_bytes)} MiB per member can be reclaimed"
    name = _name(phase, "cluster")
    verbs = (f"stressor etcd {verb} --cluster {name} --confirm {name}" for verb in _CHORES)
    text = f"etcd's database grew {span} and will not shrink automatically: {back}"
    return Finding(Verdict.PASS, text, ", then ".join(verbs), code="etcd-db-grown")


def _mib(size_bytes: int) -> str:
    """Keep one decimal below 10 MiB, so that 0.4 is not shown as 0."""
    size = size_bytes / _MIB
    return f"{size:.1f}" if size < 10 else f"{size:.0f}"


def _grown(phase: PhaseEvidence) -> Growth | None:
    before = next((size for step in phase.steps if (size := _sizes(step, DB_BEFORE))), ())
    after = next((size for step in reversed(phase.steps) if (size := _sizes(step, DB_AFTER))), ())
    return max(growths(before, after), default=None, key=lambda one: one.back_bytes)


def _now(phase: PhaseEvidence, member: str) -> int | None:
    found = (one for step in phase.steps for one in _sizes(step, DB_GIVEN_BACK))
    return next((one.size_bytes for one in found if one.member == member), None)


def members(step: StepEvidence) -> frozenset[str]:
    """Return the members of the loaded etcd that answered before the load."""
    return frozenset(one.member for one in _sizes(step, DB_BEFORE))


def _sizes(step: StepEvidence, topic: str) -> tuple[DbSize, ...]:
    rows = next((fact.data.get("members") for fact in step.facts if fact.topic == topic), ())
    found = (_size(row) for row in (rows if isinstance(rows, Sequence) else ()))
    return tuple(one for one in found if one is not None)


def _size(row: object) -> DbSize | None:
    size = row.get("size_bytes") if isinstance(row, Mapping) else None
    if not isinstance(row, Mapping) or not isinstance(size, int):
        return None
    used = row.get("in_use_bytes")
    return DbSize(str(row.get("member")), size, used if isinstance(used, int) else None)


def _name(phase: PhaseEvidence, what: str) -> str:
    """Return the cluster or run name for a command, or an upper-case placeholder."""
    facts = (fact for step in phase.steps for fact in step.facts if fact.topic == DB_BEFORE)
    return str(next((fact.data.get(what) for fact in facts), what.upper()))
