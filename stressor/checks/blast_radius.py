"""The machine that runs stressor, and the jump hosts, must not depend on the cluster under test."""

from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass

from stressor.checks.base import Finding, Level, Reading, script_argv, unknown
from stressor.checks.routes import standing_at
from stressor.model import Host, Role

NAME = "orchestrator"
_SCRIPT = 'echo "boot=$(cat /proc/sys/kernel/random/boot_id 2>/dev/null </dev/null)"'
_ELSEWHERE = "run stressor on a machine outside the cluster under test"
_AROUND = "add a route that avoids it, with stressor_routes"
_NETWORK = (
    *("nfs", "nfs4", "ceph", "cifs", "smb3", "glusterfs", "lustre", "afs", "gfs2", "ocfs2"),
    *("beegfs", "gpfs", "orangefs"),
)
_OF_HYPERVISOR = ("9p", "virtiofs")
_FUSE = ("sshfs", "gluster", "ceph", "s3fs", "rclone", "juicefs", "mfs", "seaweedfs", "davfs")
"""Name fragments of network filesystems mounted through FUSE (`fuse.NAME`)."""
_DISKS = {
    "/rbd": "a Ceph image",
    "/nbd": "a network block device",
    "/drbd": "a replicated device",
    "/session": "an iSCSI disk",
    "/rport-": "a Fibre Channel disk",
    "/nvme-fabrics": "an NVMe disk over a network",
}
"""Fragments of /sys/devices paths that identify remote disks."""


@dataclass(frozen=True, slots=True)
class Own:
    """Facts about the machine that runs stressor; None if unreadable.

    `boot_id` identifies the kernel across namespaces (random(4)). `filesystem`, `source` and `disks` (sysfs paths)
    describe the state directory.
    """

    boot_id: str | None
    filesystem: str | None
    source: str | None
    in_pod: bool = False
    disks: tuple[str, ...] = ()


def argv(host: Host) -> tuple[str, ...]:
    return script_argv(NAME, _SCRIPT)


def judge_host(reading: Reading, roles: frozenset[Role], own: Own, *, disposable: bool) -> tuple[Finding, ...]:
    """FAIL if stressor runs on this host, or might, because it would share the host's load and failures.

    WARN for a disposable cluster, which may run on the local machine as the lab does.
    """
    theirs = reading.facts.one("boot")
    level = choose_level(disposable=disposable)
    if theirs is None or own.boot_id is None:
        why = "whether stressor is running on this host"
        remedy = "compare /proc/sys/kernel/random/boot_id on both machines"
        return (unknown(NAME, reading.host, level, why, remedy, code="boot-id-unknown"),)
    if theirs != own.boot_id:
        return (Finding(NAME, reading.host, Level.PASS, "stressor runs on a different machine"),)
    what = "a bystander" if Role.BYSTANDER in roles else "a node of the cluster under test"
    text = f"stressor shares a kernel with {what}"
    if disposable:
        text = f"{text}; allowed: disposable: true"
    return (Finding(NAME, reading.host, level, text, _ELSEWHERE, code="runs-on-target-host"),)


def choose_level(*, disposable: bool) -> Level:
    """Return the level for a host that is, or may be, this machine."""
    return Level.WARN if disposable else Level.FAIL


def judge_own(own: Own) -> tuple[Finding, ...]:
    """Check that stressor is not in a pod and that its journal is on local storage."""
    found = tuple(_own(own))
    text = f"the state directory is on {own.filesystem} ({own.source})"
    return found or (Finding(NAME, "", Level.PASS, text),)


def _own(own: Own) -> Iterator[Finding]:
    if own.in_pod:
        text = "stressor runs in a pod: the load could evict or kill it"
        yield Finding(NAME, "", Level.FAIL, text, _ELSEWHERE, code="runs-in-pod")
    if own.filesystem is None:
        why = "the filesystem of the state directory"
        yield unknown(
            NAME,
            "",
            Level.FAIL,
            why,
            "check it with findmnt -T, or set STRESSOR_STATE",
            code="state-filesystem-unknown",
        )
    elif is_network(own.filesystem):
        text = f"the journal is on network storage: {own.filesystem} ({own.source})"
        remedy = "set STRESSOR_STATE to a local directory: a blocked journal stops the run"
        yield Finding(NAME, "", Level.FAIL, text, remedy, code="state-on-network-filesystem")
    elif own.filesystem in _OF_HYPERVISOR:
        text = f"the journal is on {own.filesystem}, which is the hypervisor's storage"
        yield Finding(
            NAME, "", Level.WARN, text, "set STRESSOR_STATE to a local directory", code="state-on-hypervisor-share"
        )
    far = dict.fromkeys(what for disk in own.disks for part, what in _DISKS.items() if part in disk)
    for what in far:
        text = f"the journal is on {what}, which may use the storage under test"
        remedy = "set STRESSOR_STATE to a local directory: a blocked journal stops the run"
        yield Finding(NAME, "", Level.WARN, text, remedy, code="state-on-remote-disk")


def is_network(filesystem: str) -> bool:
    daemon = filesystem.removeprefix("fuse.")
    mounted = daemon != filesystem and any(name in daemon for name in _FUSE)
    return filesystem in _NETWORK or mounted


def judge_jumps(hosts: Sequence[Host]) -> tuple[Finding, ...]:
    """WARN for each jump host that is also an inventory host, because load on it can cut off the hosts behind it."""
    behind: dict[Host, list[str]] = {}
    for host in hosts:
        for route in host.routes:
            for jump in route.jumps:
                gate = standing_at(jump, hosts)
                if gate is not None and host.name not in behind.setdefault(gate, []):
                    behind[gate].append(host.name)
    return tuple(_jump(gate, names) for gate, names in behind.items())


def judge_gate(gate: str, host: Host) -> Finding:
    """WARN for a jump host that has the same boot ID as an inventory host with another address."""
    text = f"the same machine as {host.name}, {_what(host)}"
    return Finding(NAME, gate, Level.WARN, text, _AROUND, code="jump-host-in-inventory")


def _what(host: Host) -> str:
    return "a bystander" if Role.BYSTANDER in host.roles else "a node of the cluster under test"


def _jump(host: Host, names: Iterable[str]) -> Finding:
    text = f"jump host {host.name} is {_what(host)}: the route to {', '.join(names)} goes through it"
    return Finding(NAME, host.name, Level.WARN, text, _AROUND, code="jump-host-in-inventory")


@dataclass(frozen=True, slots=True)
class Mount:
    """A mountinfo entry (proc(5)). `device` is MAJOR:MINOR."""

    filesystem: str
    source: str
    device: str


def mount_of(path: str, mountinfo: str) -> Mount | None:
    """Return the mount that contains `path`, or None."""
    best: tuple[int, Mount] | None = None
    for line in mountinfo.splitlines():
        left, _, right = line.partition(" - ")
        words, kinds = left.split(), right.split()
        if len(words) < 5 or len(kinds) < 2:
            continue
        point = _unescaped(words[4])
        inside = point == "/" or path == point or path.startswith(f"{point}/")
        # A later mount hides an earlier one on the same mount point.
        if inside and (best is None or len(point) >= best[0]):
            best = (len(point), Mount(kinds[0], _unescaped(kinds[1]), words[2]))
    return None if best is None else best[1]


_ESCAPES: Mapping[str, str] = {"\\040": " ", "\\011": "\t", "\\012": "\n", "\\134": "\\"}


def _unescaped(text: str) -> str:
    for escape, character in _ESCAPES.items():
        text = text.replace(escape, character)
    return text
