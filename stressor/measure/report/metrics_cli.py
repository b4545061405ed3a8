"""`stressor metrics`: run a profile of Prometheus queries over the phases of a run."""

import sys
import time
from pathlib import Path

import click

from stressor.base.common.options import output_option, parse_assignments, parse_timestamp, prometheus_proxy_option
from stressor.base.common.parameters import Duration, run_argument
lazy from stressor.access.prometheus.client import create_prometheus_client, run_queries
lazy from stressor.access.prometheus.profile import load_metrics_profile
lazy from stressor.access.prometheus.query import TimeSpan
lazy from stressor.access.prometheus.render import MetricsReport, render_metrics_json, render_metrics_text
lazy from stressor.measure.report.runs import load_phase_spans

_PATH = click.Path(path_type=Path)


@click.command("metrics")
@click.argument("profile", type=_PATH, metavar="FILE", help="Metrics profile: a YAML file of PromQL queries.")
@run_argument("Run whose phases are queried. Default: the latest run.")
@click.option("--prometheus", "url", required=True, metavar="URL", help="Prometheus base URL.")
@click.option("--start", metavar="TIME", help="Query a time range instead, from 2026-08-31T10:00:00Z for example.")
@click.option("--end", metavar="TIME", help="End of the time range (with --start).  [default: now]")
@click.option(
    "--set", "assignments", multiple=True, metavar="NAME=VALUE", help="Override a variable of FILE. Repeatable."
)
@click.option("--step", metavar="DURATION", help="Query resolution, such as 15s.  [default: from FILE]")
@click.option("--token-file", type=_PATH, help="File with a bearer token, which is never printed.")
@click.option("--ca-file", type=_PATH, help="CA bundle (PEM) that verifies an https URL.")
@prometheus_proxy_option
@click.option(
    "--timeout",
    default=300.0,
    show_default=True,
    type=Duration(click.FloatRange(1.0)),
    help="Time limit for all queries together, in seconds or like 5m.",
)
@output_option
def metrics_command(
    profile: Path,
    url: str,
    run: str | None,
    start: str | None,
    end: str | None,
    assignments: tuple[str, ...],
    step: str | None,
    prometheus_proxy: bool,
    token_file: Path | None,
    ca_file: Path | None,
    timeout: float,
    output: str,
) -> None:
    """Run the Prometheus queries in FILE for each phase of a run.

    Example profiles are in phases/metrics. Exits 6 if a query fails or returns no data.

    \b
    Example:
      stressor metrics phases/metrics/control-plane.yaml r4f09c2 --prometheus http://127.0.0.1:9090
    """
    loaded = load_metrics_profile(profile, parse_assignments(assignments), step)
    server = create_prometheus_client(url, token_file, ca_file, prometheus_proxy)
    name, spans = _resolve_spans(run, start, end)
    collected = MetricsReport(loaded.name, url, name, spans, run_queries(loaded, spans, server, timeout))
    sys.stdout.write(render_metrics_json(collected) if output == "json" else render_metrics_text(collected))
    sys.stdout.flush()
    sys.exit(int(collected.exit_code))


def _resolve_spans(run: str | None, start: str | None, end: str | None) -> tuple[str, tuple[TimeSpan, ...]]:
    """Return the run ID (empty for an explicit time range) and the spans to query."""
    if start is None:
        if end is not None:
            raise click.UsageError("--end needs --start")
        return load_phase_spans(run)
    if run is not None:
        raise click.UsageError("a run and --start cannot be used together")
    now_s = time.time()
    span = TimeSpan("", parse_timestamp(start), now_s if end is None else parse_timestamp(end))
    if span.length_s < 1 or span.to_unix_s > now_s:
        raise click.UsageError("--start must be before --end, and --end must not be in the future")
    return "", (span,)
