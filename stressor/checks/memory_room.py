"""Whether a node has the memory that a plan is to fill there, and some to spare.

Load that does not fit shows only what everybody knows: that a kernel kills. Whom it kills is not
sure to be the load, and an etcd, an sshd or a guard among the victims is what no plan may risk. So
such a plan is refused, whatever the node's kubelet does about evictions (docs/phases/memory.md).
"""

from collections.abc import Mapping
from dataclasses import dataclass

from stressor.checks.base import Finding, Level, Reading, script_argv, unknown
from stressor.framing import counted
from stressor.model import Host

NAME = "memory-room"
_SCRIPT = "grep -E '^Mem(Total|Available):' /proc/meminfo </dev/null | sed 's/: */=/'"
SPARE_SHARE = 0.1
SPARE_LEAST_BYTES = 512 * 2**20
"""What must be left: five times the 100Mi below which a kubelet evicts by default, because other
pods, page tables and etcd's own cache grow meanwhile; on larger nodes a tenth. Chosen, not
measured."""
_MIB = 2**20


@dataclass(frozen=True, slots=True)
class MemoryRoom:
    """A check of a host. `held_bytes`: what the plan's load is to hold at once, by host."""

    held_bytes: Mapping[str, int]
    NAME = NAME

    def argv(self, host: Host) -> tuple[str, ...]:
        """As `checks.base.Check`."""
        return script_argv(NAME, _SCRIPT)

    def judge(self, reading: Reading) -> tuple[Finding, ...]:
        """FAIL where it does not fit, and where nobody knows."""
        wanted = self.held_bytes.get(reading.host, 0)
        if not wanted:
            return (Finding(NAME, reading.host, Level.SKIP, "no load is to fill memory here"),)
        total, free = (_bytes(reading.facts.one(f"Mem{one}")) for one in ("Total", "Available"))
        if total is None or free is None:
            why = "/proc/meminfo does not say what is available"
            return (unknown(NAME, reading.host, Level.FAIL, why, "grep Mem /proc/meminfo"),)
        spare = max(SPARE_LEAST_BYTES, round(SPARE_SHARE * total))
        text = f"{wanted // _MIB} MiB are to be held, {free // _MIB} MiB are available"
        if wanted + spare <= free:
            return (Finding(NAME, reading.host, Level.PASS, text),)
        most = max(0, free - spare) // _MIB
        remedy = f"bytes: {most}MiB at most: {spare // _MIB} MiB must be left"
        return (Finding(NAME, reading.host, Level.FAIL, text, remedy),)


def _bytes(text: str | None) -> int | None:
    """Of `123 kB`, which the kernel calls 1024 bytes each."""
    number, _, unit = (text or "").partition(" ")
    kib = counted(number)
    return kib * 1024 if kib is not None and unit == "kB" else None
