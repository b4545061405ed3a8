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
"""R1: a transient fault clears within this time (etcd's FAQ on leader loss), or within three ReqTimeouts if that is
longer."""
START_S = 120.0
"""Time from starting the units to a quorum: 5 to 8 s on kubeadm, up to 81 s for a whole RKE2 cluster."""
SILENT_PEER_S = 15.0
"""With InitialCorruptCheck, a starting member waits this long for each unresponsive peer."""
KUBELET_HANG_S = 34.0
"""An API server that runs without its etcd delays the kubelet's start of etcd by this long."""


def abort(scene: Scene) -> Plan:
    """Plan R0: stop the load before any recovery."""
    step = Hand(scene.options, Rung.ABORT).abort()
    stage = Stage("stop the load", (step,))
    return Plan(scene.options.cluster, Rung.ABORT, (), ("load may be running",), (stage,))


def wait(scene: Scene, starting: Sequence[Member] = ()) -> Plan:
    """Plan R1: wait for the quorum, or for the `starting` members. After a partial R4, allow a full start-up time."""
    timeouts_s = [3.0 * one.own.req_timeout_s for one in scene.members]
    begun = bool(starting) or scene.tried(Rung.RESTART_ALL)
    wait_s = START_S if begun else max((WAIT_S, *timeouts_s))
    stage = Stage("wait for etcd to recover by itself", (), Until.HEALED, wait_s)
    if starting:
        return _plan(scene, Rung.WAIT, starting, (stage,))
    why = ("the quorum may still return without intervention",)
    return Plan(scene.options.cluster, Rung.WAIT, (), why, (stage,))


def revive(scene: Scene, stuck: Sequence[Member], orphans: Sequence[Member]) -> Plan:
    """Plan R2: resume `stuck` members or drain their log pipes, then start the stopped units of `orphans`."""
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
    """Plan R3: restart one member while the others hold the quorum."""
    hand, own = Hand(scene.options, Rung.RESTART_ONE), one.own
    ended = one.target is not None
    middle = (
        Stage("kill the wedged etcd", (_ending(hand, one, one.target, together=False),))
        if one.target is not None
        else Stage("stop its unit", (hand.stop(own),))
    )
    stages = (
        Stage("check that its storage responds", (hand.probe(own),)),
        Stage("arm the fail-safe timer that restarts the unit", (hand.hold(own),)),
        middle,
        Stage("start its unit", (hand.start(own),), always=True),
        serving(hand, (one,), Until.SERVING, START_S),
        Stage("release the host", (hand.release(own),), always=True),
    )
    notes = _known_waits(scene, (one,), left_alive=ended)
    return _plan(scene, Rung.RESTART_ONE, (one,), stages, notes)


def restart_all(scene: Scene, members: Sequence[Member]) -> Plan:
    """Plan R4: restart all broken members together.

    etcd becomes ready only once a second member runs, so a rolling restart would block on the first.
    """
    hand = Hand(scene.options, Rung.RESTART_ALL)
    owns = [one.own for one in members]
    ends = tuple(_ending(hand, one, one.target, together=True) for one in members if one.target is not None)
    servers = {one.host: server for one in members if (server := _api_server(one)) is not None}
    apis = tuple(hand.end_api(own, servers[own.host]) for own in owns if own.host in servers)
    limit_s = START_S + _wait_s(scene, members, left_alive=len(apis) < len(owns))
    sockets = tuple(hand.socket(one.own) for one in members if _leaves_socket(one))
    stages = (
        Stage("check that their storage responds", tuple(hand.probe(own) for own in owns)),
        Stage("arm the fail-safe timers that restart the units", tuple(hand.hold(own) for own in owns)),
        Stage("stop the units", tuple(hand.stop(one.own) for one in members if _stoppable(one))),
        Stage("kill the wedged etcd processes", ends),
        Stage("kill API servers whose etcd is gone", apis),
        Stage("move dead runtime sockets aside", sockets),
        Stage(
            "start all units at once",
            tuple(hand.start(own) for own in owns),
            always=True,
        ),
        serving(hand, tuple(scene.present()), Until.QUORUM, limit_s),
        Stage("release the hosts", tuple(hand.release(own) for own in owns), always=True),
    )
    kept = tuple(stage for stage in stages if stage.steps or stage.wait_s)
    notes = _known_waits(scene, members, left_alive=len(apis) < len(owns))
    return _plan(scene, Rung.RESTART_ALL, members, kept, notes)


