"""The plans of the single rungs: which steps, in which order, behind which barriers."""

from collections.abc import Sequence

from stressor.core.killable import Target, kernel_signs, known, place_of
from stressor.core.ladder import Plan, Rung, Stage, Step, Until
from stressor.core.member import (
    Alarm,
    ClientFiles,
    Executable,
    Sign,
)
from stressor.core.scene import Member, Scene
from stressor.core.steps import Hand

WAIT_S = 60.0
"""R1: what is transient heals within that (etcd's FAQ on leader loss), or within three ReqTimeouts
where those are longer."""
START_S = 120.0
"""From the start of the units to a quorum: 5 to 8 s on kubeadm, up to 81 s for a whole RKE2."""
SILENT_PEER_S = 15.0
"""With InitialCorruptCheck a member that starts waits so long for each silent peer."""
KUBELET_HANG_S = 34.0
"""An API server that lives without its etcd keeps the kubelet from starting that for so long."""


def abort(scene: Scene) -> Plan:
    """R0: nothing is recovered under load."""
    step = Hand(scene.options, Rung.ABORT).abort()
    stage = Stage("end the load", (step,))
    return Plan(scene.options.cluster, Rung.ABORT, (), ("load may be running",), (stage,))


def wait(scene: Scene, starting: Sequence[Member] = ()) -> Plan:
    """R1: wait, and go on looking; for the quorum, or for members that are `starting`. What R4 has
    started, though not all of it went well, has as long as a start takes."""
    timeouts_s = [3.0 * one.own.req_timeout_s for one in scene.members]
    begun = bool(starting) or scene.tried(Rung.RESTART_ALL)
    wait_s = START_S if begun else max((WAIT_S, *timeouts_s))
    stage = Stage("wait for it to heal by itself", (), Until.HEALED, wait_s)
    if starting:
        return _plan(scene, Rung.WAIT, starting, (stage,))
    why = ("nothing shows yet that the quorum cannot come back by itself",)
    return Plan(scene.options.cluster, Rung.WAIT, (), why, (stage,))


def revive(scene: Scene, stuck: Sequence[Member], orphans: Sequence[Member]) -> Plan:
    """R2: let `stuck` members go on, or read their full log pipes; then start the units of
    `orphans`, which nobody looks after."""
    hand = Hand(scene.options, Rung.REVIVE)
    revived = tuple(
        hand.go_on(one.own, etcd) if Sign.STOPPED in one.finding.signs else hand.drain(one.own, etcd)
        for one in stuck
        if (etcd := one.etcd) is not None
    )
    stages = (
        Stage("revive without a restart", revived),
        Stage("start units that were stopped", tuple(hand.start(one.own) for one in orphans)),
    )
    drained = [one.host for one in stuck if Sign.PIPE_WRITE in one.finding.signs]
    notes = tuple(f"{host}: its log goes to /run until its etcd is restarted" for host in drained)
    members = tuple(dict.fromkeys((*stuck, *orphans)))
    kept = tuple(stage for stage in stages if stage.steps)
    return _plan(scene, Rung.REVIVE, members, kept, notes)


def restart_one(scene: Scene, one: Member) -> Plan:
    """R3: one member, while the others carry the quorum."""
    hand, own = Hand(scene.options, Rung.RESTART_ONE), one.own
    ended = one.target is not None
    middle = (
        Stage("end the wedged etcd", (_ending(hand, one, one.target, together=False),))
        if one.target is not None
        else Stage("stop its unit", (hand.stop(own),))
    )
    stages = (
        Stage("does its storage answer?", (hand.probe(own),)),
        Stage("timers that start the unit, come what may", (hand.hold(own),)),
        middle,
        Stage("start it", (hand.start(own),), always=True),
        serving(hand, (one,), Until.SERVING, START_S),
        Stage("give the host back", (hand.release(own),), always=True),
    )
    notes = _known_waits(scene, (one,), left_alive=ended)
    return _plan(scene, Rung.RESTART_ONE, (one,), stages, notes)


def restart_all(scene: Scene, members: Sequence[Member]) -> Plan:
    """R4: all broken members at the same time. etcd is ready only once a second member is there,
    so one after the other would wait for ever at the first."""
    hand = Hand(scene.options, Rung.RESTART_ALL)
    owns = [one.own for one in members]
    ends = tuple(_ending(hand, one, one.target, together=True) for one in members if one.target is not None)
    servers = {one.host: server for one in members if (server := _api_server(one)) is not None}
    apis = tuple(hand.end_api(own, servers[own.host]) for own in owns if own.host in servers)
    limit_s = START_S + _wait_s(scene, members, left_alive=len(apis) < len(owns))
    sockets = tuple(hand.socket(one.own) for one in members if _leaves_socket(one))
    stages = (
        Stage("does their storage answer?", tuple(hand.probe(own) for own in owns)),
        Stage("timers that start the units, come what may", tuple(hand.hold(own) for own in owns)),
        Stage("stop the units", tuple(hand.stop(one.own) for one in members if _stoppable(one))),
        Stage("end the wedged etcds", ends),
        Stage("end API servers whose etcd is gone", apis),
        Stage("move dead runtime sockets aside", sockets),
        Stage(
            "start all of them at once",
            tuple(hand.start(own) for own in owns),
            always=True,
        ),
        serving(hand, tuple(scene.present()), Until.QUORUM, limit_s),
        Stage("give the hosts back", tuple(hand.release(own) for own in owns), always=True),
    )
    kept = tuple(stage for stage in stages if stage.steps or stage.wait_s)
    notes = _known_waits(scene, members, left_alive=len(apis) < len(owns))
    return _plan(scene, Rung.RESTART_ALL, members, kept, notes)


