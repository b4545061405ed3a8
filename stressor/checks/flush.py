"""Check that /proc/diskstats counts flushes, which the guard's disk latency limit needs."""

from stressor.checks.base import Finding, Level, Reading, script_argv, unknown
from stressor.model import Host

NAME = "flush-count"
_SCRIPT = """\
while IFS= read -r line; do echo "disk=$line"; done </proc/diskstats
"""
FIELDS_WITH_FLUSH = 20
"""Flush requests and their time are fields 19 and 20 of a line, since Linux 5.5
(Documentation/admin-guide/iostats.rst); 4.18 has 18, older kernels 14."""
_NO_DISK = ("loop", "ram", "zram", "fd", "sr")


def argv(host: Host) -> tuple[str, ...]:
    return script_argv(NAME, _SCRIPT)


def judge(reading: Reading) -> tuple[Finding, ...]:
    """PASS if every real disk has the flush columns."""
    rows = [line.split() for line in reading.facts.all("disk")]
    disks = [row for row in rows if len(row) >= 3 and not row[2].startswith(_NO_DISK)]
    if not disks:
        why = "no disk in /proc/diskstats"
        return (
            unknown(NAME, reading.host, Level.WARN, why, "run cat /proc/diskstats as root", code="diskstats-unknown"),
        )
    short = [row[2] for row in disks if len(row) < FIELDS_WITH_FLUSH]
    if short:
        text = f"no flush columns for {short[0][:20]}: the guard cannot watch flush latency"
        return (
            Finding(
                NAME, reading.host, Level.WARN, text, "upgrade to Linux 5.5 or newer", code="flush-counters-missing"
            ),
        )
    text = f"flushes are counted on {len(disks)} disks"
    return (Finding(NAME, reading.host, Level.PASS, text),)
