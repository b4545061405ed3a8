"""`stressor drill lifeline`: log in over every route in the lifeline file, and compare the file with the inventory.

It starts, kills and writes nothing, and does not use the API.
"""

import os
import time
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass
from pathlib import Path

import click

from stressor.access.config.settings import load_settings
from stressor.access.inventory.loader import open_inventory
from stressor.access.ssh.base import list_hops
from stressor.access.ssh.connect import preload_abort_modules
from stressor.access.state.lifeline import Lifeline, check_file_permissions, compute_access_digest, get_state_dir
from stressor.access.state.lookup import select_lifeline
from stressor.base import wire
from stressor.base.common.clock import BootClock, Clock
from stressor.base.common.text import RULE, escape_unprintable, format_row, render_json_document
from stressor.base.errors import ConfigError, ExitCode
from stressor.base.model.hosts import Host, Inventory
from stressor.safety.abort.factory import create_ssh_killer
from stressor.safety.abort.kill import SshKiller
from stressor.safety.drill.records import format_route
from stressor.safety.drill.routes import split_by_route
from stressor.safety.drill.workers import DrillWorkers


@wire.names(renamed={"problem": "why"})
@dataclass(frozen=True, slots=True)
class RouteLogin:
    """The result of a login over one route. `problem` is None if it reached root. `pinned` means that all host keys are
    in the lifeline file, so no known_hosts file is needed."""

    host: str
    number: int
    route: str
    problem: str | None
    took_s: float
    pinned: bool


def check_route_logins(
    hosts: Sequence[Host], killer: SshKiller, clock: Clock, workers: DrillWorkers
) -> Iterator[RouteLogin]:
    """Log in over every route of every host. Nothing is started or killed."""

    def check_host(host: Host) -> Iterable[RouteLogin]:
        for number, single in enumerate(split_by_route(host), 1):
            began_s = clock.now_s()
            problem = killer.verify_abort_route(single)
            took_s = clock.now_s() - began_s
            route = single.routes[0]
            pinned = all(hop.host_key is not None for hop in list_hops(route))
            yield RouteLogin(host.name, number, format_route(route), problem, took_s, pinned)

    yield from workers.stream_results(check_host, list(hosts))


@wire.names()
@dataclass(frozen=True, slots=True)
class HostReachability:
    """`reach_s` is the time until a route reaches root, including failed routes before it. None if none does."""

    host: str
    routes: int
    proven: int
    reach_s: float | None


def run_lifeline_drill(cluster: str | None, inventory: str | None, output: str) -> ExitCode:
    """Test the stored routes and print the results. Raises ConfigError."""
    selected = select_lifeline(get_state_dir(os.environ), cluster, None, time.time())
    path, stored = selected.path, selected.lifeline
    if not stored.hosts:
        raise ConfigError((f"{path} has no hosts: run `stressor preflight`",))
    preload_abort_modules()
    logins: list[RouteLogin] = []
    try:
        for login in check_route_logins(stored.hosts, create_ssh_killer(), BootClock.start(), DrillWorkers()):
            logins.append(login)
            click.echo(_format_login(login), err=output != "text")
    except KeyboardInterrupt:
        return ExitCode.INTERRUPTED
    outdated, notes = _compare_with_inventory(path, stored, inventory)
    reachability = tuple(_summarize_reachability(host, logins) for host in stored.hosts)
    has_failures = outdated or any(login.problem is not None for login in logins)
    code = ExitCode.UNVERIFIED_HOSTS if has_failures else ExitCode.PASS
    warnings = (*outdated, *notes)
    next_command = "stressor drill"
    if has_failures:
        next_command = "stressor preflight" if outdated else "stressor preflight --only login"
    if output == "json":
        fields = {
            "cluster": stored.cluster,
            "written_unix_s": stored.written_unix_s,
            "routes": [wire.to_dict(login) for login in logins],
            "hosts": [wire.to_dict(host) for host in reachability],
            "warnings": warnings,
        }
        click.echo(render_json_document("fail" if has_failures else "pass", code, next_command, fields), nl=False)
    else:
        summary = _format_summary(stored.cluster, reachability, warnings, code)
        click.echo("\n".join((RULE, *summary, *format_row("NEXT", next_command))))
    return code


def _format_login(login: RouteLogin) -> str:
    state = "ROOT" if login.problem is None else "FAILED"
    text = "" if login.pinned else "; host key is only in a known_hosts file"
    text = f"{login.route}{text}" if login.problem is None else f"{login.route}: {login.problem}"
    head = f"{login.took_s:4.1f}s  {escape_unprintable(login.host):<14} route {login.number:<2} {state:<7} "
    return head + escape_unprintable(text)


def _summarize_reachability(host: Host, logins: Sequence[RouteLogin]) -> HostReachability:
    host_logins = sorted((login for login in logins if login.host == host.name), key=lambda login: login.number)
    spent_s, reach_s = 0.0, None
    for login in host_logins:
        spent_s += login.took_s
        if login.problem is None and reach_s is None:
            reach_s = spent_s
    return HostReachability(host.name, len(host_logins), sum(login.problem is None for login in host_logins), reach_s)


def _compare_with_inventory(
    path: Path, stored: Lifeline, inventory: str | None
) -> tuple[tuple[str, ...], tuple[str, ...]]:
    """Return the differences from the inventory, and other warnings."""
    warning = check_file_permissions(path)
    notes: tuple[str, ...] = () if warning is None else (f"the lifeline file {warning}",)
    try:
        inventory_path = load_settings(os.environ, inventory_flag=inventory).inventory_path
        current = open_inventory(inventory_path)
    except ConfigError as error:
        reason = str(error).partition("\n")[0]
        return (), (*notes, f"unknown: not compared with an inventory: {reason}")
    if current.cluster != stored.cluster:
        text = f"unknown: not compared: the inventory is for cluster {current.cluster}"
        return (), (*notes, text)
    changed = find_lifeline_changes(stored, current)
    newer = inventory_path.exists() and inventory_path.stat().st_mtime > stored.written_unix_s
    if newer and not changed:
        notes = (*notes, "the inventory is newer than the lifeline file, but has the same hosts and routes")
    return changed, notes


def find_lifeline_changes(stored: Lifeline, inventory: Inventory) -> tuple[str, ...]:
    """Describe where the lifeline file differs from the inventory."""
    stored_hosts = {host.name: host for host in stored.hosts}
    missing = [host.name for host in inventory.hosts if host.name not in stored_hosts]
    changed = [
        host.name
        for host in inventory.hosts
        if host.name in stored_hosts and compute_access_digest(stored_hosts[host.name]) != compute_access_digest(host)
    ]
    texts = [f"the lifeline file lacks {name}: an abort would skip it" for name in missing]
    texts += [f"{name}: routes, keys or sudo differ from the inventory" for name in changed]
    return tuple(texts)


def _format_summary(
    cluster: str, hosts: Sequence[HostReachability], warnings: Sequence[str], code: ExitCode
) -> Iterator[str]:
    for host in hosts:
        took = "not reachable" if host.reach_s is None else f"reachable in {host.reach_s:.1f} s"
        detail = f"{host.host}: {took}, {host.proven} of {host.routes} routes work"
        yield from format_row("REACHED" if host.reach_s is not None else "FAILED", detail)
    for text in warnings:
        yield from format_row("WARNING", text)
    working, total = sum(host.proven for host in hosts), sum(host.routes for host in hosts)
    label = "PASS" if code is ExitCode.PASS else "FAIL"
    yield from format_row(label, f"cluster {cluster}: {working} of {total} routes reach root")
