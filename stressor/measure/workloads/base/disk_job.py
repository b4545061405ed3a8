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

from stressor.access.kube.job import MARK_MOUNT, MIB, SCRATCH_MOUNT, LoadRequirements
from stressor.base.model.outcomes import Verdict
from stressor.base.model.plans import ParamValue
from stressor.base.stats.histogram import P99_MIN_COUNT
from stressor.measure.workloads.base.spec import (
    ETCD_FSYNC_P99_LIMIT_S,
    ParamError,
    Params,
    ParamValidator,
    find_param_errors,
    parse_int_param,
    parse_size_param,
    require_choice,
    require_range,
)

MIN_COMMITS_PER_S = 50.0
"""Sequential writes per second that every cluster needs (etcd's hardware guide)."""
BUSY_COMMITS_PER_S = 500.0
"""The same guide, for heavily loaded clusters."""
MIN_WAITING_SHARE = 0.7
"""A writer that spends this share of its time in syncs is held back by the disk, and not by a lack of CPU."""
MIN_FSYNC_COUNT = 20
"""With fewer fsyncs, the p95 is the maximum."""
MAX_PROBE_PER_S = 20
"""The probe's default and maximum rate. In 30 s it gives over 500 fsyncs, enough for a p99. A slow disk needs a lower
rate."""
MAX_PROBE_SHARE = 0.1
"""A probe that uses more of a disk's fsync capacity is itself a load."""


def estimate_commits_per_s(fsync_mean_s: float) -> float:
    """Return etcd's sequential commit rate, at one fsync each. Concurrent writes share an fsync."""
    return 1.0 / fsync_mean_s


def compute_safe_probe_rate(fsync_mean_s: float) -> int:
    """Return the highest harmless probe rate. 0 means that even one per second is too much."""
    return int(min(MAX_PROBE_PER_S, MAX_PROBE_SHARE * estimate_commits_per_s(fsync_mean_s)))


def evaluate_fsync_latency(count: float, mean_s: float, p95_s: float, p99_s: float | None, max_s: float) -> Verdict:
    """Decide whether the fsyncs suit etcd. Without a p99, the p95 can prove FAIL and the maximum PASS."""
    if count < MIN_FSYNC_COUNT:
        return Verdict.UNKNOWN
    if estimate_commits_per_s(mean_s) < MIN_COMMITS_PER_S or p95_s >= ETCD_FSYNC_P99_LIMIT_S:
        return Verdict.FAIL
    if p99_s is not None and count >= P99_MIN_COUNT:
        return Verdict.FAIL if p99_s >= ETCD_FSYNC_P99_LIMIT_S else Verdict.PASS
    return Verdict.PASS if max_s < ETCD_FSYNC_P99_LIMIT_S else Verdict.UNKNOWN


def estimate_probe_share(per_s: float, etcd_mean_s: Mapping[str, float]) -> tuple[str, float] | None:
    """Return the host of the slowest etcd, and the share of its fsync capacity that a probe at `per_s` uses."""
    slowest = max(etcd_mean_s, key=lambda host: etcd_mean_s[host], default=None)
    return None if slowest is None else (slowest, per_s * etcd_mean_s[slowest])


class DiskProfile(StrEnum):
    """`sync` syncs after each write. `fsync` is the probe: one paced writer with etcd's WAL block size. The others use
    direct I/O."""

    FSYNC = "fsync"
    SYNC = "sync"
    READ = "read"
    WRITE = "write"
    RANDREAD = "randread"
    RANDWRITE = "randwrite"


KIND = "disk"
MAX_RATE_IOPS = 1_000_000
DEFAULTS: Params = {"profile": "sync", "size": "64MiB", "block": "4KiB", "jobs": 1}

