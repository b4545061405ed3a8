"""Query a Prometheus metrics profile for each phase after a nightly run."""

import os
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import click

from stressor.common.options import combine_options
from stressor.common.verdict import exit_code_to_verdict
from stressor.errors import COMPLETED_CODES, NOT_STARTED_CODES, StressorError
from stressor.exporter.collector import is_run_open, read_journal_header
from stressor.exporter.metrics import build_finished_run_metrics
from stressor.history import service as history_service
from stressor.history.model import PhaseQueryResult, StoredRun, get_query_problems, summarize_query
from stressor.journal.reader import JournalHeader, read_journal
from stressor.nightly.result import NightlyResult
from stressor.prometheus.client import PrometheusServer, create_prometheus_client, run_queries
from stressor.prometheus.profile import load_metrics_profile
from stressor.prometheus.query import MetricsProfile, QueryResult, TimeSpan
from stressor.report.metrics_cli import parse_assignments
from stressor.report.phases import get_phase_spans
from stressor.report.prometheus import MetricFamilies
from stressor.run.child_process import ChildRunResult
from stressor.state.lifeline import get_journal_path, get_runs_dir, get_state_dir


def build_nightly_metrics(
    outcome: ChildRunResult, nightly: NightlyResult, ended_unix_s: float
) -> MetricFamilies | None:
    """Return the metrics of a nightly run, or None if no load started.

    In that case the previous file goes stale, which triggers an alert. If the run was not stored, only its end is
    reported.
    """
    header = None if outcome.exit_code in NOT_STARTED_CODES else _find_run_header(outcome, ended_unix_s)
    if header is None:
        return None
    run = nightly.run or StoredRun(
        run=header.run,
        cluster=header.cluster,
        suite=header.suite,
        started_unix_s=header.anchor_unix_s,
        verdict=exit_code_to_verdict(outcome.exit_code),
        exit_code=outcome.exit_code,
        version=header.version,
    )
    return build_finished_run_metrics(
        run, ended_unix_s, is_run_open(run.run, run.cluster), nightly.evaluations, nightly.context.acknowledged
    )


def _find_run_header(outcome: ChildRunResult, ended_unix_s: float) -> JournalHeader | None:
    """Return the run's journal header. A killed run never printed its ID, so it is matched by PID."""
    state = get_state_dir(os.environ)
    if outcome.run:
        return read_journal_header(get_journal_path(state, outcome.run))
    for path in get_runs_dir(state).glob("*/journal.jsonl"):
        header = read_journal_header(path) if path.stat().st_mtime > ended_unix_s - outcome.took_s else None
        if header is not None and header.pid == outcome.pid:
            return header
    return None


QUERIES_TIMEOUT_S = 300.0
"""For all queries of a run together; the default of `stressor metrics`."""
_PATH = click.Path(path_type=Path)
_OPTIONS = (
    click.option(
        "--metrics", type=_PATH, metavar="FILE", help="Also store and evaluate the queries of this metrics profile."
    ),
    click.option("--prometheus", metavar="URL", help="Prometheus base URL (with --metrics)."),
    click.option(
        "--metrics-phase", multiple=True, metavar="NAME", help="Query only this phase. Repeatable.  [default: all]"
    ),
    click.option(
        "--set", multiple=True, metavar="NAME=VALUE", help="Set a variable of the metrics profile. Repeatable."
    ),
    click.option("--step", metavar="DURATION", help="Query resolution, such as 15s."),
    click.option("--token-file", type=_PATH, help="File with a bearer token for Prometheus."),
    click.option("--ca-file", type=_PATH, help="CA bundle that verifies Prometheus."),
)
_DEPENDENT_OPTIONS = ("prometheus", "metrics_phase", "set", "step", "token_file", "ca_file")


def metrics_options(command: Callable[..., None]) -> Callable[..., None]:
    """Add the options that `parse_metrics_options` reads."""
    return combine_options(*_OPTIONS)(command)


@dataclass(frozen=True, slots=True)
class NightlyMetricsOptions:
    """A metrics profile to query for `phases`; empty means all phases."""

    profile: MetricsProfile
    server: PrometheusServer
    phases: tuple[str, ...] = ()


def parse_metrics_options(options: Mapping[str, Any]) -> NightlyMetricsOptions | None:
    """Return None without --metrics. Raises UsageError or ConfigError."""
    if options["metrics"] is None:
        for name in _DEPENDENT_OPTIONS:
            if options[name]:
                raise click.UsageError(f"--{name.replace('_', '-')} needs --metrics")
        return None
    if options["prometheus"] is None:
        raise click.UsageError("--metrics needs --prometheus")
    return NightlyMetricsOptions(
        load_metrics_profile(options["metrics"], parse_assignments(options["set"]), options["step"]),
        create_prometheus_client(options["prometheus"], options["token_file"], options["ca_file"]),
        tuple(dict.fromkeys(options["metrics_phase"])),
    )


def query_run_metrics(
    options: NightlyMetricsOptions | None, env: Mapping[str, str], outcome: ChildRunResult
) -> dict[str, str]:
    """Query Prometheus and save the results next to the journal. Return why each missing metric has no value.

    An incomplete run is not queried, so that its exit code is not delayed.
    """
    if options is None or outcome.exit_code not in COMPLETED_CODES or not outcome.run:
        return {}
    path = get_journal_path(get_state_dir(env), outcome.run)
    try:
        results = _run_queries(options, _select_spans(get_phase_spans(read_journal(path)), options.phases), outcome)
        history_service.save_query_results(path, outcome.run, results)
    except (StressorError, OSError) as error:
        return {query.name: f"not saved: {error}" for query in options.profile.queries}
    return get_query_problems(results)


def _select_spans(planned: Sequence[TimeSpan], names: Sequence[str]) -> Sequence[TimeSpan]:
    by_name = {span.name: span for span in planned}
    chosen = [by_name.get(name, TimeSpan(name, 0.0, 0.0, "the run has no such phase")) for name in names]
    return chosen or planned


def _run_queries(
    options: NightlyMetricsOptions, chosen: Sequence[TimeSpan], outcome: ChildRunResult
) -> list[PhaseQueryResult]:
    worse = {query.name: query.worse for query in options.profile.queries}
    if outcome.was_signalled:
        problems = ("not queried: the nightly run was interrupted",)
        results = tuple(QueryResult(name, s.name, "", problems=problems) for s in chosen for name in worse)
    else:
        results = run_queries(options.profile, chosen, options.server, QUERIES_TIMEOUT_S)
    return [summarize_query(result, worse[result.name]) for result in results]