def make_room(scene: Scene, full: Sequence[tuple[Member, ClientFiles]]) -> Plan:
    """Plan R5: compact once, defragment one member at a time with the leader last, and clear the alarms.

    No key is deleted. A quota that is filled by live keys needs the operator.
    """
    hand = Hand(scene.options, Rung.REPAIR)
    turns = sorted(full, key=lambda each: (each[0].claims_to_lead, each[0].host))
    first, files = turns[0]
    alarms = {who for one, _ in full for who, what in one.own.alarms or () if what is Alarm.NOSPACE}
    stages = (
        Stage("compact the history (one request covers all members)", (hand.compact(first.own, files),)),
        *(stage for one, own in turns for stage in _defragmented(hand, one, own)),
        Stage("clear the NOSPACE alarms", (hand.disarm(first.own, files, sorted(alarms)),)),
    )
    notes = (
        "history before the current revision is dropped; no key is deleted",
        "if the quota fills again, live keys are the cause. List them: etcdctl get / --prefix --keys-only",
    )
    return _plan(scene, Rung.REPAIR, tuple(one for one, _ in turns), stages, notes)


def _defragmented(hand: Hand, one: Member, files: ClientFiles) -> tuple[Stage, Stage]:
    alone = Stage(f"defragment {one.host}", (hand.defrag(one.own, files),))
    return alone, serving(hand, (one,), Until.SERVING, START_S)


def serving(hand: Hand, members: Sequence[Member], until: Until, limit_s: float) -> Stage:
    """Build a stage that polls `members` until they serve. Without a client certificate, a new diagnosis decides."""
    asked = tuple(
        hand.read(one.own, one.own.client_files)
        for one in members
        if one.own.client_files is not None and one.own.gateway is not None
    )
    return Stage("check that etcd serves reads", asked, until, limit_s)


def _ending(hand: Hand, one: Member, target: Target, *, together: bool) -> Step:
    """Build the kill step. The shim is killed too if its runtime is dead; RKE2's exits with the unit."""
    place, socket = place_of(one.own), one.own.runtime_socket
    dies = together and place is not None and place.own_runtime
    dead = socket is not None and socket.served is False
    signs = one.finding.signs or kernel_signs(one.own)
    return hand.end(one.own, target, signs, with_shim=dies or dead)


def _stoppable(one: Member) -> bool:
    """If the unit is etcd itself, the kill step stops the unit after it has verified the process."""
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
    """Return notes on delays that are normal."""
    notes = []
    silent = len(members) - 1 + scene.given_up
    checks = {one.own.initial_corrupt_check for one in members}
    if silent and checks != {False}:
        how = "InitialCorruptCheck is on" if True in checks else "if InitialCorruptCheck is on"
        notes.append(f"{how}: each member waits 15 s for each unresponsive peer, {15 * silent} s here")
    if left_alive and _kubelets(members):
        notes.append("an API server left without etcd may delay the kubelet by 34 s")
    return (*notes, *_versions(scene))


def _versions(scene: Scene) -> tuple[str, ...]:
    known = any(status.version for one in scene.members for status in one.own.status)
    told = "etcd's version is unknown: copy the data first if it is 3.5.0, 3.5.1 or 3.5.2"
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
    idle = f"{one.own.unit} is {one.own.unit_state}, so nothing reads etcd's log pipe"
    return "; ".join((*one.finding.evidence[:3], *((idle,) if one.orphaned else ())))
