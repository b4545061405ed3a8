from stressor.checks.base import Finding, Level, unknown
from stressor.core.room import Room, told

NAME = "etcd-room"


def judge(host: str, room: Room | None) -> Finding:
    """Check a member's database size, because etcd rejects writes at its quota.

    FAIL above 95 % of the quota or if unknown. WARN if more than half of a large file is unused.
    """
    if room is None or room.size is None or room.quota is None:
        why = "the size or quota of the etcd database"
        return unknown(NAME, host, Level.FAIL, why, "stressor etcd status", code="etcd-db-size-unknown")
    if room.full:
        remedy = "run stressor etcd compact, then defrag, or raise the quota"
        return Finding(NAME, host, Level.FAIL, told(room), remedy, code="etcd-db-near-quota")
    if room.sparse:
        return Finding(NAME, host, Level.WARN, told(room), "stressor etcd defrag", code="etcd-db-fragmented")
    return Finding(NAME, host, Level.PASS, told(room))
