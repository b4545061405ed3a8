"""`stressor abort`: the emergency stop. Prints plain lines for 64 columns, with the verdict last.

It needs only the lifeline file or the inventory: no API, DNS, lock, prompt or journal. It is idempotent and never
starts load. Output and logging never delay the kill.
"""

import os
import signal
import time
from dataclasses import replace
from pathlib import Path
from typing import Any

import click

from stressor.access.ssh.options import SshOptions
from stressor.access.state.lifeline import check_file_permissions, get_state_dir
from stressor.base.common.parameters import Duration, SshCommand, run_argument, ssh_login_options
from stressor.base.errors import ConfigError, StressorError
from stressor.base.model.hosts import Host
from stressor.safety.abort.cluster_selection import ClusterSelection, describe_sudo_state
from stressor.safety.abort.console import DRAIN_S, AbortConsole, AbortLog, get_abort_log_path
from stressor.safety.abort.target import (
    AbortTarget,
    FenceMode,
    list_target_names,
    load_abort_target,
    require_usable_hosts,
)


@click.command(cls=SshCommand)
@run_argument("Stop only this run. Default: all runs, on all hosts of the cluster.")
@click.option("--cluster", help="Cluster name. Required only when several clusters are known.")
@click.option("--inventory", metavar="FILE", help="Use the hosts of this inventory. Needs no lifeline file.")
@click.option(
    "--budget", type=Duration(), default=60, show_default=True, help="How long to keep retrying, in seconds or like 2m."
)
@click.option(
    "--other-hosts-budget",
    type=Duration(),
    hidden=True,
    help="For `stressor recover`: how long to keep retrying unreachable hosts that are in no known run.",
)
@click.option("--reason", default="operator", help="One-word reason to record in the tombstones and the journal.")
@click.option("--host", "hosts", multiple=True, metavar="IP", help="Use this host, not the lifeline file. Repeatable.")
@ssh_login_options
@click.option("--fence", is_flag=True, help="Power off hosts that stay silent while others answer.")
@click.option("--fence-quorum", is_flag=True, help="Fence even if etcd would lose quorum (with --fence).")
@click.option("--print-commands", is_flag=True, help="Print equivalent ssh commands and exit without running them.")
@click.option("-o", "--output", type=click.Choice(["text", "json"]), default="text", help="Output format.")
def abort(
    cluster: str | None,
    inventory: str | None,
    budget: float,
    other_hosts_budget: float | None,
    reason: str,
    fence: bool,
    fence_quorum: bool,
    print_commands: bool,
    output: str,
    **ssh_params: Any,
) -> None:
    """Stop all stressor load over SSH and verify that it is gone.

    Does not use the Kubernetes API to stop load, and is safe to repeat. Exits 0 if every host is proven clean, or 4
    if a host is unreachable or unverified.

    \b
    Example:
      stressor abort
      stressor abort r4f09c2
      stressor abort --inventory inventory.yaml
      stressor abort --host 10.0.0.11 --user ops --sudo
    """
    console = AbortConsole(time.monotonic(), as_json=output == "json")
    signal.signal(signal.SIGHUP, signal.SIG_IGN)
    if fence_quorum and not fence:
        raise ConfigError(("--fence-quorum requires --fence",))
    fence_mode = FenceMode.WITH_QUORUM if fence_quorum else FenceMode.YES if fence else FenceMode.NO
    options = SshOptions(**ssh_params)
    selection, target = load_abort_target(options, cluster, inventory or None, reason, budget, fence_mode)
    target = replace(target, other_hosts_budget_s=other_hosts_budget)
    if print_commands:
        _print_commands(target)
        return
    _print_header(console, selection, target)
    try:
        require_usable_hosts(options, target)
    except StressorError:
        console.drain(DRAIN_S)
        raise
    if target.inventory_path is not None:
        # A slow inventory must not use up the time for the kill.
        target = replace(target, budget_s=budget + console.now_s())
    # Imported late so that the first line of output does not wait for it.
    from stressor.safety.abort import service

    service.run_abort(console, target)


def _print_commands(target: AbortTarget) -> None:
    """Print the equivalent ssh commands without running them."""
    from stressor.access.ssh.agent_choice import AgentSelector
    from stressor.safety.abort import manual_commands, scope

    agents = AgentSelector(os.environ)
    left_s = target.remaining_s(time.time())

    def print_host(host: Host) -> None:
        for line in manual_commands.format_ssh_commands(host, target.run, left_s, agents):
            click.echo(line)

    hosts_by_name = {host.name: host for host in target.lifeline.hosts}
    for name in list_target_names(target):
        print_host(hosts_by_name.get(name, Host(name, ())))
    inventory = scope.check_inventory(target)
    for host in inventory.missing_hosts:
        print_host(host)
    for text in scope.describe_scope(scope.evaluate_scope(target, inventory, time.time())):
        click.echo(f"# scope: {manual_commands.replace_unprintable(text)}")


def _print_header(console: AbortConsole, selection: ClusterSelection | None, target: AbortTarget) -> None:
    """Print the first lines, before any slow operation."""
    count = len(list_target_names(target))
    if selection is None:
        console.print_line(f"ABORT  {target.label}  {count} hosts from --host")
        console.print_line(f"       over SSH, API not used, budget {target.budget_s:.0f} s")
        return
    console.print_line(f"ABORT  {target.label}  cluster {target.cluster}")
    console.print_line(f"       {count} hosts over SSH, API not used, budget {target.budget_s:.0f} s")
    log = get_abort_log_path(get_state_dir(os.environ), time.time(), os.getpid())
    console.attach_log(AbortLog(log))
    console.print_command("log    " + _abbreviate_home(log))
    if target.run == "all" and target.list_runs():
        console.print_wrapped("open   ", ", ".join(f"run {entry.run}" for entry in reversed(target.list_runs())))
    _print_inventory_notes(console, selection)
    warning = None if selection.path is None else check_file_permissions(selection.path)
    if warning is not None:
        console.print_line(f"WARNING  lifeline file {warning}")
    for name in target.unused_lifelines.damaged:
        console.print_line(f"WARNING  lifeline file damaged: {name}")
    for skipped in target.unused_lifelines.skipped:
        console.print_wrapped("WARNING  ", f"cluster {skipped.name} is skipped, but {skipped.reason}")
        console.print_command(f"         to abort it: {skipped.command}")
    if target.entry is None and target.run != "all":
        console.print_line("WARNING  this run was not started from this machine")


def _print_inventory_notes(console: AbortConsole, selection: ClusterSelection) -> None:
    if selection.inventory is None:
        return
    console.print_command("hosts  from " + _abbreviate_home(Path(selection.inventory.path)))
    for note in selection.inventory.notes:
        console.print_wrapped("NOTE   ", note)
    sudo_note = describe_sudo_state(os.environ)
    if selection.path is None and sudo_note is not None:
        console.print_wrapped("NOTE   ", sudo_note)


def _abbreviate_home(path: Path) -> str:
    home = os.environ.get("HOME", "")
    text = str(path)
    return "~" + text.removeprefix(home) if home and text.startswith(home + "/") else text
