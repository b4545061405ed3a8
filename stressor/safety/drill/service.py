"""Run a drill: test every abort method on a harmless process, and record the results in the lifeline file.

Hosts are tested over SSH only. Only the Job test needs the Kubernetes API.
"""

import os
import secrets
import signal
import time
from collections.abc import Callable, Collection, Iterator, Sequence
from contextlib import closing
from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path

import click

from stressor.access.config.cli import start_logging_best_effort
from stressor.access.config.settings import load_settings
from stressor.access.inventory.loader import open_inventory
from stressor.access.ssh.connect import connect_with_fallback as connect
from stressor.access.ssh.connect import preload_abort_modules
from stressor.access.state.lifeline import record_drills
from stressor.access.state.protection import refuse_protected
from stressor.base.common.clock import BootClock
from stressor.base.common.log import Logger
from stressor.base.common.process import handle_signals, print_stderr
from stressor.base.common.text import escape_unprintable, format_row
from stressor.base.errors import ConfigError, ExitCode
from stressor.base.model.hosts import Host, Inventory
from stressor.base.model.outcomes import PROVEN, HostProof
from stressor.safety.abort.factory import create_ssh_killer
from stressor.safety.abort.shell_script import export_script, get_abort_script_path
from stressor.safety.cluster.host_merge import KeepReason, SshLogin, list_logins
from stressor.safety.cluster.lifeline_update import publish_inventory, refuse_outdated_routes, update_lifeline
from stressor.safety.cluster.lock import get_lock_holder_id, verify_hosts_unlocked
from stressor.safety.cluster.pull_secret import override_pull_secret
from stressor.safety.cluster.stored_routes import check_stored_routes
from stressor.safety.drill import render
from stressor.safety.drill.backstops import BackstopDrill, run_fence_drill
from stressor.safety.drill.canary import kill_canary
from stressor.safety.drill.kill_methods import AbortDrill
from stressor.safety.drill.model import (
    CANARY_LIFETIME_S,
    BackstopResult,
    Canary,
    DrillVerdict,
    KillResult,
    get_backstop_key,
)
from stressor.safety.drill.records import build_drill_entries, collect_failed_backstops
from stressor.safety.drill.routes import RouteDrill
from stressor.safety.drill.workers import DrillWorkers


@dataclass(frozen=True, slots=True)
class DrillOptions:
    inventory: str | None
    names: tuple[str, ...]
    backstops: bool
    export_sh: Path | None
    output: str
    pull_secret: str | None = None


@dataclass(frozen=True, slots=True)
class DrillOutcome:
    exit_code: ExitCode
    kills: tuple[KillResult, ...] = ()
    backstops: tuple[BackstopResult, ...] = ()

    @property
    def is_interrupted(self) -> bool:
        return self.exit_code in (ExitCode.INTERRUPTED, ExitCode.TERMINATED)


def run_drill(options: DrillOptions) -> ExitCode:
    """Print each result as it arrives, then a summary. Raises ConfigError, Refused or LockHeld before any test."""
    config = load_settings(os.environ, inventory_flag=options.inventory)
    inventory = override_pull_secret(open_inventory(config.inventory_path), options.pull_secret)
    inventory = replace(inventory, load_image=config.image or inventory.load_image)
    hosts, state_dir = _select_hosts(inventory, options.names), config.state_dir
    echo = partial(click.echo, err=options.output != "text")
    outcome = drill_hosts(inventory, hosts, state_dir, echo, with_backstops=options.backstops)
    kills, backstops, code = outcome.kills, outcome.backstops, outcome.exit_code
    if outcome.is_interrupted:
        return code
    if options.export_sh is not None:
        written = export_script(state_dir, inventory.cluster, options.export_sh)
        click.echo("\n".join(format_row("WRITTEN", str(written))), err=True)
    if options.output == "json":
        click.echo(render.format_drill_json(inventory, kills, code, backstops, options.inventory), nl=False)
    else:
        click.echo(render.format_drill_summary(inventory, kills, backstops, code, options.inventory))
    return code


