"""Members that answer nothing while no sign of the kernel says why: what proves more, and what is
left to people.

Three silences prove a wedge only while peers go on, and without a quorum nobody goes on. A longer
look may still find a sign: peers that queue up, or a disk that hangs. Where it does not, no machine
ends anything: the member may be waiting for the others.
"""

import shlex
from collections.abc import Iterator

from stressor.core.killable import place_of, target
from stressor.core.ladder import ByHand
from stressor.core.member import MemberState
from stressor.core.scene import Member, Scene

PROVE = "stressor recover --prove"


def silent(scene: Scene) -> tuple[Member, ...]:
    """Those of which it is not proven that they are wedged."""
    states = (one for one in scene.present() if one.finding.state is MemberState.WEDGED_UNPROVEN)
    return tuple(states)


def lines(scene: Scene) -> tuple[str, ...]:
    """What brings proof, or why nothing does."""
    names = ", ".join(one.host for one in silent(scene))
    if not names:
        return ()
    if not scene.options.prove:
        words = ("stressor", "recover", *scene.options.aim, "--prove")
        return (f"{names}: not proven to be wedged; a longer look may do that: {shlex.join(words)}",)
    if scene.holds:
        return (f"{names}: a longer look has not proven a wedge either",)
    why = "without a quorum no peer goes on, so silence proves nothing, however long"
    return (f"{names}: no sign of the kernel, and {why}: whether to restart is for people to say",)


def by_hand(scene: Scene) -> tuple[ByHand, ...]:
    """Looking for the cause, then a restart, for who has taken the long look already."""
    if not scene.options.prove:
        return ()
    members = silent(scene)
    looks = tuple(ByHand(f"{one.host}: why is it silent?", format_log_command(one)) for one in members)
    return (*looks, *(hand for one in members for hand in _restart(one)))


def format_log_command(one: Member) -> str:
    """The command that shows the end of this member's log on its host."""
    place = place_of(one.own)
    if place is not None and place.contained:
        return "tail -n 50 /var/log/pods/kube-system_etcd-*/etcd/*.log"
    return shlex.join(("journalctl", "-n", "50", "-u", one.own.unit or "etcd.service"))


def _restart(one: Member) -> Iterator[ByHand]:
    """Of a container its process is ended, and whoever starts containers starts it again."""
    found, place = target(one.own), place_of(one.own)
    if isinstance(found, str) or place is None:
        return
    where = f"{one.host}, if it is wedged; all such hosts within 2 s"
    if place.contained:
        yield ByHand(f"{where}; its data stays", shlex.join(("kill", str(found.etcd.pid))))
    if one.idle or not place.contained:
        how = "start" if place.contained else "restart"
        yield ByHand(where, shlex.join(("systemctl", how, "--no-block", found.unit)))
