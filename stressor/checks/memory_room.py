"""Load that does not fit in memory only triggers the OOM killer, which may kill etcd, sshd or a guard instead. Such a
plan is refused regardless of the kubelet's eviction settings."""

from collections.abc import Mapping
from dataclasses import dataclass

from stressor.common.checks import CheckFinding, CheckLevel, HostReading, build_script_argv, make_unknown_finding
from stressor.common.framing import parse_unsigned_int
from stressor.model import Host

MEMORY_CHECK = "memory-room"
_MEMINFO_SCRIPT = "grep -E '^Mem(Total|Available):' /proc/meminfo </dev/null | sed 's/: */=/'"
MEMORY_RESERVE_FRACTION = 0.1
MIN_MEMORY_RESERVE_BYTES = 512 * 2**20
"""Memory that must stay free: 10 % of the node, and at least five times the kubelet's default 100Mi eviction threshold,
because other pods, page tables and etcd's cache grow meanwhile. Chosen, not measured."""
_MIB = 2**20


@dataclass(frozen=True, slots=True)
class MemoryCheck:
    """Host check for available memory. `held_bytes` is the load's peak memory by host."""

    held_bytes: Mapping[str, int]
    NAME = MEMORY_CHECK

    def build_command(self, host: Host) -> tuple[str, ...]:
        return build_script_argv(MEMORY_CHECK, _MEMINFO_SCRIPT)

    def evaluate_reading(self, reading: HostReading) -> tuple[CheckFinding, ...]:
        """FAIL if the load does not fit or available memory is unknown."""
        needed = self.held_bytes.get(reading.host, 0)
        if not needed:
            return (CheckFinding(MEMORY_CHECK, reading.host, CheckLevel.SKIP, "no memory load on this host"),)
        total, free = (_parse_meminfo_bytes(reading.facts.get_last(f"Mem{field}")) for field in ("Total", "Available"))
        if total is None or free is None:
            reason = "/proc/meminfo has no MemTotal or MemAvailable"
            return (
                make_unknown_finding(
                    MEMORY_CHECK,
                    reading.host,
                    CheckLevel.FAIL,
                    reason,
                    "grep Mem /proc/meminfo",
                    code="available-memory-unknown",
                ),
            )
        reserve = max(MIN_MEMORY_RESERVE_BYTES, round(MEMORY_RESERVE_FRACTION * total))
        text = f"the load needs {needed // _MIB} MiB, {free // _MIB} MiB are available"
        if needed + reserve <= free:
            return (CheckFinding(MEMORY_CHECK, reading.host, CheckLevel.PASS, text),)
        max_mib = max(0, free - reserve) // _MIB
        remedy = f"set bytes: {max_mib}MiB or less, so that {reserve // _MIB} MiB stay free"
        return (CheckFinding(MEMORY_CHECK, reading.host, CheckLevel.FAIL, text, remedy, code="memory-insufficient"),)


def _parse_meminfo_bytes(text: str | None) -> int | None:
    """Parse `123 kB`, where the kernel's kB is 1024 bytes."""
    number, _, unit = (text or "").partition(" ")
    kib = parse_unsigned_int(number)
    return kib * 1024 if kib is not None and unit == "kB" else None
