"""Parse a host's memory state, and decide from a step's facts whether a node ran out of memory."""

import re
from collections.abc import Iterable, Iterator
from dataclasses import dataclass

from stressor import wire
from stressor.common.framing import ScriptFacts, build_script_argv, parse_unsigned_int

SCRIPT_NAME = "memory"
_SCRIPT = """\
limit=''
command -v timeout >/dev/null 2>&1 && limit='timeout -s KILL 3'
grep -E '^Mem(Total|Available):' /proc/meminfo </dev/null | sed 's/^/meminfo=/'
grep '^oom_kill ' /proc/vmstat </dev/null | sed 's/^/vmstat=/'
$limit dmesg 2>/dev/null </dev/null | grep 'oom-kill:constraint=' | tail -n 50 | sed 's/^/kill=/'
"""
# [123.4] oom-kill:constraint=CONSTRAINT_MEMCG,…,oom_memcg=/a/b,task_memcg=/a/b/c,task=x,pid=7,uid=0
# [123.4] oom-kill:constraint=CONSTRAINT_NONE,…,global_oom,task_memcg=/a/b/c,task=x,pid=7,uid=0
_OOM_KILL_LINE = re.compile(r"oom-kill:constraint=.*,task=(.+),pid=(\d+),")
_CGROUP_LIMIT = re.compile(r",oom_memcg=[^,]*(pod[0-9a-f]{8}|\.service|\.scope)")


@wire.names("total_bytes available_bytes oom_kills killed")
@dataclass(frozen=True, slots=True)
class HostMemory:
    """`oom_kills` counts OOM kills since boot (None: unknown). `killed` lists the latest: "own java[7]" hit its pod's
    or service's limit, and "node etcd[9]" the limit of the node or of all pods together."""

    total_bytes: int | None = None
    available_bytes: int | None = None
    oom_kills: int | None = None
    killed: tuple[str, ...] = ()


def build_memory_command() -> tuple[str, ...]:
    """Return the command to run as root on the host."""
    return build_script_argv(SCRIPT_NAME, _SCRIPT)


def parse_host_memory(facts: ScriptFacts) -> HostMemory:
    """Parse the script's output."""
    sizes = dict(line.split()[:2] for line in facts.get_all("meminfo") if len(line.split()) == 3)
    return HostMemory(
        total_bytes=_parse_kib(sizes.get("MemTotal:")),
        available_bytes=_parse_kib(sizes.get("MemAvailable:")),
        oom_kills=parse_unsigned_int((facts.get_last("vmstat") or "").removeprefix("oom_kill ")),
        killed=tuple(_parse_oom_kills(facts.get_all("kill"))),
    )


def _parse_kib(kib: str | None) -> int | None:
    value = parse_unsigned_int(kib or "")
    return None if value is None else value * 1024


def _parse_oom_kills(lines: Iterable[str]) -> Iterator[str]:
    """A kill at the kubelet's limit for all pods together counts as the node running out."""
    for line in lines:
        if match := _OOM_KILL_LINE.search(line):
            scope = "own" if _CGROUP_LIMIT.search(line) else "node"
            yield f"{scope} {match[1]}[{match[2]}]"
