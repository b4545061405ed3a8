"""Plan the next recovery level from the facts and the diagnosis, and verify the cluster afterwards.

The result is a plan for one level, a refusal, or no action. After a plan, the planner is called again with new facts
and that level in `RecoveryOptions.attempted`. No level is repeated for a host, so the loop ends. docs/recovery.md
explains each gate.
"""

from collections.abc import Callable, Sequence
from dataclasses import replace

from stressor.core import climbs, refusals, replacing, silence
from stressor.core.diagnosis import SERVING
from stressor.core.given_up import given_up
from stressor.core.ladder import (
    Decision,
    NotNeeded,
    Options,
    Plan,
    Refusal,
    Rung,
    gone,
)
from stressor.core.member import (
    CauseKind,
    ClusterState,
    Diagnosis,
    MemberFacts,
    MemberState,
    Sign,
)
from stressor.core.places import VENDOR
from stressor.core.scene import WAITING, Member, Scene

_FRAGILE = frozenset({"3.5.0", "3.5.1", "3.5.2"})
"""Versions whose members may diverge permanently after a SIGKILL under load (etcd #13766)."""
_OUTLOOK = 8

Gate = Callable[[Scene], Decision | None]


def plan(facts: Sequence[MemberFacts], diagnosis: Diagnosis, options: Options) -> Decision:
    """Return the next decision. `facts` must cover every known member host, reachable or not."""
    scene = look(facts, diagnosis, options)
    for gate in GATES:
        decision = gate(scene)
        if decision is not None:
            return decision
    return refusals.refuse_exhausted(scene)


def outlook(facts: Sequence[MemberFacts], diagnosis: Diagnosis, options: Options) -> tuple[Decision, ...]:
    """Return the next decision, and those that would follow if no plan changed anything."""
    found: list[Decision] = []
    while len(found) < _OUTLOOK:
        decision = plan(facts, diagnosis, options)
        found.append(decision)
        if not isinstance(decision, Plan):
            break
        options = replace(options, tried=options.tried | gone(decision))
    return tuple(found)


def look(facts: Sequence[MemberFacts], diagnosis: Diagnosis, options: Options) -> Scene:
    by_host = {one.host: one for one in diagnosis.members}
    members = tuple(Member(own, by_host[own.host]) for own in facts)
    return Scene(members, diagnosis, options, given_up(facts, options.without))


def _misnamed(scene: Scene) -> Decision | None:
    return Refusal(scene.without.mistakes, code="invalid-exclusion") if scene.without.mistakes else None


def _misplaced(scene: Scene) -> Decision | None:
    """Refuse if the configured data directory is unused: a start or kill could hit a working member."""
    wrong = [one for one in scene.members if one.own.other_data_dir is not None]
    if not wrong:
        return None
    told = tuple(f"{one.host}: {'; '.join(one.finding.evidence)}" for one in wrong)
    return Refusal(told, wrong[0].finding.next_command, code="data-dir-mismatch")


def _vendors(scene: Scene) -> Decision | None:
    """Refuse on distributions that must be recovered with their own tools."""
    for one in scene.members:
        distro = one.own.distro
        if distro is not None and distro in VENDOR:
            return refusals.refuse_vendor_managed(scene, distro)
    return None


def _refuse_unstarted_voter(scene: Scene) -> Decision | None:
    """Only the added member, or a reset, brings the quorum back. Wait if that one is starting."""
    for cause in scene.diagnosis.cause_details:
        if cause.kind is CauseKind.MEMBER_ADD_TOOK_QUORUM and not scene.holds:
            states = [member.finding.state for member in scene.present() if member.host in cause.hosts]
            if MemberState.STARTING in states and not scene.tried(Rung.WAIT):
                return climbs.wait(scene)
            return refusals.refuse_unstarted_voter(scene, cause)
    return None


