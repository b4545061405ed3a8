"""Read the victims of OOM kills from a host's kernel log, for memory phases and for soaks."""

import re
from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from enum import StrEnum

READ_LOG_SCRIPT = """\
limit=''
command -v timeout >/dev/null 2>&1 && limit='timeout -s KILL 3'
$limit dmesg 2>/dev/null </dev/null | grep -E 'oom-kill:constraint=|Killed process ' | tail -n 200 | sed 's/^/kill=/'
"""
"""Run it after reading the kernel's counter, so that the log has every kill that was counted."""
LOG_KEY = "kill"
CONTROL_PLANE_PROGRAMS = frozenset({"etcd", "kube-apiserver", "kube-scheduler", "k3s-server"})
"""The kernel cuts a name to 15 characters, so kube-controller-manager looks the same as Calico's kube-controllers."""
# [123.4] oom-kill:constraint=CONSTRAINT_MEMCG,…,oom_memcg=/a/b,task_memcg=/a/b/c,task=x,pid=7,uid=0
# [123.4] oom-kill:constraint=CONSTRAINT_NONE,…,global_oom,task_memcg=/a/b/c,task=x,pid=7,uid=0
_SUMMARY_MARKER = "oom-kill:constraint="
_CHOSEN_TASK = re.compile(r"oom-kill:constraint=.*,task=(.+),pid=(\d+),")
_CGROUP_LIMIT = re.compile(r",oom_memcg=[^,]*(pod[0-9a-f]{8}|\.service|\.scope)")
# [123.4] Memory cgroup out of memory: Killed process 7 (java) total-vm:…
_VICTIM = re.compile(r"Killed process (\d+) \((.*?)\),? ")
_LOG_TIME = re.compile(r"\[ *(\d+\.\d+)\]")


class OomLimit(StrEnum):
    """What ran out. NODE includes the kubelet's limit for all pods together. OWN is one pod's or service's limit."""

    NODE = "node"
    OWN = "own"


@dataclass(frozen=True, slots=True)
class LoggedKill:
    """`limit` and `uptime_s` are None if the log does not show them."""

    program: str
    pid: str
    limit: OomLimit | None
    uptime_s: float | None = None

    @property
    def victim(self) -> str:
        return f"{self.program}[{self.pid}]"


def parse_kills(lines: Iterable[str]) -> Iterator[LoggedKill]:
    """Yield one kill for each that the kernel counted.

    A summary line names the limit. Several victims may follow it, because cgroup v2 kills a whole container. The first
    of them may then be logged, and counted, twice.
    """
    last_limit = None
    for line in lines:
        if _SUMMARY_MARKER in line:
            last_limit = _parse_limit(line)
        elif victim := _VICTIM.search(line):
            pid, program = victim.groups()
            # The kernel rate-limits summary lines, so the last one may belong to another kill.
            limit = OomLimit.NODE if "Out of memory" in line else last_limit
            log_time = _LOG_TIME.match(line)
            yield LoggedKill(program, pid, limit, float(log_time[1]) if log_time else None)


def parse_chosen_tasks(lines: Iterable[str]) -> Iterator[LoggedKill]:
    """Yield the task that each summary line names. Its own line may be missing, if it was already exiting."""
    for line in lines:
        if task := _CHOSEN_TASK.search(line):
            yield LoggedKill(task[1], task[2], _parse_limit(line))


def _parse_limit(summary_line: str) -> OomLimit:
    return OomLimit.OWN if _CGROUP_LIMIT.search(summary_line) else OomLimit.NODE
