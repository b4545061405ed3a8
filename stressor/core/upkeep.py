"""Plan etcd maintenance: choose the snapshot source, and the next member to compact or defragment.

Plans use the same steps as a recovery. The cluster is diagnosed again after each member, and a member is paused only
while all others are healthy.
"""

from collections.abc import Callable, Sequence
from dataclasses import replace
from enum import StrEnum

from stressor.core.climbs import serving
from stressor.core.ladder import (
    Decision,
    NotNeeded,
    Options,
    Plan,
    Refusal,
    Rung,
    Stage,
    Until,
    gone,
)
from stressor.core.member import (
    ClientFiles,
    ClusterState,
    Diagnosis,
    Distro,
    MemberFacts,
    MemberState,
)
from stressor.core.recovery import look
from stressor.core.room import SPARE_RATIO, room_of, told
from stressor.core.scene import Member, Scene
from stressor.core.steps import Hand

SETTLE_S = 30.0
"""All members must serve again within this time after a pause. An election takes at most two 5 s timeouts, and the
follower then has to catch up."""
_GIVES = (
    MemberState.HEALTHY,
    MemberState.CLOCK_SKEW,
    MemberState.NOSPACE,
    MemberState.SLOW,
    MemberState.NO_LEADER,
    MemberState.PARTITIONED,
    MemberState.UNKNOWN,
)
"""States in which a member can be the snapshot source, best first. The checksum verifies the result. A member with a
full log pipe would hang (docs/diagnosis.md)."""


class Chore(StrEnum):
    """A maintenance operation on the etcd database."""

    COMPACT = "compact"
    DEFRAG = "defrag"


def plan(chore: Chore, facts: Sequence[MemberFacts], diagnosis: Diagnosis, options: Options) -> Decision:
    """Return the next decision. `options.attempted` holds the members that are done.

    Refuses unless every member is healthy and no run may be loading the cluster.
    """
    scene = look(facts, diagnosis, options)
    gates = (*_GATES, _check_pauses, _cramped) if chore is Chore.DEFRAG else _GATES
    refusals = (gate(scene) for gate in gates)
    refusal = next((one for one in refusals if one is not None), None)
    if refusal is not None:
        return refusal
    turns = [one for one in _turns(scene) if not scene.tried(Rung.REPAIR, one[0].host)]
    match chore:
        case Chore.COMPACT if scene.tried(Rung.REPAIR):
            return NotNeeded("the history is compacted")
        case Chore.COMPACT:
            return _compact(scene, *turns[0])
        case Chore.DEFRAG if turns:
            return _defrag(scene, *turns[0])
        case Chore.DEFRAG:
            return NotNeeded("every member is defragmented")


def outlook(chore: Chore, facts: Sequence[MemberFacts], diagnosis: Diagnosis, options: Options) -> tuple[Decision, ...]:
    """Return all plans in order, assuming that the cluster does not change, or the refusal."""
    found = [plan(chore, facts, diagnosis, options)]
    while isinstance(last := found[-1], Plan):
        options = replace(options, tried=options.tried | gone(last))
        found.append(plan(chore, facts, diagnosis, options))
    return tuple(found if len(found) == 1 else found[:-1])


def giver(facts: Sequence[MemberFacts], diagnosis: Diagnosis) -> MemberFacts | Refusal:
    """Choose the member to take a snapshot from. No quorum is needed.

    Prefers the healthiest, then a follower over the busy leader, then the highest applied index.
    """
    scene = look(facts, diagnosis, Options("", ""))
    if diagnosis.cluster in (ClusterState.SPLIT, ClusterState.CORRUPT):
        reason = f"{diagnosis.cluster}: decide manually which member has the correct data"
        return Refusal((reason,), code="cluster-inconsistent")
    able = [one for one in scene.members if one.finding.state in _GIVES and one.own.client_files and one.own.gateway]
    if not able:
        lines = (f"{one.host}: {_why_not(one)}" for one in scene.members)
        return Refusal(tuple(lines), "stressor diagnose", code="no-snapshot-source")
    return min(able, key=_burden).own


def _burden(one: Member) -> tuple[int, bool, bool, int, str]:
    last = one.own.status[-1] if one.own.status else None
    applied = 0 if last is None else last.applied_index
    learns = last is not None and last.is_learner
    return _GIVES.index(one.finding.state), learns, one.claims_to_lead, -applied, one.host


def _why_not(one: Member) -> str:
    if one.finding.state not in _GIVES:
        return "; ".join((one.finding.state, *one.finding.evidence[:1]))
    return "no usable etcd client certificate was found"


def _loaded(scene: Scene) -> Refusal | None:
    """Refuse under load: a paused member looks like a breach, and during a breach it may cost the quorum."""
    if not scene.options.abort:
        return None
    line = "a run may be loading the cluster. Wait for it to end, or stop it with `stressor abort`"
    return Refusal((line,), code="load-running")


