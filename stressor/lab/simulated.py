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
from stressor.engine.clock import BootClock
from stressor.errors import StressorError
from stressor.journal import JournalHeader, JournalRecord, JournalWriter, read_journal
from stressor.model import Plan
from stressor.report.lines import format_row
from stressor.report.page.render import render_html_report
from stressor.supervisor import build_supervised_argv
from stressor.testing.incident import NEIGHBOUR, incident
from stressor.testing.recorded import records

MADE_UP = "SIMULATED: the controller is real; hosts and measurements are not."
STORY = (
    f"Disk load on two workers slowed the etcd of another cluster, {NEIGHBOUR}, whose storage "
    "was believed to be separate. Its first slow fsync stopped all load."
)
PATIENCE_S = 30.0


def show(state: Path) -> None:
    """Play the simulated incident (about 20 s). Raises JournalError or StressorError."""
    sim = incident(f"s{secrets.token_hex(3)}")
    sim.run()
    path, clock = state / "simulated" / sim.plan.run / "journal.jsonl", BootClock.start()
    click.echo(MADE_UP)
    journal = JournalWriter(path, header(sim.plan, clock.unix_s(), clock.anchor_s), clock=clock.now_s)
    with subprocess.Popen(build_supervised_argv((sys.executable, "-m", "stressor", "watch", str(path)))) as watch:
        try:
            _play(records(sim), journal, clock)
            if watch.wait(PATIENCE_S) != 0:
                raise StressorError(f"`stressor watch` exited with {watch.returncode}")
        finally:
            watch.terminate()
    page = path.with_name("report.html")
    page.write_text(render_html_report(read_journal(path)), encoding="utf-8")
    click.echo("\n".join(["", *format_row("SIMULATED", STORY), f"PAGE      {page.as_uri()}"]))


def header(plan: Plan, unix_s: float, boot_s: float) -> JournalHeader:
    who = ("demo", "simulator", ("stressor", "demo", "--simulated"), MADE_UP, os.getpid())
    return JournalHeader(plan.run, plan.cluster, plan.suite, unix_s, boot_s, *who, version=__version__)


def _play(story: Iterable[JournalRecord], journal: JournalWriter, clock: BootClock) -> None:
    for record in story:
        time.sleep(max(0.0, record.t - clock.now_s()))
        journal.append(record.kind, record.t, record.data)
    journal.close(PATIENCE_S)
