"""Check that /proc/diskstats counts flushes, which the guard's disk latency limit needs."""

from stressor.base.common.checks import Check, CheckFinding, HostReading, build_script_argv
from stressor.base.model.hosts import Host

NAME = "flush-count"
_CHECK = Check(NAME)
_SCRIPT = """\
sed 's/^/disk=/' /proc/diskstats </dev/null
"""
FIELDS_WITH_FLUSH = 20
"""Flush requests and their time are fields 19 and 20 of a line, since Linux 5.5
(Documentation/admin-guide/iostats.rst); 4.18 has 18, older kernels 14."""
_VIRTUAL_DEVICES = ("loop", "ram", "zram", "fd", "sr")


def build_command(host: Host) -> tuple[str, ...]:
    return build_script_argv(NAME, _SCRIPT)


def evaluate_reading(reading: HostReading) -> tuple[CheckFinding, ...]:
    """PASS if every real disk has the flush columns."""
    rows = [line.split() for line in reading.facts.get_all("disk")]
    disks = [row for row in rows if len(row) >= 3 and not row[2].startswith(_VIRTUAL_DEVICES)]
    if not disks:
        reason = "no disk in /proc/diskstats"
        return (_CHECK.warn_unknown(reason, "run cat /proc/diskstats as root", reading.host, code="diskstats-unknown"),)
    without_flush = [row[2] for row in disks if len(row) < FIELDS_WITH_FLUSH]
    if without_flush:
        text = f"no flush columns for {without_flush[0][:20]}: the guard cannot watch flush latency"
        return (_CHECK.warn(text, "upgrade to Linux 5.5 or newer", reading.host, code="flush-counters-missing"),)
    text = f"flushes are counted on {len(disks)} disks"
    return (_CHECK.ok(text, reading.host),)
