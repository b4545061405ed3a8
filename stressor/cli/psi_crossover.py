"""`stressor psi crossover`, which runs the experiment, and `stressor crossover`, which analyses a table."""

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

from stressor import userfile
from stressor.checks import drill
from stressor.checks.base import CheckLevel
from stressor.cli.holder import get_lock_holder_id
from stressor.cli.maintenance import Ground, Maintenance, ground_of, has_psi, maintain
from stressor.cli.night_run import print_warning
from stressor.cli.private import private
from stressor.cli.psi_options import Aim, Crossed
from stressor.cli.wiring_ssh import create_ssh_killer
from stressor.config.experiment import parse_experiment
from stressor.core.crossover import Experiment
from stressor.core.etcd_coverage import list_coverage_gaps
from stressor.core.periods import Period, blocks_needed, dealt
from stressor.core.reboots import Boot
from stressor.core.schedule import list_guarded_hosts, resolve_trip_limits
from stressor.engine.fleet import GuardPool
from stressor.engine.maintenance.course import Halted, until
from stressor.engine.maintenance.crossover import Crossing, Design, Value
from stressor.engine.maintenance.guarded import Guarded, most_s
from stressor.errors import ConfigError, Refused
from stressor.guard.script import build_guard_command
from stressor.lifeline import compute_access_digest, get_lifeline_path, read_lifeline
from stressor.model import TRIP_LIMITS, Host, Role
from stressor.probes.outcomes import Benchmark, sched_pipe
from stressor.remote.base import CommandOutcome
from stressor.remote.connect import connect_with_fallback
from stressor.report.lines import row
from stressor.report.maintenance import Ending, crossed, lot
from stressor.tables.formulas import escape_formula

SLOW_FSYNC_S = 0.5
"""Half of etcd's default election timeout, as in a run."""
_NAME = re.compile(r"[a-z][a-z0-9_]{0,59}")


def crossover(aim: Aim, asked: Crossed) -> Ending:
    """Plan the experiment, and run it if confirmed. Raises ConfigError, Refused or LockHeld before any change."""
    ground = ground_of(aim, spared=frozenset({Role.CONTROL_PLANE, Role.ETCD}))
    seed = secrets.randbelow(10**6) if asked.seed is None else asked.seed
    design = design_of([host.name for host in ground.hosts], asked, seed)
    if design.benchmarks:
        _refuse_undrilled(ground)
        if gaps := tuple(list_coverage_gaps(ground.inventory, has_preflight=False)):
            raise Refused("\n".join(gaps))
    boots = ground.survey(on=None)
    plan = [
        *row("MEASURES", ", ".join(design.outcomes)),
        *lot(has_psi(boots), design.periods, seed),
    ]
    if aim.confirm is None:
        return ground.planned(plan, *(("--seed", str(seed)) if asked.seed is None else ()))
    print_warning("\n".join(plan))
    return maintain(ground, partial(_cross, design, boots))


def design_of(hosts: Sequence[str], asked: Crossed, seed: int) -> Design:
    """Raises ConfigError."""
    if len(hosts) < 2:
        raise ConfigError(("a crossover needs at least two workers outside the control plane",))
    benchmarks = (*([sched_pipe(asked.loops)] if asked.loops else []), *map(_probe, asked.probes))
    periods = dealt(hosts, asked.blocks or blocks_needed(len(hosts)), seed)
    design = Design(periods, benchmarks, asked.washout_s, asked.hold_s, asked.repeats)
    if len({*design.outcomes}) < len(design.outcomes):
        raise ConfigError((f"--probe: duplicate name among: {', '.join(design.outcomes)}",))
    return design


def _probe(text: str) -> Benchmark:
    name, _, command = text.partition("=")
    try:
        argv = tuple(shlex.split(command))
    except ValueError as error:
        raise ConfigError((f"--probe {text}: {error}",)) from error
    if not _NAME.fullmatch(name) or not argv:
        raise ConfigError((f"--probe {text}: write it like 'latency_s=/opt/bench --once'",))
    return Benchmark(name, argv)


