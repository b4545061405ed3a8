"""What etcd's own members went through during a whole run, whichever phase was running and however it ended."""

from collections.abc import Iterator

from stressor.base.common.codes import Code
from stressor.base.common.results import Finding
from stressor.base.common.text import format_name_list
from stressor.base.model.outcomes import Verdict
from stressor.base.objective.render import format_time
from stressor.engine.controller import effects as fx
from stressor.engine.controller.quorum import LEADER_CHANGES_SIGNAL
from stressor.engine.journal import notes
from stressor.engine.journal.reader import Journal
from stressor.engine.journal.readings import Readings
from stressor.measure.report.replay import records
from stressor.measure.report.replay.run import replay_journal

SEEN_WITHIN_S = 10.0
"""A member's count of an election arrives with its next scrape. This allows for several that time out."""
_HAS_LEADER_SIGNAL = "etcd_has_leader"


def list_incidents(journal: Journal) -> Iterator[Finding]:
    """A bystander's etcd is no part of this cluster, and a leader that the run moved is not lost."""
    series, anchor_unix_s = journal.digest.series, journal.header.anchor_unix_s if journal.header else 0.0
    first_lost_s: dict[str, float] = {}
    restarted = []
    plan = replay_journal(journal).plan
    members = records.get_etcd_members(plan)
    if not members and not plan.workers_only:
        # An old inventory may list the cluster's external etcd as bystanders.
        members = plan.sources.get(LEADER_CHANGES_SIGNAL, ())
    for member in members:
        changes = series.get((LEADER_CHANGES_SIGNAL, member), Readings())
        has_leader = series.get((_HAS_LEADER_SIGNAL, member), Readings())
        lost_s = [at_s for at_s, count in zip(changes.times_s, changes.values, strict=True) if count > 0]
        lost_s += [at_s for at_s, value in zip(has_leader.times_s, has_leader.values, strict=True) if value < 1]
        spans = list(_list_explained_spans(journal, member)) if lost_s else []
        lost_s = [at_s for at_s in lost_s if not any(from_s <= at_s <= to_s for from_s, to_s in spans)]
        if lost_s:
            first_lost_s[member] = min(lost_s)
        # A scrape that answers has no count only if etcd restarted since the one before it.
        if len(has_leader) == len(changes) > changes.count_unknown() > has_leader.count_unknown():
            restarted.append(member)
    if first_lost_s:
        first = format_time(anchor_unix_s + min(first_lost_s.values()))
        text = f"etcd on {format_name_list(first_lost_s)} lost its leader, first at {first}"
        advice = "check etcd's log of that time for a slow disk, a lack of CPU or lost packets"
        yield Finding(Verdict.FAIL, text, advice, Code.ETCD_LEADER_CHANGED)
    if restarted:
        text = f"etcd on {format_name_list(restarted)} restarted during the run"
        yield Finding(Verdict.FAIL, text, "read its log, and the kernel's, for the cause", Code.ETCD_RESTARTED)


def _list_explained_spans(journal: Journal, member: str) -> Iterator[tuple[float, float]]:
    """A member that was cut off finds the same leader again, and counts that. The others count a real election."""
    moved_s = None
    for record in journal.digest.records:
        match record.value:
            case notes.MoveLeader():
                moved_s = record.t
                yield record.t, record.t + SEEN_WITHIN_S
            case notes.LeaderMoved():
                yield (record.t - SEEN_WITHIN_S if moved_s is None else moved_s), record.t + SEEN_WITHIN_S
                moved_s = None
            case fx.RecordSilence(host, from_s, to_s) if host == member:
                yield from_s, to_s + SEEN_WITHIN_S
            case _:
                pass
