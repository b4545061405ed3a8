"""`stressor demo`: a load test, a breach and an abort, on the lab or simulated.

On the lab, each step runs the real command as a child process and fails the demo on an unexpected exit code.
"""

import json
import os
import re
import subprocess
import sys
import time
from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import click
import yaml

from stressor.base import shipped
from stressor.base.errors import ExitCode, StressorError
from stressor.lab.options import add_version_options
from stressor.lab.paths import LabPaths, resolve_lab_paths
lazy from stressor.access.state.lifeline import get_state_dir
lazy from stressor.lab.simulated_demo import run_simulated_demo

SLOW_DISK_MS = 20
"""With 32 synced writers on a disk with 20 ms flushes, an etcd fsync exceeds the immediate gate's 0.5 s limit. Without
load it stays well below a tenth of that."""
LAB_DEFAULT_MS = 1
STEP_TIMEOUT_S = 1500.0


class DemoFailed(StressorError):
    """A demo step had an unexpected result."""

    exit_code = ExitCode.FAILED


@dataclass(frozen=True, slots=True)
class DemoRunner:
    """Runs the demo's commands."""

    phases: Path
    paths: LabPaths
    env: Mapping[str, str]

    def run_stressor(self, *args: str, expect: int = 0) -> str:
        """Run a stressor command and return its stdout. Raises DemoFailed."""
        _print_line(f"$ stressor {' '.join(args)}")
        result = subprocess.run(
            (sys.executable, "-m", "stressor", *args),
            env=dict(self.env),
            stdout=subprocess.PIPE,
            timeout=STEP_TIMEOUT_S,
            check=False,
        )
        output = result.stdout.decode("utf-8", "replace")
        if result.returncode != expect:
            click.echo(output)
            raise DemoFailed(f"`stressor {args[0]}` exited with {result.returncode}, expected {expect}")
        return output


@click.command()
@click.option(
    "--phases",
    type=click.Path(exists=True, file_okay=False, path_type=Path),
    default=shipped.get_data_dir("phases"),
    help="Directory that holds demo-cpu.yaml and demo-disk.yaml.",
)
@click.option(
    "--simulated", is_flag=True, help="Simulate a CPU search and an incident in 20 s. Needs no root or cluster."
)
@add_version_options
def demo(
    phases: Path, simulated: bool, kubernetes_version: str | None, etcd_version: str | None, binaries: Path | None
) -> None:
    """Run a demo on the lab: load, a breached limit, abort, proof and report.

    \b
    Example:
      stressor demo --simulated
    """
    version_options = {
        "--kubernetes-version": kubernetes_version,
        "--etcd-version": etcd_version,
        "--binaries": binaries,
    }
    lab_options: list[str] = []
    for option, value in version_options.items():
        if value is not None:
            lab_options += [option, str(value)]
    if simulated and lab_options:
        raise click.UsageError(f"{lab_options[0]} applies to the lab, which --simulated does not start: omit one")
    if simulated:
        run_simulated_demo(get_state_dir(os.environ))
        return
    started_s = time.monotonic()
    paths = resolve_lab_paths()
    env = {**os.environ, "STRESSOR_INVENTORY": str(paths.inventory)}
    runner = DemoRunner(phases, paths, env)
    _print_heading("1. A real three-node Kubernetes, and another cluster's etcd on the same disk")
    runner.run_stressor("lab", "up", "--profile", "plain", *lab_options)
    runner.run_stressor("lab", "heal")
    _print_heading("2. Test every abort method on a harmless sleep process, before any load")
    click.echo(runner.run_stressor("drill"), nl=False)
    _run_refusal_step(runner)
    _run_cpu_step(runner)
    aborted = _run_disk_step(runner)
    _print_heading("6. Check both etcd clusters and look for leftovers")
    _verify_quorum_held(aborted)
    runner.run_stressor("lab", "break", "spindle", "--ms", str(LAB_DEFAULT_MS))
    click.echo(runner.run_stressor("lab", "status"), nl=False)
    click.echo(runner.run_stressor("cleanup", "--run", aborted["run"]), nl=False)
    _print_heading(f"Done in {time.monotonic() - started_s:.0f} s. Try next")
    for line in _list_next_steps(aborted["run"], paths):
        _print_line(line)