def _split(scene: Scene) -> Decision | None:
    """Refuse on a split cluster or diverged data."""
    states = {one.finding.state for one in scene.members}
    if scene.diagnosis.cluster is ClusterState.SPLIT or MemberState.SPLIT in states:
        return _named(scene, {MemberState.SPLIT}, "the members belong to different clusters", "cluster-split")
    if scene.diagnosis.cluster is ClusterState.CORRUPT or MemberState.CORRUPT in states:
        return _named(scene, {MemberState.CORRUPT}, "the members' data differs", "data-inconsistent")
    return None


def _expired(scene: Scene) -> Decision | None:
    """A member that is restarted with an expired certificate does not come back."""
    ended = {MemberState.CERTIFICATE_EXPIRED}
    if not ended & {one.finding.state for one in scene.members}:
        return None
    reason = "certificates have expired: restarted members could not rejoin"
    return _named(scene, ended, reason, "certificate-expired")


def _well(scene: Scene) -> Decision | None:
    orphans = any(one.orphaned for one in scene.present())
    if scene.diagnosis.cluster is not ClusterState.HEALTHY or orphans:
        return None
    return NotNeeded("; ".join(("every member is healthy", *scene.diagnosis.causes)))


def _load(scene: Scene) -> Decision | None:
    if not scene.options.abort or scene.tried(Rung.ABORT):
        return None
    return climbs.abort(scene)


def _revivable(scene: Scene) -> Decision | None:
    """Plan R2, which needs no restart, before any restart."""
    signs = {Sign.STOPPED, Sign.PIPE_WRITE}
    members = [one for one in scene.present() if not scene.tried(Rung.REVIVE, one.host)]
    stuck = [one for one in members if signs & set(one.finding.signs) and one.etcd]
    orphans = [one for one in members if one.orphaned]
    return climbs.revive(scene, stuck, orphans) if stuck or orphans else None


def _fragile(scene: Scene) -> Decision | None:
    """Refuse to kill these versions until the operator has copied the data."""
    versions = {status.version for one in scene.members for status in one.own.status}
    ends = any(one.target is not None for one in scene.present())
    if scene.options.yes or not ends or not versions & _FRAGILE:
        return None
    told = f"etcd {', '.join(sorted(versions & _FRAGILE))} may corrupt its data when it is killed"
    advice = "copy the data directories, then rerun with --yes"
    return Refusal((told, advice), "stressor recover --yes", code="version-unsafe-to-kill")


def _one_by_one(scene: Scene) -> Decision | None:
    """Plan R3 while the quorum holds: members that are down first, and a member that claims to lead last.

    A member is killed only if a majority without it has served a read. One whose unit is active may be about to start.
    """
    if not scene.holds:
        return None
    broken = [one for one in scene.broken() if not scene.tried(Rung.RESTART_ONE, one.host)]
    has_majority = scene.answering() >= scene.needed
    checks = scene.diagnosis.pause_checks
    safe = {check.host for check in checks if check.is_safe and has_majority}
    turns = sorted(
        (one for one in broken if (not _on_its_way(scene, one) if one.down else one.host in safe)),
        key=lambda one: (not one.down, one.claims_to_lead, one.host),
    )
    return climbs.restart_one(scene, turns[0]) if turns else None


def _no_space(scene: Scene) -> Decision | None:
    """Plan R5 for a full quota. It rewrites the db, so it needs `--yes` (I7)."""
    full = [one for one in scene.present() if one.finding.state is MemberState.NOSPACE]
    if not full or not scene.holds or scene.tried(Rung.REPAIR):
        return None
    if not scene.options.yes:
        told = "the quota is full: compaction and defragmentation rewrite the db, so they need --yes"
        return Refusal((told,), "stressor recover --yes", code="quota-repair-needs-yes")
    serving = [one for one in scene.present() if one.finding.state in SERVING]
    for member in serving:
        check = scene.diagnosis.get_pause_check(member.host)
        if not check.is_safe and not check.is_cluster_too_small:
            reason = f"the quota is full, but {member.host} cannot be paused to defragment it"
            reasons = (f"{reason}: {check.reason}", *refusals.list_obstacles(scene))
            return Refusal(reasons, refusals.choose_next_step(scene), code="pause-breaks-quorum")
    files = [(one, one.own.client_files) for one in serving if one.own.gateway]
    able = [(one, own) for one, own in files if own is not None]
    missing = [one.host for one, own in files if own is None]
    if missing or not able:
        reason = f"no usable etcd client certificate was found on {', '.join(missing)}"
        return Refusal((reason,), code="client-certificate-unknown")
    return climbs.make_room(scene, able)


