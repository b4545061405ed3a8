"""The restore procedure for RKE2 and k3s: reset one server to a cluster of one, then join the others again."""

from collections.abc import Iterator
from dataclasses import replace

from stressor.common.framing import format_host_port
from stressor.etcd.model import Distro, MemberFacts
from stressor.etcd.recover.restore.commands import (
    build_lock_wait,
    build_move_aside,
    build_move_contents,
    build_shell_command,
    build_suspend_step,
    build_timer_step,
)
from stressor.etcd.recover.restore.model import (
    SNAPSHOT_PLACEHOLDER,
    SNAPSHOT_WARNING,
    Argv,
    HostGroup,
    RestoreAction,
    RestoreInputs,
    RestoreMember,
    RestoreStep,
    StepCondition,
)


def format_join_setting(facts: MemberFacts, address: str) -> str:
    """Return the line of config.yaml that makes an RKE2 or k3s server join the one at `address`."""
    port = 9345 if facts.distro is Distro.RKE2 else facts.api_port or 6443
    return f"server: https://{format_host_port(address, port)}"


def build_cluster_reset_steps(inputs: RestoreInputs) -> Iterator[RestoreStep]:
    """Yield the steps in order."""
    first, *others = inputs.members
    start = ("systemctl", "start", _get_unit(first))
    yield from _build_check_steps(inputs)
    yield from _build_stop_steps(inputs)
    yield from _build_reset_steps(inputs)
    yield RestoreStep(RestoreAction.START_ETCD, (first.host,), "start the server, without the reset flags", (start,))
    if api_only_hosts := _list_api_only_hosts(inputs):
        yield RestoreStep(RestoreAction.START_API_SERVERS, api_only_hosts, "start the server", (start,))
    yield build_suspend_step()
    for member in others:
        yield _build_rejoin_step(inputs, member)
    hosts = ", ".join(member.host for member in inputs.members)
    description = f"check that the voters are {hosts}, healthy and with compared hashes. The cluster ID may be the same"
    yield RestoreStep(RestoreAction.VERIFY, HostGroup.OPERATOR, description, (inputs.diagnose_command,))
    restart = ("systemctl", "restart", f"{first.facts.distro}-agent.service")
    yield RestoreStep(RestoreAction.RESTART_KUBELETS, HostGroup.AGENTS, "restart the kubelet", (restart,))
    for member in (*inputs.dropped, *inputs.lost):
        yield _build_late_rejoin_step(inputs, member)


def _get_unit(member: RestoreMember) -> str:
    return member.facts.unit or ("rke2-server" if member.facts.distro is Distro.RKE2 else "k3s")


def _get_config_path(member: RestoreMember) -> str:
    return f"/etc/rancher/{member.facts.distro}/config.yaml"


def _get_root_dir(member: RestoreMember) -> str:
    """Return the server's `data-dir`, which contains etcd's."""
    return member.data_dir.removesuffix("/server/db/etcd")


def _list_api_only_hosts(inputs: RestoreInputs) -> tuple[str, ...]:
    """Return the known servers that run no etcd."""
    if isinstance(inputs.api_hosts, HostGroup):
        return ()
    etcd_hosts = {member.host for member in (*inputs.members, *inputs.dropped)}
    return tuple(host for host in inputs.api_hosts if host not in etcd_hosts)


def _build_check_steps(inputs: RestoreInputs) -> Iterator[RestoreStep]:
    first = inputs.members[0]
    server_dir = f"{_get_root_dir(first)}/server"
    script = '[ ! -e "$1" ] || { echo "Rancher manages this cluster"; false; }'
    yield RestoreStep(
        RestoreAction.CHECK_HOST,
        (first.host,),
        "if this fails, stop and restore through Rancher, which would rewrite the configuration",
        (build_shell_command(script, f"{_get_config_path(first)}.d/50-rancher.yaml"),),
    )
    yield RestoreStep(
        RestoreAction.CHECK_HOST,
        (first.host,),
        "check that there is free space for two copies of the data",
        ((str(first.facts.distro), "--version"), ("du", "-sh", f"{server_dir}/db/"), ("df", "-h", server_dir)),
    )
    if not inputs.has_survivor:
        description = "copy the snapshot to this host. Check its date, and that it is from this cluster"
        commands = (("ls", "-l", SNAPSHOT_PLACEHOLDER),)
        yield RestoreStep(RestoreAction.CHECK_SNAPSHOT, (first.host,), description, commands)


def _build_stop_commands(member: RestoreMember) -> tuple[Argv, ...]:
    stop = ("systemctl", "stop", _get_unit(member))
    if member.facts.distro is Distro.RKE2:
        # etcd and the API server are containers that outlive the unit.
        return (stop, ("rke2-killall.sh",))
    return (stop,)


