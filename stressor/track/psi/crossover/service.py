"""Plan and run `stressor psi crossover`, and store its measurements."""

import csv
import queue
import re
import secrets
import shlex
import time
from collections.abc import Mapping, Sequence
from dataclasses import replace
from functools import partial
from pathlib import Path

from stressor.access.ssh.base import CommandOutcome
from stressor.access.ssh.connect import connect_with_fallback
from stressor.access.state.lifeline import compute_access_digest, get_lifeline_path, read_lifeline
from stressor.base.common import userfile
from stressor.base.common.checks import CheckLevel
from stressor.base.common.fs import open_private
from stressor.base.common.process import print_stderr
from stressor.base.common.text import format_row
from stressor.base.errors import ConfigError, Refused
from stressor.base.model.hosts import Host, Role
from stressor.base.model.signals import TRIP_LIMITS
from stressor.engine.controller.etcd_coverage import list_coverage_gaps
from stressor.engine.controller.schedule import list_guarded_hosts, resolve_trip_limits
from stressor.load.preflight.checks import guard
from stressor.safety.abort.factory import create_ssh_killer
from stressor.safety.cluster.lock import get_lock_holder_id
from stressor.safety.guard.pool import GuardPool
from stressor.safety.guard.script import build_guard_command
from stressor.track.psi.crossover.analysis import (
    Benchmark,
    CrossoverData,
    CrossoverPeriod,
    assign_periods,
    build_sched_pipe_benchmark,
    count_blocks_needed,
)
from stressor.track.psi.crossover.render import (
    format_crossover_plan,
    summarize_crossovers,
)
from stressor.track.psi.crossover.runner import (
    CrossoverDesign,
    CrossoverRunner,
    GuardedBenchmarks,
    OutcomeValue,
    compute_armed_time_s,
)
from stressor.track.psi.crossover.table import parse_experiment
from stressor.track.psi.options import CrossoverOptions, RebootOptions
from stressor.track.psi.reboot.policy import BootState
from stressor.track.psi.reboot.render import MaintenanceResult
from stressor.track.psi.reboot.service import (
    ActiveMaintenance,
    MaintenanceContext,
    map_psi_by_host,
    open_maintenance_context,
    run_maintenance,
)
from stressor.track.psi.reboot.session import MaintenanceHalted, wait_until_clear
from stressor.track.tables.formulas import escape_formula

SLOW_FSYNC_S = 0.5
"""Half of etcd's default election timeout, as in a run."""
_PROBE_NAME = re.compile(r"[a-z][a-z0-9_]{0,59}")


def run_psi_crossover(target: RebootOptions, options: CrossoverOptions) -> MaintenanceResult:
    """Plan the experiment, and run it if confirmed. Raises ConfigError, Refused or LockHeld before any change."""
    context = open_maintenance_context(target, excluded_roles=frozenset({Role.CONTROL_PLANE, Role.ETCD}))
    seed = secrets.randbelow(10**6) if options.seed is None else options.seed
    design = build_design([host.name for host in context.hosts], options, seed)
    if design.benchmarks:
        _require_drills(context)
        if gaps := tuple(list_coverage_gaps(context.inventory, has_preflight=False)):
            raise Refused("\n".join(gaps), code="guard-coverage-incomplete")
    boots = context.survey_boots(on=None)
    plan = [
        *format_row("MEASURES", ", ".join(design.outcomes)),
        *format_crossover_plan(map_psi_by_host(boots), design.periods, seed),
    ]
    if target.confirm is None:
        return context.build_plan_result(plan, *(("--seed", str(seed)) if options.seed is None else ()))
    print_stderr("\n".join(plan))
    return run_maintenance(context, partial(_run_experiment, design, boots))


def build_design(hosts: Sequence[str], options: CrossoverOptions, seed: int) -> CrossoverDesign:
    """Raises ConfigError."""
    if len(hosts) < 2:
        raise ConfigError(("a crossover needs at least two workers outside the control plane",))
    benchmarks = (
        *([build_sched_pipe_benchmark(options.loops)] if options.loops else []),
        *map(_parse_probe, options.probes),
    )
    periods = assign_periods(hosts, options.blocks or count_blocks_needed(len(hosts)), seed)
    design = CrossoverDesign(periods, benchmarks, options.washout_s, options.hold_s, options.repeats)
    if len({*design.outcomes}) < len(design.outcomes):
        raise ConfigError((f"--probe: duplicate name among: {', '.join(design.outcomes)}",))
    return design


