"""The restore procedure for kubeadm, and for etcd as a systemd unit.

Every member is restored from one snapshot, with a new cluster token. A survivor's data is first turned into such a
snapshot. Staging happens inside the data directory: it may be a mount point, and the files inherit its SELinux label.
"""

from collections.abc import Iterator, Sequence
from dataclasses import replace

from stressor.safety.etcd.model.readings import Distro
from stressor.safety.etcd.recover.restore_steps import control_plane, services
from stressor.safety.etcd.recover.restore_steps.commands import (
    build_copy_step,
    build_lock_wait,
    build_move_aside,
    build_move_contents,
    build_private_mkdir,
    build_shell_command,
    build_timer_step,
)
from stressor.safety.etcd.recover.restore_steps.model import (
    SNAPSHOT_PLACEHOLDER,
    SNAPSHOT_WARNING,
    Argv,
    EtcdTools,
    FileLocation,
    RestoreAction,
    RestoreInputs,
    RestoreMember,
    RestoreStep,
    StepCondition,
)

HOST_STATE_DIR = "/var/lib/stressor/restore"
CLAIM_PATH = f"{HOST_STATE_DIR}/active"
"""Holds the ID of the unfinished restore on a host. It must survive a reboot."""
IMAGE_TOOLS_DIR = f"{HOST_STATE_DIR}/bin"
_HASH_LIMIT_S = 600
"""Time for one member to hash its database: 8 GiB at 14 MiB/s. etcd reports no progress on that."""


def build_etcdutl_steps(inputs: RestoreInputs) -> Iterator[RestoreStep]:
    """Yield the steps in order. No member's data changes until all members are staged and stopped."""
    stopped_hosts = [member.host for member in (*inputs.members, *inputs.dropped)]
    yield _build_claim_step(inputs.restore_id, stopped_hosts)
    yield from _build_install_steps(inputs)
    for member in inputs.members:
        yield _build_host_check_step(inputs, member)
    if inputs.has_survivor:
        yield from _build_stop_steps(inputs)
        yield from _build_survivor_steps(inputs)
        yield from _build_staging_steps(inputs)
    else:
        # Staging verifies the snapshot's hash, so a damaged file is found before anything is stopped.
        yield _build_upload_step(inputs, inputs.members)
        yield from _build_staging_steps(inputs)
        yield from _build_stop_steps(inputs)
    for member in inputs.members:
        yield _build_swap_step(inputs, member)
    for member in inputs.members:
        yield _build_start_step(inputs, member)
    yield build_verify_step(inputs)
    yield from control_plane.build_control_plane_start_steps(inputs)
    yield build_release_step(inputs.restore_id, stopped_hosts)
    yield from control_plane.build_kubernetes_check_steps(inputs.api_hosts)
    for member in (*inputs.dropped, *inputs.lost):
        yield _build_rejoin_step(inputs, member)


def _get_tools(member: RestoreMember) -> EtcdTools:
    return member.tools or EtcdTools()


def _get_snapshot_copy(inputs: RestoreInputs, member: RestoreMember) -> FileLocation:
    return FileLocation(member.host, f"{inputs.get_copy_dir(member)}/snapshot.db")


def _get_unit(member: RestoreMember) -> str:
    return member.unit or "etcd.service"


def _build_claim_step(restore_id: str, hosts: Sequence[str]) -> RestoreStep:
    script = (
        '[ -s "$1" ] || echo "$2" >"$1" || exit; '
        'grep -qx "$2" "$1" || { echo "restore $(cat "$1") is unfinished" >&2; false; }'
    )
    commands = (("mkdir", "-p", HOST_STATE_DIR), build_shell_command(script, CLAIM_PATH, restore_id))
    return RestoreStep(RestoreAction.CLAIM, tuple(hosts), "claim the host, so that no second restore starts", commands)


def build_release_step(restore_id: str, hosts: Sequence[str]) -> RestoreStep:
    """Return the step that ends the claims of this restore, and of no other."""
    release = build_shell_command('! grep -qsx "$2" "$1" || mv "$1" "${1%/*}/$2"', CLAIM_PATH, restore_id)
    return RestoreStep(RestoreAction.RELEASE, tuple(hosts), "release the host", (release,))


def _build_install_steps(inputs: RestoreInputs) -> Iterator[RestoreStep]:
    for member in inputs.members:
        if member.tools is None and member.distro is Distro.KUBEADM:
            script = 'ctr -n k8s.io images mount "$(sed -n "s/^ *image: //p" "$1")" "$2"'
            mount = build_shell_command(script, f"{services.MANIFEST_DIR}/etcd.yaml")
            yield replace(_build_install_step(member, mount, "/usr/local/bin"), condition=StepCondition.TOOLS_MISSING)
        elif member.tools is not None and member.tools.image:
            mount = ("ctr", "-n", "k8s.io", "images", "mount", member.tools.image)
            yield _build_install_step(member, mount, IMAGE_TOOLS_DIR)


