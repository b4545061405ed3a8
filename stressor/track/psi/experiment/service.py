"""Run `stressor psi experiment` and `psi compare`: compare Prometheus data from spans without and with PSI."""

import os
import shlex
import time
from collections.abc import Callable, Iterator
from dataclasses import dataclass, replace
from functools import partial
from importlib.resources import files
from pathlib import Path

from stressor.access.prometheus.client import PrometheusServer, create_prometheus_client, run_queries
from stressor.access.prometheus.profile import load_metrics_profile
from stressor.access.prometheus.query import MetricsProfile, QueryResult, TimeSpan
from stressor.base.common.options import parse_assignments, parse_timestamp
from stressor.base.common.process import print_stderr
from stressor.base.common.run_options import RunOptions
from stressor.base.common.text import format_row, format_timestamp
from stressor.base.errors import ConfigError, ExitCode, Refused
from stressor.load.plan.phase_file import load_suite
from stressor.load.run.child_process import ChildRunResult, build_run_command, supervise_run
from stressor.measure.report.runs import load_phase_spans
from stressor.track.psi.experiment import analysis
from stressor.track.psi.experiment.render import summarize_before_after
from stressor.track.psi.options import ExperimentOptions, MetricsSourceOptions, RebootOptions
from stressor.track.psi.reboot.render import MaintenanceResult, format_switch_plan
from stressor.track.psi.reboot.service import (
    ActiveMaintenance,
    map_psi_by_host,
    open_maintenance_context,
    run_maintenance,
)
from stressor.track.psi.reboot.session import MaintenanceHalted, wait_until_clear

QUERIES_TIMEOUT_S = 600.0
"""For about 170 sequential queries."""
_RECENT_S = 3600.0
"""Longer than any rate window."""
_PROMETHEUS_NODE_NOTE = "draining Prometheus's node restarts it and invalidates the comparison: exclude it with --host"


@dataclass(frozen=True, slots=True)
class ExperimentMonitor:
    """A Prometheus server and the queries to run on it."""

    server: PrometheusServer
    profile: MetricsProfile

    @classmethod
    def from_options(cls, source: MetricsSourceOptions) -> ExperimentMonitor:
        """Sends no request. Raises ConfigError."""
        path = source.profile or Path(str(files("stressor.track.psi.experiment") / "psi-experiment.yaml"))
        profile = load_metrics_profile(path, parse_assignments(source.overrides), source.step)
        return cls(
            create_prometheus_client(source.url, source.token_file, source.ca_file, source.prometheus_proxy), profile
        )

    def query_span(self, span: TimeSpan) -> tuple[QueryResult, ...]:
        """Run each query over each batch of `span`."""
        return run_queries(self.profile, analysis.split_into_batches(span), self.server, QUERIES_TIMEOUT_S)

    def find_current_gaps(self) -> dict[str, str]:
        """Return, by query, why it has no result right now."""
        queries = tuple(replace(query, instant=True) for query in self.profile.queries)
        now = replace(self.profile, queries=queries)
        span = TimeSpan("now", time.time() - _RECENT_S, time.time())
        return analysis.find_data_gaps(span, run_queries(now, [span], self.server, QUERIES_TIMEOUT_S))


def compare_periods(source: MetricsSourceOptions, before: str, after: str) -> MaintenanceResult:
    """`before` and `after` are each a run or START/END. Raises ConfigError."""
    monitor = ExperimentMonitor.from_options(source)
    first, last = resolve_span("before", before), resolve_span("after", after)
    if first.to_unix_s > last.from_unix_s:
        raise ConfigError(("--before must end before --after begins",))
    return summarize_before_after(
        analysis.compare_spans(first, last, (*monitor.query_span(first), *monitor.query_span(last)))
    )


def resolve_span(name: str, text: str) -> TimeSpan:
    """Parse START/END, or return the hold of a run's last phase. Raises ConfigError."""
    start, slash, end = text.partition("/")
    span = TimeSpan(name, parse_timestamp(start), parse_timestamp(end)) if slash else load_phase_spans(text)[1][-1]
    if span.problem or span.length_s < 1 or span.to_unix_s > time.time():
        reason = span.problem or "START must be before END, and END must not be in the future"
        raise ConfigError((f"--{name} {text}: {reason}",))
    return replace(span, name=name)