def make_room(scene: Scene, full: Sequence[tuple[Member, ClientFiles]]) -> Plan:
    """R5: compact once, defragment one member at a time with the leader last, take the alarms
    back. No key is deleted: where only live keys fill the quota, that is for people."""
    hand = Hand(scene.options, Rung.REPAIR)
    turns = sorted(full, key=lambda each: (each[0].claims_to_lead, each[0].host))
    first, files = turns[0]
    alarms = {who for one, _ in full for who, what in one.own.alarms or () if what is Alarm.NOSPACE}
    stages = (
        Stage("compact, on one member for all", (hand.compact(first.own, files),)),
        *(stage for one, own in turns for stage in _defragmented(hand, one, own)),
        Stage("take the alarms back", (hand.disarm(first.own, files, sorted(alarms)),)),
    )
    notes = (
        "history before the current revision is dropped; no key is deleted",
        "if it fills again, live keys fill it: etcdctl get / --prefix --keys-only",
    )
    return _plan(scene, Rung.REPAIR, tuple(one for one, _ in turns), stages, notes)


def _defragmented(hand: Hand, one: Member, files: ClientFiles) -> tuple[Stage, Stage]:
    alone = Stage(f"defragment {one.host} alone", (hand.defrag(one.own, files),))
    return alone, serving(hand, (one,), Until.SERVING, START_S)


def serving(hand: Hand, members: Sequence[Member], until: Until, limit_s: float) -> Stage:
    """Ask `members` until they serve. Without a known certificate nobody can be asked this way:
    then only a new diagnosis tells."""
    asked = tuple(
        hand.read(one.own, one.own.client_files)
        for one in members
        if one.own.client_files is not None and one.own.gateway is not None
    )
    return Stage("does it serve?", asked, until, limit_s)


def _ending(hand: Hand, one: Member, target: Target, *, together: bool) -> Step:
    """The shim goes with it where its runtime is dead: RKE2's dies with the unit."""
    place, socket = place_of(one.own), one.own.runtime_socket
    dies = together and place is not None and place.own_runtime
    dead = socket is not None and socket.served is False
    signs = one.finding.signs or kernel_signs(one.own)
    return hand.end(one.own, target, signs, with_shim=dies or dead)


def _stoppable(one: Member) -> bool:
    """Where the unit is etcd itself, whoever ends that stops the unit, once all is proven."""
    place = place_of(one.own)
    return one.target is None or (place is not None and not place.own_unit)


def _api_server(one: Member) -> Executable | None:
    place = place_of(one.own)
    contained = place is not None and place.contained
    return known(one.own.apiserver, "kube-apiserver") if contained else None


def _leaves_socket(one: Member) -> bool:
    place = place_of(one.own)
    return place is not None and place.own_runtime and one.own.runtime_socket is not None


def _wait_s(scene: Scene, members: Sequence[Member], *, left_alive: bool) -> float:
    checked = any(one.own.initial_corrupt_check is not False for one in members)
    silent = len(members) - 1 + scene.given_up
    hang_s = KUBELET_HANG_S if left_alive and _kubelets(members) else 0.0
    return hang_s + (SILENT_PEER_S * silent if checked else 0.0)


def _kubelets(members: Sequence[Member]) -> bool:
    return any((place := place_of(one.own)) is not None and place.contained for one in members)


def _known_waits(scene: Scene, members: Sequence[Member], *, left_alive: bool) -> tuple[str, ...]:
    """What takes long without anything being wrong."""
    notes = []
    silent = len(members) - 1 + scene.given_up
    checks = {one.own.initial_corrupt_check for one in members}
    if silent and checks != {False}:
        how = "InitialCorruptCheck is on" if True in checks else "if InitialCorruptCheck is on"
        notes.append(f"{how}: each member waits 15 s for each silent peer, {15 * silent} s here")
    if left_alive and _kubelets(members):
        notes.append("an API server left without etcd may hold up the kubelet for 34 s")
    return (*notes, *_versions(scene))


def _versions(scene: Scene) -> tuple[str, ...]:
    known = any(status.version for one in scene.members for status in one.own.status)
    told = "etcd's version is not known: copy the data first if it is 3.5.0, 3.5.1 or 3.5.2"
    return () if known else (told,)


def _plan(
    scene: Scene,
    rung: Rung,
    members: Sequence[Member],
    stages: tuple[Stage, ...],
    notes: tuple[str, ...] = (),
) -> Plan:
    why = tuple(f"{one.host}: {one.finding.state}: {_quoted(one)}" for one in members)
    hosts = tuple(one.host for one in members)
    return Plan(scene.options.cluster, rung, hosts, why, stages, notes)


def _quoted(one: Member) -> str:
    idle = f"{one.own.unit} is {one.own.unit_state}, nobody reads its log"
    return "; ".join((*one.finding.evidence[:3], *((idle,) if one.orphaned else ())))