def drill_hosts(
    inventory: Inventory,
    hosts: Sequence[Host],
    state_dir: Path,
    echo: Callable[[str], None],
    *,
    with_backstops: bool = False,
    skipped: Collection[str] = (),
) -> DrillOutcome:
    """Test `hosts`, pass a line for each result to `echo`, and record the results. Raises Refused or LockHeld.

    The hosts named in `skipped` keep their stored routes.
    """
    publish_inventory(state_dir, inventory)
    refuse_protected(inventory.cluster, inventory.hosts)
    verify_hosts_unlocked(hosts, connect)
    preload_abort_modules()
    _store_routes(state_dir, inventory, hosts, skipped)
    name, workers = f"d{secrets.token_hex(3)}", DrillWorkers()
    kills, backstops = list[KillResult](), list[BackstopResult]()
    handlers = dict.fromkeys((signal.SIGTERM, signal.SIGHUP), raise_termination)
    with start_logging_best_effort() as base_log, handle_signals(handlers):
        log = base_log.bind(run=name)
        log.info("drill started", cluster=inventory.cluster, hosts=[h.name for h in hosts], backstops=with_backstops)
        try:
            for result in _run_tests(name, inventory, hosts, workers, state_dir, backstops=with_backstops):
                _log_result(log, result)
                if isinstance(result, KillResult):
                    kills.append(result)
                    echo(render.format_kill_result(result))
                else:
                    backstops.append(result)
                    echo(render.format_backstop_result(result))
        except KeyboardInterrupt as interrupt:
            _kill_canaries(workers)
            log.info("drill interrupted")
            is_terminated = isinstance(interrupt, TerminationSignal)
            return DrillOutcome(ExitCode.TERMINATED if is_terminated else ExitCode.INTERRUPTED)
        code = render.decide_drill_exit_code(hosts, kills, backstops)
        log.info("drill ended", exit_code=int(code))
    records = build_drill_entries(hosts, kills, backstops, time.time())
    record_drills(state_dir, inventory.cluster, records, collect_failed_backstops(backstops))
    return DrillOutcome(code, tuple(kills), tuple(backstops))


def _store_routes(state_dir: Path, inventory: Inventory, drilled: Sequence[Host], skipped: Collection[str]) -> None:
    """Store changed routes, so that the script is drilled with them. A route that does not work is
    left to the drill to report. Raises Refused if an open run holds other routes."""
    # A skipped host's new route may lead to another machine, where the login works too. So it counts as failed (I11).
    failed_logins = set[SshLogin]()
    for host in inventory.hosts:
        if host.name in skipped:
            failed_logins.update(list_logins(host))
    unchanged = update_lifeline(state_dir, inventory, failed_logins).keep_reasons
    held = {h.name: KeepReason.OPEN_RUN for h in drilled if unchanged.get(h.name) is KeepReason.OPEN_RUN}
    refuse_outdated_routes(check_stored_routes(held, ()))


def _run_tests(
    name: str, inventory: Inventory, hosts: Sequence[Host], workers: DrillWorkers, state_dir: Path, *, backstops: bool
) -> Iterator[KillResult | BackstopResult]:
    killer, clock, holder = create_ssh_killer(), BootClock.start(), get_lock_holder_id()
    script = get_abort_script_path(state_dir, inventory.cluster)
    yield from AbortDrill(name, connect, killer, clock, holder, script, workers=workers).run(hosts)
    yield from RouteDrill(name, connect, killer, clock, workers).run(hosts)
    if backstops:
        yield from BackstopDrill(name, connect, killer, clock, holder, workers).run(hosts)
        yield from run_fence_drill(hosts, workers)
        # Imported late because it loads the Kubernetes client.
        from stressor.safety.drill.job import run_job_drill

        yield from run_job_drill(inventory, hosts, name, workers, state_dir)


def _log_result(log: Logger, result: KillResult | BackstopResult) -> None:
    if isinstance(result, KillResult):
        test, verdict = str(result.method), DrillVerdict.PROVEN if result.proven else DrillVerdict.FAILED
    else:
        test, verdict = get_backstop_key(result), result.verdict
    log.info("test ended", node=result.host, test=test, verdict=verdict, took_s=result.took_s, detail=result.detail)


def _select_hosts(inventory: Inventory, names: tuple[str, ...]) -> tuple[Host, ...]:
    unknown = sorted(set(names) - {host.name for host in inventory.hosts})
    if unknown:
        raise ConfigError((f"not in the inventory: {', '.join(unknown)}",))
    selected = tuple(host for host in inventory.hosts if not names or host.name in names)
    if not selected:
        raise ConfigError(("the inventory has no hosts to drill",))
    return selected


class TerminationSignal(KeyboardInterrupt):
    """SIGTERM or SIGHUP, handled like Ctrl-C, so that the drill kills what it started."""


def raise_termination(_signal: int, _frame: object) -> None:
    raise TerminationSignal


def _kill_canaries(workers: DrillWorkers) -> None:
    """Kill the canaries and report any that may remain. A second interrupt exits immediately."""
    try:
        print_stderr("INTERRUPTED: killing the canaries; interrupt again to exit immediately")
        for host, proof in workers.interrupt_all(create_ssh_killer().kill, _kill_over_new_connection):
            print_stderr(_format_interrupt_result(host, proof))
    except KeyboardInterrupt:
        print_stderr(f"exiting: remaining canaries expire within {CANARY_LIFETIME_S} s")


def _kill_over_new_connection(canary: Canary) -> bool | None:
    """Use a new connection, because the drill's own may be hung."""
    with closing(connect(canary.host)) as remote:
        return kill_canary(remote, canary)


def _format_interrupt_result(host: str, proof: HostProof | None) -> str:
    if proof is not None and proof.state in PROVEN:
        return f"  {escape_unprintable(host):<14} {proof.state:<12} no canary left"
    status = "UNVERIFIED" if proof is None else str(proof.state)
    return f"  {escape_unprintable(host):<14} {status:<12} its canary expires within {CANARY_LIFETIME_S} s"
