"""The restore procedure for kubeadm, and for etcd as a systemd unit.

Every member is restored from one snapshot, with a new cluster token. A survivor's data is first turned into such a
snapshot. All files stay inside the data directory: it may be a mount point, and they inherit its SELinux label.
"""

from collections.abc import Iterator
from dataclasses import replace

from stressor.etcd.model import Distro
from stressor.etcd.recover.restore.commands import (
    WAIT_LIMIT_S,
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

REVISION_BUMP = 1_000_000_000
"""Added to the revision, so that no client sees it go back. It covers a week at 1,500 writes a second."""
_MANIFEST_DIR = "/etc/kubernetes/manifests"
_PARKED_DIR = "/etc/kubernetes/parked"
"""Outside the manifest directory, in which the kubelet also reads renamed files."""
_CONTROLLERS = ("kube-controller-manager", "kube-scheduler")
_DROP_IN = "stressor-restore.conf"
_TIMEOUT_FLAGS = (f"--dial-timeout={WAIT_LIMIT_S}s", f"--command-timeout={WAIT_LIMIT_S}s")


def build_etcdutl_steps(inputs: RestoreInputs) -> Iterator[RestoreStep]:
    """Yield the steps in order. No member's data changes until all members are staged and stopped."""
    yield from _build_check_steps(inputs)
    if inputs.has_survivor:
        yield from _build_stop_steps(inputs)
        yield from _build_survivor_steps(inputs)
        yield from _build_staging_steps(inputs)
    else:
        # Staging verifies the snapshot's hash, so a damaged file is found before anything is stopped.
        yield _build_upload_step(inputs)
        yield from _build_staging_steps(inputs)
        yield from _build_stop_steps(inputs)
    for member in inputs.members:
        yield _build_swap_step(inputs, member)
    for member in inputs.members:
        yield _build_start_step(inputs, member)
    yield _build_verify_step(inputs)
    yield from _build_kubernetes_steps(inputs)
    for member in (*inputs.dropped, *inputs.lost):
        yield _build_rejoin_step(inputs, member)


def _get_work_dir(inputs: RestoreInputs, member: RestoreMember) -> str:
    return f"{member.data_dir}/{inputs.restore_id}"


def _get_snapshot_path(inputs: RestoreInputs, member: RestoreMember) -> str:
    return f"{_get_work_dir(inputs, member)}/snapshot.db"


def _format_scp_location(inputs: RestoreInputs, member: RestoreMember) -> str:
    address = next(iter(member.facts.addresses), member.host)
    if ":" in address:
        address = f"[{address}]"
    return f"root@{address}:{_get_snapshot_path(inputs, member)}"


def _get_unit(member: RestoreMember) -> str:
    return member.facts.unit or "etcd.service"


def _get_drop_in_dir(member: RestoreMember) -> str:
    return f"/etc/systemd/system/{_get_unit(member)}.d"


def _build_manifest_move(source_dir: str, target_dir: str, *components: str) -> Argv:
    manifests = [f"{source_dir}/{component}.yaml" for component in components]
    return ("mv", "-t", target_dir, *manifests)


def _build_check_steps(inputs: RestoreInputs) -> Iterator[RestoreStep]:
    kubeadm_hosts = tuple(member.host for member in inputs.members if member.facts.distro is Distro.KUBEADM)
    if kubeadm_hosts:
        yield _build_install_step(kubeadm_hosts)
    statuses = inputs.members[0].facts.status
    version = f" ({statuses[-1].version})" if statuses and statuses[-1].version else ""
    description = (
        f"check that the tools have the cluster's etcd version{version}, that etcdutl can bump the revision, and "
        "that the data directory is mounted and has free space for three copies of etcd's data"
    )
    for member in inputs.members:
        commands = (
            ("etcd", "--version"),
            ("etcdctl", "version"),
            ("etcdutl", "version"),
            ("sh", "-c", "etcdutl snapshot restore --help | grep -e --bump-revision"),
            ("du", "-sh", f"{member.data_dir}/"),
            ("df", "-h", member.data_dir),
            ("mkdir", "-p", "-m", "0700", _get_work_dir(inputs, member)),
        )
        yield RestoreStep(RestoreAction.CHECK_HOST, (member.host,), description, commands)


def _build_install_step(hosts: tuple[str, ...]) -> RestoreStep:
    image_dir = "/run/etcd-image"
    mount_script = 'ctr -n k8s.io images mount "$(sed -n "s/^ *image: //p" "$1")" "$2"'
    tools = [f"{image_dir}/usr/local/bin/{tool}" for tool in ("etcd", "etcdctl", "etcdutl")]
    commands = (
        ("mkdir", "-p", image_dir),
        build_shell_command(mount_script, f"{_MANIFEST_DIR}/etcd.yaml", image_dir),
        ("cp", "--backup=numbered", "-t", "/usr/local/bin", *tools),
        ("ctr", "-n", "k8s.io", "images", "unmount", image_dir),
    )
    description = "copy them from the etcd image in containerd's cache"
    return RestoreStep(RestoreAction.INSTALL_TOOLS, hosts, description, commands, StepCondition.TOOLS_MISSING)


def _build_stop_steps(inputs: RestoreInputs) -> Iterator[RestoreStep]:
    members = (*inputs.members, *inputs.dropped)
    yield build_timer_step(members)
    # Only exit code 1 means that no process matches. A missing pgrep must not look like a stopped server.
    wait_script = "until pgrep -x kube-apiserver; [ $? = 1 ]; do sleep 2; done"
    yield RestoreStep(
        RestoreAction.STOP_CONTROL_PLANE,
        inputs.api_hosts,
        "stop the API server, controller manager and scheduler, whose caches would outlive the restore. The kubelet "
        "must be running. Where they are systemd units, stop and later start those instead",
        (
            ("mkdir", "-p", _PARKED_DIR),
            _build_manifest_move(_MANIFEST_DIR, _PARKED_DIR, "kube-apiserver", *_CONTROLLERS),
            ("timeout", str(WAIT_LIMIT_S), "sh", "-c", wait_script),
        ),
    )
    for member in members:
        yield _build_etcd_stop_step(member)


def _build_etcd_stop_step(member: RestoreMember) -> RestoreStep:
    commands: list[Argv]
    if member.facts.distro is Distro.KUBEADM:
        blocker = f"its manifest is in {_PARKED_DIR}"
        commands = [("mkdir", "-p", _PARKED_DIR), _build_manifest_move(_MANIFEST_DIR, _PARKED_DIR, "etcd")]
    else:
        # `systemctl mask` refuses a unit file in /etc/systemd/system, so an assertion that always fails blocks it.
        blocker = f"{_DROP_IN} exists"
        drop_in_dir = _get_drop_in_dir(member)
        commands = [
            ("mkdir", "-p", drop_in_dir),
            build_shell_command(r'printf "[Unit]\nAssertPathExists=!/\n" >"$1"', f"{drop_in_dir}/{_DROP_IN}"),
            ("systemctl", "daemon-reload"),
            ("systemctl", "stop", _get_unit(member)),
        ]
    commands.append(build_lock_wait(member))
    description = f"stop etcd, and wait until its database is unlocked. Not even a reboot starts it while {blocker}"
    return RestoreStep(RestoreAction.STOP_ETCD, (member.host,), description, tuple(commands))


def _build_survivor_steps(inputs: RestoreInputs) -> Iterator[RestoreStep]:
    survivor = inputs.members[0]
    work_dir = _get_work_dir(inputs, survivor)
    commands = [
        build_lock_wait(survivor),
        build_move_aside(f"{work_dir}/copy", f"{work_dir}/earlier-copy"),
        ("mkdir", "-m", "0700", f"{work_dir}/copy"),
        # -L: through a copied symbolic link, the temporary etcd would change the original.
        ("cp", "-RL", f"{survivor.data_dir}/member", f"{work_dir}/copy"),
    ]
    if survivor.facts.wal_dir:
        commands.append(("cp", "-RLT", survivor.facts.wal_dir, f"{work_dir}/copy/member/wal"))
    description = "copy the data with its WAL, which may hold writes that the database lacks"
    if inputs.has_snapshot_fallback:
        description += ". If it cannot be read, skip the next step and upload a snapshot"
    yield RestoreStep(RestoreAction.COPY_DATA, (survivor.host,), description, tuple(commands))
    yield _build_save_step(inputs, survivor)
    if inputs.has_snapshot_fallback:
        yield replace(_build_upload_step(inputs), condition=StepCondition.PREVIOUS_FAILED)


def _build_save_step(inputs: RestoreInputs, survivor: RestoreMember) -> RestoreStep:
    # The sockets are files in the private working directory, so no peer or API server can reach this etcd.
    in_work_dir = ("env", "-C", _get_work_dir(inputs, survivor))
    client_url = "unix://client:0"
    # Without a WAL, etcd would start a new cluster, and its empty snapshot would be restored on every member.
    require_wal = build_shell_command('ls copy/member/wal/*.wal && exec "$@"')
    server = (
        "etcd",
        "--data-dir=copy",
        "--force-new-cluster",
        "--listen-peer-urls=unix://peer:0",
        f"--listen-client-urls={client_url}",
        f"--advertise-client-urls={client_url}",
        # A database above the default quota would raise a NOSPACE alarm, which the snapshot would keep.
        "--quota-backend-bytes=-1",
        "--log-outputs=etcd.log",
    )
    etcdctl = (*in_work_dir, "etcdctl", f"--endpoints={client_url}")
    # A linearizable read returns only after the WAL has been applied.
    commands = ((*etcdctl, *_TIMEOUT_FLAGS, "get", "health"), (*etcdctl, "snapshot", "save", "snapshot.db"))
    description = (
        "take a snapshot from a temporary etcd on the copy. Never put --force-new-cluster into a manifest or unit: "
        "each restart would drop the other members"
    )
    background = (*in_work_dir, *require_wal, *server)
    return RestoreStep(RestoreAction.SAVE_SNAPSHOT, (survivor.host,), description, commands, background=background)


def _build_upload_step(inputs: RestoreInputs) -> RestoreStep:
    description = (
        f"upload {SNAPSHOT_PLACEHOLDER}, with scp or otherwise. Check its date, and that it is from this cluster. "
        f"{SNAPSHOT_WARNING}"
    )
    destination = _format_scp_location(inputs, inputs.members[0])
    commands = (("ls", "-l", SNAPSHOT_PLACEHOLDER), ("scp", SNAPSHOT_PLACEHOLDER, destination))
    return RestoreStep(RestoreAction.COPY_SNAPSHOT, HostGroup.OPERATOR, description, commands)


def _build_staging_steps(inputs: RestoreInputs) -> Iterator[RestoreStep]:
    first, *others = inputs.members
    if others:
        source = _format_scp_location(inputs, first)
        copies = tuple(("scp", "-3", source, _format_scp_location(inputs, member)) for member in others)
        description = "copy the snapshot to the other members, with scp or otherwise. It contains every Secret"
        yield RestoreStep(RestoreAction.COPY_SNAPSHOT, HostGroup.OPERATOR, description, copies)
    for member in inputs.members:
        snapshot = _get_snapshot_path(inputs, member)
        commands = (("sha256sum", snapshot), ("etcdutl", "snapshot", "status", "-w", "table", snapshot))
        description = "check the number of keys, and that the checksum is the same on every member"
        yield RestoreStep(RestoreAction.CHECK_SNAPSHOT, (member.host,), description, commands)
    for member in inputs.members:
        yield _build_stage_step(inputs, member)


def _build_stage_step(inputs: RestoreInputs, member: RestoreMember) -> RestoreStep:
    work_dir = _get_work_dir(inputs, member)
    initial_cluster = []
    for peer in inputs.members:
        initial_cluster += [f"{peer.name}={url}" for url in peer.peer_urls]
    flags = (
        f"--data-dir={work_dir}/staging",
        f"--name={member.name}",
        f"--initial-advertise-peer-urls={','.join(member.peer_urls)}",
        f"--initial-cluster={','.join(initial_cluster)}",
        # The cluster ID is a hash of the token and the peer URLs. With the old ID, a member that returned with its
        # old data would be accepted, and would serve different values without an alarm.
        f"--initial-cluster-token={inputs.restore_id}",
        f"--bump-revision={REVISION_BUMP}",
        "--mark-compacted",
    )
    commands = (
        build_move_aside(f"{work_dir}/staging", f"{work_dir}/failed"),
        ("etcdutl", "snapshot", "restore", _get_snapshot_path(inputs, member), *flags),
        ("chown", "-R", f"--reference={member.data_dir}", f"{work_dir}/staging"),
        # A failed etcdutl leaves files behind. Only a complete result gets the name that the swap looks for.
        ("mv", "-T", f"{work_dir}/staging", f"{work_dir}/staged"),
    )
    return RestoreStep(RestoreAction.STAGE, (member.host,), "restore the snapshot beside the old data", commands)


def _build_swap_step(inputs: RestoreInputs, member: RestoreMember) -> RestoreStep:
    work_dir, member_dir = _get_work_dir(inputs, member), f"{member.data_dir}/member"
    commands = [
        ("ls", "-d", f"{work_dir}/staged/member"),
        build_lock_wait(member),
        build_move_aside(member_dir, f"{work_dir}/old-member"),
        ("mv", "-T", f"{work_dir}/staged/member", member_dir),
    ]
    if member.facts.wal_dir:
        commands += [
            ("mkdir", "-p", f"{work_dir}/old-wal", member.facts.wal_dir),
            build_move_contents(member.facts.wal_dir, f"{work_dir}/old-wal"),
            build_move_contents(f"{member_dir}/wal", member.facts.wal_dir),
        ]
    commands.append(("touch", f"{work_dir}/swapped"))
    description = "move the old data aside, and the restored data into its place"
    return RestoreStep(RestoreAction.SWAP, (member.host,), description, tuple(commands))


def _build_start_step(inputs: RestoreInputs, member: RestoreMember) -> RestoreStep:
    work_dir = _get_work_dir(inputs, member)
    # A member whose swap failed or was skipped must not start on its old data, or on none.
    commands: list[Argv] = [("ls", f"{work_dir}/swapped")]
    if member.facts.distro is Distro.KUBEADM:
        commands.append(_build_manifest_move(_PARKED_DIR, _MANIFEST_DIR, "etcd"))
    else:
        commands += [
            ("mv", "-t", work_dir, f"{_get_drop_in_dir(member)}/{_DROP_IN}"),
            ("systemctl", "daemon-reload"),
            # No member becomes ready before a majority has started.
            ("systemctl", "start", "--no-block", _get_unit(member)),
        ]
    return RestoreStep(RestoreAction.START_ETCD, (member.host,), "start etcd", tuple(commands))


def _build_etcdctl_command(inputs: RestoreInputs, *args: str) -> Argv:
    """Return an etcdctl command for the new cluster, to be run on its first member."""
    facts = inputs.members[0].facts
    endpoints = ",".join(member.client_url for member in inputs.members)
    argv = ["etcdctl", *args, f"--endpoints={endpoints}"]
    files = facts.client_files or facts.server_files
    if files is not None:
        argv += [f"--cacert={files.ca}", f"--cert={files.cert}", f"--key={files.key}"]
    return tuple(argv)


def _build_verify_step(inputs: RestoreInputs) -> RestoreStep:
    first = inputs.members[0]
    names = ", ".join(member.name for member in inputs.members)
    description = f"continue only if the members are {names}, with one hash at the same revision and one cluster_id"
    if first.facts.status:
        description += f", which is no longer {first.facts.status[-1].cluster_id}"
    commands = (
        _build_etcdctl_command(inputs, "endpoint", "health", *_TIMEOUT_FLAGS),
        _build_etcdctl_command(inputs, "member", "list"),
        _build_etcdctl_command(inputs, "endpoint", "hashkv", "-w", "json", *_TIMEOUT_FLAGS),
    )
    return RestoreStep(RestoreAction.VERIFY, (first.host,), description, commands)


def _build_kubernetes_steps(inputs: RestoreInputs) -> Iterator[RestoreStep]:
    start_api = _build_manifest_move(_PARKED_DIR, _MANIFEST_DIR, "kube-apiserver")
    yield RestoreStep(RestoreAction.START_API_SERVERS, inputs.api_hosts, "start the API server", (start_api,))
    # The Job controller is still stopped, so it cannot create pods for a restored Job.
    yield build_suspend_step()
    start_controllers = _build_manifest_move(_PARKED_DIR, _MANIFEST_DIR, *_CONTROLLERS)
    description = "start the controller manager and the scheduler"
    yield RestoreStep(RestoreAction.START_CONTROLLERS, inputs.api_hosts, description, (start_controllers,))
    restart = ("systemctl", "restart", "kubelet.service")
    yield RestoreStep(RestoreAction.RESTART_KUBELETS, HostGroup.NODES, "restart the kubelet", (restart,))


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
