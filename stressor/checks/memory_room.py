"""Load that does not fit in memory only triggers the OOM killer, which may kill etcd, sshd or a guard instead. Such a
plan is refused regardless of the kubelet's eviction settings."""

from collections.abc import Mapping
from dataclasses import dataclass

from stressor.checks.base import Finding, Level, Reading, script_argv, unknown
from stressor.framing import counted
from stressor.model import Host

NAME = "memory-room"
_SCRIPT = "grep -E '^Mem(Total|Available):' /proc/meminfo </dev/null | sed 's/: */=/'"
SPARE_SHARE = 0.1
SPARE_LEAST_BYTES = 512 * 2**20
"""Memory that must stay free: 10 % of the node, and at least five times the kubelet's default 100Mi eviction threshold,
because other pods, page tables and etcd's cache grow meanwhile. Chosen, not measured."""
_MIB = 2**20


@dataclass(frozen=True, slots=True)
class MemoryRoom:
    """Host check for available memory. `held_bytes` is the load's peak memory by host."""

    held_bytes: Mapping[str, int]
    NAME = NAME

    def argv(self, host: Host) -> tuple[str, ...]:
        return script_argv(NAME, _SCRIPT)

    def judge(self, reading: Reading) -> tuple[Finding, ...]:
        """FAIL if the load does not fit or available memory is unknown."""
        wanted = self.held_bytes.get(reading.host, 0)
        if not wanted:
            return (Finding(NAME, reading.host, Level.SKIP, "no memory load on this host"),)
        total, free = (_bytes(reading.facts.one(f"Mem{one}")) for one in ("Total", "Available"))
        if total is None or free is None:
            why = "/proc/meminfo has no MemTotal or MemAvailable"
            return (
                unknown(NAME, reading.host, Level.FAIL, why, "grep Mem /proc/meminfo", code="available-memory-unknown"),
            )
        spare = max(SPARE_LEAST_BYTES, round(SPARE_SHARE * total))
        text = f"the load needs {wanted // _MIB} MiB, {free // _MIB} MiB are available"
        if wanted + spare <= free:
            return (Finding(NAME, reading.host, Level.PASS, text),)
        most = max(0, free - spare) // _MIB
        remedy = f"set bytes: {most}MiB or less, so that {spare // _MIB} MiB stay free"
        return (Finding(NAME, reading.host, Level.FAIL, text, remedy, code="memory-insufficient"),)


def _bytes(text: str | None) -> int | None:
    """Parse `123 kB`, where the kernel's kB is 1024 bytes."""
    number, _, unit = (text or "").partition(" ")
    kib = counted(number)
    return kib * 1024 if kib is not None and unit == "kB" else None
