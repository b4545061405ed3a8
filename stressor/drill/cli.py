"""`stressor drill`: test every abort method on a harmless process.

Hosts are tested over SSH only. The Kubernetes client is imported only for the Job test.
"""

import contextlib
import os
import secrets
import signal
import sys
import time
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

import click

from stressor.abort import factory as abort_factory
from stressor.abort import fencing
from stressor.abort.shell_script import export_script, get_abort_script_path
from stressor.cluster.host_merge import KeepReason
from stressor.cluster.lifeline_update import publish_lifeline, refuse_outdated_routes, update_lifeline
from stressor.cluster.lock import get_lock_holder_id, verify_hosts_unlocked
from stressor.cluster.stored_routes import check_stored_routes
from stressor.common.clock import BootClock
from stressor.common.options import output_option
from stressor.common.text import escape_to_ascii, format_row
from stressor.config.settings import load_settings
from stressor.drill import canary as drill_canary
from stressor.drill import render, service
from stressor.drill.backstops import BackstopDrill
from stressor.drill.canary import CANARY_LIFETIME_S, Canary, DrillWorkers
from stressor.drill.model import BackstopResult, KillResult, build_drill_entries, collect_failed_backstops
from stressor.drill.routes import RouteDrill, drill_lifeline
from stressor.drill.service import AbortDrill
from stressor.errors import ConfigError, ExitCode
from stressor.inventory.loader import open_inventory
from stressor.model import PROVEN, Host, HostProof, Inventory
from stressor.ssh.connect import connect_with_fallback as connect
from stressor.ssh.connect import preload_abort_modules
from stressor.state.lifeline import record_drills
from stressor.state.protection import refuse_protected


@dataclass(frozen=True, slots=True)
class DrillOptions:
    inventory: str | None
    names: tuple[str, ...]
    backstops: bool
    export_sh: Path | None
    output: str


def _parse_export_path(_ctx: click.Context, _param: click.Parameter, value: str | None) -> Path | None:
    """Reject a missing directory, so that an unmounted USB stick does not become a file."""
    if value is not None and value.endswith("/") and not Path(value).is_dir():
        raise click.BadParameter(f"{value} is not a directory")
    return None if value is None else Path(value)


def _add_drill_options(command: Any) -> Any:
    """Add the options shared by `drill` and its alias `drill abort`."""
    for option in (
        output_option,
        click.option(
            "--export-sh",
            type=click.Path(),
            callback=_parse_export_path,
            metavar="PATH",
            help="Also write abort-CLUSTER.sh to PATH, for use on another machine.",
        ),
        click.option(
            "--backstops",
            is_flag=True,
            help="Also test each backstop, the fence check and a real Job (about a minute).",
        ),
        click.option(
            "--host", "names", multiple=True, metavar="NAME", help="Test only this inventory host. Repeatable."
        ),
        click.option("--inventory", help="Ansible inventory file (YAML). Default: $STRESSOR_INVENTORY."),
    ):
        command = option(command)
    return command


@click.group(invoke_without_command=True)
@_add_drill_options
@click.pass_context
def drill(ctx: click.Context, /, **options: Any) -> None:
    """Test that load can be killed on every host.

    Starts a harmless canary process on each host and kills it in three ways: by the guard, over a new
    SSH connection, and with the abort script. Hosts that pass are recorded in the lifeline file;
    preflight requires that record.

    Exit codes: 0 all proven; 4 a test failed; 5 a run holds a host; 6 a test could not be run.

    \b
    Example:
      stressor drill --backstops
    """
    if ctx.invoked_subcommand is None:
        _run_drill(DrillOptions(**options))
    elif any(options[name] for name in ("inventory", "names", "backstops", "export_sh")):
        raise click.UsageError(f"put options after the subcommand: drill {ctx.invoked_subcommand} ...")


@drill.command("abort")
@_add_drill_options
def drill_abort(**options: Any) -> None:
    """Same as `stressor drill`."""
    _run_drill(DrillOptions(**options))


drill.add_command(drill_lifeline)


@dataclass(slots=True)
class DrillProgress:
    """Collects results and prints each as it arrives."""

    output: str
    kills: list[KillResult] = field(default_factory=list)
    backstops: list[BackstopResult] = field(default_factory=list)

    def add_kill(self, result: KillResult) -> None:
        self.kills.append(result)
        self._print_line(render.format_kill_result(result))

    def add_backstop(self, result: BackstopResult) -> None:
        self.backstops.append(result)
        self._print_line(render.format_backstop_result(result))

    def _print_line(self, line: str) -> None:
        click.echo(line, err=self.output != "text")


def _run_drill(options: DrillOptions) -> None:
    config = load_settings(os.environ, inventory_flag=options.inventory)
    inventory = open_inventory(config.inventory_path)
    hosts, state_dir = _select_hosts(inventory, options.names), config.state_dir
    publish_lifeline(state_dir, inventory.cluster, inventory.hosts, time.time())
    refuse_protected(inventory.cluster, inventory.hosts)
    verify_hosts_unlocked(hosts, connect)
    preload_abort_modules()
    _store_routes(state_dir, inventory, hosts)
    results, workers = DrillProgress(options.output), DrillWorkers()
    with _interrupt_on_termination():
        try:
            _run_tests(inventory, hosts, results, workers, state_dir, backstops=options.backstops)
        except KeyboardInterrupt as interrupt:
            _handle_interrupt(workers)
            sys.exit(int(_get_interrupt_exit_code(interrupt)))
    records = build_drill_entries(hosts, results.kills, results.backstops, time.time())
    record_drills(state_dir, inventory.cluster, records, collect_failed_backstops(results.backstops))
    if options.export_sh is not None:
        written = export_script(state_dir, inventory.cluster, options.export_sh)
        click.echo("\n".join(format_row("WRITTEN", str(written))), err=True)
    _print_summary_and_exit(inventory, hosts, results)


