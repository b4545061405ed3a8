"""The restore procedure for RKE2 and k3s: reset one server to a cluster of one, then join the others again."""

from collections.abc import Iterator
from dataclasses import replace

from stressor.base.common.framing import format_host_port
from stressor.safety.etcd.model.readings import Distro
from stressor.safety.etcd.recover.restore_steps.commands import (
    build_copy_step,
    build_lock_wait,
    build_move_aside,
    build_move_contents,
    build_private_mkdir,
    build_shell_command,
    build_timer_step,
)
from stressor.safety.etcd.recover.restore_steps.control_plane import build_suspend_steps
from stressor.safety.etcd.recover.restore_steps.model import (
    SNAPSHOT_PLACEHOLDER,
    SNAPSHOT_WARNING,
    Argv,
    FileLocation,
    HostGroup,
    RestoreAction,
    RestoreInputs,
    RestoreMember,
    RestoreStep,
    StepCondition,
)


def format_join_setting(distro: Distro | None, api_port: int | None, address: str) -> str:
    """Return the line of config.yaml that makes an RKE2 or k3s server join the one at `address`."""
    port = 9345 if distro is Distro.RKE2 else api_port or 6443
    return f"server: https://{format_host_port(address, port)}"


def build_cluster_reset_steps(inputs: RestoreInputs) -> Iterator[RestoreStep]:
    """Yield the steps in order."""
    first, *others = inputs.members
    start = ("systemctl", "start", _get_unit(first))
    yield from _build_check_steps(inputs)
    yield from _build_stop_steps(inputs)
    yield from _build_reset_steps(inputs)
    description = (
        "start the server, without the reset flags. Its controllers start with it, so restored stressor Jobs can "
        "start load until you suspend them below"
    )
    yield RestoreStep(RestoreAction.START_ETCD, (first.host,), description, (start,))
    if api_only_hosts := _list_api_only_hosts(inputs):
        yield RestoreStep(RestoreAction.START_API_SERVERS, api_only_hosts, "start the server", (start,))
    started_hosts = (first.host, *api_only_hosts)
    yield from build_suspend_steps([api_host for api_host in inputs.api_hosts if api_host.host in started_hosts][:1])
    for member in others:
        yield _build_rejoin_step(inputs, member)
    restart = ("systemctl", "restart", f"{first.distro}-agent.service")
    description = (
        "restart the kubelet. Then restart the pods that watch the API, such as operators: the reset may not raise "
        "the revision, so their caches can stay stale"
    )
    yield RestoreStep(RestoreAction.RESTART_KUBELETS, (HostGroup.AGENTS,), description, (restart,))
    hosts = ", ".join(member.host for member in inputs.members)
    description = f"check the members on {hosts}, the API servers and the nodes. The cluster ID may be the same"
    yield RestoreStep(RestoreAction.VERIFY, (HostGroup.OPERATOR,), description, (inputs.verify_command,))
    for member in (*inputs.dropped, *inputs.lost):
        yield _build_late_rejoin_step(inputs, member)


def _get_unit(member: RestoreMember) -> str:
    return member.unit or ("rke2-server" if member.distro is Distro.RKE2 else "k3s")


def _get_config_path(member: RestoreMember) -> str:
    return f"/etc/rancher/{member.distro}/config.yaml"


def _get_root_dir(member: RestoreMember) -> str:
    """Return the server's `data-dir`, which contains etcd's."""
    return member.data_dir.removesuffix("/server/db/etcd")


def _list_api_only_hosts(inputs: RestoreInputs) -> tuple[str, ...]:
    """Return the known servers that run no etcd."""
    skipped = {HostGroup.CONTROL_PLANE, *(member.host for member in (*inputs.members, *inputs.dropped))}
    return tuple(api_host.host for api_host in inputs.api_hosts if api_host.host not in skipped)


def _get_snapshot_path(inputs: RestoreInputs, snapshot: FileLocation) -> str:
    """Return where the snapshot is on the first server, once it has been copied there and unpacked."""
    first = inputs.members[0]
    is_in_place = snapshot.host == first.host and not snapshot.path.endswith(".zip")
    if is_in_place or snapshot.path == SNAPSHOT_PLACEHOLDER:
        return snapshot.path
    if inputs.copy_dir:
        return f"{inputs.get_copy_dir(first)}/snapshot.db"
    return f"{_get_root_dir(first)}/server/{inputs.restore_id}.db"


def _build_snapshot_steps(inputs: RestoreInputs, snapshot: FileLocation) -> Iterator[RestoreStep]:
    hosts, path = (inputs.members[0].host,), _get_snapshot_path(inputs, snapshot)
    if path == SNAPSHOT_PLACEHOLDER:
        description = "copy the snapshot to this host, unpacked. Check its date, and that it is from this cluster"
        yield RestoreStep(RestoreAction.CHECK_SNAPSHOT, hosts, description, (("ls", "-l", path),))
        return
    is_packed, copy_path = snapshot.path.endswith(".zip"), snapshot.path
    if snapshot.host != hosts[0]:
        copy_path = f"{path}.zip" if is_packed else path
        yield build_copy_step(inputs, snapshot, (FileLocation(hosts[0], copy_path),))
        yield RestoreStep(RestoreAction.CHECK_SNAPSHOT, hosts, "keep it private", (("chmod", "0600", copy_path),))
    if is_packed:
        # Releases of k3s differ in which paths of a compressed snapshot they find.
        unpack = build_shell_command('umask 077 && unzip -p "$1" >"$2"', copy_path, path)
        yield RestoreStep(RestoreAction.CHECK_SNAPSHOT, hosts, "unpack the snapshot", (unpack,))


