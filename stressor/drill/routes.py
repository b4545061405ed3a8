"""Test every SSH route of every host, with a kill or (`stressor drill lifeline`) with a login only.

An abort uses the first route that answers, so a broken fallback route stays unnoticed until it is needed.
"""

import json
import os
import sys
import time
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass, field, replace
from pathlib import Path

import click

from stressor import wire
from stressor.abort.factory import create_ssh_killer
from stressor.abort.kill import SshKiller
from stressor.common.clock import BootClock, Clock
from stressor.common.options import output_option
from stressor.common.text import RULE, escape_to_ascii, format_row
from stressor.config.settings import load_settings
from stressor.drill import canary as drill_canary
from stressor.drill.canary import INTERRUPTED_DETAIL, DrillWorkers
from stressor.drill.model import Backstop, BackstopResult, DrillVerdict, KillReport, find_kill_problem, format_route
from stressor.errors import ConfigError, ExitCode
from stressor.guard.cleanup import clean_up_host
from stressor.inventory.loader import open_inventory
from stressor.model import Host, Inventory, Transport
from stressor.ssh.base import list_hops
from stressor.ssh.connect import preload_abort_modules
from stressor.state.lifeline import Lifeline, check_file_permissions, compute_access_digest, get_state_dir
from stressor.state.lookup import select_lifeline


def split_by_route(host: Host) -> tuple[Host, ...]:
    """Return one copy of the host per route, or none for the local machine."""
    if host.transport is Transport.LOCAL:
        return ()
    return tuple(replace(host, routes=(route,)) for route in host.routes)


@dataclass(frozen=True, slots=True)
class RouteDrill:
    """Kills a canary over each route of the hosts that have several."""

    name: str
    killer: SshKiller
    clock: Clock
    workers: DrillWorkers = field(default_factory=DrillWorkers)

    def run(self, hosts: Sequence[Host]) -> Iterator[BackstopResult]:
        """Test hosts in parallel, but a host's routes in sequence, because they may share an sshd."""
        yield from self.workers.stream_results(self._test_host, [host for host in hosts if len(host.routes) > 1])

    def _test_host(self, host: Host) -> Iterable[BackstopResult]:
        for number, single in enumerate(split_by_route(host), 1):
            yield self._test_route(single, f"{self.name}r{number}")

    def _test_route(self, single: Host, run: str) -> BackstopResult:
        """Start, kill and check the canary over this route only."""
        result = BackstopResult(single.name, Backstop.ROUTE, DrillVerdict.FAILED, route=format_route(single.routes[0]))
        if not self.workers.register_run(single, run):
            return replace(result, verdict=DrillVerdict.UNKNOWN, detail=INTERRUPTED_DETAIL)
        with self.workers.track_remote(self.killer.connect(single, 0)) as remote:
            canary = drill_canary.start_canary(remote, run)
            if isinstance(canary, str):
                return replace(result, detail=canary)
            self.workers.register_canary(canary)
            began_s = self.clock.now_s()
            proof = self.killer.kill(single, run, "drill", 0.0)
            took_s = self.clock.now_s() - began_s
            gone = drill_canary.is_canary_gone(remote, canary)
            problem = find_kill_problem(KillReport(proof, took_s), gone)
            if gone:
                self.workers.unregister_run(single, run)
            if problem:
                return replace(result, took_s=took_s, detail=problem)
            clean_up_host(remote, single, run)
        return replace(result, verdict=DrillVerdict.PROVEN, took_s=took_s)


@wire.names("host number route why took_s pinned")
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


# `stressor drill lifeline` starts, kills and writes nothing, and does not use the API.

SCHEMA_VERSION = 1


@wire.names("host routes proven reach_s")
@dataclass(frozen=True, slots=True)
class HostReachability:
    """`reach_s` is the time until a route reaches root, including failed routes before it. None if none does."""

    host: str
    routes: int
    proven: int
    reach_s: float | None