def _run_refusal_step(runner: DemoRunner) -> None:
    _print_heading("3. Storage load next to an etcd is refused unless the cluster is disposable")
    document = yaml.safe_load(runner.paths.inventory.read_text())
    document["all"]["vars"]["disposable"] = False
    strict_inventory = runner.paths.state / "inventory-not-disposable.yaml"
    strict_inventory.write_text(yaml.safe_dump(document, sort_keys=False))
    args = ("run", str(runner.phases / "demo-disk.yaml"), "--inventory", str(strict_inventory))
    # Otherwise preflight would refuse first, because there is no snapshot.
    reason = "snapshot=the lab is rebuilt, not restored"
    runner.run_stressor(*args, "--accept", reason, expect=ExitCode.REFUSED)
    _print_line("Refused, as expected. The lab's real inventory sets `disposable: true`, which allows")
    _print_line("the disk phase below to start. Its report says so at the top.")


def _run_cpu_step(runner: DemoRunner) -> None:
    _print_heading("4. A CPU phase: arm the guards, start the load, stop it and prove that it is gone")
    runner.run_stressor("run", str(runner.phases / "demo-cpu.yaml"))


def _run_disk_step(runner: DemoRunner) -> dict[str, Any]:
    _print_heading("5. A disk phase on the disk that two etcds share: a limit is breached and the run aborts")
    runner.run_stressor("lab", "break", "spindle", "--ms", str(SLOW_DISK_MS))
    runner.run_stressor("run", str(runner.phases / "demo-disk.yaml"), expect=ExitCode.BREACH)
    click.echo(runner.run_stressor("report"), nl=False)
    report: dict[str, Any] = json.loads(runner.run_stressor("report", "-o", "json"))
    stop = report["stop"]
    sample_s, proofs = stop["sample_s"], [host["proven_s"] for host in stop["hosts"]]
    if sample_s is None or None in proofs or not proofs:
        raise DemoFailed("the report has no time for the breaching sample, or a host was not proven free of load")
    proven_s = max(proofs)
    _print_line(f"sample arrived      {sample_s:8.3f} s")
    _print_line(f"kill sent           {stop['ordered_s']:8.3f} s  (+{stop['ordered_s'] - sample_s:.3f})")
    _print_line(f"last host proven    {proven_s:8.3f} s  (+{proven_s - sample_s:.3f})")
    return report


def _verify_quorum_held(report: Mapping[str, Any]) -> None:
    """Check that every etcd_has_leader sample was 1, and print how many samples arrived."""
    leaders = [s for s in report["signals"] if s["signal"] == "etcd_has_leader"]
    lost = [s["source"] for s in leaders if s["low"] != 1]
    if lost or not leaders:
        raise DemoFailed(f"etcd had no leader at times, according to {', '.join(lost) or 'no samples'}")
    for series in leaders:
        received = series["count"] - series["unknown"]
        _print_line(
            f"etcd {series['source']:<10} had a leader in all {received} samples that arrived, of {series['count']}"
        )


def _list_next_steps(run: str, paths: LabPaths) -> tuple[str, ...]:
    return (
        f"  export STRESSOR_INVENTORY={paths.inventory}",
        "  .venv/bin/stressor run phases/demo.yaml     and, from another terminal,",
        "  .venv/bin/stressor abort                    at any moment",
        f"  .venv/bin/stressor report {run} -o html > report.html",
        "  .venv/bin/stressor lab break apiserver all  an abort needs no API: try it",
        "  .venv/bin/stressor lab down                 remove the lab",
    )


def _print_heading(text: str) -> None:
    _print_line("")
    _print_line(f"=== {text}")


def _print_line(text: str) -> None:
    click.echo(re.sub(r"\s+$", "", text), err=True)
