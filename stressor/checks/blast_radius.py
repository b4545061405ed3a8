"""The machine that runs stressor, and the jump hosts, must not depend on the cluster under test."""

from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass

from stressor.checks.routes import find_inventory_host
from stressor.common.checks import CheckFinding, CheckLevel, HostReading, build_script_argv, make_unknown_finding
from stressor.model import Host, Role

ORCHESTRATOR_CHECK = "orchestrator"
_BOOT_ID_SCRIPT = 'echo "boot=$(cat /proc/sys/kernel/random/boot_id 2>/dev/null </dev/null)"'
_RUN_ELSEWHERE_REMEDY = "run stressor on a machine outside the cluster under test"
_BYPASS_REMEDY = "add a route that avoids it, with stressor_routes"
_NETWORK_FILESYSTEMS = (
    *("nfs", "nfs4", "ceph", "cifs", "smb3", "glusterfs", "lustre", "afs", "gfs2", "ocfs2"),
    *("beegfs", "gpfs", "orangefs"),
)
_HYPERVISOR_FILESYSTEMS = ("9p", "virtiofs")
_NETWORK_FUSE_NAMES = ("sshfs", "gluster", "ceph", "s3fs", "rclone", "juicefs", "mfs", "seaweedfs", "davfs")
"""Name fragments of network filesystems mounted through FUSE (`fuse.NAME`)."""
_REMOTE_DISKS = {
    "/rbd": "a Ceph image",
    "/nbd": "a network block device",
    "/drbd": "a replicated device",
    "/session": "an iSCSI disk",
    "/rport-": "a Fibre Channel disk",
    "/nvme-fabrics": "an NVMe disk over a network",
}
"""Fragments of /sys/devices paths that identify remote disks."""


@dataclass(frozen=True, slots=True)
class LocalMachine:
    """Facts about the machine that runs stressor; None if unreadable.

    `boot_id` identifies the kernel across namespaces (random(4)). `filesystem`, `source` and `disks` (sysfs paths)
    describe the state directory.
    """

    boot_id: str | None
    filesystem: str | None
    source: str | None
    in_pod: bool = False
    disks: tuple[str, ...] = ()


def build_boot_id_command(host: Host) -> tuple[str, ...]:
    return build_script_argv(ORCHESTRATOR_CHECK, _BOOT_ID_SCRIPT)


def check_separate_machine(
    reading: HostReading, roles: frozenset[Role], machine: LocalMachine, *, disposable: bool
) -> tuple[CheckFinding, ...]:
    """FAIL if stressor runs on this host, or might, because it would share the host's load and failures.

    WARN for a disposable cluster, which may run on the local machine as the lab does.
    """
    host_boot_id = reading.facts.get_last("boot")
    level = choose_same_machine_level(disposable=disposable)
    if host_boot_id is None or machine.boot_id is None:
        reason = "whether stressor is running on this host"
        remedy = "compare /proc/sys/kernel/random/boot_id on both machines"
        return (make_unknown_finding(ORCHESTRATOR_CHECK, reading.host, level, reason, remedy, code="boot-id-unknown"),)
    if host_boot_id != machine.boot_id:
        return (
            CheckFinding(ORCHESTRATOR_CHECK, reading.host, CheckLevel.PASS, "stressor runs on a different machine"),
        )
    role = "a bystander" if Role.BYSTANDER in roles else "a node of the cluster under test"
    text = f"stressor shares a kernel with {role}"
    if disposable:
        text = f"{text}; allowed: disposable: true"
    return (
        CheckFinding(ORCHESTRATOR_CHECK, reading.host, level, text, _RUN_ELSEWHERE_REMEDY, code="runs-on-target-host"),
    )


def choose_same_machine_level(*, disposable: bool) -> CheckLevel:
    """Return the level for a host that is, or may be, this machine."""
    return CheckLevel.WARN if disposable else CheckLevel.FAIL


def check_local_machine(machine: LocalMachine) -> tuple[CheckFinding, ...]:
    """Check that stressor is not in a pod and that its journal is on local storage."""
    findings = tuple(_find_local_problems(machine))
    text = f"the state directory is on {machine.filesystem} ({machine.source})"
    return findings or (CheckFinding(ORCHESTRATOR_CHECK, "", CheckLevel.PASS, text),)


