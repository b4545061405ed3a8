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

from stressor.checks.stored_routes import check_stored_routes
from stressor.cli import drill_text, wiring_ssh
from stressor.cli.drill_lifeline import lifeline
from stressor.cli.holder import holder
from stressor.cli.inventories import open_inventory
from stressor.cli.lifeline_update import refuse_outdated_routes, update_lifeline
from stressor.cli.output import output_option
from stressor.cli.protection import refuse_protected
from stressor.config.settings import settings
from stressor.core.stored_hosts import KeepReason
from stressor.engine import drill_fence, fence
from stressor.engine import sleeper as sleeping
from stressor.engine.abort_script import export_script, get_abort_script_path
from stressor.engine.clock import BootClock
from stressor.engine.drill import Drill
from stressor.engine.drill_backstops import Backstops
from stressor.engine.drill_crew import Crew
from stressor.engine.drill_dates import entries, failed
from stressor.engine.drill_routes import RouteDrill
from stressor.engine.drill_trial import Rehearsal, Trial
from stressor.engine.lifeline_update import publish_lifeline
from stressor.engine.lock import refuse_held_hosts
from stressor.engine.sleeper import SLEEP_S, Sleeper
from stressor.errors import ConfigError, ExitCode
from stressor.lifeline import record_drills
from stressor.model import PROVEN, Host, HostProof, Inventory
from stressor.remote.connect import connect_with_fallback as connect
from stressor.remote.connect import preload_abort_modules
from stressor.report.lines import ascii_only, row


@dataclass(frozen=True, slots=True)
class Asked:
    inventory: str | None
    names: tuple[str, ...]
    backstops: bool
    export_sh: Path | None
    output: str


def _export_path(_ctx: click.Context, _param: click.Parameter, typed: str | None) -> Path | None:
    """Reject a missing directory, so that an unmounted USB stick does not become a file."""
    if typed is not None and typed.endswith("/") and not Path(typed).is_dir():
        raise click.BadParameter(f"{typed} is not a directory")
    return None if typed is None else Path(typed)


