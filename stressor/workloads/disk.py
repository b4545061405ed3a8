"""Load on a disk by fio: an fsync as etcd makes it, and what pods can read and write.

fio runs its workers as threads: as processes they leave the process group and write on after their
parent was killed (docs/signals.md). The files are bounded in size and the run in time. fio unlinks
them when it ends, after SIGTERM too; SIGKILL leaves them, and so does any end while files to read
are still being written: in the run's emptyDir or in the storage class's volume, which go with the
pod, or in the host path under names that begin with `stressor-<run>.`.

Nothing is written behind the kernel's back: each write is synced or goes past the page cache, for
what waits there is written out after the load was killed.
"""

import posixpath
import re
from collections.abc import Mapping
from enum import StrEnum

from stressor.core.etcd_disk import PROBE_MOST_PER_S
from stressor.model import Comparison, Gate, GateAction, LoadResult, ParamValue
from stressor.workloads import fio
from stressor.workloads.job import MARK_MOUNT, SCRATCH_MOUNT
from stressor.workloads.needs import MIB, Needs
from stressor.workloads.params import Check, between, complaints, one_of, size_bytes, whole


class Profile(StrEnum):
    """What is done to the disk. `sync` syncs after each write; `fsync` is the probe: one writer,
    paced, with the writes of etcd's log. All others go past the page cache."""

    FSYNC = "fsync"
    SYNC = "sync"
    READ = "read"
    WRITE = "write"
    RANDREAD = "randread"
    RANDWRITE = "randwrite"


KIND = "disk"
DEFAULTS: Mapping[str, ParamValue] = {
    "profile": "sync",
    "size": "64MiB",
    "block": "4KiB",
    "jobs": 1,
}
touches_storage = True

PROBE_BLOCK_BYTES = 2300
"""The mean write of etcd's log, as etcd's own advice on testing disks has it (docs/signals.md)."""
_SYNCED = frozenset({Profile.FSYNC, Profile.SYNC})
_READS = frozenset({Profile.READ, Profile.RANDREAD})
_PAGE_BYTES = 4096
_LAYOUT_BYTES_PER_S = 4 * MIB
"""What is read has to be written first; fio by itself does that as fast as it can."""
_LEAST_CLAIM_BYTES = 1024 * MIB
"""The smallest volume that is asked for: mkfs.xfs refuses less than 300 MiB (xfsprogs 6.0), and the
block storage of clouds comes in whole GiB."""
# A DNS subdomain, as the API demands of the names of StorageClasses.
_CLASS = re.compile(r"[a-z0-9]([-a-z0-9]*[a-z0-9])?(\.[a-z0-9]([-a-z0-9]*[a-z0-9])?)*")


def _storage_class(value: ParamValue) -> str | None:
    if isinstance(value, str) and len(value) <= 253 and _CLASS.fullmatch(value):
        return None
    return f"must be the name of a StorageClass: {value!r}"


def _host_path(value: ParamValue) -> str | None:
    if not isinstance(value, str) or not value.startswith("/"):
        return f"must be an absolute path: {value!r}"
    if posixpath.normpath(value) != value or value == "/" or value.startswith("//"):
        return f"must be a plain path below /, without '..' or a slash at its end: {value!r}"
    return None


CHECKS: Mapping[str, Check] = {
    "profile": one_of(*Profile),
    "size": between(size_bytes, "1MiB", "64GiB"),
    "block": between(size_bytes, "512B", "16MiB"),
    "jobs": between(whole, "1", "64"),
    "rate_iops": between(whole, "1", "1000000"),
    "host_path": _host_path,
    "storage_class": _storage_class,
}


def mistakes(params: Mapping[str, ParamValue]) -> tuple[str, ...]:
    """What is wrong with a step's merged parameters; each names its parameter in backticks."""
    found = dict(complaints(params, CHECKS))
    merged = {**DEFAULTS, **params}
    sizes_read = "size" not in found and "block" not in found
    if sizes_read and size_bytes(merged["block"]) > size_bytes(merged["size"]):
        found["block"] = "`block` is larger than `size`"
    if "host_path" in params and "storage_class" in params:
        found.setdefault("storage_class", "`storage_class` and `host_path` exclude each other")
    if "profile" not in found:
        for name, text in _unfit(Profile(str(merged["profile"])), params, merged).items():
            found.setdefault(name, text)
    return tuple(found.values())


def _unfit(profile: Profile, params: Mapping[str, ParamValue], merged: Mapping[str, ParamValue]) -> Mapping[str, str]:
    """What does not go with the profile, by parameter. Values that cannot be read are told by
    others."""
    if profile is Profile.FSYNC:
        found = {
            name: f"`{name}` does not go with the profile fsync: one writer of etcd's blocks"
            for name in ("block", "jobs")
            if name in params
        }
        rate = params.get("rate_iops", PROBE_MOST_PER_S)
        if isinstance(rate, int) and rate > PROBE_MOST_PER_S:
            found["rate_iops"] = f"`rate_iops` must be 1 to {PROBE_MOST_PER_S} for fsync: {rate}"
        return found
    found = {}
    if profile not in _SYNCED and _ragged(merged["block"], _PAGE_BYTES):
        found["block"] = f"`block` must be a multiple of 4KiB for {profile}: {merged['block']!r}"
    if profile in _READS and _ragged(merged["size"], MIB):
        found["size"] = f"`size` must be a multiple of 1MiB for {profile}: {merged['size']!r}"
    return found


