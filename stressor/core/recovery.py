"""What to do next for a cluster's etcd: facts and diagnosis in, one decision out.

A decision is a plan for one rung of the ladder, or a refusal with its reason. After a plan was
performed the members are asked again and this is called again, with that rung in `Options.tried`:
no rung is gone twice for the same host, so it ends. Gates are tried in the order of GATES; the
first that has something to say decides. What each gate stands on: docs/recovery.md.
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
"""Members of these may differ for ever after a SIGKILL under load (etcd #13766)."""
_OUTLOOK = 8

Gate = Callable[[Scene], Decision | None]


def plan(facts: Sequence[MemberFacts], diagnosis: Diagnosis, options: Options) -> Decision:
    """The next rung. `facts` are of all hosts that are known to carry a member, reached or not."""
    scene = look(facts, diagnosis, options)
    for gate in GATES:
        decision = gate(scene)
        if decision is not None:
            return decision
    return refusals.refuse_exhausted(scene)


def outlook(facts: Sequence[MemberFacts], diagnosis: Diagnosis, options: Options) -> tuple[Decision, ...]:
    """The decision, and those that would follow if none of them changed anything."""
    found: list[Decision] = []
    while len(found) < _OUTLOOK:
        decision = plan(facts, diagnosis, options)
        found.append(decision)
        if not isinstance(decision, Plan):
            break
        options = replace(options, tried=options.tried | gone(decision))
    return tuple(found)


def look(facts: Sequence[MemberFacts], diagnosis: Diagnosis, options: Options) -> Scene:
    """Facts and findings side by side."""
    by_host = {one.host: one for one in diagnosis.members}
    members = tuple(Member(own, by_host[own.host]) for own in facts)
    return Scene(members, diagnosis, options, given_up(facts, options.without))


def _misnamed(scene: Scene) -> Decision | None:
    return Refusal(scene.without.mistakes) if scene.without.mistakes else None


def _misplaced(scene: Scene) -> Decision | None:
    """What is started or ended by a data folder that no etcd uses may hit a living member."""
    wrong = [one for one in scene.members if one.own.other_data_dir is not None]
    if not wrong:
        return None
    told = tuple(f"{one.host}: {'; '.join(one.finding.evidence)}" for one in wrong)
    return Refusal(told, wrong[0].finding.next_command)


def _vendors(scene: Scene) -> Decision | None:
    """Distributions whose own tools have to do it."""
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
    """No automation on a cluster that is two, or whose data differs."""
    states = {one.finding.state for one in scene.members}
    if scene.diagnosis.cluster is ClusterState.SPLIT or MemberState.SPLIT in states:
        return _named(scene, {MemberState.SPLIT}, "the members are not of one cluster")
    if scene.diagnosis.cluster is ClusterState.CORRUPT or MemberState.CORRUPT in states:
        return _named(scene, {MemberState.CORRUPT}, "the members' data differs")
    return None


def _expired(scene: Scene) -> Decision | None:
    """A member that is restarted with an expired certificate does not come back."""
    ended = {MemberState.CERTIFICATE_EXPIRED}
    if not ended & {one.finding.state for one in scene.members}:
        return None
    return _named(scene, ended, "certificates have expired: a restart would lose members for good")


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
    """What needs no restart comes first."""
    signs = {Sign.STOPPED, Sign.PIPE_WRITE}
    members = [one for one in scene.present() if not scene.tried(Rung.REVIVE, one.host)]
    stuck = [one for one in members if signs & set(one.finding.signs) and one.etcd]
    orphans = [one for one in members if one.orphaned]
    return climbs.revive(scene, stuck, orphans) if stuck or orphans else None


def _fragile(scene: Scene) -> Decision | None:
    """Nobody ends these versions by force without a copy of their data."""
    versions = {status.version for one in scene.members for status in one.own.status}
    ends = any(one.target is not None for one in scene.present())
    if scene.options.yes or not ends or not versions & _FRAGILE:
        return None
    told = f"etcd {', '.join(sorted(versions & _FRAGILE))} may corrupt its data when it is killed"
    return Refusal((told, "copy the data folders first, then say --yes"), "stressor recover --yes")


def _one_by_one(scene: Scene) -> Decision | None:
    """With a quorum: one member at a time, those that are down first, whoever claims to lead last.
    A member is ended only while the others are a majority without it, each by an answer of its own;
    one whose unit runs may be about to start."""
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
    """It rewrites the db, so it is no step that is taken without being asked for (I7)."""
    full = [one for one in scene.present() if one.finding.state is MemberState.NOSPACE]
    if not full or not scene.holds or scene.tried(Rung.REPAIR):
        return None
    if not scene.options.yes:
        told = "the quota is full: compact, defragment and disarm rewrite the db"
        return Refusal((told,), "stressor recover --yes")
    serving = [one for one in scene.present() if one.finding.state in SERVING]
    for member in serving:
        check = scene.diagnosis.get_pause_check(member.host)
        if not check.is_safe and not check.is_cluster_too_small:
            reason = f"the quota is full, but {member.host} cannot be paused to defragment it"
            reasons = (f"{reason}: {check.reason}", *refusals.list_obstacles(scene))
            return Refusal(reasons, refusals.choose_next_step(scene))
    files = [(one, one.own.client_files) for one in serving if one.own.gateway]
    able = [(one, own) for one, own in files if own is not None]
    missing = [one.host for one, own in files if own is None]
    if missing or not able:
        return Refusal((f"not known which certificate etcd accepts on {', '.join(missing)}",))
    return climbs.make_room(scene, able)


def _too_few(scene: Scene) -> Decision | None:
    """Who goes on without some needs a majority of all: else the others may be one."""
    left = scene.voters - scene.given_up
    if scene.holds or left >= scene.needed:
        return None
    told = f"{left} of {scene.voters} members are left, {scene.needed} are needed"
    return refusals.refuse_lost_majority(scene, (told,))


def _late(scene: Scene) -> Decision | None:
    """With a quorum, a member that starts needs nothing but time."""
    late = [one for one in scene.present() if _on_its_way(scene, one)]
    return climbs.wait(scene, late) if scene.holds and late else None


def _on_its_way(scene: Scene, one: Member) -> bool:
    starting = one.finding.state in WAITING or (one.down and not one.idle)
    can_start = scene.diagnosis.can_restart_help(one.host)
    return starting and can_start and not scene.tried(Rung.WAIT, one.host)


def _transient(scene: Scene) -> Decision | None:
    """Wait first, unless enough members are known not to come back by themselves, or a known
    network fault is in the way."""
    hopeless = scene.voters - scene.lost_for_good() < scene.needed
    blind = all(one.away for one in scene.present())
    if scene.holds or hopeless or blind or scene.tried(Rung.WAIT):
        return None
    if any(cause.kind is CauseKind.PEER_PATH_DOWN for cause in scene.diagnosis.cause_details):
        return None
    return replace(climbs.wait(scene), notes=silence.lines(scene))


def _unreached(scene: Scene) -> Decision | None:
    """A member that nobody can ask may be half of another quorum."""
    away = [one for one in scene.present_voters() if one.away]
    if scene.holds or not away:
        return None
    told = tuple(f"{one.host} cannot be asked: {one.own.problem or 'no answer'}" for one in away)
    left = scene.voters - scene.given_up - len(away)
    if left < scene.needed:
        few = f"without them {left} of {scene.voters} members are left: no majority"
        return refusals.refuse_lost_majority(scene, (*told, few))
    names = " ".join(f"--without {one.host}" for one in away)
    return Refusal(told, f"stressor recover {names}")


def _unattainable(scene: Scene) -> Decision | None:
    """Stopping anything makes sense only if a quorum can come of it."""
    if scene.holds or scene.attainable() >= scene.needed:
        return None
    able = f"{scene.attainable()} of {scene.voters} members can be brought to serve"
    told = f"{able}, {scene.needed} are needed"
    reasons = (told, *refusals.list_obstacles(scene))
    return refusals.refuse_lost_majority(scene, reasons)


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
"""First come, first served: what forbids everything, then the ladder from its mildest rung."""


def _named(scene: Scene, states: set[MemberState], told: str) -> Refusal:
    lines = tuple(
        f"{one.host}: {'; '.join(one.finding.evidence[:2])}" for one in scene.members if one.finding.state in states
    )
    nexts = [one.finding.next_command for one in scene.members if one.finding.state in states]
    return Refusal((told, *lines), nexts[0] if nexts else refusals.choose_next_step(scene))