def _options(command: Any) -> Any:
    """Add the options shared by `drill` and its alias `drill abort`."""
    for option in (
        output_option,
        click.option(
            "--export-sh",
            type=click.Path(),
            callback=_export_path,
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
@_options
@click.pass_context
def drill(ctx: click.Context, /, **words: Any) -> None:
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
        _rehearse(Asked(**words))
    elif any(words[name] for name in ("inventory", "names", "backstops", "export_sh")):
        raise click.UsageError(f"put options after the subcommand: drill {ctx.invoked_subcommand} ...")


@drill.command("abort")
@_options
def abort(**words: Any) -> None:
    """Same as `stressor drill`."""
    _rehearse(Asked(**words))


drill.add_command(lifeline)


@dataclass(slots=True)
class Results:
    """Collects results and prints each as it arrives."""

    output: str
    trials: list[Trial] = field(default_factory=list)
    rehearsals: list[Rehearsal] = field(default_factory=list)

    def trial(self, one: Trial) -> None:
        self.trials.append(one)
        self._show(drill_text.trial_line(one))

    def rehearsal(self, one: Rehearsal) -> None:
        self.rehearsals.append(one)
        self._show(drill_text.rehearsal_line(one))

    def _show(self, line: str) -> None:
        click.echo(line, err=self.output != "text")


def _rehearse(asked: Asked) -> None:
    chosen = settings(os.environ, inventory_flag=asked.inventory)
    site = open_inventory(chosen.inventory_path)
    hosts, state = _hosts(site, asked.names), chosen.state_dir
    publish_lifeline(state, site.cluster, site.hosts, time.time())
    refuse_protected(site.cluster, site.hosts)
    refuse_held_hosts(hosts, connect)
    preload_abort_modules()
    _store_routes(state, site, hosts)
    results, crew = Results(asked.output), Crew()
    with _terminated():
        try:
            _drill(site, hosts, results, crew, state, backstops=asked.backstops)
        except KeyboardInterrupt as how:
            _interrupted(crew)
            sys.exit(int(_code_of(how)))
    found = entries(hosts, results.trials, results.rehearsals, time.time())
    record_drills(state, site.cluster, found, failed(results.rehearsals))
    if asked.export_sh is not None:
        written = export_script(state, site.cluster, asked.export_sh)
        click.echo("\n".join(row("WRITTEN", str(written))), err=True)
    _end(site, hosts, results)


def _store_routes(state: Path, site: Inventory, drilled: Sequence[Host]) -> None:
    """Store changed routes, so that the script is drilled with them. A route that does not work is
    left to the drill to report. Raises Refused if an open run holds other routes."""
    kept = update_lifeline(state, site).keep_reasons
    held = {h.name: KeepReason.OPEN_RUN for h in drilled if kept.get(h.name) is KeepReason.OPEN_RUN}
    refuse_outdated_routes(check_stored_routes(held, ()))


def _drill(
    site: Inventory,
    hosts: Sequence[Host],
    results: Results,
    crew: Crew,
    state: Path,
    *,
    backstops: bool,
) -> None:
    name = f"d{secrets.token_hex(3)}"
    killer, clock, script = wiring_ssh.create_ssh_killer(), BootClock.start(), get_abort_script_path
    ways = Drill(name, connect, killer, clock, holder(), script(state, site.cluster), crew=crew)
    for trial in ways.run(hosts):
        results.trial(trial)
    for one in RouteDrill(name, killer, clock, crew).run(hosts):
        results.rehearsal(one)
    if not backstops:
        return
    for one in Backstops(name, connect, killer, clock, holder(), crew).run(hosts):
        results.rehearsal(one)
    for one in drill_fence.rehearse(hosts, fence.check_fence_command, crew):
        results.rehearsal(one)
    # Imported late because it loads the Kubernetes client.
    from stressor.cli.drill_job import rehearse_job

    for one in rehearse_job(site, hosts, name, crew, state):
        results.rehearsal(one)


def _hosts(site: Inventory, names: tuple[str, ...]) -> tuple[Host, ...]:
    unknown = sorted(set(names) - {host.name for host in site.hosts})
    if unknown:
        raise ConfigError((f"not in the inventory: {', '.join(unknown)}",))
    chosen = tuple(host for host in site.hosts if not names or host.name in names)
    if not chosen:
        raise ConfigError(("the inventory has no hosts to drill",))
    return chosen


def _end(site: Inventory, hosts: Sequence[Host], results: Results) -> None:
    trials, rehearsals = results.trials, results.rehearsals
    code = drill_text.code_of(hosts, trials, rehearsals)
    text = drill_text.ending(site, trials, rehearsals, code)
    document = drill_text.document(site, trials, code, rehearsals)
    click.echo(document if results.output == "json" else text)
    sys.exit(int(code))


class Terminated(KeyboardInterrupt):
    """SIGTERM or SIGHUP, handled like Ctrl-C."""


@contextlib.contextmanager
def _terminated() -> Iterator[None]:
    """Turn SIGTERM and SIGHUP into an interrupt, so that the drill kills what it started."""

    def interrupt(_signal: int, _frame: object) -> None:
        raise Terminated

    before = {one: signal.signal(one, interrupt) for one in (signal.SIGTERM, signal.SIGHUP)}
    try:
        yield
    finally:
        for one, handler in before.items():
            signal.signal(one, handler)


def _code_of(how: KeyboardInterrupt) -> ExitCode:
    return ExitCode.TERMINATED if isinstance(how, Terminated) else ExitCode.INTERRUPTED


def _interrupted(crew: Crew) -> None:
    """Kill the canaries and report any that may remain. A second interrupt exits immediately."""
    try:
        _say("INTERRUPTED: killing the canaries; interrupt again to exit immediately")
        for host, proof in crew.stop(wiring_ssh.create_ssh_killer().kill, _end_sleep):
            _say(_left(host, proof))
    except KeyboardInterrupt:
        _say(f"exiting: remaining canaries expire within {SLEEP_S} s")


def _end_sleep(sleeper: Sleeper) -> bool | None:
    """Use a new connection, because the drill's own may be hung."""
    remote = connect(sleeper.host)
    try:
        return sleeping.end(remote, sleeper)
    finally:
        remote.close()


def _left(host: str, proof: HostProof | None) -> str:
    if proof is not None and proof.state in PROVEN:
        return f"  {ascii_only(host):<14} {proof.state:<12} no canary left"
    state = "UNVERIFIED" if proof is None else str(proof.state)
    return f"  {ascii_only(host):<14} {state:<12} its canary expires within {SLEEP_S} s"


def _say(line: str) -> None:
    """Ignore a closed terminal, which must not stop the kill."""
    with contextlib.suppress(OSError):
        click.echo(line, err=True)
