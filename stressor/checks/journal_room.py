from stressor.checks.base import Finding, Level, unknown
from stressor.model import Plan

NAME = "journal-room"
RECORD_BYTES = 200
"""A sample record takes 140 to 170 bytes plus its host's name."""
_REMEDY = "free up space, or set STRESSOR_STATE to a directory on another disk"


def journal_bytes(plan: Plan) -> int:
    """Estimate the worst-case journal size: per second, one record per signal and three per guard."""
    records_per_s = sum(map(len, plan.sources.values())) + 3 * len(plan.guarded)
    record_bytes = RECORD_BYTES + max(map(len, plan.guarded), default=0)
    return int(records_per_s * record_bytes * plan.deadline_s)


def judge(plan: Plan | None, free_bytes: int | None) -> tuple[Finding, ...]:
    """Check space for the journal, because a full disk stops a run. `free_bytes` is None if unknown."""
    if plan is None:
        return ()
    needed = journal_bytes(plan)
    text = f"the journal needs up to {needed / 2**20:,.0f} MiB"
    if free_bytes is None:
        return (
            unknown(
                NAME, "", Level.WARN, f"{text}; free space could not be read", _REMEDY, code="journal-space-unknown"
            ),
        )
    text = f"{text}, {free_bytes / 2**20:,.0f} MiB are free"
    level, remedy = (Level.PASS, "") if needed <= free_bytes else (Level.FAIL, _REMEDY)
    code = "" if level is Level.PASS else "journal-space-insufficient"
    return (Finding(NAME, "", level, text, remedy, code=code),)
