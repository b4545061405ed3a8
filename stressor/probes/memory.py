"""Parse a host's memory state, and decide from a step's facts whether a node ran out of memory."""

import re
from collections.abc import Iterable, Iterator
from dataclasses import dataclass

from stressor import wire
from stressor.framing import Facts, counted, script_argv

NAME = "memory"
_SCRIPT = """\
limit=''
command -v timeout >/dev/null 2>&1 && limit='timeout -s KILL 3'
grep -E '^Mem(Total|Available):' /proc/meminfo </dev/null | sed 's/^/meminfo=/'
grep '^oom_kill ' /proc/vmstat </dev/null | sed 's/^/vmstat=/'
$limit dmesg 2>/dev/null </dev/null | grep 'oom-kill:constraint=' | tail -n 50 | sed 's/^/kill=/'
"""
# [123.4] oom-kill:constraint=CONSTRAINT_MEMCG,…,oom_memcg=/a/b,task_memcg=/a/b/c,task=x,pid=7,uid=0
# [123.4] oom-kill:constraint=CONSTRAINT_NONE,…,global_oom,task_memcg=/a/b/c,task=x,pid=7,uid=0
_KILL = re.compile(r"oom-kill:constraint=.*,task=(.+),pid=(\d+),")
_OWN_LIMIT = re.compile(r",oom_memcg=[^,]*(pod[0-9a-f]{8}|\.service|\.scope)")


@wire.names("total_bytes available_bytes oom_kills killed")
@dataclass(frozen=True, slots=True)
class Memory:
    """`oom_kills` counts OOM kills since boot (None: unknown). `killed` lists the latest: "own java[7]" hit its pod's
    or service's limit, and "node etcd[9]" the limit of the node or of all pods together."""

    total_bytes: int | None = None
    available_bytes: int | None = None
    oom_kills: int | None = None
    killed: tuple[str, ...] = ()


def argv() -> tuple[str, ...]:
    """Return the command to run as root on the host."""
    return script_argv(NAME, _SCRIPT)


def of(facts: Facts) -> Memory:
    """Parse the script's output."""
    sizes = dict(line.split()[:2] for line in facts.all("meminfo") if len(line.split()) == 3)
    return Memory(
        total_bytes=_bytes(sizes.get("MemTotal:")),
        available_bytes=_bytes(sizes.get("MemAvailable:")),
        oom_kills=counted((facts.one("vmstat") or "").removeprefix("oom_kill ")),
        killed=tuple(_killed(facts.all("kill"))),
    )


def _bytes(kib: str | None) -> int | None:
    value = counted(kib or "")
    return None if value is None else value * 1024


def _killed(lines: Iterable[str]) -> Iterator[str]:
    """A kill at the kubelet's limit for all pods together counts as the node running out."""
    for line in lines:
        if found := _KILL.search(line):
            whose = "own" if _OWN_LIMIT.search(line) else "node"
            yield f"{whose} {found[1]}[{found[2]}]"
