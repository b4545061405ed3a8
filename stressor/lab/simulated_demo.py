"""`stressor demo --simulated`: write a simulated run to a journal in real time, for the real `watch` and `report`.

The journal is stored apart from real runs, so that history, the exporter and `report` never pick it up.
"""

import os
import secrets
import subprocess
import sys
import textwrap
import time
from collections.abc import Iterable
from pathlib import Path

import click

from stressor import __version__
from stressor.base.common.clock import BootClock
from stressor.base.common.supervisor import build_supervised_argv
from stressor.base.common.text import WIDTH, format_row
from stressor.base.errors import StressorError
from stressor.base.model.plans import Plan
from stressor.engine.controller.effects import RecordDecision
from stressor.engine.journal.reader import SIMULATED_ARGV, JournalHeader
from stressor.engine.journal.records import JournalRecord
from stressor.engine.journal.writer import JournalWriter
from stressor.lab.simulation.capacity import create_capacity_search
from stressor.lab.simulation.incident import NEIGHBOUR, create_incident, to_journal_records
from stressor.measure.report.formats.render import render_runs
from stressor.measure.report.results.capacity import build_capacity_line
from stressor.measure.report.runs import load_reported_runs, load_run

SIMULATION_NOTICE = "SIMULATED: the controller is real; hosts and measurements are not."
CAPACITY_STORY = (
    "SIMULATED, 1 of 2: a search for the highest CPU load on the etcd leader's node "
    "at which 99% of writes succeed within 1 s (fast-forward)."
)
INCIDENT_STORY = (
    "SIMULATED, 2 of 2: disk load on two workers slows the etcd of another cluster. "
    "Its first slow fsync stops all load."
)
"""The live screen shows this on every frame."""
DECISION_PAUSE_S = 0.4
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
    """Print the trials of a capacity search. Return its result and the path of its report."""
    sim = create_capacity_search(f"s{secrets.token_hex(3)}")
    sim.run()
    click.echo("\n".join(["", *textwrap.wrap(CAPACITY_STORY, WIDTH)]))
    for _, item in sim.history:
        if isinstance(item, RecordDecision) and item.trial is not None:
            click.echo("\n".join(format_row("search", item.text)))
            time.sleep(DECISION_PAUSE_S if sys.stdout.isatty() else 0.0)
    path, clock = folder / sim.plan.run / "journal.jsonl", BootClock.start()
    header = build_simulated_header(sim.plan, clock.unix_s() - sim.at_s, clock.anchor_s - sim.at_s, CAPACITY_STORY)
    journal = JournalWriter(path, header, clock=clock.now_s)
    for record in to_journal_records(sim):
        journal.append(record.kind, record.t, record.data)
    journal.close(SIMULATION_WAIT_S)
    (line,) = map(build_capacity_line, load_run(path).report.phases)
    result = f"{line.resource}: {line.amount}, {line.detail}."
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
    report_path.write_text(render_runs(load_reported_runs([journal_path]), "html"), encoding="utf-8")
    return report_path


def build_simulated_header(plan: Plan, unix_s: float, boot_s: float, story: str = SIMULATION_NOTICE) -> JournalHeader:
    origin = ("demo", "simulator", SIMULATED_ARGV, story, os.getpid())
    return JournalHeader(plan.run, plan.cluster, plan.suite, unix_s, boot_s, *origin, version=__version__)


def _replay_records(run_records: Iterable[JournalRecord], journal: JournalWriter, clock: BootClock) -> None:
    for record in run_records:
        time.sleep(max(0.0, record.t - clock.now_s()))
        journal.append(record.kind, record.t, record.data)
    journal.close(SIMULATION_WAIT_S)
