"""Query a Prometheus metrics profile for each phase after a nightly run."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path

from stressor.access.prometheus.client import PrometheusServer, create_prometheus_client, run_queries
from stressor.access.prometheus.profile import load_metrics_profile
from stressor.access.prometheus.query import MetricsProfile, QueryResult, TimeSpan
from stressor.access.state.lifeline import get_journal_path, get_state_dir
from stressor.base.common.options import parse_assignments
from stressor.base.common.run_options import RunOptions
from stressor.base.errors import COMPLETED_CODES, StressorError
from stressor.engine.journal.reader import read_journal
from stressor.load.run.child_process import ChildRunResult
from stressor.measure.report.results.phases import get_phase_spans
from stressor.track.history import service as history_service
from stressor.track.history.model import PhaseQueryResult, get_query_problems, summarize_query

QUERIES_TIMEOUT_S = 300.0
"""For all queries of a run together; the default of `stressor metrics`."""


@dataclass(frozen=True, slots=True)
class NightlyMetricsOptions:
    """A metrics profile to query for `phases`; empty means all phases."""

    profile: MetricsProfile
    server: PrometheusServer
    phases: tuple[str, ...] = ()


def parse_metrics_options(options: RunOptions) -> NightlyMetricsOptions | None:
    """Load the files of validated options. Return None without --metrics. Raises ConfigError."""
    if options.metrics is None or options.prometheus is None:
        return None
    token_file = None if options.token_file is None else Path(options.token_file)
    ca_file = None if options.ca_file is None else Path(options.ca_file)
    return NightlyMetricsOptions(
        load_metrics_profile(Path(options.metrics), parse_assignments(options.metrics_variables), options.step),
        create_prometheus_client(options.prometheus, token_file, ca_file, options.prometheus_proxy),
        tuple(dict.fromkeys(options.metrics_phase)),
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
