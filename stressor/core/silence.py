"""Unresponsive members without kernel evidence. Three timeouts prove a wedge only while peers progress, which needs a
quorum. A longer observation may still show a growing accept queue or a hung disk. Otherwise nothing is killed
automatically, because the member may be waiting for its peers."""

import shlex
from collections.abc import Iterator

from stressor.core.killable import place_of, target
from stressor.core.ladder import ByHand
from stressor.core.member import MemberState
from stressor.core.scene import Member, Scene

PROVE = "stressor recover --prove"


def silent(scene: Scene) -> tuple[Member, ...]:
    """Return the members that appear wedged without proof."""
    states = (one for one in scene.present() if one.finding.state is MemberState.WEDGED_UNPROVEN)
    return tuple(states)


def lines(scene: Scene) -> tuple[str, ...]:
    """Explain how to get proof of a wedge, or why there is none."""
    names = ", ".join(one.host for one in silent(scene))
    if not names:
        return ()
    if not scene.options.prove:
        words = ("stressor", "recover", *scene.options.aim, "--prove")
        return (f"{names}: not proven to be wedged. Observe for longer: {shlex.join(words)}",)
    if scene.holds:
        return (f"{names}: not proven to be wedged, even with --prove",)
    why = "timeouts prove nothing without a quorum"
    return (f"{names}: no kernel evidence of a wedge, and {why}. Decide manually whether to restart",)


def by_hand(scene: Scene) -> tuple[ByHand, ...]:
    """Return manual commands to read the log and then restart. Empty unless `--prove` was already used."""
    if not scene.options.prove:
        return ()
    members = silent(scene)
    looks = tuple(ByHand(f"{one.host}: check why etcd does not respond", format_log_command(one)) for one in members)
    return (*looks, *(hand for one in members for hand in _restart(one)))


def format_log_command(one: Member) -> str:
    """Return the command that shows the tail of this member's log on its host."""
    place = place_of(one.own)
    if place is not None and place.contained:
        return "tail -n 50 /var/log/pods/kube-system_etcd-*/etcd/*.log"
    return shlex.join(("journalctl", "-n", "50", "-u", one.own.unit or "etcd.service"))


def _restart(one: Member) -> Iterator[ByHand]:
    """Yield manual restart commands. A containerized etcd is killed, and the kubelet restarts it."""
    found, place = target(one.own), place_of(one.own)
    if isinstance(found, str) or place is None:
        return
    where = f"{one.host}, if it is wedged; all such hosts within 2 s"
    if place.contained:
        yield ByHand(f"{where}; its data is kept", shlex.join(("kill", str(found.etcd.pid))))
    if one.idle or not place.contained:
        how = "start" if place.contained else "restart"
        yield ByHand(where, shlex.join(("systemctl", how, "--no-block", found.unit)))