def _build_install_step(member: RestoreMember, mount: Argv, target_dir: str) -> RestoreStep:
    image_dir = "/run/stressor/etcd-image"
    # Not every image of etcd 3.5 has etcdutl. In that version, etcdctl has the same snapshot commands.
    script = (
        'cd "$1" && cp --backup=numbered etcd etcdctl "$2" && '
        '{ cp --backup=numbered etcdutl "$2" || cp --backup=numbered etcdctl "$2/etcdutl"; }'
    )
    commands = (
        ("mkdir", "-p", image_dir, target_dir),
        (*mount, image_dir),
        build_shell_command(script, f"{image_dir}/usr/local/bin", target_dir),
        ("ctr", "-n", "k8s.io", "images", "unmount", "--rm", image_dir),
    )
    description = "copy etcd's tools from its image in containerd's cache. With CRI-O or Docker, install them instead"
    return RestoreStep(RestoreAction.INSTALL_TOOLS, (member.host,), description, commands)


def _build_host_check_step(inputs: RestoreInputs, member: RestoreMember) -> RestoreStep:
    tools = _get_tools(member)
    description = (
        "check that the tools have the cluster's etcd version, that etcdutl can bump the revision, and that the data "
        "directory is mounted and has free space for three copies of etcd's data"
    )
    script = '"$1" snapshot restore --help | grep -e --bump-revision || { echo "$1 is too old" >&2; false; }'
    commands: tuple[Argv, ...] = (
        (tools.etcd, "--version"),
        (tools.etcdctl, "version"),
        (tools.etcdutl, "version"),
        build_shell_command(script, tools.etcdutl),
        ("df", "-h", member.data_dir),
        ("mkdir", "-p", "-m", "0700", inputs.get_work_dir(member)),
    )
    if inputs.copy_dir:
        commands += (build_private_mkdir(inputs.get_copy_dir(member)),)
    return RestoreStep(RestoreAction.CHECK_HOST, (member.host,), description, commands)


def _build_stop_steps(inputs: RestoreInputs) -> Iterator[RestoreStep]:
    members = (*inputs.members, *inputs.dropped)
    yield build_timer_step(members)
    yield from control_plane.build_control_plane_stop_steps(inputs)
    for member in members:
        if member.distro is Distro.KUBEADM:
            blocker = f"its manifest is in {services.PARKED_DIR}"
            commands = services.build_pod_stop(inputs.restore_id, ("etcd",))
            commands.append(services.build_etcd_process_stop(member.advertised_peer_url))
        else:
            blocker = f"{services.DROP_IN} exists"
            commands = services.build_unit_stop((_get_unit(member),))
        commands.append(build_lock_wait(member))
        description = f"stop etcd, and wait until its database is unlocked. Not even a reboot starts it while {blocker}"
        yield RestoreStep(RestoreAction.STOP_ETCD, (member.host,), description, tuple(commands))


def _build_survivor_steps(inputs: RestoreInputs) -> Iterator[RestoreStep]:
    survivor, *others = inputs.members
    if inputs.is_database_only:
        yield _build_database_copy_step(inputs, survivor)
    else:
        yield _build_data_copy_step(inputs, survivor)
        yield _build_save_step(inputs, survivor)
    if inputs.snapshot is not None:
        yield replace(_build_upload_step(inputs, (survivor,)), condition=StepCondition.PREVIOUS_FAILED)
    if others:
        targets = [_get_snapshot_copy(inputs, member) for member in others]
        yield build_copy_step(inputs, _get_snapshot_copy(inputs, survivor), targets)


def _build_database_copy_step(inputs: RestoreInputs, survivor: RestoreMember) -> RestoreStep:
    copy = ("cp", "-LT", f"{survivor.data_dir}/member/snap/db", _get_snapshot_copy(inputs, survivor).path)
    description = "copy the database, to use it as the snapshot. Writes that are only in the WAL are lost"
    return RestoreStep(RestoreAction.COPY_DATA, (survivor.host,), description, (build_lock_wait(survivor), copy))


def _build_data_copy_step(inputs: RestoreInputs, survivor: RestoreMember) -> RestoreStep:
    work_dir = inputs.get_copy_dir(survivor)
    commands = [
        build_lock_wait(survivor),
        build_move_aside(f"{work_dir}/copy", f"{work_dir}/earlier-copy"),
        ("mkdir", "-m", "0700", f"{work_dir}/copy"),
        # -L: through a copied symbolic link, the temporary etcd would change the original.
        ("cp", "-RL", f"{survivor.data_dir}/member", f"{work_dir}/copy"),
    ]
    if survivor.wal_dir:
        commands.append(("cp", "-RLT", survivor.wal_dir, f"{work_dir}/copy/member/wal"))
    description = "copy the data with its WAL, which may hold writes that the database lacks"
    if inputs.snapshot is not None:
        description += ". If it cannot be read, skip the next step and upload a snapshot"
    return RestoreStep(RestoreAction.COPY_DATA, (survivor.host,), description, tuple(commands))


