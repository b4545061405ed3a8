"""`stressor drill lifeline` starts, kills and writes nothing, and does not use the API."""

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
from stressor.cli.lifelines import select_lifeline
from stressor.cli.output import output_option
from stressor.cli.wiring_ssh import create_ssh_killer
from stressor.config.settings import settings
from stressor.engine.clock import BootClock
from stressor.engine.drill_crew import Crew
from stressor.engine.drill_routes import Dialled, dial
from stressor.errors import ConfigError, ExitCode
from stressor.lifeline import Lifeline, check_file_permissions, compute_access_digest, get_state_dir
from stressor.model import Host, Inventory
from stressor.remote.connect import preload_abort_modules
from stressor.report.lines import RULE, ascii_only, row

SCHEMA_VERSION = 1


@wire.names("host routes proven reach_s")
@dataclass(frozen=True, slots=True)
class Reached:
    """`reach_s` is the time until a route reaches root, including failed routes before it. None if none does."""

    host: str
    routes: int
    proven: int
    reach_s: float | None


@click.command("lifeline")
@click.option("--cluster", help="Cluster name. Required only if several have a lifeline file.")
@click.option("--inventory", help="Inventory to compare the lifeline file with. Default: $STRESSOR_INVENTORY.")
@output_option
def lifeline(cluster: str | None, inventory: str | None, output: str) -> None:
    """Log in over every route in the lifeline file, as an abort would.

    Exit codes: 0 every route reaches root; 4 a route failed, or the file no longer matches the inventory.
    """
    chosen = select_lifeline(get_state_dir(os.environ), cluster, None, time.time())
    path, known = chosen.path, chosen.lifeline
    if not known.hosts:
        raise ConfigError((f"{path} has no hosts: run stressor preflight",))
    preload_abort_modules()
    dialled: list[Dialled] = []
    try:
        for one in dial(known.hosts, create_ssh_killer(), BootClock.start(), Crew()):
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
    text = "" if one.pinned else "; host key is only in a known_hosts file"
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
    """Return the differences from the inventory, and other warnings."""
    warning = check_file_permissions(path)
    notes = () if warning is None else (f"the lifeline file {warning}",)
    try:
        chosen = settings(os.environ, inventory_flag=inventory).inventory_path
        site = open_inventory(chosen)
    except ConfigError as error:
        why = str(error).partition("\n")[0]
        return (), (*notes, f"unknown: not compared with an inventory: {why}")
    if site.cluster != known.cluster:
        text = f"unknown: not compared: the inventory is for cluster {site.cluster}"
        return (), (*notes, text)
    changed = changes(known, site)
    newer = chosen.exists() and chosen.stat().st_mtime > known.written_unix_s
    if newer and not changed:
        notes = (*notes, "the inventory is newer than the lifeline file, but has the same hosts and routes")
    return changed, notes


def changes(known: Lifeline, site: Inventory) -> tuple[str, ...]:
    """Describe where the lifeline file differs from the inventory."""
    filed = {host.name: host for host in known.hosts}
    missing = [host.name for host in site.hosts if host.name not in filed]
    moved = [
        host.name
        for host in site.hosts
        if host.name in filed and compute_access_digest(filed[host.name]) != compute_access_digest(host)
    ]
    texts = [f"the lifeline file lacks {name}: an abort would skip it" for name in missing]
    texts += [f"{name}: routes, keys or sudo differ from the inventory" for name in moved]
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
        took = "not reachable" if host.reach_s is None else f"reachable in {host.reach_s:.1f} s"
        detail = f"{host.host}: {took}, {host.proven} of {host.routes} routes work"
        lines += row("REACHED" if host.reach_s is not None else "FAILED", detail)
    for text in said:
        lines += row("WARNING", text)
    good = sum(one.why is None for one in dialled)
    word = "PASS" if code is ExitCode.PASS else "FAIL"
    text = f"cluster {known.cluster}: {good} of {len(dialled)} routes reach root"
    lines += row(word, text)
    return "\n".join([*lines, *row("NEXT", _next(said, code))])


def _next(said: Sequence[str], code: ExitCode) -> str:
    if code is ExitCode.PASS:
        return "stressor drill"
    outdated = any("lifeline file lacks" in text or "differ from the inventory" in text for text in said)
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
