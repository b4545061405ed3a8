"""R5b: a member whose raft log is damaged makes way for a new one while the others hold the quorum.

First remove, then move its data aside, then add: the other way round, a member that never comes
would count. etcd's flags for a first start are proven before there is no data: docs/recovery.md
says why. A replacement that was cut off is known by the note beside the data, and gone on with
where the member list says that it stands.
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
"""Members. Of two, neither can be spared: the other one has no quorum."""
OTHERS_S = 20.0
"""For the others to serve without it: time for one election, should there be one."""
JOIN_S = 300.0
"""For a start, with all waits that are known, and to be in step ..."""
JOIN_BYTES_S = 10 * 2**20
"""... and for what the leader has to send."""
_NAME = re.compile(r"[A-Za-z0-9][A-Za-z0-9._-]{0,200}")
_URL = re.compile(r"https?://[A-Za-z0-9.:\[\]_-]{1,200}")
_AGAIN = "one replacement in a recovery: see how that one ended, then say it again"


@dataclass(frozen=True, slots=True)
class Case:
    """All that a replacement stands on. `others` are well, the leader first. `removed`: the old
    member has left the list; `seated`: and the new one is in it."""

    seat: Seat
    papers: Papers
    others: tuple[tuple[MemberFacts, ClientFiles], ...]
    cluster: str
    size_bytes: int
    removed: bool = False
    seated: bool = False


def continued(scene: Scene) -> Decision | None:
    """A replacement that was cut off after the old member had left the list. Before that nothing is
    lost, and that it was begun decides nothing; nor does it while another member needs help."""
    for one in scene.present():
        seat, rows = one.own.replacing, _rows(scene, one)
        begun = seat is not None and rows is not None and scene.holds
        if begun and not _ill(scene, one) and not _listed(seat, rows):
            return _replaced(scene, one, "its replacement was begun, and not finished")
    return None


def damaged(scene: Scene) -> Decision | None:
    """Its raft log is of no use, and the others have it all."""
    bad = [one for one in scene.present() if one.finding.state is MemberState.BAD_RAFT_LOG]
    if not bad or not scene.holds:
        return None
    return _replaced(scene, bad[0], "its raft log is damaged; it has to be replaced")


def _replaced(scene: Scene, one: Member, why: str) -> Decision:
    """The plan, or why there is none, with what a person would type."""
    told = f"{one.host}: {why}"
    if not scene.options.yes:
        return Refusal((told,), "stressor recover --yes")
    if scene.options.abort and not scene.tried(Rung.ABORT):
        return climbs.abort(scene)
    if scene.tried(Rung.REPLACE):
        # Half-way, what a person would do from the start would undo what was done.
        seat = one.own.replacing
        begun = seat is not None and not _listed(seat, _rows(scene, one))
        hands = () if begun else by_hand(scene, one)
        return Refusal((told, _AGAIN), "stressor recover --yes", hands)
    case = _case(scene, one)
    if isinstance(case, str):
        return Refusal((told, f"not by machine: {case}"), by_hand=by_hand(scene, one))
    return _plan(scene, one, case, told)


def _case(scene: Scene, one: Member) -> Case | str:
    """What it stands on, or what is missing."""
    papers, own = papers_of(one.own), one.own
    if papers is None or own.data_dir is None or not own.data_dir.startswith("/"):
        return _unknown_start(own)
    others = [other for other in scene.members if other is not one]
    ill = _ill(scene, one)
    if ill or len(others) + 1 < LEAST:
        return f"not all others are well: {', '.join(ill)}" if ill else "it has too few peers"
    rows, known = _rows(scene, one) or (), _by_id(others)
    if len(known) < len(others) or not known.keys() <= {row.member_id for row in rows}:
        return "not known which members the others are, or which certificate they accept"
    free = [row for row in rows if row.member_id not in known]
    seat = _seat(own, free)
    if isinstance(seat, str):
        return seat
    kept = [row for row in rows if row.member_id in known]
    future: tuple[Seat | ListedMember, ...] = (*kept, seat)
    if any(row.is_learner for row in kept) or not all(map(_plain, future)):
        return "the member list has a learner, or a name or address that is not a plain one"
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
        return f"{own.distro} writes etcd's flags anew at each start; its config.yaml says who joins"
    return "not known who starts it, and with which data"


def _ill(scene: Scene, one: Member) -> list[str]:
    """The other members that are not wholly well, and what ails them."""
    healthy = MemberState.HEALTHY
    return [
        f"{other.host} ({other.finding.state})"
        for other in scene.members
        if other is not one and other.finding.state is not healthy
    ]


def _rows(scene: Scene, one: Member) -> tuple[ListedMember, ...] | None:
    """The member list, by the others: its own may be as wrong as its data."""
    return s.listed(other.own for other in scene.members if other is not one)


def _listed(seat: Seat | None, rows: Sequence[ListedMember] | None) -> bool:
    return seat is not None and any(row.member_id == seat.member_id for row in rows or ())


def _by_id(others: Sequence[Member]) -> dict[str, Member]:
    """Those that say who they are, and can be asked by a step."""
    return {
        other.own.status[-1].member_id: other
        for other in others
        if other.own.status and other.own.client_files and other.own.gateway
    }


def _seat(own: MemberFacts, free: Sequence[ListedMember]) -> Seat | str:
    """Whose place it is: the one that all others leave, or the one that was noted."""
    noted = own.replacing
    if noted is not None and not _listed(noted, free):
        taken = [row.peer_urls for row in free]
        changed = "the member list has changed since its replacement was begun"
        return noted if taken in ([], [noted.peer_urls]) else changed
    if len(free) != 1 or free[0].is_learner:
        return f"{len(free)} members of the list could be it"
    return Seat(free[0].member_id, free[0].name, free[0].peer_urls)


def _plain(one: Seat | ListedMember) -> bool:
    """They become part of a flag, and words of a manifest."""
    named = _NAME.fullmatch(one.name) is not None and one.member_id.isdigit()
    return named and bool(one.peer_urls) and all(map(_URL.fullmatch, one.peer_urls))


def _size(others: Sequence[Member]) -> int | None:
    """Of the largest db that a member has: the new one gets a copy."""
    rooms = [room_of(other.own.counters[-1]) for other in others if other.own.counters]
    return max((room.size for room in rooms if room.size is not None), default=None)


def _cramped(own: MemberFacts, size: int | None) -> str:
    """Its old data stays: there has to be room for as much again."""
    free = None if own.storage is None else own.storage.free_bytes
    if size is None or free is None:
        return "not known whether its disk has room for a second db"
    needed = size * SPARE_RATIO
    text = f"{free / 2**20:.0f} MiB are free, {needed / 2**20:.0f} are needed"
    return f"no room beside its old data: {text}" if free < needed else ""


def _unsaved(scene: Scene) -> str:
    if scene.options.snapshot or scene.options.no_snapshot:
        return ""
    return "no snapshot can be taken from here: --accept 'snapshot=WHY' goes without"


def _plan(scene: Scene, one: Member, case: Case, told: str) -> Plan:
    hand, own = Replacer(scene.options, Rung.REPLACE), one.own
    by, files = case.others[0]
    wait_s = JOIN_S + case.size_bytes / JOIN_BYTES_S
    vote = (hand.promote(by, files, case.seat),)
    joins = (
        Stage("start it: it joins", (hand.start(own),), always=True),
        Stage("give it a vote, once it is in step", vote, Until.VOTING, wait_s),
        climbs.serving(hand, (one,), Until.SERVING, climbs.START_S),
        Stage("take back what only its first start needed", (hand.finish(own, case.papers),)),
        Stage("give the host back", (hand.release(own),), always=True),
    )
    held = Stage("timers that start the unit, come what may", (hand.hold(own),))
    before = (held,) if case.seated else _emptied(scene, own, case, held)
    notes = _notes(scene, one, case)
    return Plan(scene.options.cluster, Rung.REPLACE, (one.host,), (told,), (*before, *joins), notes)


def _emptied(scene: Scene, own: MemberFacts, case: Case, held: Stage) -> tuple[Stage, ...]:
    """Up to a place in the list, and an empty one on the disk. What may refuse comes first: until
    the member is removed nothing is lost."""
    hand = Replacer(scene.options, Rung.REPLACE)
    seat, (by, files) = case.seat, case.others[0]
    reads = tuple(hand.read(other, theirs) for other, theirs in case.others)
    count = len(case.others) + 1
    saved = () if case.removed or scene.options.no_snapshot else (hand.snapshot(),)
    stages = (
        Stage("a snapshot of a healthy member", saved),
        Stage("does its storage answer?", (hand.probe(own),)),
        held,
        Stage("can it be made to join?", (hand.prepare(own, case.papers, seat, case.cluster),)),
        Stage("stop its unit", (hand.halt(own),)),
        Stage("do all others serve without it?", reads, Until.SERVING, OTHERS_S),
        Stage("take it out of the member list", (hand.remove(by, files, seat, count),)),
        Stage("move its data aside", (hand.aside(own, case.papers, seat, case.cluster),)),
        Stage("add the new member, without a vote", (hand.add(by, files, seat),)),
    )
    return tuple(stage for stage in stages if stage.steps)


def _notes(scene: Scene, one: Member, case: Case) -> tuple[str, ...]:
    """What is risked, what is kept, and what takes long without anything being wrong."""
    spare = len(case.others) - (len(case.others) // 2 + 1)
    risk = f"until it has a vote, the quorum bears the loss of {spare} more" if spare else ""
    risk = risk or "until it has a vote, the loss of one more member costs the quorum"
    kept = f"its old data stays, as {one.own.data_dir}/member.stressor-TIME"
    reason = scene.options.no_snapshot
    unsaved = f"no snapshot is taken first: {reason}" if reason and not case.removed else ""
    pod = case.papers.how == "pod"
    manifest = f"the manifest stays changed; its copy is in {case.papers.keep}" if pod else ""
    waits = "an API server left without etcd may hold up the kubelet for 34 s" if pod else ""
    return tuple(note for note in (risk, kept, unsaved, manifest, waits) if note)


def shortfalls(before: Sequence[MemberFacts], after: Sequence[MemberFacts]) -> tuple[str, ...]:
    """What must be as it was before a replacement, but for one member's id, and is not."""
    told = []
    if s.clusters(before) and s.clusters(after) - s.clusters(before):
        told.append("the cluster's id is another")
    voters = [row for row in s.listed(after) or () if not row.is_learner]
    if len(voters) != len(after):
        told.append(f"{len(voters)} members have a vote, not {len(after)}")
    if s.odd_hashes(after):
        told.append("the members' data differs")
    return tuple(told)


def by_hand(scene: Scene, member: Member) -> tuple[ByHand, ...]:
    """The commands that replace a member manually. A removed member only has to join again."""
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
    """Keep a member without data from starting a cluster of its own (kubespray #13261)."""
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
    flags = "--initial-cluster-state=existing --initial-cluster=AS_MEMBER_ADD_SAYS"
    return [
        ByHand("a healthy member", add),
        ByHand(f"{member.host}, in etcd's flags: else it starts a new cluster", flags),
    ]
