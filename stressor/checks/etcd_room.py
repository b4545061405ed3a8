"""How full etcd's db is: at its quota the cluster takes no more writes, and a test writes."""

from stressor.checks.base import Finding, Level, unknown
from stressor.core.room import Room, told

NAME = "etcd-room"


def judge(host: str, room: Room | None) -> Finding:
    """Of one member, by its metrics; None: they could not be read. FAIL above 95 % of the quota
    or if that is unknown, WARN where more than half of a large file is empty (`core.room` has the
    sources)."""
    if room is None or room.size is None or room.quota is None:
        why = "size or quota of its db"
        return unknown(NAME, host, Level.FAIL, why, "stressor etcd status")
    if room.full:
        remedy = "stressor etcd compact, then defrag; or a larger quota"
        return Finding(NAME, host, Level.FAIL, told(room), remedy)
    if room.sparse:
        return Finding(NAME, host, Level.WARN, told(room), "stressor etcd defrag")
    return Finding(NAME, host, Level.PASS, told(room))