def _build_stop_steps(inputs: RestoreInputs) -> Iterator[RestoreStep]:
    members = (*inputs.members, *inputs.dropped)
    yield build_timer_step(members)
    if api_only_hosts := _list_api_only_hosts(inputs):
        commands = _build_stop_commands(members[0])
        yield RestoreStep(RestoreAction.STOP_CONTROL_PLANE, api_only_hosts, "stop the server", commands)
    description = "stop the server with its API server and etcd. Do not reboot: that would start it on its old data"
    for member in members:
        commands = (*_build_stop_commands(member), build_lock_wait(member))
        yield RestoreStep(RestoreAction.STOP_ETCD, (member.host,), description, commands)


def _build_reset_steps(inputs: RestoreInputs) -> Iterator[RestoreStep]:
    first = inputs.members[0]
    hosts, program, root_dir = (first.host,), str(first.facts.distro), _get_root_dir(first)
    db_dir, config = f"{root_dir}/server/db", _get_config_path(first)
    backup_dir = f"{db_dir}.{inputs.restore_id}"
    # mkdir fails on a second attempt, which would overwrite the copy with data that was already reset.
    copy = (("mkdir", "-m", "0700", backup_dir), ("cp", "-aLT", db_dir, backup_dir))
    yield RestoreStep(RestoreAction.COPY_DATA, hosts, "keep a copy of the data and the local snapshots", copy)
    yield RestoreStep(
        RestoreAction.CONFIGURE,
        hosts,
        f"remove `server:` from {config} and from the files in {config}.d, and any --server or "
        f"{program.upper()}_URL from the unit. The reset is refused while it is set",
    )
    reset: Argv = (program, "server", "--cluster-reset")
    if root_dir != f"/var/lib/rancher/{program}":
        reset += (f"--data-dir={root_dir}",)
    # A reset leaves this file, which blocks the next reset until the server has started normally.
    clear_flag = build_move_aside(f"{db_dir}/reset-flag", f"{backup_dir}/reset-flag")
    advice = "Add the other flags of its unit, if any. It is done when it asks for a restart without --cluster-reset"
    if inputs.has_survivor:
        description = f"reset to one member, with its data. {advice}"
        yield RestoreStep(RestoreAction.RESET, hosts, description, (clear_flag, reset))
    if inputs.has_snapshot_fallback or not inputs.has_survivor:
        restore = (*reset, f"--cluster-reset-restore-path={SNAPSHOT_PLACEHOLDER}", "--etcd-s3=false")
        description = (
            f"restore {SNAPSHOT_PLACEHOLDER}, the full path of a local file. {SNAPSHOT_WARNING}. Unless "
            f"{root_dir}/server/token is the token from the time of the snapshot, pass that one with --token. {advice}"
        )
        condition = StepCondition.PREVIOUS_FAILED if inputs.has_survivor else None
        yield RestoreStep(RestoreAction.RESET, hosts, description, (clear_flag, restore), condition)


def _build_rejoin_step(inputs: RestoreInputs, member: RestoreMember) -> RestoreStep:
    first, config = inputs.members[0], _get_config_path(member)
    setting = format_join_setting(first.facts, next(iter(first.facts.addresses), first.host))
    backup_dir = f"{_get_root_dir(member)}/server/etcd.{inputs.restore_id}"
    description = (
        f"first set `{setting}` in {config}, and in any file of {config}.d that sets `server:`, with `token:` from "
        f"{_get_root_dir(first)}/server/token of {first.host}. Then move the old data aside and join"
    )
    commands = (
        # A server that starts without data and without `server:` creates a second cluster.
        ("grep", "-Fx", setting, config),
        build_lock_wait(member),
        ("mkdir", "-p", "-m", "0700", backup_dir, member.data_dir),
        # Only etcd's directory is emptied, because `db` also holds the snapshots.
        build_move_contents(member.data_dir, backup_dir),
        ("systemctl", "start", _get_unit(member)),
    )
    return RestoreStep(RestoreAction.REJOIN, (member.host,), description, commands)


def _build_late_rejoin_step(inputs: RestoreInputs, member: RestoreMember) -> RestoreStep:
    if member.facts.distro is None:
        # The host could not be read, so the paths of the first server are assumed.
        member = replace(member, facts=replace(inputs.members[0].facts, host=member.host))
    step = _build_rejoin_step(inputs, member)
    description = f"keep it off the network until its server and etcd are stopped. To bring it back, {step.description}"
    return replace(step, description=description, condition=StepCondition.HOST_REPAIRED)
