"""`stressor abort` on a machine that has only the inventory, while the run is alive on another one.

The guards and their pool are real. The run is imitated: it kills through all guards when one reports a trip.
"""

import json
import sys
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import replace
from pathlib import Path

from bench.abort.clients.armed import build_armed_job, start_armed_client
from bench.abort.clients.base import KillFunction, KillTask, run_commands
from bench.abort.clients.cold import BUDGET_S, parse_proven_address
from bench.abort.clocks import KillResult
from bench.abort.hosts import PORT, BenchCluster
from stressor.base.model.hosts import Transport


def write_inventory(bed: BenchCluster, path: Path) -> None:
    """Write block-style YAML, as `stressor init` does. The first three hosts are the control plane."""
    variables = {
        "stressor_cluster": "bench",
        "ansible_user": "root",
        "ansible_port": PORT,
        "ansible_ssh_private_key_file": str(bed.key_path),
    }
    lines = ["all:", "  vars:", *(f"    {name}: {json.dumps(value)}" for name, value in variables.items())]
    lines.append("  children:")
    for group, hosts in (("control_plane", bed.hosts[:3]), ("workers", bed.hosts[3:])):
        lines += [f"    {group}:", "      hosts:"]
        for host in hosts:
            lines += [f"        {host.name}:", f"          ansible_host: {host.address}"]
            lines.append(f"          stressor_host_key: {host.host_key}")
    path.write_text("\n".join(lines) + "\n")


@contextmanager
def prepare_client(task: KillTask) -> Iterator[KillFunction]:
    job = build_armed_job(task, Transport.PARAMIKO)
    with tempfile.TemporaryDirectory(dir=task.bed.folder) as home, start_armed_client(job) as request:
        inventory = Path(home, "inventory.yaml")
        write_inventory(task.bed, inventory)
        argv = (sys.executable, "-m", "stressor", "abort", "--inventory", str(inventory), "--budget", str(BUDGET_S))
        request("follow")

        def kill_load() -> KillResult:
            env = {"HOME": home, "STRESSOR_STATE": str(Path(home, "state"))}
            result = run_commands([argv], env=env, parse_host=parse_proven_address)
            return replace(result, acked={}, proven=result.acked)

        yield kill_load