def _build_save_step(inputs: RestoreInputs, survivor: RestoreMember) -> RestoreStep:
    tools = _get_tools(survivor)
    # The sockets are files in the private working directory, so no peer or API server can reach this etcd.
    in_work_dir = ("env", "-C", inputs.get_copy_dir(survivor))
    client_url = "unix://client:0"
    # Without a WAL, etcd would start a new cluster, and its empty snapshot would be restored on every member.
    require_wal = build_shell_command('ls copy/member/wal/*.wal >&2 && exec "$@"')
    server = (
        tools.etcd,
        "--data-dir=copy",
        "--force-new-cluster",
        "--listen-peer-urls=unix://peer:0",
        f"--listen-client-urls={client_url}",
        f"--advertise-client-urls={client_url}",
        # A database above the default quota would raise a NOSPACE alarm, which the snapshot would keep.
        "--quota-backend-bytes=-1",
        "--log-outputs=etcd.log,stderr",
        "--log-level=warn",
    )
    etcdctl = (*in_work_dir, tools.etcdctl, f"--endpoints={client_url}")
    # Opening a large database can take any time. The executor ends the wait if etcd exits or makes no progress.
    timeouts = ("--dial-timeout=24h", "--command-timeout=24h")
    # A linearizable read returns only after the WAL has been applied.
    commands = ((*etcdctl, *timeouts, "get", "health"), (*etcdctl, "snapshot", "save", "snapshot.db"))
    description = (
        "take a snapshot from a temporary etcd on the copy. Never put --force-new-cluster into a manifest or unit: "
        "each restart would drop the other members. If this etcd exits with an error, press Ctrl-C"
    )
    background = (*in_work_dir, *require_wal, *server)
    return RestoreStep(RestoreAction.SAVE_SNAPSHOT, (survivor.host,), description, commands, background=background)


def _build_upload_step(inputs: RestoreInputs, members: Sequence[RestoreMember]) -> RestoreStep:
    assert inputs.snapshot is not None
    step = build_copy_step(inputs, inputs.snapshot, [_get_snapshot_copy(inputs, member) for member in members])
    description = f"{step.description}. {SNAPSHOT_WARNING}"
    if inputs.snapshot.path == SNAPSHOT_PLACEHOLDER:
        description += ". Check its date, and that it is from this cluster"
    return replace(step, description=description)


def _build_staging_steps(inputs: RestoreInputs) -> Iterator[RestoreStep]:
    for member in inputs.members:
        snapshot = _get_snapshot_copy(inputs, member).path
        status = (_get_tools(member).etcdutl, "snapshot", "status", "-w", "json", snapshot)
        description = "check the revision, and that the checksum is the same on every member"
        yield RestoreStep(RestoreAction.CHECK_SNAPSHOT, (member.host,), description, (("sha256sum", snapshot), status))
    for member in inputs.members:
        yield _build_stage_step(inputs, member)


def _build_stage_step(inputs: RestoreInputs, member: RestoreMember) -> RestoreStep:
    work_dir = inputs.get_work_dir(member)
    initial_cluster = []
    for peer in inputs.members:
        initial_cluster += [f"{peer.name}={url}" for url in peer.peer_urls]
    flags: Argv = (
        f"--data-dir={work_dir}/staging",
        f"--name={member.name}",
        f"--initial-advertise-peer-urls={','.join(member.peer_urls)}",
        f"--initial-cluster={','.join(initial_cluster)}",
        # The cluster ID is a hash of the token and the peer URLs. With the old ID, a member that returned with its
        # old data would be accepted, and would serve different values without an alarm.
        f"--initial-cluster-token={inputs.restore_id}",
        f"--bump-revision={inputs.revision_bump}",
        "--mark-compacted",
    )
    # Only `snapshot save` appends a checksum. A snapshot that takes the survivor's place is still verified.
    if inputs.is_database_only:
        flags += ("--skip-hash-check",)
    commands = (
        # An earlier attempt may have used another source.
        build_move_aside(f"{work_dir}/staged", f"{work_dir}/earlier-attempt"),
        build_move_aside(f"{work_dir}/staging", f"{work_dir}/earlier-attempt"),
        (_get_tools(member).etcdutl, "snapshot", "restore", _get_snapshot_copy(inputs, member).path, *flags),
        ("chown", "-R", f"--reference={member.data_dir}", f"{work_dir}/staging"),
        # A failed etcdutl leaves files behind. Only a complete result gets the name that the swap looks for.
        ("mv", "-T", f"{work_dir}/staging", f"{work_dir}/staged"),
    )
    return RestoreStep(RestoreAction.STAGE, (member.host,), "restore the snapshot beside the old data", commands)


