"""Whether this machine has room for the run's journal: a full disk stops a run in its middle."""

from stressor.checks.base import Finding, Level, unknown
from stressor.model import Plan

NAME = "journal-room"
RECORD_BYTES = 200
"""A sample takes 140 to 170 and its host's name (docs/scale.md)."""
_REMEDY = "make room, or set STRESSOR_STATE to another disk"


def journal_bytes(plan: Plan) -> int:
    """How long the journal gets by the worst-case end: each signal once a second, and three
    answers of each guard."""
    records_per_s = sum(map(len, plan.sources.values())) + 3 * len(plan.guarded)
    record_bytes = RECORD_BYTES + max(map(len, plan.guarded), default=0)
    return int(records_per_s * record_bytes * plan.deadline_s)


def judge(plan: Plan | None, free_bytes: int | None) -> tuple[Finding, ...]:
    """Nothing without a plan. `free_bytes` is of the state folder; None: unknown."""
    if plan is None:
        return ()
    needed = journal_bytes(plan)
    text = f"the journal takes up to {needed / 2**20:,.0f} MiB"
    if free_bytes is None:
        return (unknown(NAME, "", Level.WARN, f"{text}; is there room?", _REMEDY),)
    text = f"{text}, {free_bytes / 2**20:,.0f} MiB are free"
    level, remedy = (Level.PASS, "") if needed <= free_bytes else (Level.FAIL, _REMEDY)
    return (Finding(NAME, "", level, text, remedy),)
