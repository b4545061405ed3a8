"""Unresponsive members without kernel evidence. Three timeouts prove a wedge only while peers progress, which needs a
quorum. A longer observation may still show a growing accept queue or a hung disk. Otherwise nothing is killed
automatically, because the member may be waiting for its peers."""

import shlex
from collections.abc import Iterator

from stressor.core.killable import get_distro_layout, verify_kill_target
from stressor.core.ladder import ManualCommand
from stressor.core.member import MemberState
from stressor.core.scene import ClusterView, MemberView

PROVE_COMMAND = "stressor recover --prove"


def list_unproven_members(view: ClusterView) -> tuple[MemberView, ...]:
    """Return the members that appear wedged without proof."""
    members = (member for member in view.list_included() if member.finding.state is MemberState.WEDGED_UNPROVEN)
    return tuple(members)


def explain_missing_proof(view: ClusterView) -> tuple[str, ...]:
    """Explain how to get proof of a wedge, or why there is none."""
    names = ", ".join(member.host for member in list_unproven_members(view))
    if not names:
        return ()
    if not view.options.prove:
        argv = ("stressor", "recover", *view.options.target_args, "--prove")
        return (f"{names}: not proven to be wedged. Observe for longer: {shlex.join(argv)}",)
    if view.has_quorum:
        return (f"{names}: not proven to be wedged, even with --prove",)
    reason = "timeouts prove nothing without a quorum"
    return (f"{names}: no kernel evidence of a wedge, and {reason}. Decide manually whether to restart",)


def build_manual_restart_steps(view: ClusterView) -> tuple[ManualCommand, ...]:
    """Return manual commands to read the log and then restart. Empty unless `--prove` was already used."""
    if not view.options.prove:
        return ()
    members = list_unproven_members(view)
    log_steps = tuple(
        ManualCommand(f"{member.host}: check why etcd does not respond", format_log_command(member))
        for member in members
    )
    return (*log_steps, *(step for member in members for step in _build_restart_commands(member)))


def format_log_command(member: MemberView) -> str:
    """Return the command that shows the tail of this member's log on its host."""
    layout = get_distro_layout(member.facts)
    if layout is not None and layout.is_static_pod:
        return "tail -n 50 /var/log/pods/kube-system_etcd-*/etcd/*.log"
    return shlex.join(("journalctl", "-n", "50", "-u", member.facts.unit or "etcd.service"))


def _build_restart_commands(member: MemberView) -> Iterator[ManualCommand]:
    """Yield manual restart commands. A containerized etcd is killed, and the kubelet restarts it."""
    verified, layout = verify_kill_target(member.facts), get_distro_layout(member.facts)
    if isinstance(verified, str) or layout is None:
        return
    where = f"{member.host}, if it is wedged; all such hosts within 2 s"
    if layout.is_static_pod:
        yield ManualCommand(f"{where}; its data is kept", shlex.join(("kill", str(verified.etcd.pid))))
    if member.is_unit_stopped or not layout.is_static_pod:
        action = "start" if layout.is_static_pod else "restart"
        yield ManualCommand(where, shlex.join(("systemctl", action, "--no-block", verified.unit)))
