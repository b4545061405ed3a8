"""Jobs for the library clients, and conversion of their responses."""

from collections.abc import Callable

from bench.abort.clients.base import Fire, Task
from bench.abort.clients.resident import Answer
from bench.abort.clocks import Shot
from bench.abort.hosts import PORT


def job_of(task: Task) -> Answer:
    """Addresses, keys and the command."""
    bed = task.bed
    return {
        "hosts": {host.name: host.address for host in bed.hosts},
        "port": PORT,
        "key": str(bed.key_path),
        "known_hosts": str(bed.known_hosts_path),
        "command": f"/bin/sh {bed.kill_path}",
    }


def fire_of(ask: Callable[[str], Answer]) -> Fire:
    return lambda: shot_of(ask("fire"))


def shot_of(answer: Answer) -> Shot:
    return Shot(
        answer["started_s"],
        answer["acked"],
        answer.get("proven", {}),
        answer["cpu_s"],
        answer.get("failed", {}),
        answer.get("beaten_ms", {}),
    )