PROBE_BLOCK_BYTES = 2300
"""The mean size of a WAL write, from etcd's advice on benchmarking disks."""
_SYNCED_PROFILES = frozenset({DiskProfile.FSYNC, DiskProfile.SYNC})
_READ_PROFILES = frozenset({DiskProfile.READ, DiskProfile.RANDREAD})
_PAGE_BYTES = 4096
_LAYOUT_BYTES_PER_S = 4 * MIB
"""Files must be written before they are read, which fio would do at full speed."""
_MIN_CLAIM_BYTES = 1024 * MIB
"""mkfs.xfs needs 300 MiB (xfsprogs 6.0), and cloud volumes come in whole GiB."""
# StorageClass names are DNS subdomains.
_STORAGE_CLASS_NAME = re.compile(r"[a-z0-9]([-a-z0-9]*[a-z0-9])?(\.[a-z0-9]([-a-z0-9]*[a-z0-9])?)*")


def _validate_storage_class(value: ParamValue) -> str | None:
    if isinstance(value, str) and len(value) <= 253 and _STORAGE_CLASS_NAME.fullmatch(value):
        return None
    return f"must be the name of a StorageClass: {value!r}"


def _validate_host_path(value: ParamValue) -> str | None:
    if not isinstance(value, str) or not value.startswith("/"):
        return f"must be an absolute path: {value!r}"
    if posixpath.normpath(value) != value or value == "/" or value.startswith("//"):
        return f"must be a plain path below /, without '..' or a trailing slash: {value!r}"
    return None


CHECKS: Mapping[str, ParamValidator] = {
    "profile": require_choice(*DiskProfile),
    "size": require_range(parse_size_param, "1MiB", "64GiB"),
    "block": require_range(parse_size_param, "512B", "16MiB"),
    "jobs": require_range(parse_int_param, "1", "64"),
    "rate_iops": require_range(parse_int_param, "1", str(MAX_RATE_IOPS)),
    "host_path": _validate_host_path,
    "storage_class": _validate_storage_class,
}


def validate_params(params: Params) -> tuple[ParamError, ...]:
    errors = find_param_errors(params, CHECKS)
    merged = {**DEFAULTS, **params}
    sizes_valid = "size" not in errors and "block" not in errors
    if sizes_valid and parse_size_param(merged["block"]) > parse_size_param(merged["size"]):
        errors["block"] = ParamError("`block` is larger than `size`", ("block", "size"))
    if "host_path" in params and "storage_class" in params:
        errors.setdefault(
            "storage_class",
            ParamError("`storage_class` and `host_path` are mutually exclusive", ("storage_class", "host_path")),
        )
    if "profile" not in errors:
        for name, text in _find_profile_conflicts(DiskProfile(str(merged["profile"])), params, merged).items():
            errors.setdefault(name, ParamError(text, (name,)))
    return tuple(errors.values())


def _find_profile_conflicts(profile: DiskProfile, params: Params, merged: Params) -> Mapping[str, str]:
    """Return conflicts with the profile, by parameter. Unparsable values are reported elsewhere."""
    if profile is DiskProfile.FSYNC:
        conflicts = {
            name: f"`{name}` cannot be set with profile fsync, which uses one writer and etcd's block size"
            for name in ("block", "jobs")
            if name in params
        }
        rate = params.get("rate_iops", MAX_PROBE_PER_S)
        if isinstance(rate, int) and rate > MAX_PROBE_PER_S:
            conflicts["rate_iops"] = f"`rate_iops` must be 1 to {MAX_PROBE_PER_S} for fsync: {rate}"
        return conflicts
    conflicts = {}
    if profile not in _SYNCED_PROFILES and _is_unaligned(merged["block"], _PAGE_BYTES):
        conflicts["block"] = f"`block` must be a multiple of 4KiB for {profile}: {merged['block']!r}"
    if profile in _READ_PROFILES and _is_unaligned(merged["size"], MIB):
        conflicts["size"] = f"`size` must be a multiple of 1MiB for {profile}: {merged['size']!r}"
    return conflicts


def _is_unaligned(value: ParamValue, unit_bytes: int) -> bool:
    try:
        return parse_size_param(value) % unit_bytes != 0
    except ValueError:
        return False