def _build_swap_check(inputs: RestoreInputs, member: RestoreMember) -> Argv:
    """Return the command that succeeds once the restored data is in place."""
    return build_shell_command('[ -d "$1" ] && [ ! -e "$1/member" ]', f"{inputs.get_work_dir(member)}/staged")


def _build_swap_step(inputs: RestoreInputs, member: RestoreMember) -> RestoreStep:
    work_dir, member_dir = inputs.get_work_dir(member), f"{member.data_dir}/member"
    commands = [
        ("ls", "-d", f"{work_dir}/staged/member"),
        build_lock_wait(member),
        build_move_aside(member_dir, f"{work_dir}/old-member"),
    ]
    if member.wal_dir:
        commands += [
            ("mkdir", "-p", f"{work_dir}/old-wal", member.wal_dir),
            build_move_contents(member.wal_dir, f"{work_dir}/old-wal"),
            # A copy, so that the staged WAL is still there if this step is repeated.
            ("cp", "-aT", f"{work_dir}/staged/member/wal", member.wal_dir),
            ("sync", "-f", member.wal_dir),
        ]
    # One rename completes the swap. A power loss cannot leave it half done.
    commands += [("mv", "-T", f"{work_dir}/staged/member", member_dir), ("sync", "-f", member_dir)]
    description = "move the old data aside, and the restored data into its place"
    done_if = _build_swap_check(inputs, member)
    return RestoreStep(RestoreAction.SWAP, (member.host,), description, tuple(commands), done_if=done_if)


def _build_start_step(inputs: RestoreInputs, member: RestoreMember) -> RestoreStep:
    # A member whose swap failed, was skipped or is not on disk must not start on its old data, or on none.
    commands = [_build_swap_check(inputs, member), ("sync", "-f", f"{member.data_dir}/member")]
    if member.distro is Distro.KUBEADM:
        commands += services.build_pod_start(inputs.restore_id, ("etcd",))
    else:
        commands += services.build_unit_start((_get_unit(member),))
    return RestoreStep(RestoreAction.START_ETCD, (member.host,), "start etcd", tuple(commands))


def _build_etcdctl_command(inputs: RestoreInputs, *args: str) -> Argv:
    """Return an etcdctl command for the new cluster, to be run on its first member."""
    first = inputs.members[0]
    endpoints = ",".join(member.client_url for member in inputs.members)
    argv = [_get_tools(first).etcdctl, *args, f"--endpoints={endpoints}"]
    if (files := first.client_files) is not None:
        argv += [f"--cacert={files.ca}", f"--cert={files.cert}", f"--key={files.key}"]
    return tuple(argv)


def build_verify_step(inputs: RestoreInputs, hash_revision: int | None = None) -> RestoreStep:
    """Return the step that lists the members and hashes each at `hash_revision`, or else at its newest revision."""
    names = ", ".join(member.name for member in inputs.members)
    description = f"repeat until the members are {names}, with one hash at the same revision and one cluster_id"
    if inputs.old_cluster_id is not None:
        description += f", which is no longer {inputs.old_cluster_id}"
    description += ". If a client keeps writing, add --rev with the highest revision to the last command"
    hash_flags = [f"--command-timeout={_HASH_LIMIT_S}s"]
    if hash_revision is not None:
        hash_flags.append(f"--rev={hash_revision}")
    commands: tuple[Argv, ...] = (
        _build_etcdctl_command(inputs, "endpoint", "health"),
        _build_etcdctl_command(inputs, "member", "list", "-w", "json"),
        _build_etcdctl_command(inputs, "endpoint", "hashkv", "-w", "json", *hash_flags),
    )
    if inputs.has_quota_alarm:
        # A snapshot keeps its alarms, and no member is healthy while there is one.
        commands = (_build_etcdctl_command(inputs, "alarm", "disarm"), *commands)
    return RestoreStep(RestoreAction.VERIFY, (inputs.members[0].host,), description, commands)


def _build_rejoin_step(inputs: RestoreInputs, member: RestoreMember) -> RestoreStep:
    description = (
        f"to bring {member.host} back, stop its etcd and API server before it is on the network, and move `member` "
        "aside in its data directory. Run this, start its etcd with the printed settings, and run "
        "`etcdctl member promote ID` before you add another host"
    )
    peer_urls = ",".join(member.peer_urls)
    add = _build_etcdctl_command(inputs, "member", "add", member.name, "--learner", f"--peer-urls={peer_urls}")
    hosts = (inputs.members[0].host,)
    return RestoreStep(RestoreAction.REJOIN, hosts, description, (add,), StepCondition.HOST_REPAIRED)