def _vendors(scene: Scene) -> Refusal | None:
    for one in scene.members:
        if one.own.distro in (Distro.OPENSHIFT, Distro.TALOS):
            reason = f"{one.host} runs {one.own.distro}: use that distribution's tools to maintain etcd"
            return Refusal((reason,), code="vendor-managed")
    return None


def _ill(scene: Scene) -> Refusal | None:
    ill = [one for one in scene.members if one.finding.state is not MemberState.HEALTHY]
    lines = [f"{one.host}: {'; '.join((one.finding.state, *_first(one)))}" for one in ill]
    lines += [f"{one.host}: its unit is {one.own.unit_state}" for one in scene.members if one.orphaned]
    if not lines and scene.diagnosis.cluster is ClusterState.HEALTHY:
        return None
    lines += scene.diagnosis.causes
    if any(one.finding.state is MemberState.NOSPACE for one in ill):
        return Refusal(tuple(lines), "stressor recover --yes", code="quota-full")
    following = scene.diagnosis.next_command or "stressor diagnose"
    return Refusal(tuple(lines) or (f"the cluster is {scene.diagnosis.cluster}",), following, code="cluster-unhealthy")


def _first(one: Member) -> tuple[str, ...]:
    return one.finding.evidence[:1]


def _unasked(scene: Scene) -> Refusal | None:
    missing = {one.host for one in scene.members} - {one.host for one, _ in _turns(scene)}
    if not missing:
        return None
    names = ", ".join(sorted(missing))
    return Refusal((f"no usable etcd client certificate was found on {names}",), code="client-certificate-unknown")


def _check_pauses(scene: Scene) -> Refusal | None:
    """Refuse if a pause would cost the quorum. With one or two voters every pause does, so there
    the plan warns instead."""
    checks = (scene.diagnosis.get_pause_check(member.host) for member in scene.members)
    reasons = tuple(
        f"{check.host} may not be paused: {check.reason}"
        for check in checks
        if not check.is_safe and not check.is_cluster_too_small
    )
    return Refusal(reasons, "stressor diagnose", code="pause-breaks-quorum") if reasons else None


def _cramped(scene: Scene) -> Refusal | None:
    """Refuse without enough free disk: defragmentation copies the data in use to a new file (etcd, backend.go)."""
    lines = []
    for own in (one.own for one in scene.members):
        room = room_of(own.counters[-1] if own.counters else None)
        needed = room.size if room.in_use is None else room.in_use
        free = None if own.storage is None else own.storage.free_bytes
        if needed is None or free is None:
            lines.append(f"{own.host}: free disk space or db size is unknown; a second copy of the db must fit")
        elif free < needed * SPARE_RATIO:
            text = f"{free / 2**20:.0f} MiB free, {needed * SPARE_RATIO / 2**20:.0f} MiB needed"
            lines.append(f"{own.host}: not enough disk space for a second copy of the db: {text}")
    return Refusal(tuple(lines), code="insufficient-disk-space") if lines else None


_GATES: tuple[Callable[[Scene], Refusal | None], ...] = (_loaded, _vendors, _ill, _unasked)


def _turns(scene: Scene) -> list[tuple[Member, ClientFiles]]:
    """Return the members with a usable certificate, followers first and the leader last."""
    files = [(one, one.own.client_files) for one in scene.members if one.own.gateway]
    able = [(one, own) for one, own in files if own is not None]
    return sorted(able, key=lambda each: (each[0].claims_to_lead, each[0].host))


def _compact(scene: Scene, one: Member, files: ClientFiles) -> Plan:
    hand = Hand(scene.options, Rung.REPAIR)
    stage = Stage("compact the history (one request covers all members)", (hand.compact(one.own, files),))
    notes = (
        "history before the current revision is dropped; no key is deleted",
        "paginated lists and lagging watches must restart",
        "compaction does not shrink the db file; for that, run: stressor etcd defrag",
    )
    return _plan(scene, one, (stage,), notes)


def _defrag(scene: Scene, one: Member, files: ClientFiles) -> Plan:
    hand = Hand(scene.options, Rung.REPAIR)
    alone = Stage(f"defragment {one.host}", (hand.defrag(one.own, files),))
    after = serving(hand, scene.members, Until.SERVING, SETTLE_S)
    notes: tuple[str, ...] = ("the member serves no requests meanwhile",)
    pause = scene.diagnosis.get_pause_check(one.host)
    if not pause.is_safe:
        notes += (f"the cluster is unavailable meanwhile: {pause.reason}",)
    return _plan(scene, one, (alone, after), notes)


def _plan(scene: Scene, one: Member, stages: tuple[Stage, ...], notes: tuple[str, ...]) -> Plan:
    last = one.own.counters[-1] if one.own.counters else None
    leads = "leader" if one.claims_to_lead else "follower"
    why = (f"{one.host}: {leads}, {told(room_of(last))}",)
    return Plan(scene.options.cluster, Rung.REPAIR, (one.host,), why, stages, notes)
