"""Manual procedures for a lost majority (R6). They are printed and never run.

A surviving member comes first: a reset to one member keeps its data, while a snapshot loses all
later writes. No command deletes anything. The sources are listed in docs/etcd-recovery.md.
"""

import shlex
from collections.abc import Iterator

from stressor.common.framing import format_host_port
from stressor.etcd.diagnose import symptoms
from stressor.etcd.diagnose.diagnosis import SERVING_STATES
from stressor.etcd.model import CauseKind, Distro, MemberFacts, MemberState
from stressor.etcd.recover.cluster_view import WAITING_STATES, ClusterView, MemberView
from stressor.etcd.recover.distros import DISTRO_LAYOUTS
from stressor.etcd.recover.model import ManualCommand

_UNUSABLE_STATES = frozenset(
    {MemberState.BAD_RAFT_LOG, MemberState.CORRUPT, MemberState.WEDGED_DISK, MemberState.UNKNOWN}
)
_UNUSABLE_CAUSES = frozenset({CauseKind.EMPTY_DATA_DIR, CauseKind.DAMAGED_DATA, CauseKind.CANNOT_JOIN})
_REPAIRABLE_CAUSES = frozenset({CauseKind.DB_LOCKED, CauseKind.DISK_FULL, CauseKind.BAD_CONFIGURATION})
_MANIFEST, _PARKED_MANIFEST = "/etc/kubernetes/manifests/etcd.yaml", "/root/etcd.yaml"
_ALL_HOSTS = "every etcd host; keep lost hosts powered off"
_SNAPSHOT_WARNING = "writes after the snapshot are lost"


def list_viable_voters(view: ClusterView) -> list[str]:
    """Hosts whose voter runs, may be running, or needs only a repair that keeps its data."""
    return [
        member.host
        for member in view.list_included_voters()
        if member.finding.state in SERVING_STATES | WAITING_STATES
        or (member.finding.state is MemberState.UNKNOWN and not member.is_unreachable)
        or view.get_blocker_kinds(member) & _REPAIRABLE_CAUSES
    ]


def choose_survivor(view: ClusterView) -> MemberView | None:
    """The reachable voter with the newest usable data, or None if there is none.

    etcd that starts without a quorum serves no client, so an unresponsive or stopped member counts too.
    """
    candidates = [
        member
        for member in view.list_included_voters()
        if member.finding.state not in _UNUSABLE_STATES
        and member.facts.has_db is not False
        and not view.get_blocker_kinds(member) & _UNUSABLE_CAUSES
    ]
    return max(candidates, key=lambda member: _get_log_position(member.facts), default=None)


def _get_log_position(facts: MemberFacts) -> tuple[int, bool]:
    """The committed raft index. The term says nothing: it grows on an isolated member."""
    return facts.raft_index, symptoms.is_running(facts) is True


def describe_survivor(survivor: MemberView | None) -> str:
    """One line on what the procedure starts from."""
    if survivor is None:
        return f"no reachable member has usable data: restore a snapshot; {_SNAPSHOT_WARNING}"
    if survivor.facts.status:
        return f"{survivor.host} has the newest data that a member reports (raft index {survivor.facts.raft_index})"
    return f"{survivor.host} is reachable, but its etcd does not respond: its data is not verified"


def build_restore_steps(
    view: ClusterView, survivor: MemberView | None, *, snapshot_fallback: bool = True
) -> tuple[ManualCommand, ...]:
    """The distribution's procedure; empty if the distribution is not known.

    `snapshot_fallback` adds a snapshot restore for the case that the survivor's reset fails.
    """
    members = [*([survivor] if survivor else []), *view.members]
    facts = next((member.facts for member in members if member.facts.distro is not None), None)
    if facts is None:
        return ()
    host, suffix = survivor.host if survivor else None, f"stressor-{view.options.recovery_id}"
    with_snapshot = snapshot_fallback or survivor is None
    match facts.distro:
        case Distro.RKE2 | Distro.K3S:
            return tuple(_build_cluster_reset(facts, host, suffix, with_snapshot=with_snapshot))
        case Distro.OPENSHIFT:
            return tuple(_build_openshift_restore(host))
        case Distro.TALOS:
            where = f"one control-plane node; {_SNAPSHOT_WARNING}"
            return (ManualCommand(where, "talosctl -n IP bootstrap --recover-from=SNAPSHOT"),)
        case _:
            reset = _build_force_new_cluster(facts, suffix) if host else ()
            condition = "only if the reset fails, " if host else ""
            snapshot = _build_snapshot_restore(facts, suffix, condition) if with_snapshot else ()
            return (*reset, *snapshot)


def format_join_setting(facts: MemberFacts, address: str) -> str:
    """The line of config.yaml that makes an RKE2 or k3s server join the one at `address`."""
    port = 9345 if facts.distro is Distro.RKE2 else facts.api_port or 6443
    return f"server: https://{format_host_port(address, port)}"


