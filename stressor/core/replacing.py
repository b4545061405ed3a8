"""Plan R5b: replace a member whose raft log is damaged, while the others hold the quorum.

The order is remove, move the data aside, add; otherwise a member that never starts would count for the quorum. The join
flags are verified before the data is moved (docs/recovery.md). An interrupted replacement is detected by a marker file
in the data directory, and resumed according to the member list. replace.sh implements the steps.
"""

import re
import shlex
from collections.abc import Sequence
from dataclasses import dataclass

from stressor.core import climbs
from stressor.core import symptoms as s
from stressor.core.killable import place_of
from stressor.core.ladder import ByHand, Decision, Plan, Refusal, Rung, Stage, Until
from stressor.core.member import (
    CauseKind,
    ClientFiles,
    ListedMember,
    MemberFacts,
    MemberState,
    Seat,
)
from stressor.core.member_ids import format_member_id
from stressor.core.membership import match_members
from stressor.core.replace_steps import Papers, Replacer, papers_of
from stressor.core.restore import format_join_setting
from stressor.core.room import SPARE_RATIO, room_of
from stressor.core.scene import Member, Scene

LEAST = 3
"""With two members, neither can be stopped without losing the quorum."""
OTHERS_S = 20.0
"""Time for the other members to serve without it, including one election."""
JOIN_S = 300.0
"""Base time for the new member to start and catch up, including known delays."""
JOIN_BYTES_S = 10 * 2**20
"""Assumed rate at which the leader sends the db."""
_NAME = re.compile(r"[A-Za-z0-9][A-Za-z0-9._-]{0,200}")
_URL = re.compile(r"https?://[A-Za-z0-9.:\[\]_-]{1,200}")
_AGAIN = "only one replacement is attempted per recovery. Check its result, then run the command again"


@dataclass(frozen=True, slots=True)
class Case:
    """The inputs of a replacement plan.

    `others` are the healthy members, leader first. `is_removed`: the old member has left the list. `is_added`: the new
    one is also in it.
    """

    seat: Seat
    papers: Papers
    others: tuple[tuple[MemberFacts, ClientFiles], ...]
    cluster: str
    size_bytes: int
    removed: bool = False
    seated: bool = False


def continued(scene: Scene) -> Decision | None:
    """Resume a replacement that was interrupted after the old member was removed.

    Before the removal nothing is lost, so the marker is ignored. It is also ignored while another member is unhealthy.
    """
    for one in scene.present():
        seat, rows = one.own.replacing, _rows(scene, one)
        begun = seat is not None and rows is not None and scene.holds
        if begun and not _ill(scene, one) and not _listed(seat, rows):
            return _replaced(scene, one, "its replacement was started and not finished")
    return None


def damaged(scene: Scene) -> Decision | None:
    """Replace a member whose raft log is damaged, if the quorum holds."""
    bad = [one for one in scene.present() if one.finding.state is MemberState.BAD_RAFT_LOG]
    if not bad or not scene.holds:
        return None
    return _replaced(scene, bad[0], "its raft log is damaged; it has to be replaced")


def _replaced(scene: Scene, one: Member, why: str) -> Decision:
    """Return the replacement plan, or a refusal with the manual steps."""
    told = f"{one.host}: {why}"
    if not scene.options.yes:
        return Refusal((told,), "stressor recover --yes", code="replacement-needs-yes")
    if scene.options.abort and not scene.tried(Rung.ABORT):
        return climbs.abort(scene)
    if scene.tried(Rung.REPLACE):
        # In the middle of a replacement, the full manual procedure would undo the progress.
        seat = one.own.replacing
        begun = seat is not None and not _listed(seat, _rows(scene, one))
        hands = () if begun else by_hand(scene, one)
        return Refusal((told, _AGAIN), "stressor recover --yes", hands, code="replacement-already-attempted")
    case = _case(scene, one)
    if isinstance(case, str):
        reasons = (told, f"cannot be replaced automatically: {case}")
        return Refusal(reasons, by_hand=by_hand(scene, one), code="replacement-unsupported")
    return _plan(scene, one, case, told)


def _case(scene: Scene, one: Member) -> Case | str:
    """Return the inputs of the plan, or the reason why it cannot be made."""
    papers, own = papers_of(one.own), one.own
    if papers is None or own.data_dir is None or not own.data_dir.startswith("/"):
        return _unknown_start(own)
    others = [other for other in scene.members if other is not one]
    ill = _ill(scene, one)
    if ill or len(others) + 1 < LEAST:
        if ill:
            return f"other members are unhealthy: {', '.join(ill)}"
        return f"the cluster has {len(others) + 1} members, and at least {LEAST} are needed"
    rows, known = _rows(scene, one) or (), _by_id(others)
    if len(known) < len(others) or not known.keys() <= {row.member_id for row in rows}:
        return "the ids or client certificates of the other members are unknown"
    free = [row for row in rows if row.member_id not in known]
    seat = _seat(own, free)
    if isinstance(seat, str):
        return seat
    kept = [row for row in rows if row.member_id in known]
    future: tuple[Seat | ListedMember, ...] = (*kept, seat)
    if any(row.is_learner for row in kept) or not all(map(_plain, future)):
        return "the member list has a learner, or a name or address with unsupported characters"
    removed = not _listed(seat, rows)
    seated = removed and bool(free)
    size = _size(others)
    problem = "" if seated else _cramped(own, size) or ("" if removed else _unsaved(scene))
    if problem:
        return problem
    ranked = sorted(others, key=lambda other: (not other.claims_to_lead, other.host))
    asked = tuple((other.own, files) for other in ranked if (files := other.own.client_files))
    cluster = ",".join(f"{row.name}={url}" for row in future for url in row.peer_urls)
    return Case(seat, papers, asked, cluster, size or 0, removed, seated)


