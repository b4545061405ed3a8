"""The CPU and memory cost of staying armed, for the client and for a guard, at one heartbeat per second."""

import contextlib
from collections.abc import Iterable
from dataclasses import replace
from pathlib import Path

from bench.abort.clients.armed import build_armed_job, start_armed_client
from bench.abort.clients.base import KillTask
from bench.abort.hosts import BenchCluster, BenchHost
from bench.abort.processes import list_descendants, read_cpu_s, read_pss_mib
from bench.abort.trial import make_run_id
from stressor.model import Transport

BEAT_S = 200.0
"""Arming 200 hosts on two cores takes a minute without heartbeats, during which no guard may trip."""


def measure_armed_cost(bed: BenchCluster, seconds: float) -> dict[str, object]:
    """Measure all hosts over both transports, then one host alone, because 200 guards share memory pages."""
    single_host = replace(bed, hosts=bed.hosts[:1])
    return {
        "hosts": len(bed.hosts),
        "all": {str(t): _measure_transport(bed, t, seconds) for t in (Transport.PARAMIKO, Transport.OPENSSH)},
        "one_host": _measure_transport(single_host, Transport.PARAMIKO, seconds),
    }


def _measure_transport(bed: BenchCluster, transport: Transport, seconds: float) -> dict[str, object]:
    task = KillTask(bed, make_run_id(), 0)
    with start_armed_client(build_armed_job(task, transport, beat_s=BEAT_S)) as request:
        guards, others = _split_processes(bed.hosts)
        before_s, before_sshd_s = _sum_cpu_s(guards), _sum_cpu_s(others)
        client = request(f"beat {seconds}")
        took_s = client["took_s"]
        count = len(bed.hosts)
        return {
            "client": client,
            "guard_core_share": round((_sum_cpu_s(guards) - before_s) / took_s / count, 5),
            "guard_pss_mib": round(sum(map(read_pss_mib, guards)) / count, 3),
            "guard_processes": len(guards) / count,
            "sshd_core_share": round((_sum_cpu_s(others) - before_sshd_s) / took_s / count, 5),
        }


def _split_processes(hosts: Iterable[BenchHost]) -> tuple[list[int], list[int]]:
    """The guards' processes, and those of sshd."""
    guards: list[int] = []
    others: list[int] = []
    for host in hosts:
        for pid in list_descendants(host.init.pid):
            (guards if _is_guard(pid) else others).append(pid)
    return guards, others


def _is_guard(pid: int) -> bool:
    with contextlib.suppress(FileNotFoundError, ProcessLookupError):
        return b"\0stressor-guard\0" in Path(f"/proc/{pid}/cmdline").read_bytes()
    return False


def _sum_cpu_s(pids: Iterable[int]) -> float:
    return sum(map(read_cpu_s, pids))
