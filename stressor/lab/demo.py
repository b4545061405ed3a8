"""`stressor demo`: a load test, a breach and an abort, on the lab or simulated.

On the lab, each step runs the real command as a child process and fails the demo on an unexpected exit code.
"""

from __future__ import annotations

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

from stressor import shipped
from stressor.errors import ExitCode, StressorError
from stressor.lab import places as p
from stressor.lab.simulated import show
from stressor.lifeline import get_state_dir

SLOW_DISK_MS = 20
"""With 32 synced writers on a disk with 20 ms flushes, an etcd fsync exceeds the immediate gate's 0.5 s limit. Without
load it stays well below a tenth of that."""
LAB_DEFAULT_MS = 1
STEP_TIMEOUT_S = 1500.0


class DemoFailed(StressorError):
    """A demo step had an unexpected result."""

    exit_code = ExitCode.FAILED


@dataclass(frozen=True, slots=True)
class Stage:
    """Runs the demo's commands."""

    phases: Path
    places: p.Places
    env: Mapping[str, str]

    def stressor(self, *words: str, expect: int = 0) -> str:
        """Run a stressor command and return its stdout. Raises DemoFailed."""
        _say(f"$ stressor {' '.join(words)}")
        done = subprocess.run(
            (sys.executable, "-m", "stressor", *words),
            env=dict(self.env),
            stdout=subprocess.PIPE,
            timeout=STEP_TIMEOUT_S,
            check=False,
        )
        output = done.stdout.decode("utf-8", "replace")
        if done.returncode != expect:
            click.echo(output)
            raise DemoFailed(f"`stressor {words[0]}` exited with {done.returncode}, expected {expect}")
        return output


@click.command()
@click.option(
    "--phases",
    type=click.Path(exists=True, file_okay=False, path_type=Path),
    default=shipped.get_data_dir("phases"),
    help="Directory that holds demo-cpu.yaml and demo-disk.yaml.",
)
@click.option("--simulated", is_flag=True, help="Replay a simulated incident in 20 s. Needs no root or cluster.")
def demo(phases: Path, simulated: bool) -> None:
    """Run a demo on the lab: load, a breached limit, abort, proof and report.

    \b
    Example:
      stressor demo --simulated
    """
    if simulated:
        show(get_state_dir(os.environ))
        return
    began_s = time.monotonic()
    places = p.places()
    env = {**os.environ, "STRESSOR_INVENTORY": str(places.inventory)}
    stage = Stage(phases, places, env)
    _title("1. A real three-node Kubernetes, and another cluster's etcd on the same disk")
    stage.stressor("lab", "up", "--profile", "plain")
    stage.stressor("lab", "heal")
    _title("2. Test every abort method on a harmless sleep process, before any load")
    click.echo(stage.stressor("drill"), nl=False)
    _refusal(stage)
    _cpu(stage)
    aborted = _disk(stage)
    _title("6. Check both etcd clusters and look for leftovers")
    _etcd(aborted)
    stage.stressor("lab", "break", "spindle", "--ms", str(LAB_DEFAULT_MS))
    click.echo(stage.stressor("lab", "status"), nl=False)
    click.echo(stage.stressor("cleanup", "--run", aborted["run"]), nl=False)
    _title(f"Done in {time.monotonic() - began_s:.0f} s. Try next")
    for line in _next_steps(aborted["run"], places):
        _say(line)


def _refusal(stage: Stage) -> None:
    _title("3. Storage load next to an etcd is refused unless the cluster is disposable")
    document = yaml.safe_load(stage.places.inventory.read_text())
    document["all"]["vars"]["disposable"] = False
    guarded = stage.places.state / "inventory-not-disposable.yaml"
    guarded.write_text(yaml.safe_dump(document, sort_keys=False))
    words = ("run", str(stage.phases / "demo-disk.yaml"), "--inventory", str(guarded))
    # Otherwise preflight would refuse first, because there is no snapshot.
    reason = "snapshot=the lab is rebuilt, not restored"
    stage.stressor(*words, "--accept", reason, expect=ExitCode.REFUSED)
    _say("Refused, as expected. The lab's real inventory sets `disposable: true`, which allows")
    _say("the disk phase below to start. Its report says so at the top.")


def _cpu(stage: Stage) -> None:
    _title("4. A CPU phase: arm the guards, start the load, stop it and prove that it is gone")
    stage.stressor("run", str(stage.phases / "demo-cpu.yaml"))


def _disk(stage: Stage) -> dict[str, Any]:
    _title("5. A disk phase on the disk that two etcds share: a limit is breached and the run aborts")
    stage.stressor("lab", "break", "spindle", "--ms", str(SLOW_DISK_MS))
    stage.stressor("run", str(stage.phases / "demo-disk.yaml"), expect=ExitCode.BREACH)
    click.echo(stage.stressor("report"), nl=False)
    report: dict[str, Any] = json.loads(stage.stressor("report", "-o", "json"))
    stop = report["stop"]
    sample_s, proofs = stop["sample_s"], [host["proven_s"] for host in stop["hosts"]]
    if sample_s is None or None in proofs or not proofs:
        raise DemoFailed("the report has no time for the breaching sample, or a host was not proven free of load")
    proven_s = max(proofs)
    _say(f"sample arrived      {sample_s:8.3f} s")
    _say(f"kill sent           {stop['ordered_s']:8.3f} s  (+{stop['ordered_s'] - sample_s:.3f})")
    _say(f"last host proven    {proven_s:8.3f} s  (+{proven_s - sample_s:.3f})")
    return report


def _etcd(report: Mapping[str, Any]) -> None:
    """Check that every etcd_has_leader sample was 1, and print how many samples arrived."""
    leaders = [s for s in report["signals"] if s["signal"] == "etcd_has_leader"]
    lost = [s["source"] for s in leaders if s["low"] != 1]
    if lost or not leaders:
        raise DemoFailed(f"etcd had no leader at times, according to {', '.join(lost) or 'no samples'}")
    for one in leaders:
        known = one["count"] - one["unknown"]
        _say(f"etcd {one['source']:<10} had a leader in {known} of {one['count']} samples")


def _next_steps(run: str, places: p.Places) -> tuple[str, ...]:
    return (
        f"  export STRESSOR_INVENTORY={places.inventory}",
        "  .venv/bin/stressor run phases/demo.yaml     and, from another terminal,",
        "  .venv/bin/stressor abort                    at any moment",
        f"  .venv/bin/stressor report {run} -o html > report.html",
        "  .venv/bin/stressor lab break apiserver all  an abort needs no API: try it",
        "  .venv/bin/stressor lab down                 remove the lab",
    )


def _title(text: str) -> None:
    _say("")
    _say(f"=== {text}")


def _say(text: str) -> None:
    click.echo(re.sub(r"\s+$", "", text), err=True)