def _unknown_start(own: MemberFacts) -> str:
    place = place_of(own)
    if place is not None and place.own_runtime:
        return f"{own.distro} regenerates etcd's flags at each start, and joining is set in its config.yaml"
    return "its unit, manifest or data directory is unknown"


def _ill(scene: Scene, one: Member) -> list[str]:
    """Describe each other member that is not healthy."""
    healthy = MemberState.HEALTHY
    return [
        f"{other.host} ({other.finding.state})"
        for other in scene.members
        if other is not one and other.finding.state is not healthy
    ]


def _rows(scene: Scene, one: Member) -> tuple[ListedMember, ...] | None:
    """Return the member list according to the others. The damaged member's may be wrong."""
    return s.listed(other.own for other in scene.members if other is not one)


def _listed(seat: Seat | None, rows: Sequence[ListedMember] | None) -> bool:
    return seat is not None and any(row.member_id == seat.member_id for row in rows or ())


def _by_id(others: Sequence[Member]) -> dict[str, Member]:
    """Return the members that report an id and have a usable gateway, by id."""
    return {
        other.own.status[-1].member_id: other
        for other in others
        if other.own.status and other.own.client_files and other.own.gateway
    }


def _seat(own: MemberFacts, free: Sequence[ListedMember]) -> Seat | str:
    """Return the identity to replace: the one in the marker file, or the only list entry that no other host has."""
    noted = own.replacing
    if noted is not None and not _listed(noted, free):
        taken = [row.peer_urls for row in free]
        changed = "the member list has changed since its replacement was started"
        return noted if taken in ([], [noted.peer_urls]) else changed
    if len(free) != 1 or free[0].is_learner:
        return f"{len(free)} entries of the member list could belong to this host, expected 1 voter"
    return Seat(free[0].member_id, free[0].name, free[0].peer_urls)


def _plain(one: Seat | ListedMember) -> bool:
    """Return whether name, id and URLs are safe to put into a flag and a manifest."""
    named = _NAME.fullmatch(one.name) is not None and one.member_id.isdigit()
    return named and bool(one.peer_urls) and all(map(_URL.fullmatch, one.peer_urls))


def _size(others: Sequence[Member]) -> int | None:
    """Return the largest db size of any member. The new member gets a copy."""
    rooms = [room_of(other.own.counters[-1]) for other in others if other.own.counters]
    return max((room.size for room in rooms if room.size is not None), default=None)


def _cramped(own: MemberFacts, size: int | None) -> str:
    """Return an error if the disk cannot hold a new db next to the old data."""
    free = None if own.storage is None else own.storage.free_bytes
    if size is None or free is None:
        return "free disk space or db size is unknown; a second copy of the db must fit"
    needed = size * SPARE_RATIO
    text = f"{free / 2**20:.0f} MiB free, {needed / 2**20:.0f} MiB needed"
    return f"not enough disk space for a second copy of the db: {text}" if free < needed else ""


def _unsaved(scene: Scene) -> str:
    if scene.options.snapshot or scene.options.no_snapshot:
        return ""
    return "no snapshot can be taken from this machine. To skip it, pass --accept 'snapshot=REASON'"


def _plan(scene: Scene, one: Member, case: Case, told: str) -> Plan:
    hand, own = Replacer(scene.options, Rung.REPLACE), one.own
    by, files = case.others[0]
    wait_s = JOIN_S + case.size_bytes / JOIN_BYTES_S
    vote = (hand.promote(by, files, case.seat),)
    joins = (
        Stage("start the new member", (hand.start(own),), always=True),
        Stage("promote it once it has caught up", vote, Until.VOTING, wait_s),
        climbs.serving(hand, (one,), Until.SERVING, climbs.START_S),
        Stage("remove the temporary join configuration", (hand.finish(own, case.papers),)),
        Stage("release the host", (hand.release(own),), always=True),
    )
    held = Stage("arm the fail-safe timer that restarts the unit", (hand.hold(own),))
    before = (held,) if case.seated else _emptied(scene, own, case, held)
    notes = _notes(scene, one, case)
    return Plan(scene.options.cluster, Rung.REPLACE, (one.host,), (told,), (*before, *joins), notes)