def get_requirements(params: Params) -> LoadRequirements:
    """Require space for every job's file, in an emptyDir, the host path or a volume of the StorageClass."""
    merged = {**DEFAULTS, **params}
    host_path, jobs = merged.get("host_path"), parse_int_param(merged["jobs"])
    file_bytes = parse_size_param(merged["size"]) * jobs
    # fio's rate limit is per job.
    rate = _get_rate_limit(merged)
    ios_per_s = None if rate is None else rate * jobs
    if "storage_class" in merged:
        return LoadRequirements(
            storage_class=str(merged["storage_class"]),
            claim_bytes=_compute_claim_bytes(file_bytes),
            claim_file_bytes=file_bytes,
            ios_per_s=ios_per_s,
        )
    if host_path is None:
        return LoadRequirements(scratch_bytes=file_bytes + 16 * MIB, ios_per_s=ios_per_s)
    return LoadRequirements(host_path=str(host_path), host_path_bytes=file_bytes, ios_per_s=ios_per_s)


def _compute_claim_bytes(file_bytes: int) -> int:
    """Add an eighth: ext4 reserves 5 % for root, and its journal and inode tables take up to 3 %."""
    return max(_MIN_CLAIM_BYTES, file_bytes + file_bytes // 8)


def build_command(params: Params, hold_s: float) -> tuple[str, ...]:
    """Return fio's command line for `hold_s` seconds.

    Kubernetes expands `$(STRESSOR_RUN)`. Files in a host path are named after the run, because a subdirectory cannot be
    created there without root.
    """
    merged = {**DEFAULTS, **params}
    profile = DiskProfile(str(merged["profile"]))
    rate, layout = _get_rate_limit(merged), _build_layout_job(merged) if profile in _READ_PROFILES else ()
    return (
        "fio",
        *layout,
        *_build_file_options(merged),
        f"--rw={_get_io_pattern(profile)}",
        "--ioengine=sync",
        "--fdatasync=1" if profile in _SYNCED_PROFILES else "--direct=1",
        f"--bs={_get_block_bytes(merged)}",
        f"--size={parse_size_param(merged['size'])}",
        f"--numjobs={parse_int_param(merged['jobs'])}",
        *(() if rate is None else (f"--rate_iops={rate}",)),
        *(_build_pause_options(rate) if rate and profile is DiskProfile.FSYNC else ()),
        "--thread",
        "--group_reporting",
        "--time_based",
        f"--runtime={max(1, round(hold_s))}",
        "--unlink=1",
        # Otherwise, without fallocate, fio writes all files at full speed before the first job.
        *(("--stonewall", "--create_serialize=0") if layout else ()),
        "--output-format=json",
    )


def _build_pause_options(rate: int) -> tuple[str, ...]:
    """Pause after each write. With only a rate limit, fio catches up after a stall, just when etcd has to as well."""
    return (f"--thinktime={1_000_000 // rate}",)


def _build_layout_job(merged: Params) -> tuple[str, ...]:
    """Add a paced job that writes the files to be read, so that a disk shared with etcd is not flooded."""
    jobs = parse_int_param(merged["jobs"])
    return (
        *_build_file_options(merged),
        "--rw=write",
        "--ioengine=sync",
        "--direct=1",
        f"--bs={MIB}",
        f"--size={parse_size_param(merged['size'])}",
        f"--numjobs={jobs}",
        f"--rate={_LAYOUT_BYTES_PER_S // jobs}",
        "--thread",
        "--group_reporting",
    )


def _build_file_options(merged: Params) -> tuple[str, ...]:
    """fio names its files after the job."""
    has_volume = "host_path" in merged or "storage_class" in merged
    return ("--name=stressor-$(STRESSOR_RUN)", f"--directory={SCRATCH_MOUNT if has_volume else MARK_MOUNT}")


def _get_io_pattern(profile: DiskProfile) -> str:
    return "write" if profile in _SYNCED_PROFILES else profile


def _get_block_bytes(merged: Params) -> int:
    probe = merged["profile"] == DiskProfile.FSYNC
    return PROBE_BLOCK_BYTES if probe else parse_size_param(merged["block"])


def _get_rate_limit(merged: Params) -> int | None:
    """Return the IOPS limit per job, or None if there is none."""
    if "rate_iops" in merged:
        return parse_int_param(merged["rate_iops"])
    return MAX_PROBE_PER_S if merged["profile"] == DiskProfile.FSYNC else None
