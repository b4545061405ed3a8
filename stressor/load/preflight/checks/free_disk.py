"""Check free space and inodes where the guard, kubelet, etcd and load write."""

from stressor.base.common.checks import Check, CheckFinding, CheckLevel, HostReading, build_script_argv
from stressor.base.common.framing import parse_unsigned_int
from stressor.base.model.hosts import Host

NAME = "free-disk"
_CHECK = Check(NAME)
_DEFAULT_PATHS = ("/run", "/var/lib")
# A directory that does not exist yet is measured at its nearest existing parent.
_SCRIPT = """\
limit=''
command -v timeout >/dev/null 2>&1 && limit='timeout -s KILL 4'
for folder; do
    at=$folder
    while [ ! -d "$at" ] && [ "$at" != "${at%/*}" ]; do at=${at%/*}; done
    echo "place=$folder"
    for kind in k i; do
        $limit df -P$kind -- "${at:-/}" 2>/dev/null </dev/null | while IFS= read -r line; do
            echo "$kind:$folder=$line"
        done
    done
done
"""
FAIL_USED_PERCENT = 97
"""By default the kubelet evicts pods at 90 % of space or 95 % of inodes (nodefs.available < 10 %, nodefs.inodesFree < 5
%). At 97 %, eviction has failed to keep the filesystem from filling up."""
WARN_USED_PERCENT = 90
WARN_INODES_PERCENT = 95
FAIL_FREE_BYTES = 256 * 2**20
"""Four 64 MiB etcd WAL segments. etcd preallocates the next one and rejects writes without space."""
FAIL_RUN_FREE_BYTES = 16 * 2**20
"""/run is a tmpfs, often below 256 MiB. A guard uses 0.1 MiB, and containerd a few KiB per container."""


def build_command(host: Host) -> tuple[str, ...]:
    """Run df for /run, /var/lib, the scratch directory and etcd's data directory."""
    host_paths = [path for path in (host.scratch_dir, host.etcd_data_dir) if path]
    return build_script_argv(NAME, _SCRIPT, *dict.fromkeys((*_DEFAULT_PATHS, *host_paths)))


def evaluate_reading(reading: HostReading) -> tuple[CheckFinding, ...]:
    """Return one finding per path."""
    paths = reading.facts.get_all("place")
    if not paths:
        return (
            _CHECK.fail_unknown(
                "df printed nothing", "run `df -P /run` on the host", reading.host, code="disk-usage-unknown"
            ),
        )
    return tuple(_check_path(reading, path) for path in paths)


def _check_path(reading: HostReading, path: str) -> CheckFinding:
    space = _parse_df_row(reading.facts.get_all(f"k:{path}"))
    inodes = _parse_inode_usage(reading.facts.get_all(f"i:{path}"))
    if space is None or inodes is None:
        reason = f"df printed nothing for {path[-30:]}"
        return _CHECK.fail_unknown(reason, "run `df -P` on that path as root", reading.host, code="disk-usage-unknown")
    used, free_bytes = space[0], space[1] * 1024
    text = f"{path[-24:]}: {used} % used, {free_bytes / 2**20:.0f} MiB free"
    if inodes >= WARN_INODES_PERCENT and inodes > used:
        text = f"{path[-24:]}: {inodes} % of inodes used"
    level = _classify_usage(used, inodes, free_bytes, path)
    if level is CheckLevel.PASS:
        return _CHECK.ok(text, reading.host)
    remedy = "free up space, for example with `crictl rmi --prune` or `journalctl --vacuum-size`"
    return _CHECK.report(level, text, remedy, reading.host, code="disk-space-low")


def _classify_usage(used: int, inodes_used: int, free_bytes: int, path: str) -> CheckLevel:
    min_free_bytes = FAIL_RUN_FREE_BYTES if path == "/run" else FAIL_FREE_BYTES
    if max(used, inodes_used) >= FAIL_USED_PERCENT or free_bytes < min_free_bytes:
        return CheckLevel.FAIL
    if used >= WARN_USED_PERCENT or inodes_used >= WARN_INODES_PERCENT:
        return CheckLevel.WARN
    return CheckLevel.PASS


def _parse_inode_usage(lines: tuple[str, ...]) -> int | None:
    """Return the percentage of inodes used; 0 for filesystems such as btrfs, which print "-"."""
    row = _parse_df_row(lines)
    if row is None:
        return 0 if lines and "-" in lines[-1].split() else None
    return row[0]


def _parse_df_row(lines: tuple[str, ...]) -> tuple[int, int] | None:
    """Parse percent used and units free from `df -P`.

    The first and last columns can contain spaces, so the numbers are located by the percent sign.
    """
    columns = lines[-1].split() if lines else []
    for index, column in enumerate(columns):
        if index and column.endswith("%"):
            used, free = parse_unsigned_int(column[:-1]), parse_unsigned_int(columns[index - 1])
            if used is not None and free is not None:
                return used, free
    return None