@click.command("lifeline")
@click.option("--cluster", help="Cluster name. Required only if several have a lifeline file.")
@click.option("--inventory", help="Inventory to compare the lifeline file with. Default: $STRESSOR_INVENTORY.")
@output_option
def drill_lifeline(cluster: str | None, inventory: str | None, output: str) -> None:
    """Log in over every route in the lifeline file, as an abort would.

    Exit codes: 0 every route reaches root; 4 a route failed, or the file no longer matches the inventory.
    """
    selected = select_lifeline(get_state_dir(os.environ), cluster, None, time.time())
    path, stored = selected.path, selected.lifeline
    if not stored.hosts:
        raise ConfigError((f"{path} has no hosts: run stressor preflight",))
    preload_abort_modules()
    logins: list[RouteLogin] = []
    try:
        for login in check_route_logins(stored.hosts, create_ssh_killer(), BootClock.start(), DrillWorkers()):
            logins.append(login)
            click.echo(_format_login(login), err=output != "text")
    except KeyboardInterrupt:
        sys.exit(int(ExitCode.INTERRUPTED))
    outdated, notes = _compare_with_inventory(path, stored, inventory)
    reachability = tuple(_summarize_reachability(host, logins) for host in stored.hosts)
    has_failures = outdated or any(login.problem is not None for login in logins)
    code = ExitCode.UNVERIFIED_HOSTS if has_failures else ExitCode.PASS
    warnings = (*outdated, *notes)
    if output == "json":
        click.echo(_format_json(stored, logins, reachability, warnings, code))
    else:
        click.echo(_format_summary(stored, logins, reachability, warnings, code))
    sys.exit(int(code))


def _format_login(login: RouteLogin) -> str:
    state = "ROOT" if login.problem is None else "FAILED"
    text = "" if login.pinned else "; host key is only in a known_hosts file"
    text = f"{login.route}{text}" if login.problem is None else f"{login.route}: {login.problem}"
    head = f"{login.took_s:4.1f}s  {escape_to_ascii(login.host):<14} route {login.number:<2} {state:<7} "
    return head + escape_to_ascii(text)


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
    notes = () if warning is None else (f"the lifeline file {warning}",)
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
    stored: Lifeline,
    logins: Sequence[RouteLogin],
    reachability: Sequence[HostReachability],
    warnings: Sequence[str],
    code: ExitCode,
) -> str:
    lines = [RULE]
    for host in reachability:
        took = "not reachable" if host.reach_s is None else f"reachable in {host.reach_s:.1f} s"
        detail = f"{host.host}: {took}, {host.proven} of {host.routes} routes work"
        lines += format_row("REACHED" if host.reach_s is not None else "FAILED", detail)
    for text in warnings:
        lines += format_row("WARNING", text)
    working_count = sum(login.problem is None for login in logins)
    label = "PASS" if code is ExitCode.PASS else "FAIL"
    text = f"cluster {stored.cluster}: {working_count} of {len(logins)} routes reach root"
    lines += format_row(label, text)
    return "\n".join([*lines, *format_row("NEXT", _suggest_next_command(warnings, code))])


def _suggest_next_command(warnings: Sequence[str], code: ExitCode) -> str:
    if code is ExitCode.PASS:
        return "stressor drill"
    outdated = any("lifeline file lacks" in text or "differ from the inventory" in text for text in warnings)
    return "stressor preflight" if outdated else "stressor preflight --only login"


def _format_json(
    stored: Lifeline,
    logins: Sequence[RouteLogin],
    reachability: Sequence[HostReachability],
    warnings: Sequence[str],
    code: ExitCode,
) -> str:
    data = {
        "schema_version": SCHEMA_VERSION,
        "verdict": "pass" if code is ExitCode.PASS else "fail",
        "exit_code": int(code),
        "next_command": _suggest_next_command(warnings, code),
        "cluster": stored.cluster,
        "written_unix_s": stored.written_unix_s,
        "routes": [wire.to_dict(login) for login in logins],
        "hosts": [wire.to_dict(login) for login in reachability],
        "warnings": list(warnings),
    }
    return json.dumps(data, indent=2, allow_nan=False)
