from stressor.common.checks import CheckFinding, CheckLevel, make_unknown_finding
from stressor.etcd.model import DbUsage, format_db_usage

DB_SIZE_CHECK = "etcd-room"


def check_etcd_db_size(host: str, usage: DbUsage | None) -> CheckFinding:
    """Check a member's database size, because etcd rejects writes at its quota.

    FAIL above 95 % of the quota or if unknown. WARN if more than half of a large file is unused.
    """
    if usage is None or usage.size is None or usage.quota is None:
        reason = "the size or quota of the etcd database"
        return make_unknown_finding(
            DB_SIZE_CHECK, host, CheckLevel.FAIL, reason, "stressor etcd status", code="etcd-db-size-unknown"
        )
    if usage.is_nearly_full:
        remedy = "run stressor etcd compact, then defrag, or raise the quota"
        return CheckFinding(
            DB_SIZE_CHECK, host, CheckLevel.FAIL, format_db_usage(usage), remedy, code="etcd-db-near-quota"
        )
    if usage.is_fragmented:
        return CheckFinding(
            DB_SIZE_CHECK,
            host,
            CheckLevel.WARN,
            format_db_usage(usage),
            "stressor etcd defrag",
            code="etcd-db-fragmented",
        )
    return CheckFinding(DB_SIZE_CHECK, host, CheckLevel.PASS, format_db_usage(usage))