def _build_check_steps(inputs: RestoreInputs) -> Iterator[RestoreStep]:
    first = inputs.members[0]
    server_dir = f"{_get_root_dir(first)}/server"
    show_size = build_shell_command('[ ! -e "$1" ] || du -shL "$1"', first.data_dir)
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
        (
            (str(first.distro), "--version"),
            ("mkdir", "-p", "-m", "0700", server_dir),
            show_size,
            ("df", "-h", server_dir),
        ),
    )
    if inputs.copy_dir:
        mkdir = build_private_mkdir(inputs.get_copy_dir(first))
        yield RestoreStep(RestoreAction.CHECK_HOST, (first.host,), "create the directory for the copies", (mkdir,))
    if not inputs.has_survivor and inputs.snapshot is not None:
        yield from _build_snapshot_steps(inputs, inputs.snapshot)


def _build_stop_commands(member: RestoreMember) -> tuple[Argv, ...]:
    stop = ("systemctl", "stop", _get_unit(member))
    if member.distro is Distro.RKE2:
        # etcd and the API server are containers that outlive the unit.
        return (stop, ("env", f"RKE2_DATA_DIR={_get_root_dir(member)}", "rke2-killall.sh"))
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
    hosts, program, root_dir = (first.host,), str(first.distro), _get_root_dir(first)
    db_dir, config = f"{root_dir}/server/db", _get_config_path(first)
    backup_dir = f"{inputs.get_copy_dir(first)}/db" if inputs.copy_dir else f"{db_dir}.{inputs.restore_id}"
    commands = (
        # mkdir fails on a second attempt, which would overwrite the copy with data that was already reset.
        ("mkdir", "-m", "0700", backup_dir),
        build_shell_command('[ ! -e "$1" ] || cp -aLT "$1" "$2"', first.data_dir, f"{backup_dir}/etcd"),
    )
    yield RestoreStep(RestoreAction.COPY_DATA, hosts, "keep a copy of etcd's data, if there is any", commands)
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
    # The unit's flags are not filled in, because they may hold the server token.
    advice = "Add the other flags of its unit, if any. It is done when it asks for a restart without --cluster-reset"
    if inputs.has_survivor and inputs.is_database_only:
        path = f"{backup_dir}/snapshot.db"
        yield _build_checksum_step(hosts, f"{backup_dir}/etcd/member/snap/db", path)
        restore = (*reset, f"--cluster-reset-restore-path={path}", "--etcd-s3=false")
        description = f"restore it. Writes that are only in the WAL are lost. {advice}"
        yield RestoreStep(RestoreAction.RESET, hosts, description, (clear_flag, restore))
    elif inputs.has_survivor:
        description = f"reset to one member, with its data. {advice}"
        yield RestoreStep(RestoreAction.RESET, hosts, description, (clear_flag, reset))
    if inputs.snapshot is not None:
        path = _get_snapshot_path(inputs, inputs.snapshot)
        if inputs.is_database_only and not inputs.has_survivor:
            database_path, path = path, f"{backup_dir}/with-checksum.db"
            yield _build_checksum_step(hosts, database_path, path)
        restore = (*reset, f"--cluster-reset-restore-path={path}", "--etcd-s3=false")
        description = (
            f"restore the snapshot, given as the full path of a local file. {SNAPSHOT_WARNING}. Unless "
            f"the configuration or {root_dir}/server/token has the token from the time of the snapshot, pass that "
            f"one with --token, and set it wherever the configuration or the unit has a token. {advice}"
        )
        condition = StepCondition.PREVIOUS_FAILED if inputs.has_survivor else None
        yield RestoreStep(RestoreAction.RESET, hosts, description, (clear_flag, restore), condition)


def _build_checksum_step(hosts: tuple[str, ...], database_path: str, snapshot_path: str) -> RestoreStep:
    """The reset has no --skip-hash-check. A snapshot is a database followed by its SHA-256."""
    script = '{ cat "$1" && openssl dgst -sha256 -binary "$1"; } >"$2"'
    convert = build_shell_command(script, database_path, snapshot_path)
    return RestoreStep(RestoreAction.SAVE_SNAPSHOT, hosts, "turn the copied database into a snapshot", (convert,))


def _build_rejoin_step(inputs: RestoreInputs, member: RestoreMember) -> RestoreStep:
    first, config = inputs.members[0], _get_config_path(member)
    setting = format_join_setting(first.distro, first.api_port, first.address)
    backup_dir = f"{_get_root_dir(member)}/server/etcd.{inputs.restore_id}"
    description = (
        f"first set `{setting}` in {config}, and in any file of {config}.d that sets `server:`, with `token:` from "
        f"{_get_root_dir(first)}/server/token of {first.host}. Remove any --server or --cluster-init from the unit. "
        "Then move the old data aside and join"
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
    if member.distro is None:
        # The host could not be read, so the paths of the first server are assumed.
        member = replace(inputs.members[0], host=member.host)
    step = _build_rejoin_step(inputs, member)
    description = f"keep it off the network until its server and etcd are stopped. To bring it back, {step.description}"
    return replace(step, description=description, condition=StepCondition.HOST_REPAIRED)
