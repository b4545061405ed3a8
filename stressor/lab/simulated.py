"""`--simulated` writes a simulated run to a journal in real time, for the real `watch` and `report`. The journal is
stored apart from real runs, so that history, the exporter and `report` never pick it up."""

import os
import secrets
import subprocess
import sys
import time
from collections.abc import Iterable
from pathlib import Path

import click

from stressor import __version__
from stressor.common.clock import BootClock
from stressor.common.supervisor import build_supervised_argv
from stressor.common.text import format_row
from stressor.errors import StressorError
from stressor.journal import JournalHeader, JournalRecord, JournalWriter, read_journal
from stressor.model import Plan
from stressor.report.html.render import render_html_report
from stressor.testing.incident import NEIGHBOUR, create_incident
from stressor.testing.recorded import to_journal_records

SIMULATION_NOTICE = "SIMULATED: the controller is real; hosts and measurements are not."
SIMULATION_SUMMARY = (
    f"Disk load on two workers slowed the etcd of another cluster, {NEIGHBOUR}, whose storage "
    "was believed to be separate. Its first slow fsync stopped all load."
)
SIMULATION_WAIT_S = 30.0


def run_simulated_demo(state_root: Path) -> None:
    """Play the simulated incident (about 20 s). Raises JournalError or StressorError."""
    sim = create_incident(f"s{secrets.token_hex(3)}")
    sim.run()
    path, clock = state_root / "simulated" / sim.plan.run / "journal.jsonl", BootClock.start()
    click.echo(SIMULATION_NOTICE)
    journal = JournalWriter(path, build_simulated_header(sim.plan, clock.unix_s(), clock.anchor_s), clock=clock.now_s)
    with subprocess.Popen(build_supervised_argv((sys.executable, "-m", "stressor", "watch", str(path)))) as watch:
        try:
            _replay_records(to_journal_records(sim), journal, clock)
            if watch.wait(SIMULATION_WAIT_S) != 0:
                raise StressorError(f"`stressor watch` exited with {watch.returncode}")
        finally:
            watch.terminate()
    report_path = path.with_name("report.html")
    report_path.write_text(render_html_report(read_journal(path)), encoding="utf-8")
    click.echo("\n".join(["", *format_row("SIMULATED", SIMULATION_SUMMARY), f"PAGE      {report_path.as_uri()}"]))


def build_simulated_header(plan: Plan, unix_s: float, boot_s: float) -> JournalHeader:
    origin = ("demo", "simulator", ("stressor", "demo", "--simulated"), SIMULATION_NOTICE, os.getpid())
    return JournalHeader(plan.run, plan.cluster, plan.suite, unix_s, boot_s, *origin, version=__version__)


def _replay_records(run_records: Iterable[JournalRecord], journal: JournalWriter, clock: BootClock) -> None:
    for record in run_records:
        time.sleep(max(0.0, record.t - clock.now_s()))
        journal.append(record.kind, record.t, record.data)
    journal.close(SIMULATION_WAIT_S)
