"""The CPU and memory cost of staying armed, for the client and for a guard, at one heartbeat per second."""

import contextlib
from collections.abc import Iterable
from dataclasses import replace
from pathlib import Path

from bench.abort.clients.armed import armed, job_of
from bench.abort.clients.base import Task
from bench.abort.hosts import Bed, BenchHost
from bench.abort.processes import children, cpu_s, pss_mib
from bench.abort.trial import fresh_run
from stressor.model import Transport

BEAT_S = 200.0
"""Arming 200 hosts on two cores takes a minute without heartbeats, during which no guard may trip."""


def while_armed(bed: Bed, seconds: float) -> dict[str, object]:
    """Measure all hosts over both transports, then one host alone, because 200 guards share memory pages."""
    alone = replace(bed, hosts=bed.hosts[:1])
    return {
        "hosts": len(bed.hosts),
        "all": {str(t): _cost(bed, t, seconds) for t in (Transport.PARAMIKO, Transport.OPENSSH)},
        "one_host": _cost(alone, Transport.PARAMIKO, seconds),
    }


def _cost(bed: Bed, transport: Transport, seconds: float) -> dict[str, object]:
    task = Task(bed, fresh_run(), 0)
    with armed(job_of(task, transport, beat_s=BEAT_S)) as ask:
        guards, others = _processes(bed.hosts)
        before_s, before_sshd_s = _cpu(guards), _cpu(others)
        client = ask(f"beat {seconds}")
        took_s = client["took_s"]
        count = len(bed.hosts)
        return {
            "client": client,
            "guard_core_share": round((_cpu(guards) - before_s) / took_s / count, 5),
            "guard_pss_mib": round(sum(map(pss_mib, guards)) / count, 3),
            "guard_processes": len(guards) / count,
            "sshd_core_share": round((_cpu(others) - before_sshd_s) / took_s / count, 5),
        }


def _processes(hosts: Iterable[BenchHost]) -> tuple[list[int], list[int]]:
    """The guards' processes, and those of sshd."""
    guards: list[int] = []
    others: list[int] = []
    for host in hosts:
        for pid in children(host.init.pid):
            (guards if _is_guard(pid) else others).append(pid)
    return guards, others


def _is_guard(pid: int) -> bool:
    with contextlib.suppress(FileNotFoundError, ProcessLookupError):
        return b"\0stressor-guard\0" in Path(f"/proc/{pid}/cmdline").read_bytes()
    return False


def _cpu(pids: Iterable[int]) -> float:
    return sum(map(cpu_s, pids))
