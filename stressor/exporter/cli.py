"""`stressor exporter`: expose run metrics to Prometheus. It only reads journals; runs do not depend on it."""

import os
import time
from contextlib import suppress
from pathlib import Path

import click
from prometheus_client import CollectorRegistry

from stressor.errors import NOT_STARTED_CODES, ConfigError
from stressor.exporter import collector
from stressor.exporter.collector import LiveRunCollector, is_run_open
from stressor.exporter.metrics import build_finished_run_metrics
from stressor.history.ingest import build_stored_run
from stressor.history.model import StoredRun
from stressor.history.service import resolve_store_location, store_exists, store_option
from stressor.history.store import open_store
from stressor.journal.reader import Journal, read_journal
from stressor.net.client import is_loopback
from stressor.net.server import create_metrics_server
from stressor.regression import sources
from stressor.regression.cli import RuleOverrides, ack_option, load_acks, rule_options
from stressor.regression.detect import Ack, RegressionStatus, evaluate_regressions
from stressor.report.status import JOURNAL_SILENCE_S
from stressor.state.lookup import find_journal

DEFAULT_LISTEN_ADDRESS = "127.0.0.1:10380"
"""Outside the range of registered Prometheus exporter ports, which is full."""
LOWEST_CPU_PRIORITY = 19


@click.group()
def exporter() -> None:
    """Export live and finished runs as Prometheus metrics.

    \b
    Example:
      stressor exporter serve
    """


@exporter.command("serve")
@click.option(
    "--listen", default=DEFAULT_LISTEN_ADDRESS, show_default=True, metavar="ADDRESS:PORT", help="Address to listen on."
)
def serve_metrics(listen: str) -> None:
    """Serve live run metrics at /metrics until Ctrl-C.

    The exporter only reads run journals, at the lowest CPU priority. It is optional, and can start before or during a
    run. For alert rules and a dashboard, see `stressor manifests`.
    """
    address, port = _parse_listen_address(listen)
    os.nice(LOWEST_CPU_PRIORITY)
    registry = CollectorRegistry()
    registry.register(LiveRunCollector())
    try:
        http_server = create_metrics_server(address, port, registry)
    except OSError as error:
        raise ConfigError((f"--listen {listen}: {error.strerror}",)) from error
    if not is_loopback(address):
        click.echo("WARNING  anyone who can reach this address can read your host names", err=True)
    host = f"[{address}]" if ":" in address else address
    click.echo(f"http://{host}:{http_server.server_port}/metrics", err=True)
    with suppress(KeyboardInterrupt):
        http_server.serve_forever()


def _parse_listen_address(listen: str) -> tuple[str, int]:
    address, _, port = listen.rpartition(":")
    if not address or not port.isdecimal() or int(port) > 65535:
        raise ConfigError((f"--listen {listen}: expected ADDRESS:PORT, for example {DEFAULT_LISTEN_ADDRESS}",))
    return address.removeprefix("[").removesuffix("]"), int(port)


@exporter.command("textfile")
@click.argument("run", required=False, help="Run ID or path of a journal. Default: the latest run.")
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
def export_textfile(
    run: str | None,
    out: Path,
    directions: tuple[str, ...],
    precisions: tuple[str, ...],
    max_p: float,
    ack: str | None,
    store: str | None,
) -> None:
    """Write the results of a finished run for node_exporter's textfile collector.

    If the run is in the history, the file includes its regressions. `stressor nightly
    --textfile FILE.prom` writes the same file automatically.
    """
    path, rules = collector.validate_textfile_path(out), RuleOverrides.from_options(directions, precisions, max_p)
    acks = load_acks(ack)
    journal = read_journal(find_journal(run))
    stored_run = build_stored_run(journal)
    if stored_run.exit_code in NOT_STARTED_CODES:
        raise ConfigError((f"run {stored_run.run} was refused before any load started. Choose another run.",))
    ended_unix_s = _get_end_time(journal, stored_run)
    status = _evaluate_against_history(stored_run, resolve_store_location(store), rules, acks)
    families = build_finished_run_metrics(
        stored_run,
        ended_unix_s,
        is_run_open(stored_run.run, stored_run.cluster),
        status.evaluations,
        status.acknowledged,
    )
    try:
        collector.write_textfile(path, families)
    except OSError as error:
        raise ConfigError((f"{path}: cannot be written: {error.strerror}",)) from error


def _get_end_time(journal: Journal, run: StoredRun) -> float | None:
    """Return the Unix end time, or None if the run was killed. Raises ConfigError if it is still running."""
    assert journal.header is not None
    last_s = journal.records[-1].t if journal.records else 0.0
    if run.exit_code is not None:
        return journal.header.anchor_unix_s + last_s
    now_s = time.clock_gettime(time.CLOCK_BOOTTIME) - journal.header.anchor_boot_s
    if abs(now_s - last_s) <= JOURNAL_SILENCE_S:
        raise ConfigError((f"run {run.run} is still running. For live metrics, use `stressor exporter serve`.",))
    return None


def _evaluate_against_history(
    run: StoredRun, location: str, overrides: RuleOverrides, acks: tuple[Ack, ...]
) -> RegressionStatus:
    """Evaluate `run` against earlier runs. The result is empty if the history does not contain it."""
    if not store_exists(location):
        return RegressionStatus({})
    with open_store(location) as store:
        history = sources.read_suite_history(store, run, overrides.defaults).history
    return evaluate_regressions(overrides.apply_to(history), acks)
