"""`stressor exporter`: expose run metrics to Prometheus. It only reads journals; runs do not depend on it."""

import os
from contextlib import suppress
from pathlib import Path

import click

from stressor.base.common.startup import announce_startup
from stressor.base.errors import ConfigError
from stressor.track.history.options import store_option
from stressor.track.regression.options import ack_option, rule_options
lazy from stressor.track.exporter.textfile import export_run, validate_textfile_path
lazy from stressor.track.regression.acks import load_acks
lazy from stressor.track.regression.overrides import RuleOverrides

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
    with announce_startup():
        from prometheus_client import CollectorRegistry

        from stressor.access.net.client import is_loopback
        from stressor.access.net.server import create_metrics_server
        from stressor.track.exporter.collector import LiveRunCollector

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
    with announce_startup():
        path, rules = validate_textfile_path(out), RuleOverrides.from_options(directions, precisions, max_p)
    export_run(run, path, rules, load_acks(ack), store)