def _build_cluster_reset(
    facts: MemberFacts, host: str | None, suffix: str, *, with_snapshot: bool
) -> Iterator[ManualCommand]:
    program = str(facts.distro)
    unit = facts.unit or ("rke2-server" if facts.distro is Distro.RKE2 else "k3s")
    config, default_root = f"/etc/rancher/{program}/config.yaml", f"/var/lib/rancher/{program}"
    root = (facts.data_dir or default_root).rstrip("/").removesuffix("/server/db/etcd")
    db = f"{root}/server/db"
    reset: tuple[str, ...] = (program, "server", "--cluster-reset")
    reset += () if root == default_root else (f"--data-dir={root}",)
    first = host or "the server that has the snapshot"
    unit_flags = ", with the other flags of its unit" if facts.distro is Distro.K3S else ""

    yield ManualCommand(
        "any server: if this file exists, Rancher manages the cluster and rewrites its "
        "configuration. Restore through Rancher instead, if Rancher is up",
        f"ls {config}.d/50-rancher.yaml",
    )
    yield ManualCommand(_ALL_HOSTS, shlex.join(("systemctl", "stop", unit)))
    if facts.distro is Distro.RKE2:
        yield ManualCommand("the same hosts: etcd outlives the unit", "rke2-killall.sh")
    yield ManualCommand(f"{first}: keep a copy", shlex.join(("cp", "-a", db, f"{db}.{suffix}")))
    yield ManualCommand(
        f"{first}: remove `server:` from each file that this lists, and any --server or "
        f"{program.upper()}_URL from the unit. The reset is refused while it is set",
        shlex.join(("grep", "-rlsE", r"(^|[{,])\W*server\W*:", config, f"{config}.d")),
    )
    if host is not None:
        yield ManualCommand(f"{host}: reset to one member, with its data{unit_flags}", shlex.join(reset))
    if with_snapshot:
        when = "only if that reset fails" if host else "restore it"
        yield ManualCommand(
            f"{first}: {when}{unit_flags}. SNAPSHOT is the full path of a local file; {_SNAPSHOT_WARNING}",
            shlex.join((*reset, "--cluster-reset-restore-path=SNAPSHOT", "--etcd-s3=false")),
        )
    yield ManualCommand(f"{first}: wait until it is ready", shlex.join(("systemctl", "start", unit)))
    address = next(iter(facts.addresses), host) if host else "RESTORED_SERVER"
    yield ManualCommand(
        f"every other server, the original first one too: set this in {config}, and in any file "
        f"of {config}.d that sets it, with `token:` from {root}/server/token of {first}. A server "
        "that starts without data and without `server:` creates a second cluster",
        format_join_setting(facts, address),
    )
    yield ManualCommand("every other server", shlex.join(("mv", db, f"{db}.{suffix}")))
    yield ManualCommand("every other server, one at a time", shlex.join(("systemctl", "start", unit)))


def _build_openshift_restore(host: str | None) -> Iterator[ManualCommand]:
    if host is not None:
        where = f"{host}: reset to one member, with its data; keep lost hosts powered off"
        yield ManualCommand(where, "sudo -E /usr/local/bin/quorum-restore.sh")
    where = f"{host}, only if that fails" if host else "one control-plane host"
    yield ManualCommand(
        f"{where}. First copy /var/lib/etcd-backup, which it overwrites; {_SNAPSHOT_WARNING}",
        "sudo -E /usr/local/bin/cluster-restore.sh BACKUP",
    )


def _get_stop_and_start(facts: MemberFacts) -> tuple[str, str]:
    if facts.distro is not None and DISTRO_LAYOUTS[facts.distro].is_static_pod:
        return f"mv {_MANIFEST} {_PARKED_MANIFEST}", f"mv {_PARKED_MANIFEST} {_MANIFEST}"
    unit = shlex.quote(facts.unit or "etcd.service")
    return f"systemctl stop {unit}", f"systemctl start --no-block {unit}"


def _build_force_new_cluster(facts: MemberFacts, suffix: str) -> Iterator[ManualCommand]:
    host, data = facts.host, (facts.data_dir or "DATA_DIR").rstrip("/")
    stop, start = _get_stop_and_start(facts)
    flags = _PARKED_MANIFEST if facts.distro is Distro.KUBEADM else "etcd's unit or configuration"
    yield ManualCommand(f"{_ALL_HOSTS}; wait until etcd has exited", stop)
    yield ManualCommand(f"{host}: keep a copy", shlex.join(("cp", "-a", data, f"{data}.{suffix}")))
    yield ManualCommand(f"{host}: add this flag in {flags}; it keeps the data", "--force-new-cluster")
    yield ManualCommand(f"{host}: once etcd answers, remove the flag again, or each restart drops the others", start)
    yield ManualCommand("every other etcd host", shlex.join(("mv", f"{data}/member", f"{data}/member.{suffix}")))
    yield ManualCommand(
        f"{host}, for one other host at a time: start that one with the flags that this prints, "
        "then promote it with `etcdctl member promote ID`",
        "etcdctl member add NAME --learner --peer-urls=URL",
    )


def _build_snapshot_restore(facts: MemberFacts, suffix: str, condition: str) -> Iterator[ManualCommand]:
    data = (facts.data_dir or "DATA_DIR").rstrip("/")
    stop, start = _get_stop_and_start(facts)
    where = f"{condition}every etcd host"
    yield ManualCommand(f"{condition}{_ALL_HOSTS}; wait until etcd has exited", stop)
    yield ManualCommand(where, shlex.join(("mv", data, f"{data}.{suffix}-before-restore")))
    yield ManualCommand(
        f"{where}, from the same snapshot; {_SNAPSHOT_WARNING}",
        f"etcdutl snapshot restore SNAPSHOT --data-dir {shlex.quote(data)}"
        " --bump-revision 1000000000 --mark-compacted --name NAME --initial-cluster LIST"
        " --initial-advertise-peer-urls URL",
    )
    yield ManualCommand(f"{where}, at the same time", start)