def _too_few(scene: Scene) -> Decision | None:
    """Refuse if `--without` leaves no majority: the excluded members could form one."""
    left = scene.voters - scene.given_up
    if scene.holds or left >= scene.needed:
        return None
    told = f"{left} of {scene.voters} members remain, and a quorum needs {scene.needed}"
    return refusals.refuse_lost_majority(scene, (told,), "too-many-excluded")


def _late(scene: Scene) -> Decision | None:
    """Wait for starting members while the quorum holds."""
    late = [one for one in scene.present() if _on_its_way(scene, one)]
    return climbs.wait(scene, late) if scene.holds and late else None


def _on_its_way(scene: Scene, one: Member) -> bool:
    starting = one.finding.state in WAITING or (one.down and not one.idle)
    can_start = scene.diagnosis.can_restart_help(one.host)
    return starting and can_start and not scene.tried(Rung.WAIT, one.host)


def _transient(scene: Scene) -> Decision | None:
    """Wait first, unless too many members cannot recover by themselves, or a peer path is known to be down."""
    hopeless = scene.voters - scene.lost_for_good() < scene.needed
    blind = all(one.away for one in scene.present())
    if scene.holds or hopeless or blind or scene.tried(Rung.WAIT):
        return None
    if any(cause.kind is CauseKind.PEER_PATH_DOWN for cause in scene.diagnosis.cause_details):
        return None
    return replace(climbs.wait(scene), notes=silence.lines(scene))


def _unreached(scene: Scene) -> Decision | None:
    """Refuse if a member is unreachable: it may be part of another quorum."""
    away = [one for one in scene.present_voters() if one.away]
    if scene.holds or not away:
        return None
    told = tuple(f"{one.host} is unreachable: {one.own.problem or 'no response'}" for one in away)
    left = scene.voters - scene.given_up - len(away)
    if left < scene.needed:
        few = f"without them {left} of {scene.voters} members remain, and a quorum needs {scene.needed}"
        return refusals.refuse_lost_majority(scene, (*told, few), "majority-unreachable")
    names = " ".join(f"--without {one.host}" for one in away)
    return Refusal(told, f"stressor recover {names}", code="member-unreachable")


def _unattainable(scene: Scene) -> Decision | None:
    """Refuse if restarts cannot produce a quorum."""
    if scene.holds or scene.attainable() >= scene.needed:
        return None
    able = f"{scene.attainable()} of {scene.voters} members can be recovered"
    told = f"{able}, and a quorum needs {scene.needed}"
    reasons = (told, *refusals.list_obstacles(scene))
    return refusals.refuse_lost_majority(scene, reasons, "quorum-unattainable")


def _all_at_once(scene: Scene) -> Decision | None:
    broken = scene.startable()
    if scene.holds or not broken or scene.tried(Rung.RESTART_ALL):
        return None
    return climbs.restart_all(scene, broken)


GATES: tuple[Gate, ...] = (
    _misnamed,
    _misplaced,
    _split,
    _expired,
    replacing.continued,
    _well,
    _load,
    _vendors,
    _refuse_unstarted_voter,
    _too_few,
    _revivable,
    _fragile,
    _one_by_one,
    _no_space,
    replacing.damaged,
    _late,
    _transient,
    _unreached,
    _unattainable,
    _all_at_once,
)
"""The first decision wins: conditions that forbid any action, then the levels from the least invasive."""


def _named(scene: Scene, states: set[MemberState], told: str, code: str) -> Refusal:
    lines = tuple(
        f"{one.host}: {'; '.join(one.finding.evidence[:2])}" for one in scene.members if one.finding.state in states
    )
    nexts = [one.finding.next_command for one in scene.members if one.finding.state in states]
    return Refusal((told, *lines), nexts[0] if nexts else refusals.choose_next_step(scene), code=code)