def _ragged(value: ParamValue, unit_bytes: int) -> bool:
    try:
        return size_bytes(value) % unit_bytes != 0
    except ValueError:
        return False


def default_gates() -> tuple[Gate, ...]:
    """A warning above 16 ms, the bucket edge above the 10 ms that etcd's FAQ asks of a disk."""
    warn = GateAction.WARN
    return (Gate("etcd_wal_fsync_p99_s", Comparison.ABOVE, 0.016, hold_s=10.0, action=warn),)


def needs(params: Mapping[str, ParamValue]) -> Needs:
    """Scratch space for every job's file: in the run's emptyDir, in the named host path, or in a
    volume of the named storage class."""
    merged = {**DEFAULTS, **params}
    host_path, jobs = merged.get("host_path"), whole(merged["jobs"])
    file_bytes = size_bytes(merged["size"]) * jobs
    # fio's rate is each job's own.
    rate = _rate(merged)
    ios_per_s = None if rate is None else rate * jobs
    if "storage_class" in merged:
        return Needs(
            storage_class=str(merged["storage_class"]),
            claim_bytes=_claim_bytes(file_bytes),
            claim_file_bytes=file_bytes,
            ios_per_s=ios_per_s,
        )
    if host_path is None:
        return Needs(scratch_bytes=file_bytes + 16 * MIB, ios_per_s=ios_per_s)
    return Needs(host_path=str(host_path), host_path_bytes=file_bytes, ios_per_s=ios_per_s)


def _claim_bytes(file_bytes: int) -> int:
    """The files, and an eighth more: ext4 keeps 5 % for root, and its journal and inode tables take
    up to 3 % of a volume of this size."""
    return max(_LEAST_CLAIM_BYTES, file_bytes + file_bytes // 8)


def argv(params: Mapping[str, ParamValue], hold_s: float) -> tuple[str, ...]:
    """fio's command line for `hold_s` seconds.

    Kubernetes puts the run's id in the place of `$(STRESSOR_RUN)`: files in a host path are named
    after their run, because a folder of its own could not be made there without root.
    """
    merged = {**DEFAULTS, **params}
    profile = Profile(str(merged["profile"]))
    rate, layout = _rate(merged), _layout(merged) if profile in _READS else ()
    return (
        "fio",
        *layout,
        *_files(merged),
        f"--rw={_pattern(profile)}",
        "--ioengine=sync",
        "--fdatasync=1" if profile in _SYNCED else "--direct=1",
        f"--bs={_block_bytes(merged)}",
        f"--size={size_bytes(merged['size'])}",
        f"--numjobs={whole(merged['jobs'])}",
        *(() if rate is None else (f"--rate_iops={rate}",)),
        *(_pauses(rate) if rate and profile is Profile.FSYNC else ()),
        "--thread",
        "--group_reporting",
        "--time_based",
        f"--runtime={max(1, round(hold_s))}",
        "--unlink=1",
        # Without it, and without fallocate, fio writes the files at once before the first job.
        *(("--stonewall", "--create_serialize=0") if layout else ()),
        "--output-format=json",
    )


def _pauses(rate: int) -> tuple[str, ...]:
    """A pause after each write. By its rate alone fio makes up for a disk that stalled, one sync
    after the other, just when an etcd on it has to catch up, too."""
    return (f"--thinktime={1_000_000 // rate}",)


def _layout(merged: Mapping[str, ParamValue]) -> tuple[str, ...]:
    """A job before the load that writes the files of its readers, at a pace and one write after the
    other, so that a disk shared with an etcd is not flooded."""
    jobs = whole(merged["jobs"])
    return (
        *_files(merged),
        "--rw=write",
        "--ioengine=sync",
        "--direct=1",
        f"--bs={MIB}",
        f"--size={size_bytes(merged['size'])}",
        f"--numjobs={jobs}",
        f"--rate={_LAYOUT_BYTES_PER_S // jobs}",
        "--thread",
        "--group_reporting",
    )


def _files(merged: Mapping[str, ParamValue]) -> tuple[str, ...]:
    """The job's name, after which fio calls its files, and where they are."""
    elsewhere = "host_path" in merged or "storage_class" in merged
    return (
        "--name=stressor-$(STRESSOR_RUN)",
        f"--directory={SCRATCH_MOUNT if elsewhere else MARK_MOUNT}",
    )


def _pattern(profile: Profile) -> str:
    return "write" if profile in _SYNCED else profile


def _block_bytes(merged: Mapping[str, ParamValue]) -> int:
    probe = merged["profile"] == Profile.FSYNC
    return PROBE_BLOCK_BYTES if probe else size_bytes(merged["block"])


def _rate(merged: Mapping[str, ParamValue]) -> int | None:
    """The most I/Os a second of each job; None: as fast as the disk takes them."""
    if "rate_iops" in merged:
        return whole(merged["rate_iops"])
    return PROBE_MOST_PER_S if merged["profile"] == Profile.FSYNC else None


def parse(stdout: str, exit_code: int | None, requested_s: float, node: str) -> LoadResult:
    """The result in the container's log and its exit code: `fio.parse`."""
    return fio.parse(stdout, exit_code, requested_s, node)
