"""Jobs for the library clients, and conversion of their responses."""

from collections.abc import Callable

from bench.abort.clients.base import KillFunction, KillTask
from bench.abort.clients.resident import ClientMessage
from bench.abort.clocks import KillResult
from bench.abort.hosts import PORT


def build_library_job(task: KillTask) -> ClientMessage:
    """Addresses, keys and the command."""
    bed = task.bed
    return {
        "hosts": {host.name: host.address for host in bed.hosts},
        "port": PORT,
        "key": str(bed.key_path),
        "known_hosts": str(bed.known_hosts_path),
        "command": f"/bin/sh {bed.kill_path}",
    }


def make_kill_function(request: Callable[[str], ClientMessage]) -> KillFunction:
    return lambda: parse_kill_result(request("fire"))


def parse_kill_result(answer: ClientMessage) -> KillResult:
    return KillResult(
        answer["started_s"],
        answer["acked"],
        answer.get("proven", {}),
        answer["cpu_s"],
        answer.get("failed", {}),
        answer.get("beaten_ms", {}),
    )
