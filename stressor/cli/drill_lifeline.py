"""`stressor drill lifeline`: is the file that an abort would use right, and does each route lead to
root? Nothing is started, killed or written, and no API is asked."""

import json
import os
import sys
import time
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path

import click

from stressor import wire
from stressor.cli.inventories import open_inventory
from stressor.cli.lifelines import choose
from stressor.cli.output import output_option
from stressor.cli.wiring_ssh import cold_killer
from stressor.config.settings import settings
from stressor.engine.clock import BootClock
from stressor.engine.drill_crew import Crew
from stressor.engine.drill_routes import Dialled, dial
from stressor.errors import ConfigError, ExitCode
from stressor.lifeline import Lifeline, access_of, permission_warning, state_dir
from stressor.model import Host, Inventory
from stressor.remote.connect import preload
from stressor.report.lines import RULE, ascii_only, row

SCHEMA_VERSION = 1


@wire.names("host routes proven reach_s")
@dataclass(frozen=True, slots=True)
class Reached:
    """What an abort would need to get to a host. `reach_s`: until the first route that leads to
    root, those before it included; None where none does."""

    host: str
    routes: int
    proven: int
    reach_s: float | None


@click.command()
@click.option("--cluster", help="The cluster; needed only when several are known.")
@click.option("--inventory", help="The inventory to compare with. Also $STRESSOR_INVENTORY.")
@output_option
def lifeline(cluster: str | None, inventory: str | None, output: str) -> None:
    """Dial every route of every host as an abort would: from the lifeline file alone.

    Exit 0: every route led to root. 4: some did not, or the inventory has other hosts by now.
    """
    chosen = choose(state_dir(os.environ), cluster, None, time.time())
    path, known = chosen.path, chosen.lifeline
    if not known.hosts:
        raise ConfigError((f"{path} names no host: run stressor preflight",))
    preload()
    dialled: list[Dialled] = []
    try:
        for one in dial(known.hosts, cold_killer(), BootClock.start(), Crew()):
            dialled.append(one)
            click.echo(_line(one), err=output != "text")
    except KeyboardInterrupt:
        sys.exit(int(ExitCode.INTERRUPTED))
    outdated, notes = _compared(path, known, inventory)
    reached = tuple(_reached(host, dialled) for host in known.hosts)
    bad = outdated or any(one.why is not None for one in dialled)
    code = ExitCode.UNVERIFIED_HOSTS if bad else ExitCode.PASS
    said = (*outdated, *notes)
    if output == "json":
        click.echo(_document(known, dialled, reached, said, code))
    else:
        click.echo(_ending(known, dialled, reached, said, code))
    sys.exit(int(code))


def _line(one: Dialled) -> str:
    state = "ROOT" if one.why is None else "FAILED"
    text = "" if one.pinned else "; its key is in a known_hosts file"
    text = f"{one.route}{text}" if one.why is None else f"{one.route}: {one.why}"
    head = f"{one.took_s:4.1f}s  {ascii_only(one.host):<14} route {one.number:<2} {state:<7} "
    return head + ascii_only(text)


def _reached(host: Host, dialled: Sequence[Dialled]) -> Reached:
    mine = sorted((one for one in dialled if one.host == host.name), key=lambda one: one.number)
    spent_s, reach_s = 0.0, None
    for one in mine:
        spent_s += one.took_s
        if one.why is None and reach_s is None:
            reach_s = spent_s
    return Reached(host.name, len(mine), sum(one.why is None for one in mine), reach_s)


def _compared(path: Path, known: Lifeline, inventory: str | None) -> tuple[tuple[str, ...], tuple[str, ...]]:
    """In what the file is out of date, and what else is worth a line."""
    warning = permission_warning(path)
    notes = () if warning is None else (f"the lifeline file {warning}",)
    try:
        chosen = settings(os.environ, inventory_flag=inventory).inventory_path
        site = open_inventory(chosen)
    except ConfigError as error:
        why = str(error).partition("\n")[0]
        return (), (*notes, f"unknown: not compared with an inventory: {why}")
    if site.cluster != known.cluster:
        text = f"unknown: not compared: the inventory is that of cluster {site.cluster}"
        return (), (*notes, text)
    changed = changes(known, site)
    newer = chosen.exists() and chosen.stat().st_mtime > known.written_unix_s
    if newer and not changed:
        notes = (*notes, "the inventory is newer than the lifeline file, and names the same")
    return changed, notes


def changes(known: Lifeline, site: Inventory) -> tuple[str, ...]:
    """In what an abort by this file would go elsewhere than the inventory says."""
    filed = {host.name: host for host in known.hosts}
    missing = [host.name for host in site.hosts if host.name not in filed]
    moved = [host.name for host in site.hosts if host.name in filed and access_of(filed[host.name]) != access_of(host)]
    texts = [f"the lifeline file lacks {name}: an abort would not go there" for name in missing]
    texts += [f"{name}: routes, keys or sudo are others in the inventory" for name in moved]
    return tuple(texts)


def _ending(
    known: Lifeline,
    dialled: Sequence[Dialled],
    reached: Sequence[Reached],
    said: Sequence[str],
    code: ExitCode,
) -> str:
    lines = [RULE]
    for host in reached:
        took = "never" if host.reach_s is None else f"after {host.reach_s:.1f} s"
        word = f"{host.host}: an abort is there {took}, by {host.proven} of {host.routes} routes"
        lines += row("REACHED" if host.reach_s is not None else "FAILED", word)
    for text in said:
        lines += row("WARNING", text)
    good = sum(one.why is None for one in dialled)
    word = "PASS" if code is ExitCode.PASS else "FAIL"
    text = f"cluster {known.cluster}: {good} of {len(dialled)} routes lead to root"
    lines += row(word, text)
    return "\n".join([*lines, *row("NEXT", _next(said, code))])


def _next(said: Sequence[str], code: ExitCode) -> str:
    if code is ExitCode.PASS:
        return "stressor drill"
    outdated = any("lifeline file lacks" in text or "are others in" in text for text in said)
    return "stressor preflight" if outdated else "stressor preflight --only login"


def _document(
    known: Lifeline,
    dialled: Sequence[Dialled],
    reached: Sequence[Reached],
    said: Sequence[str],
    code: ExitCode,
) -> str:
    data = {
        "schema_version": SCHEMA_VERSION,
        "verdict": "pass" if code is ExitCode.PASS else "fail",
        "exit_code": int(code),
        "next_command": _next(said, code),
        "cluster": known.cluster,
        "written_unix_s": known.written_unix_s,
        "routes": [wire.to_dict(one) for one in dialled],
        "hosts": [wire.to_dict(one) for one in reached],
        "warnings": list(said),
    }
    return json.dumps(data, indent=2, allow_nan=False)