def _store_routes(state_dir: Path, inventory: Inventory, drilled: Sequence[Host]) -> None:
    """Store changed routes, so that the script is drilled with them. A route that does not work is
    left to the drill to report. Raises Refused if an open run holds other routes."""
    unchanged = update_lifeline(state_dir, inventory).keep_reasons
    held = {h.name: KeepReason.OPEN_RUN for h in drilled if unchanged.get(h.name) is KeepReason.OPEN_RUN}
    refuse_outdated_routes(check_stored_routes(held, ()))


def _run_tests(
    inventory: Inventory,
    hosts: Sequence[Host],
    results: DrillProgress,
    workers: DrillWorkers,
    state_dir: Path,
    *,
    backstops: bool,
) -> None:
    name = f"d{secrets.token_hex(3)}"
    killer, clock, script = abort_factory.create_ssh_killer(), BootClock.start(), get_abort_script_path
    abort_drill = AbortDrill(
        name, connect, killer, clock, get_lock_holder_id(), script(state_dir, inventory.cluster), workers=workers
    )
    for kill_result in abort_drill.run(hosts):
        results.add_kill(kill_result)
    for result in RouteDrill(name, killer, clock, workers).run(hosts):
        results.add_backstop(result)
    if not backstops:
        return
    for result in BackstopDrill(name, connect, killer, clock, get_lock_holder_id(), workers).run(hosts):
        results.add_backstop(result)
    for result in service.run_fence_drill(hosts, fencing.check_fence_command, workers):
        results.add_backstop(result)
    # Imported late because it loads the Kubernetes client.
    from stressor.drill.job import run_job_drill

    for result in run_job_drill(inventory, hosts, name, workers, state_dir):
        results.add_backstop(result)


def _select_hosts(inventory: Inventory, names: tuple[str, ...]) -> tuple[Host, ...]:
    unknown = sorted(set(names) - {host.name for host in inventory.hosts})
    if unknown:
        raise ConfigError((f"not in the inventory: {', '.join(unknown)}",))
    selected = tuple(host for host in inventory.hosts if not names or host.name in names)
    if not selected:
        raise ConfigError(("the inventory has no hosts to drill",))
    return selected


def _print_summary_and_exit(inventory: Inventory, hosts: Sequence[Host], results: DrillProgress) -> None:
    kills, backstops = results.kills, results.backstops
    code = render.decide_drill_exit_code(hosts, kills, backstops)
    text = render.format_drill_summary(inventory, kills, backstops, code)
    document = render.format_drill_json(inventory, kills, code, backstops)
    click.echo(document if results.output == "json" else text)
    sys.exit(int(code))


class TerminationSignal(KeyboardInterrupt):
    """SIGTERM or SIGHUP, handled like Ctrl-C."""


@contextlib.contextmanager
def _interrupt_on_termination() -> Iterator[None]:
    """Turn SIGTERM and SIGHUP into an interrupt, so that the drill kills what it started."""

    def raise_interrupt(_signal: int, _frame: object) -> None:
        raise TerminationSignal

    previous = {signum: signal.signal(signum, raise_interrupt) for signum in (signal.SIGTERM, signal.SIGHUP)}
    try:
        yield
    finally:
        for signum, handler in previous.items():
            signal.signal(signum, handler)


def _get_interrupt_exit_code(interrupt: KeyboardInterrupt) -> ExitCode:
    return ExitCode.TERMINATED if isinstance(interrupt, TerminationSignal) else ExitCode.INTERRUPTED


def _handle_interrupt(workers: DrillWorkers) -> None:
    """Kill the canaries and report any that may remain. A second interrupt exits immediately."""
    try:
        _print_stderr("INTERRUPTED: killing the canaries; interrupt again to exit immediately")
        for host, proof in workers.interrupt_all(abort_factory.create_ssh_killer().kill, _kill_over_new_connection):
            _print_stderr(_format_interrupt_result(host, proof))
    except KeyboardInterrupt:
        _print_stderr(f"exiting: remaining canaries expire within {CANARY_LIFETIME_S} s")


def _kill_over_new_connection(canary: Canary) -> bool | None:
    """Use a new connection, because the drill's own may be hung."""
    remote = connect(canary.host)
    try:
        return drill_canary.kill_canary(remote, canary)
    finally:
        remote.close()


def _format_interrupt_result(host: str, proof: HostProof | None) -> str:
    if proof is not None and proof.state in PROVEN:
        return f"  {escape_to_ascii(host):<14} {proof.state:<12} no canary left"
    status = "UNVERIFIED" if proof is None else str(proof.state)
    return f"  {escape_to_ascii(host):<14} {status:<12} its canary expires within {CANARY_LIFETIME_S} s"


def _print_stderr(line: str) -> None:
    """Ignore a closed terminal, which must not stop the kill."""
    with contextlib.suppress(OSError):
        click.echo(line, err=True)