def _emptied(scene: Scene, own: MemberFacts, case: Case, held: Stage) -> tuple[Stage, ...]:
    """Return the stages up to adding the learner. Checks come first: nothing is lost until the member is removed."""
    hand = Replacer(scene.options, Rung.REPLACE)
    seat, (by, files) = case.seat, case.others[0]
    reads = tuple(hand.read(other, theirs) for other, theirs in case.others)
    count = len(case.others) + 1
    saved = () if case.removed or scene.options.no_snapshot else (hand.snapshot(),)
    stages = (
        Stage("take a snapshot of a healthy member", saved),
        Stage("check that its storage responds", (hand.probe(own),)),
        held,
        Stage("prepare the join configuration", (hand.prepare(own, case.papers, seat, case.cluster),)),
        Stage("stop its unit", (hand.halt(own),)),
        Stage("check that all other members serve without it", reads, Until.SERVING, OTHERS_S),
        Stage("remove it from the member list", (hand.remove(by, files, seat, count),)),
        Stage("move its data aside", (hand.aside(own, case.papers, seat, case.cluster),)),
        Stage("add the new member as a learner", (hand.add(by, files, seat),)),
    )
    return tuple(stage for stage in stages if stage.steps)


def _notes(scene: Scene, one: Member, case: Case) -> tuple[str, ...]:
    """Return the risks, the files that are kept and the expected delays."""
    spare = len(case.others) - (len(case.others) // 2 + 1)
    risk = f"until it is promoted, the quorum tolerates the loss of {spare} more" if spare else ""
    risk = risk or "until it is promoted, the loss of one more member costs the quorum"
    kept = f"its old data is kept as {one.own.data_dir}/member.stressor-TIME"
    reason = scene.options.no_snapshot
    unsaved = f"no snapshot is taken first: {reason}" if reason and not case.removed else ""
    pod = case.papers.how == "pod"
    manifest = f"the manifest change is permanent; the original is saved in {case.papers.keep}" if pod else ""
    waits = "an API server left without etcd may delay the kubelet by 34 s" if pod else ""
    return tuple(note for note in (risk, kept, unsaved, manifest, waits) if note)


def shortfalls(before: Sequence[MemberFacts], after: Sequence[MemberFacts]) -> tuple[str, ...]:
    """Return the problems after a replacement. Only one member id may have changed."""
    told = []
    if s.clusters(before) and s.clusters(after) - s.clusters(before):
        told.append("the cluster id changed")
    voters = [row for row in s.listed(after) or () if not row.is_learner]
    if len(voters) != len(after):
        told.append(f"the cluster has {len(voters)} voters, expected {len(after)}")
    if s.odd_hashes(after):
        told.append("the members' data differs")
    return tuple(told)


def by_hand(scene: Scene, member: Member) -> tuple[ByHand, ...]:
    """Return the commands that replace a member manually. A removed member only has to join again."""
    facts = member.own
    entry = match_members([other.own for other in scene.members]).get(member.host)
    unit, data = facts.unit or "UNIT", (facts.data_dir or "DATA").rstrip("/")
    steps = [ByHand(member.host, shlex.join(("systemctl", "stop", unit)))]
    if CauseKind.MEMBER_REMOVED not in scene.get_blocker_kinds(member):
        where = "a healthy member" + ("" if entry else "; `etcdctl member list` shows the ID")
        member_id = format_member_id(entry.member_id) if entry else "ID"
        steps.append(ByHand(where, shlex.join(("etcdctl", "member", "remove", member_id))))
    if facts.has_db is not False:
        aside = f"{data}.stressor-{scene.options.recovery}"
        where = f"{member.host}, once no etcd process runs there"
        steps.append(ByHand(where, shlex.join(("mv", data, aside))))
    steps += _build_join_steps(scene, member, entry)
    steps.append(ByHand(member.host, shlex.join(("systemctl", "start", "--no-block", unit))))
    place = place_of(facts)
    if place is None or not place.own_runtime:
        where = "a healthy member, with the ID that `member add` printed"
        steps.append(ByHand(where, "etcdctl member promote NEW_ID"))
    return tuple(steps)


def _build_join_steps(scene: Scene, member: Member, entry: ListedMember | None) -> list[ByHand]:
    """Keep a member without data from starting a second cluster (kubespray #13261)."""
    facts, place = member.own, place_of(member.own)
    if place is not None and place.own_runtime:
        addresses = (
            address
            for other in scene.members
            if other is not member and other.finding.state is MemberState.HEALTHY
            for address in other.own.addresses
        )
        where = (
            f"{member.host}, in /etc/rancher/{facts.distro}/config.yaml or config.yaml.d, with the "
            "cluster's `token:`; else it starts a new cluster"
        )
        return [ByHand(where, format_join_setting(facts, next(addresses, "A_HEALTHY_HOST")))]
    name = facts.member_name or (entry.name if entry else "") or member.host
    urls = ",".join(entry.peer_urls) if entry else "URL"
    # A learner does not raise the quorum while it has not started.
    add = shlex.join(("etcdctl", "member", "add", name, "--learner", f"--peer-urls={urls}"))
    flags = "--initial-cluster-state=existing --initial-cluster=VALUE_FROM_MEMBER_ADD"
    return [
        ByHand("a healthy member", add),
        ByHand(f"{member.host}, in etcd's flags: else it starts a new cluster", flags),
    ]