def _find_local_problems(machine: LocalMachine) -> Iterator[CheckFinding]:
    if machine.in_pod:
        text = "stressor runs in a pod: the load could evict or kill it"
        yield CheckFinding(ORCHESTRATOR_CHECK, "", CheckLevel.FAIL, text, _RUN_ELSEWHERE_REMEDY, code="runs-in-pod")
    if machine.filesystem is None:
        reason = "the filesystem of the state directory"
        yield make_unknown_finding(
            ORCHESTRATOR_CHECK,
            "",
            CheckLevel.FAIL,
            reason,
            "check it with findmnt -T, or set STRESSOR_STATE",
            code="state-filesystem-unknown",
        )
    elif is_network_filesystem(machine.filesystem):
        text = f"the journal is on network storage: {machine.filesystem} ({machine.source})"
        remedy = "set STRESSOR_STATE to a local directory: a blocked journal stops the run"
        yield CheckFinding(ORCHESTRATOR_CHECK, "", CheckLevel.FAIL, text, remedy, code="state-on-network-filesystem")
    elif machine.filesystem in _HYPERVISOR_FILESYSTEMS:
        text = f"the journal is on {machine.filesystem}, which is the hypervisor's storage"
        yield CheckFinding(
            ORCHESTRATOR_CHECK,
            "",
            CheckLevel.WARN,
            text,
            "set STRESSOR_STATE to a local directory",
            code="state-on-hypervisor-share",
        )
    remote_disks = dict.fromkeys(
        disk_kind for disk in machine.disks for part, disk_kind in _REMOTE_DISKS.items() if part in disk
    )
    for disk_kind in remote_disks:
        text = f"the journal is on {disk_kind}, which may use the storage under test"
        remedy = "set STRESSOR_STATE to a local directory: a blocked journal stops the run"
        yield CheckFinding(ORCHESTRATOR_CHECK, "", CheckLevel.WARN, text, remedy, code="state-on-remote-disk")


def is_network_filesystem(filesystem: str) -> bool:
    daemon = filesystem.removeprefix("fuse.")
    mounted = daemon != filesystem and any(name in daemon for name in _NETWORK_FUSE_NAMES)
    return filesystem in _NETWORK_FILESYSTEMS or mounted


def check_jump_hosts(hosts: Sequence[Host]) -> tuple[CheckFinding, ...]:
    """WARN for each jump host that is also an inventory host, because load on it can cut off the hosts behind it."""
    behind: dict[Host, list[str]] = {}
    for host in hosts:
        for route in host.routes:
            for jump in route.jumps:
                jump_host = find_inventory_host(jump, hosts)
                if jump_host is not None and host.name not in behind.setdefault(jump_host, []):
                    behind[jump_host].append(host.name)
    return tuple(_report_jump_host(jump_host, names) for jump_host, names in behind.items())


def report_jump_host_alias(jump_host: str, host: Host) -> CheckFinding:
    """WARN for a jump host that has the same boot ID as an inventory host with another address."""
    text = f"the same machine as {host.name}, {_describe_role(host)}"
    return CheckFinding(
        ORCHESTRATOR_CHECK, jump_host, CheckLevel.WARN, text, _BYPASS_REMEDY, code="jump-host-in-inventory"
    )


def _describe_role(host: Host) -> str:
    return "a bystander" if Role.BYSTANDER in host.roles else "a node of the cluster under test"


def _report_jump_host(host: Host, names: Iterable[str]) -> CheckFinding:
    text = f"jump host {host.name} is {_describe_role(host)}: the route to {', '.join(names)} goes through it"
    return CheckFinding(
        ORCHESTRATOR_CHECK, host.name, CheckLevel.WARN, text, _BYPASS_REMEDY, code="jump-host-in-inventory"
    )


@dataclass(frozen=True, slots=True)
class MountEntry:
    """A mountinfo entry (proc(5)). `device` is MAJOR:MINOR."""

    filesystem: str
    source: str
    device: str


def find_mount(path: str, mountinfo: str) -> MountEntry | None:
    """Return the mount that contains `path`, or None."""
    best: tuple[int, MountEntry] | None = None
    for line in mountinfo.splitlines():
        head, _, tail = line.partition(" - ")
        fields, kinds = head.split(), tail.split()
        if len(fields) < 5 or len(kinds) < 2:
            continue
        point = _unescape_path(fields[4])
        inside = point == "/" or path == point or path.startswith(f"{point}/")
        # A later mount hides an earlier one on the same mount point.
        if inside and (best is None or len(point) >= best[0]):
            best = (len(point), MountEntry(kinds[0], _unescape_path(kinds[1]), fields[2]))
    return None if best is None else best[1]


_ESCAPES: Mapping[str, str] = {"\\040": " ", "\\011": "\t", "\\012": "\n", "\\134": "\\"}


def _unescape_path(text: str) -> str:
    for escape, character in _ESCAPES.items():
        text = text.replace(escape, character)
    return text