def run_psi_experiment(
    target: RebootOptions, source: MetricsSourceOptions, options: ExperimentOptions
) -> MaintenanceResult:
    """Plan the experiment, and run it if confirmed. Raises ConfigError, Refused or LockHeld before any change."""
    monitor, context = ExperimentMonitor.from_options(source), open_maintenance_context(target)
    if options.load is not None:
        load_suite(options.load, inventory=context.inventory)
    gaps = monitor.find_current_gaps()
    if reasons := analysis.describe_fatal_gaps(gaps):
        raise Refused("\n".join(reasons), code="experiment-metrics-missing")
    boots = context.survey_boots(on=True)
    if on := [host for host, psi in map_psi_by_host(boots).items() if psi]:
        raise Refused(
            f"{', '.join(on)}: PSI is already on, so there is no baseline: run `stressor psi disable`",
            code="psi-already-enabled",
        )
    plan = [
        *_describe_period("BEFORE", options),
        *format_switch_plan(map_psi_by_host(boots), on=True),
        *_describe_period("AFTER", options),
    ]
    plan += format_row("NOTE", _PROMETHEUS_NODE_NOTE)
    plan += format_row("WARNING", f"Prometheus has no data for {', '.join(gaps)}") if gaps else ()
    if target.confirm is None:
        return context.build_plan_result(plan)
    print_stderr("\n".join(plan))

    def run_steps(maintenance: ActiveMaintenance) -> MaintenanceResult:
        enable = partial(maintenance.switch_hosts, [*boots], on=True)
        loads: dict[str, str] = {}
        result = observe_and_compare(monitor, partial(_observe_period, maintenance, options, loads), enable)
        rows = [line for name, load in loads.items() for line in format_row("LOAD", f"{name}: {load}")]
        return replace(result, lines=(*rows, *result.lines), facts={**result.facts, "loads": loads})

    return run_maintenance(context, run_steps)


def observe_and_compare(
    monitor: ExperimentMonitor, observe: Callable[[str], TimeSpan], enable: Callable[[], None]
) -> MaintenanceResult:
    """Observe, enable PSI, observe again, and compare. Raises MaintenanceHalted."""
    before = observe("before")
    # Query now: a Prometheus without a volume loses its data when its node is drained.
    before_results = monitor.query_span(before)
    if reasons := analysis.explain_unusable_span(before, before_results):
        raise MaintenanceHalted("\n".join((*reasons, "no host was rebooted")), ExitCode.INCONCLUSIVE)
    enable()
    after = observe("after")
    return summarize_before_after(analysis.compare_spans(before, after, (*before_results, *monitor.query_span(after))))


def _describe_period(label: str, options: ExperimentOptions) -> Iterator[str]:
    activity = f"observe the existing pods for {options.observe_s:g} s"
    if options.load is not None:
        activity = shlex.join(("stressor", "run", str(options.load)))
    yield from format_row(label, f"settle for {options.settle_s:g} s; {activity}")


def _observe_period(
    maintenance: ActiveMaintenance, options: ExperimentOptions, loads: dict[str, str], name: str
) -> TimeSpan:
    """With a load, add what its last phase measured to `loads`, such as the number of pods."""
    session = maintenance.session
    session.record_note("", f"{name}: settle for {options.settle_s:g} s")
    session.wait(options.settle_s)
    session.begin_step("", f"{name}: observe")
    if options.load is None:
        started_unix_s = time.time()
        session.wait(options.observe_s)
        span = TimeSpan(name, started_unix_s, started_unix_s + options.observe_s)
    else:
        child = _run_load(maintenance, options.load)
        span = resolve_span(name, child.run)
        if child.report.phases:
            loads[name] = child.report.phases[-1].measured
    session.record_note("", f"--{name} {format_timestamp(span.from_unix_s)}/{format_timestamp(span.to_unix_s)}")
    return span


def _run_load(maintenance: ActiveMaintenance, load: Path) -> ChildRunResult:
    """Start the load as a separate run, with the usual gates and guards."""
    options = RunOptions(phasefile=str(load.absolute()), inventory=maintenance.context.inventory.source_path)
    wait_until_clear(
        maintenance.session, lambda: maintenance.permit.check_permit(()), maintenance.context.options.timeout_s
    )
    maintenance.permit.release()
    with supervise_run(build_run_command(options), os.environ, maintenance.session.is_stop_requested) as child:
        if child.exit_code != ExitCode.PASS or child.was_signalled:
            report = f": `stressor report {child.run}`" if child.run else ""
            raise MaintenanceHalted(f"the load run exited with {child.exit_code}{report}", map_run_exit_code(child))
    maintenance.permit.acquire(())
    return child


def map_run_exit_code(child: ChildRunResult) -> ExitCode:
    """Return the experiment's exit code after a run that did not pass.

    A killed run has not proven its load dead. A refused run is not REFUSED here: hosts may have been changed.
    """
    if child.exit_code in (ExitCode.BREACH, ExitCode.INTERRUPTED, ExitCode.TERMINATED):
        return ExitCode(child.exit_code)
    if child.exit_code >= ExitCode.NOT_PROVEN_DEAD:
        return ExitCode.NOT_PROVEN_DEAD
    return ExitCode.INTERRUPTED if child.was_signalled else ExitCode.FAILED
