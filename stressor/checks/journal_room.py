from stressor.common.checks import CheckFinding, CheckLevel, make_unknown_finding
from stressor.model import Plan

JOURNAL_CHECK = "journal-room"
JOURNAL_RECORD_BYTES = 200
"""A sample record takes 140 to 170 bytes plus its host's name."""
_JOURNAL_REMEDY = "free up space, or set STRESSOR_STATE to a directory on another disk"


def estimate_journal_bytes(plan: Plan) -> int:
    """Estimate the worst-case journal size: per second, one record per signal and three per guard."""
    records_per_s = sum(map(len, plan.sources.values())) + 3 * len(plan.guarded)
    record_bytes = JOURNAL_RECORD_BYTES + max(map(len, plan.guarded), default=0)
    return int(records_per_s * record_bytes * plan.deadline_s)


def check_journal_space(plan: Plan | None, free_bytes: int | None) -> tuple[CheckFinding, ...]:
    """Check space for the journal, because a full disk stops a run. `free_bytes` is None if unknown."""
    if plan is None:
        return ()
    needed = estimate_journal_bytes(plan)
    text = f"the journal needs up to {needed / 2**20:,.0f} MiB"
    if free_bytes is None:
        return (
            make_unknown_finding(
                JOURNAL_CHECK,
                "",
                CheckLevel.WARN,
                f"{text}; free space could not be read",
                _JOURNAL_REMEDY,
                code="journal-space-unknown",
            ),
        )
    text = f"{text}, {free_bytes / 2**20:,.0f} MiB are free"
    level, remedy = (CheckLevel.PASS, "") if needed <= free_bytes else (CheckLevel.FAIL, _JOURNAL_REMEDY)
    code = "" if level is CheckLevel.PASS else "journal-space-insufficient"
    return (CheckFinding(JOURNAL_CHECK, "", level, text, remedy, code=code),)
