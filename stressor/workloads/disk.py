"""The `disk` workload: an etcd-like fsync probe and I/O profiles by fio, with etcd's disk requirements.

fio's workers are threads, because processes leave the process group and keep writing after their parent is killed.
Every write is synced or bypasses the page cache, so nothing is written back after a kill.

fio deletes its files when it ends, also on SIGTERM. SIGKILL, or any end during layout, leaves them behind: in an
emptyDir or a volume that goes with the pod, or in the host path as `stressor-<run>.*`.
"""

import posixpath
import re
from collections.abc import Mapping
from enum import StrEnum

from stressor.core.etcd_disk import PROBE_MOST_PER_S
from stressor.model import Comparison, Gate, GateAction, LoadResult, ParamValue
from stressor.workloads import fio
from stressor.workloads.job import MARK_MOUNT, SCRATCH_MOUNT
from stressor.workloads.needs import MIB, LoadRequirements
from stressor.workloads.params import Check, between, complaints, one_of, size_bytes, whole


class Profile(StrEnum):
    """`sync` syncs after each write. `fsync` is the probe: one paced writer with etcd's WAL block size. The others use
    direct I/O."""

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
"""The mean size of a WAL write, from etcd's advice on benchmarking disks."""
_SYNCED = frozenset({Profile.FSYNC, Profile.SYNC})
_READS = frozenset({Profile.READ, Profile.RANDREAD})
_PAGE_BYTES = 4096
_LAYOUT_BYTES_PER_S = 4 * MIB
"""Files must be written before they are read, which fio would do at full speed."""
_LEAST_CLAIM_BYTES = 1024 * MIB
"""mkfs.xfs needs 300 MiB (xfsprogs 6.0), and cloud volumes come in whole GiB."""
# StorageClass names are DNS subdomains.
_CLASS = re.compile(r"[a-z0-9]([-a-z0-9]*[a-z0-9])?(\.[a-z0-9]([-a-z0-9]*[a-z0-9])?)*")


def _storage_class(value: ParamValue) -> str | None:
    if isinstance(value, str) and len(value) <= 253 and _CLASS.fullmatch(value):
        return None
    return f"must be the name of a StorageClass: {value!r}"


def _host_path(value: ParamValue) -> str | None:
    if not isinstance(value, str) or not value.startswith("/"):
        return f"must be an absolute path: {value!r}"
    if posixpath.normpath(value) != value or value == "/" or value.startswith("//"):
        return f"must be a plain path below /, without '..' or a trailing slash: {value!r}"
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


def validate_params(params: Mapping[str, ParamValue]) -> tuple[str, ...]:
    """Return the errors in a step's merged parameters."""
    found = dict(complaints(params, CHECKS))
    merged = {**DEFAULTS, **params}
    sizes_read = "size" not in found and "block" not in found
    if sizes_read and size_bytes(merged["block"]) > size_bytes(merged["size"]):
        found["block"] = "`block` is larger than `size`"
    if "host_path" in params and "storage_class" in params:
        found.setdefault("storage_class", "`storage_class` and `host_path` are mutually exclusive")
    if "profile" not in found:
        for name, text in _unfit(Profile(str(merged["profile"])), params, merged).items():
            found.setdefault(name, text)
    return tuple(found.values())


def _unfit(profile: Profile, params: Mapping[str, ParamValue], merged: Mapping[str, ParamValue]) -> Mapping[str, str]:
    """Return conflicts with the profile, by parameter. Unparsable values are reported elsewhere."""
    if profile is Profile.FSYNC:
        found = {
            name: f"`{name}` cannot be set with profile fsync, which uses one writer and etcd's block size"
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
    """Warn above 16 ms, the bucket bound above the 10 ms that the etcd FAQ requires."""
    warn = GateAction.WARN
    return (Gate("etcd_wal_fsync_p99_s", Comparison.ABOVE, 0.016, hold_s=10.0, action=warn),)


def needs(params: Mapping[str, ParamValue]) -> LoadRequirements:
    """Require space for every job's file, in an emptyDir, the host path or a volume of the StorageClass."""
    merged = {**DEFAULTS, **params}
    host_path, jobs = merged.get("host_path"), whole(merged["jobs"])
    file_bytes = size_bytes(merged["size"]) * jobs
    # fio's rate limit is per job.
    rate = _rate(merged)
    ios_per_s = None if rate is None else rate * jobs
    if "storage_class" in merged:
        return LoadRequirements(
            storage_class=str(merged["storage_class"]),
            claim_bytes=_claim_bytes(file_bytes),
            claim_file_bytes=file_bytes,
            ios_per_s=ios_per_s,
        )
    if host_path is None:
        return LoadRequirements(scratch_bytes=file_bytes + 16 * MIB, ios_per_s=ios_per_s)
    return LoadRequirements(host_path=str(host_path), host_path_bytes=file_bytes, ios_per_s=ios_per_s)


def _claim_bytes(file_bytes: int) -> int:
    """Add an eighth: ext4 reserves 5 % for root, and its journal and inode tables take up to 3 %."""
    return max(_LEAST_CLAIM_BYTES, file_bytes + file_bytes // 8)


def argv(params: Mapping[str, ParamValue], hold_s: float) -> tuple[str, ...]:
    """Return fio's command line for `hold_s` seconds.

    Kubernetes expands `$(STRESSOR_RUN)`. Files in a host path are named after the run, because a subdirectory cannot be
    created there without root.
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
        # Otherwise, without fallocate, fio writes all files at full speed before the first job.
        *(("--stonewall", "--create_serialize=0") if layout else ()),
        "--output-format=json",
    )


def _pauses(rate: int) -> tuple[str, ...]:
    """Pause after each write. With only a rate limit, fio catches up after a stall, just when etcd has to as well."""
    return (f"--thinktime={1_000_000 // rate}",)


def _layout(merged: Mapping[str, ParamValue]) -> tuple[str, ...]:
    """Add a paced job that writes the files to be read, so that a disk shared with etcd is not flooded."""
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
    """fio names its files after the job."""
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
    """Return the IOPS limit per job, or None if there is none."""
    if "rate_iops" in merged:
        return whole(merged["rate_iops"])
    return PROBE_MOST_PER_S if merged["profile"] == Profile.FSYNC else None


def parse(stdout: str, exit_code: int | None, requested_s: float, node: str) -> LoadResult:
    """Parse fio's output."""
    return fio.parse(stdout, exit_code, requested_s, node)
