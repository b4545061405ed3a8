from stressor.checks.base import CheckFinding, CheckLevel, make_unknown_finding
from stressor.core.room import Room, told

DB_SIZE_CHECK = "etcd-room"


def check_etcd_db_size(host: str, usage: Room | None) -> CheckFinding:
    """Check a member's database size, because etcd rejects writes at its quota.

    FAIL above 95 % of the quota or if unknown. WARN if more than half of a large file is unused.
    """
    if usage is None or usage.size is None or usage.quota is None:
        reason = "the size or quota of the etcd database"
        return make_unknown_finding(
            DB_SIZE_CHECK, host, CheckLevel.FAIL, reason, "stressor etcd status", code="etcd-db-size-unknown"
        )
    if usage.full:
        remedy = "run stressor etcd compact, then defrag, or raise the quota"
        return CheckFinding(DB_SIZE_CHECK, host, CheckLevel.FAIL, told(usage), remedy, code="etcd-db-near-quota")
    if usage.sparse:
        return CheckFinding(
            DB_SIZE_CHECK, host, CheckLevel.WARN, told(usage), "stressor etcd defrag", code="etcd-db-fragmented"
        )
    return CheckFinding(DB_SIZE_CHECK, host, CheckLevel.PASS, told(usage))