def _guarded(ground: Ground) -> tuple[Host, ...]:
    names = list_guarded_hosts(ground.inventory, (host.name for host in ground.hosts))
    return tuple(map(ground.inventory.get_host, names))


def _refuse_undrilled(ground: Ground) -> None:
    """Allow no load on hosts without an abort drill (I1)."""
    path = get_lifeline_path(ground.state, ground.inventory.cluster)
    drills = read_lifeline(path).drills if path.exists() else ()
    found = drill.check_drills(
        [drill.CurrentAccess(host.name, compute_access_digest(host)) for host in _guarded(ground)],
        [drill.LastDrill(one.host, one.at_unix_s, one.mechanisms, one.access) for one in drills],
        now_unix_s=time.time(),
    )
    if whys := [f"{f.host}: {f.text}: {f.remedy}" for f in found if f.level is not CheckLevel.PASS]:
        raise Refused("\n".join(whys))


def _cross(design: Design, boots: Mapping[Host, Boot], work: Maintenance) -> Ending:
    folder = work.folder
    crossing = Crossing(design, boots, work.rolling, partial(_run, work), partial(keep, folder))
    stop = None
    try:
        crossing.run()
    except Halted as halted:
        stop = halted
    paths = {name: folder / f"{name}.csv" for name in design.outcomes}
    ending = crossed({name: experiment_of(path) for name, path in paths.items()})
    lines, facts = (*ending.lines, f"VALUES    {folder}"), {**ending.facts, "folder": str(folder)}
    ending = replace(ending, lines=lines, facts=facts)
    if stop is None:
        return ending
    return replace(ending, exit_code=stop.exit_code, result=str(stop))


def _run(
    work: Maintenance, hosts: Sequence[Host], commands: Sequence[Sequence[str]]
) -> list[dict[Host, CommandOutcome]]:
    killer, course, ground = create_ssh_killer(), work.course, work.ground
    until(course, lambda: work.mandate.doubts(hosts), ground.aim.timeout_s)
    work.announce(most_s(len(commands)))
    ways = (
        connect_with_fallback,
        killer.verify_abort_route,
        build_guard_command(),
        get_lock_holder_id(),
        killer.dialer,
    )
    fleet = GuardPool(work.name, course.clock, queue.SimpleQueue(), *ways)
    limits = resolve_trip_limits(TRIP_LIMITS, SLOW_FSYNC_S)
    return Guarded(fleet, killer, ground.site, course, _guarded(ground), limits).run(hosts, commands)


def keep(folder: Path, period: Period, values: Sequence[Value]) -> None:
    """Append values to each outcome's CSV file, in the format of `stressor crossover`. Raises MaintenanceHalted."""
    try:
        # Write baseline hosts first: the reader takes the first treatment as the baseline.
        for one in sorted(values, key=lambda one: one.host in period.treated):
            with open(folder / f"{one.outcome}.csv", "a", newline="", opener=private) as file:
                rows = csv.writer(file, lineterminator="\n")
                if not file.tell():
                    rows.writerow(("host", "block", "period", "treatment", "value"))
                treatment = "psi" if one.host in period.treated else "nopsi"
                host = escape_formula(one.host)
                rows.writerow((host, period.block, period.number, treatment, one.value))
    except OSError as error:
        raise Halted(f"{folder}: cannot be written: {error.strerror}") from error


def experiment_of(path: Path) -> Experiment | str:
    """Load a table that `save_measurements` wrote, or return why it cannot be analysed."""
    try:
        return parse_experiment(path.name, userfile.decode_text(userfile.read_bytes(path, userfile.MAX_DATA_BYTES)))
    except FileNotFoundError:
        return "nothing was measured"
    except (OSError, ConfigError) as error:
        return str(error)
