"""What a load's own keys leave in etcd: room that its db does not give back by itself, and keys
that nobody has seen gone."""

from collections.abc import Iterator, Mapping, Sequence

from stressor.core.evidence import PhaseEvidence, StepEvidence
from stressor.core.findings import Figure, Finding
from stressor.core.write_capacity import DbSize, Growth, by_gateway, growths
from stressor.model import Verdict

DB_BEFORE, DB_AFTER = "etcd_db_before", "etcd_db_after"
DB_GIVEN_BACK, KEYS = "etcd_db_given_back", "etcd_keys"
"""Topics of facts: the db of each member before and after a step, and once it was defragmented; how
many keys the step has left."""
WORTH_BYTES = 2**20
"""Less room is not worth the pause of a member."""
_CHORES = ("compact", "defrag")
_MIB = 2**20


def left_keys(step: StepEvidence) -> int | None:
    """How many keys of a step are still in etcd; None: nobody has seen that they are gone."""
    found = next((fact.data.get("left") for fact in step.facts if fact.topic == KEYS), None)
    return found if isinstance(found, int) else None


def figures(phase: PhaseEvidence) -> Iterator[Figure]:
    """The db of the member that has grown most, from before the first step to after the last."""
    grown = _grown(phase)
    if grown is None:
        return
    source = f"etcd on {grown.member}"
    now = _now(phase, grown.member)
    yield Figure("etcd_db_before_bytes", float(grown.before_bytes), source)
    yield Figure("etcd_db_after_bytes", float(grown.after_bytes), source)
    yield Figure("etcd_db_given_back_bytes", None if now is None else grown.after_bytes - now, source)


def findings(phase: PhaseEvidence) -> Iterator[Finding]:
    """What is to be done about it."""
    if any(_began(step) and left_keys(step) != 0 for step in phase.steps):
        run = _name(phase, "run")
        text = f"keys of the load may be left in etcd, below /stressor/{run}/"
        yield Finding(Verdict.UNKNOWN, text, f"stressor cleanup --run {run}")
    grown = _grown(phase)
    if grown is not None and grown.back_bytes >= WORTH_BYTES:
        yield _growth(phase, grown)


def _began(step: StepEvidence) -> bool:
    """No guard sees the writes of the run itself."""
    if not by_gateway(step.params):
        return bool(step.seen)
    return step.held is not None or any(fact.topic == DB_BEFORE for fact in step.facts)


def _growth(phase: PhaseEvidence, grown: Growth) -> Finding:
    span = f"from {_mib(grown.before_bytes)} to {_mib(grown.after_bytes)} MiB"
    now = _now(phase, grown.member)
    if now is not None:
        text = f"the load made etcd's db grow {span}; defragmented, it has {_mib(now)} MiB"
        return Finding(Verdict.PASS, text)
    back = f"about {_mib(grown.back_bytes)} MiB of each member come back"
    name = _name(phase, "cluster")
    verbs = (f"stressor etcd {verb} --cluster {name} --confirm {name}" for verb in _CHORES)
    text = f"the load made etcd's db grow {span}, and it stays so: {back}"
    return Finding(Verdict.PASS, text, ", then ".join(verbs))


def _mib(size_bytes: int) -> str:
    """A db of 0.4 MiB is not none."""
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
    """Those of the etcd that was written to, as far as they answered before the load."""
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
    """Of the cluster or the run, for a command; its word in capitals where no fact has it."""
    facts = (fact for step in phase.steps for fact in step.facts if fact.topic == DB_BEFORE)
    return str(next((fact.data.get(what) for fact in facts), what.upper()))