def _parse_probe(text: str) -> Benchmark:
    name, _, command = text.partition("=")
    try:
        argv = tuple(shlex.split(command))
    except ValueError as error:
        raise ConfigError((f"--probe {text}: {error}",)) from error
    if not _PROBE_NAME.fullmatch(name) or not argv:
        raise ConfigError((f"--probe {text}: write it like 'latency_s=/opt/bench --once'",))
    return Benchmark(name, argv)


def _list_guarded_hosts(context: MaintenanceContext) -> tuple[Host, ...]:
    names = list_guarded_hosts(context.inventory, (host.name for host in context.hosts))
    return tuple(map(context.inventory.get_host, names))


def _require_drills(context: MaintenanceContext) -> None:
    """Allow no load on hosts without an abort drill (I1)."""
    path = get_lifeline_path(context.state, context.inventory.cluster)
    drills = read_lifeline(path).drills if path.exists() else ()
    findings = guard.check_drills(
        [guard.CurrentAccess(host.name, compute_access_digest(host)) for host in _list_guarded_hosts(context)],
        [guard.LastDrill(record.host, record.at_unix_s, record.mechanisms, record.access) for record in drills],
        now_unix_s=time.time(),
    )
    if reasons := [f"{f.host}: {f.text}: {f.remedy}" for f in findings if f.level is not CheckLevel.PASS]:
        raise Refused("\n".join(reasons), code="drill-required")


def _run_experiment(
    design: CrossoverDesign, boots: Mapping[Host, BootState], maintenance: ActiveMaintenance
) -> MaintenanceResult:
    folder = maintenance.folder
    runner = CrossoverRunner(
        design, boots, maintenance.rolling, partial(_run_guarded, maintenance), partial(save_measurements, folder)
    )
    stop = None
    try:
        runner.run()
    except MaintenanceHalted as halted:
        stop = halted
    paths = {name: folder / f"{name}.csv" for name in design.outcomes}
    result = summarize_crossovers({name: load_experiment(path) for name, path in paths.items()})
    lines, facts = (*result.lines, f"VALUES    {folder}"), {**result.facts, "folder": str(folder)}
    result = replace(result, lines=lines, facts=facts)
    if stop is None:
        return result
    return replace(result, exit_code=stop.exit_code, result=str(stop))


def _run_guarded(
    maintenance: ActiveMaintenance, hosts: Sequence[Host], commands: Sequence[Sequence[str]]
) -> list[dict[Host, CommandOutcome]]:
    killer, session, context = create_ssh_killer(), maintenance.session, maintenance.context
    wait_until_clear(session, lambda: maintenance.permit.check_permit(hosts), context.options.timeout_s)
    maintenance.record_in_lifeline(compute_armed_time_s(len(commands)))
    transports = connect_with_fallback, killer.verify_abort_route, build_guard_command(), get_lock_holder_id()
    guard_pool = GuardPool(maintenance.name, session.clock, queue.SimpleQueue(), *transports, killer.dialer)
    limits = resolve_trip_limits(TRIP_LIMITS, SLOW_FSYNC_S)
    benchmarks = GuardedBenchmarks(guard_pool, killer, context.host_ops, session, _list_guarded_hosts(context), limits)
    return benchmarks.run(hosts, commands)


def save_measurements(folder: Path, period: CrossoverPeriod, values: Sequence[OutcomeValue]) -> None:
    """Append values to each outcome's CSV file, in the format of `stressor crossover`. Raises MaintenanceHalted."""
    try:
        # Write baseline hosts first: the reader takes the first treatment as the baseline.
        for measurement in sorted(values, key=lambda measurement: measurement.host in period.treated):
            with open(folder / f"{measurement.outcome}.csv", "a", newline="", opener=open_private) as file:
                rows = csv.writer(file, lineterminator="\n")
                if not file.tell():
                    rows.writerow(("host", "block", "period", "treatment", "value"))
                treatment = "psi" if measurement.host in period.treated else "nopsi"
                host = escape_formula(measurement.host)
                rows.writerow((host, period.block, period.number, treatment, measurement.value))
    except OSError as error:
        raise MaintenanceHalted(f"{folder}: cannot be written: {error.strerror}") from error


def load_experiment(path: Path) -> CrossoverData | str:
    """Load a table that `save_measurements` wrote, or return why it cannot be analysed."""
    try:
        return parse_experiment(path.name, userfile.decode_text(userfile.read_bytes(path, userfile.MAX_DATA_BYTES)))
    except FileNotFoundError:
        return "nothing was measured"
    except (OSError, ConfigError) as error:
        return str(error)
