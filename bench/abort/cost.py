"""The CPU and memory cost of staying armed, for the client and for a guard, and the CPU cost of a guard's scans."""

import contextlib
from collections.abc import Iterable
from dataclasses import replace
from pathlib import Path

from bench.abort.clients.armed import build_armed_job, start_armed_client
from bench.abort.clients.base import KillTask
from bench.abort.clients.resident import ClientMessage
from bench.abort.controllers import move_processes
from bench.abort.hosts import BenchCluster, BenchHost, kill_leftovers
from bench.abort.processes import list_descendants, read_cpu_s, read_pss_mib
from bench.abort.trees import choose_tree_size, run_trees
from bench.abort.trial import make_run_id
from stressor.base.model.hosts import Transport
from stressor.safety.guard.script import GuardShell

BEAT_S = 200.0
"""Arming 200 hosts on two cores takes a minute without heartbeats, during which no guard may trip."""
SCANS_PER_PROOF = 2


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


def measure_scan_cpu_ms(bed: BenchCluster, shell: GuardShell) -> float:
    """Return the guard's CPU time per scan of a proof, on a single host without load."""
    job = build_armed_job(KillTask(bed, make_run_id(), 0), Transport.PARAMIKO, shell=shell)
    return _measure_guard_cpu_ms(bed, job, "prove") / SCANS_PER_PROOF


def measure_steady_cpu_ms(bed: BenchCluster, shell: GuardShell, seconds: float) -> float:
    """Return the guard's CPU time during `seconds` of load that it has already found, on a single host."""
    task = KillTask(bed, make_run_id(), choose_tree_size(1))
    with run_trees(bed, task.run, task.processes):
        job = build_armed_job(task, Transport.PARAMIKO, shell=shell, has_limits=True)
        return _measure_guard_cpu_ms(bed, job, f"steady {seconds}")


def _measure_guard_cpu_ms(bed: BenchCluster, job: ClientMessage, command: str) -> float:
    """Count in a cgroup, because /proc has a resolution of 10 ms and omits children that were not waited for."""
    (host,) = bed.hosts
    cgroup = bed.group / f"{host.name}-guard"
    bed.resources.create_cgroup(cgroup)
    try:
        with start_armed_client(job) as request:
            guards, _ = _split_processes(bed.hosts)
            if not guards:
                raise RuntimeError(f"no guard process was found on {host.name}")
            for pid in guards:
                with contextlib.suppress(ProcessLookupError):
                    move_processes(cgroup, [pid])
            before_ms = _read_cgroup_cpu_ms(cgroup)
            request(command)
            return _read_cgroup_cpu_ms(cgroup) - before_ms
    finally:
        kill_leftovers(bed)


def _read_cgroup_cpu_ms(cgroup: Path) -> float:
    counters = dict(line.split() for line in (cgroup / "cpu.stat").read_text().splitlines())
    return int(counters["usage_usec"]) / 1000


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
