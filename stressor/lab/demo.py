"""`stressor demo`: a load test, a breach and an abort, on the lab or simulated.

On the lab, each step runs the real command as a child process and fails the demo on an unexpected exit code.
"""

import json
import os
import re
import secrets
import subprocess
import sys
import textwrap
import time
from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import click
import yaml

from stressor import __version__, shipped
from stressor.common.clock import BootClock
from stressor.common.supervisor import build_supervised_argv
from stressor.common.text import WIDTH, format_row
from stressor.controller.effects import RecordDecision
from stressor.errors import ExitCode, StressorError
from stressor.journal.reader import JournalHeader, JournalRecord, read_journal
from stressor.journal.writer import JournalWriter
from stressor.lab.paths import LabPaths, resolve_lab_paths
from stressor.lab.simulation.capacity import create_capacity_search
from stressor.lab.simulation.incident import NEIGHBOUR, create_incident, to_journal_records
from stressor.model import Plan
from stressor.report.capacity import build_capacity_line
from stressor.report.html.render import render_html_report
from stressor.report.phases import evaluate_phases
from stressor.state.lifeline import get_state_dir

# `--simulated` writes a simulated run to a journal in real time, for the real `watch` and `report`. The journal is
# stored apart from real runs, so that history, the exporter and `report` never pick it up.

SIMULATION_NOTICE = "SIMULATED: the controller is real; hosts and measurements are not."
CAPACITY_STORY = "SIMULATED, 1 of 2: CPU load rises on a control-plane node until API writes slow down (fast-forward)."
INCIDENT_STORY = (
    "SIMULATED, 2 of 2: disk load on two workers slows the etcd of another cluster. "
    "Its first slow fsync stops all load."
)
"""The live screen shows this on every frame."""
DECISION_PAUSE_S = 0.5
SIMULATION_SUMMARY = (
    f"Disk load on two workers slowed the etcd of another cluster, {NEIGHBOUR}, whose storage "
    "was believed to be separate. Its first slow fsync stopped all load."
)
SIMULATION_WAIT_S = 30.0


def run_simulated_demo(state_root: Path) -> None:
    """Show a capacity search, then play the incident (about 20 s in all). Raises JournalError or StressorError."""
    click.echo(SIMULATION_NOTICE)
    capacity, capacity_page = _show_capacity_search(state_root / "simulated")
    incident_page = _play_incident(state_root / "simulated")
    # The live screen has hidden the first result. Addresses are not wrapped, so that they can be copied.
    click.echo("\n".join(["", *format_row("SIMULATED", f"1. {capacity}"), f"PAGE      {capacity_page.as_uri()}"]))
    click.echo("\n".join([*format_row("SIMULATED", f"2. {SIMULATION_SUMMARY}"), f"PAGE      {incident_page.as_uri()}"]))


def _show_capacity_search(folder: Path) -> tuple[str, Path]:
    """Print the decisions of a healthy CPU ramp. Return its result and the path of its report."""
    sim = create_capacity_search(f"s{secrets.token_hex(3)}")
    sim.run()
    click.echo("\n".join(["", *textwrap.wrap(CAPACITY_STORY, WIDTH)]))
    for _, item in sim.history:
        if isinstance(item, RecordDecision):
            click.echo("\n".join(format_row("search", item.text)))
            time.sleep(DECISION_PAUSE_S if sys.stdout.isatty() else 0.0)
    path, clock = folder / sim.plan.run / "journal.jsonl", BootClock.start()
    header = build_simulated_header(sim.plan, clock.unix_s() - sim.at_s, clock.anchor_s - sim.at_s, CAPACITY_STORY)
    journal = JournalWriter(path, header, clock=clock.now_s)
    for record in to_journal_records(sim):
        journal.append(record.kind, record.t, record.data)
    journal.close(SIMULATION_WAIT_S)
    (line,) = map(build_capacity_line, evaluate_phases(read_journal(path)))
    result = f"{line.resource} capacity is {line.amount}, {line.detail}."
    click.echo("\n".join([*format_row("RESULT", result), "", *textwrap.wrap(INCIDENT_STORY, WIDTH)]))
    return result, _write_html_report(path)


def _play_incident(folder: Path) -> Path:
    """Play the incident in real time under `stressor watch`. Return the path of its report."""
    sim = create_incident(f"s{secrets.token_hex(3)}")
    sim.run()
    path, clock = folder / sim.plan.run / "journal.jsonl", BootClock.start()
    header = build_simulated_header(sim.plan, clock.unix_s(), clock.anchor_s, INCIDENT_STORY)
    journal = JournalWriter(path, header, clock=clock.now_s)
    with subprocess.Popen(build_supervised_argv((sys.executable, "-m", "stressor", "watch", str(path)))) as watch:
        try:
            _replay_records(to_journal_records(sim), journal, clock)
            if watch.wait(SIMULATION_WAIT_S) != 0:
                raise StressorError(f"`stressor watch` exited with {watch.returncode}")
        finally:
            watch.terminate()
    return _write_html_report(path)


def _write_html_report(journal_path: Path) -> Path:
    report_path = journal_path.with_name("report.html")
    report_path.write_text(render_html_report(read_journal(journal_path)), encoding="utf-8")
    return report_path


def build_simulated_header(plan: Plan, unix_s: float, boot_s: float, story: str = SIMULATION_NOTICE) -> JournalHeader:
    origin = ("demo", "simulator", ("stressor", "demo", "--simulated"), story, os.getpid())
    return JournalHeader(plan.run, plan.cluster, plan.suite, unix_s, boot_s, *origin, version=__version__)


def _replay_records(run_records: Iterable[JournalRecord], journal: JournalWriter, clock: BootClock) -> None:
    for record in run_records:
        time.sleep(max(0.0, record.t - clock.now_s()))
        journal.append(record.kind, record.t, record.data)
    journal.close(SIMULATION_WAIT_S)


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
    "--simulated", is_flag=True, help="Simulate a capacity search and an incident in 20 s. Needs no root or cluster."
)
def demo(phases: Path, simulated: bool) -> None:
    """Run a demo on the lab: load, a breached limit, abort, proof and report.

    \b
    Example:
      stressor demo --simulated
    """
    if simulated:
        run_simulated_demo(get_state_dir(os.environ))
        return
    started_s = time.monotonic()
    paths = resolve_lab_paths()
    env = {**os.environ, "STRESSOR_INVENTORY": str(paths.inventory)}
    runner = DemoRunner(phases, paths, env)
    _print_heading("1. A real three-node Kubernetes, and another cluster's etcd on the same disk")
    runner.run_stressor("lab", "up", "--profile", "plain")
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
        _print_line(f"etcd {series['source']:<10} had a leader in {received} of {series['count']} samples")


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
