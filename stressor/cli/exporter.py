"""`stressor exporter`: expose run metrics to Prometheus. It only reads journals; runs do not depend on it."""

import os
import time
from contextlib import suppress
from pathlib import Path

import click
from prometheus_client import CollectorRegistry

from stressor.cli import nights_store, prom_file
from stressor.cli.changepoints import Ruling, accepted, ack_option, rule_options
from stressor.cli.page_server import server
from stressor.cli.runs import find_journal
from stressor.cli.served_runs import ServedRuns, is_open
from stressor.cli.stores import is_there, place, store_option
from stressor.core.past import PastRun
from stressor.core.tonight import Ack, Tonight, tonight
from stressor.errors import ConfigError
from stressor.history.store import open_store
from stressor.journal import Journal, read_journal
from stressor.remote.web import is_here
from stressor.report.night import UNSTARTED
from stressor.report.past import past
from stressor.report.status import SILENCE_S
from stressor.report.textfile import ended

LISTEN = "127.0.0.1:10380"
"""Outside the range of registered Prometheus exporter ports, which is full."""
LEAST_PRIORITY = 19


@click.group()
def exporter() -> None:
    """Export live and finished runs as Prometheus metrics."""


@exporter.command("serve")
@click.option("--listen", default=LISTEN, show_default=True, metavar="ADDRESS:PORT", help="Address to listen on.")
def serve(listen: str) -> None:
    """Serve live run metrics at /metrics until Ctrl-C.

    The exporter only reads run journals, at the lowest CPU priority. It is optional, and can start before or during a
    run. For alert rules and a dashboard, see `stressor manifests`.
    """
    address, port = _address(listen)
    os.nice(LEAST_PRIORITY)
    registry = CollectorRegistry()
    registry.register(ServedRuns())
    try:
        page = server(address, port, registry)
    except OSError as error:
        raise ConfigError((f"--listen {listen}: {error.strerror}",)) from error
    if not is_here(address):
        click.echo("WARNING  anyone who can reach this address can read your host names", err=True)
    shown = f"[{address}]" if ":" in address else address
    click.echo(f"http://{shown}:{page.server_port}/metrics", err=True)
    with suppress(KeyboardInterrupt):
        page.serve_forever()


def _address(listen: str) -> tuple[str, int]:
    address, _, port = listen.rpartition(":")
    if not address or not port.isdecimal() or int(port) > 65535:
        raise ConfigError((f"--listen {listen}: expected ADDRESS:PORT, for example {LISTEN}",))
    return address.removeprefix("[").removesuffix("]"), int(port)


@exporter.command("textfile")
@click.argument("run", required=False)
@click.option(
    "--out",
    required=True,
    metavar="FILE.prom",
    type=click.Path(path_type=Path),
    help="Output file, in node_exporter's --collector.textfile.directory.",
)
@rule_options
@ack_option
@store_option
def textfile(
    run: str | None,
    out: Path,
    directions: tuple[str, ...],
    precisions: tuple[str, ...],
    max_p: float,
    ack: str | None,
    store: str | None,
) -> None:
    """Write the results of a finished run for node_exporter's textfile collector.

    RUN defaults to the latest run. If the run is in the history, the file includes its regressions. `stressor nightly
    --textfile FILE.prom` writes the same file automatically.
    """
    path, rules = prom_file.checked(out), Ruling.of(directions, precisions, max_p)
    acks = accepted(ack)
    journal = read_journal(find_journal(run))
    found = past(journal)
    if found.exit_code in UNSTARTED:
        raise ConfigError((f"run {found.run} was refused before any load started. Choose another run.",))
    ended_unix_s = _ended_unix_s(journal, found)
    now = _judged(found, place(store), rules, acks)
    families = ended(found, ended_unix_s, is_open(found.run, found.cluster), now.found, now.known)
    try:
        prom_file.write(path, families)
    except OSError as error:
        raise ConfigError((f"{path}: cannot be written: {error.strerror}",)) from error


def _ended_unix_s(journal: Journal, run: PastRun) -> float | None:
    """Return the Unix end time, or None if the run was killed. Raises ConfigError if it is still running."""
    assert journal.header is not None
    last_s = journal.records[-1].t if journal.records else 0.0
    if run.exit_code is not None:
        return journal.header.anchor_unix_s + last_s
    now_s = time.clock_gettime(time.CLOCK_BOOTTIME) - journal.header.anchor_boot_s
    if abs(now_s - last_s) <= SILENCE_S:
        raise ConfigError((f"run {run.run} is still running. For live metrics, use `stressor exporter serve`.",))
    return None


def _judged(run: PastRun, where: str, rules: Ruling, acks: tuple[Ack, ...]) -> Tonight:
    """Evaluate `run` against earlier runs. The result is empty if the history does not contain it."""
    if not is_there(where):
        return Tonight({})
    with open_store(where) as store:
        history = nights_store.read(store, run, rules.defaults).history
    return tonight(rules.over(history), acks)
