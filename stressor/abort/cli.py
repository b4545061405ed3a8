"""`stressor abort`: the emergency stop. Prints plain lines of at most 64 columns, with the verdict last.

It needs only the lifeline file: no API, DNS, lock, prompt or journal. It is idempotent and never starts load. Output
and logging never delay the kill.
"""

import os
import re
import signal
import time
from pathlib import Path

import click

from stressor.abort.console import DRAIN_S, WIDTH, AbortConsole, AbortLog, get_abort_log_path
from stressor.abort.target import AbortTarget, FenceMode, list_target_names
from stressor.abort.target import resolve_target_hosts as routes_of
from stressor.common.options import Duration, run_argument
from stressor.errors import ConfigError, StressorError
from stressor.ssh.options import SshOptions, build_hosts_from_options, require_usable_keys
from stressor.state.lifeline import Lifeline, check_file_permissions, get_state_dir
from stressor.state.lookup import LifelineSelection, list_possibly_active_runs, select_lifeline

_RUN_ID_PATTERN = re.compile(r"[a-z0-9][a-z0-9-]{0,62}")
"""Must match `run_id` in guard/lib.sh."""


@click.command()
@run_argument("Stop only this run. Default: the open run, or all runs.")
@click.option("--cluster", help="Cluster name. Required only when several clusters are known.")
@click.option(
    "--budget", type=Duration(), default=60, show_default=True, help="How long to keep retrying, in seconds or like 2m."
)
@click.option("--reason", default="operator", help="One-word reason to record in the tombstones and the journal.")
@click.option("--host", "hosts", multiple=True, metavar="IP", help="Use this host, not the lifeline file. Repeatable.")
@click.option("--user", default="root", show_default=True, help="SSH user (with --host).")
@click.option("--port", default=22, type=click.IntRange(1, 65535), help="SSH port (with --host).")
@click.option("--key", help="SSH private key (with --host). Default: ~/.ssh/id_*.")
@click.option(
    "--host-key",
    "host_keys",
    multiple=True,
    metavar="SHA256:...",
    help="Accepted host key fingerprint (with --host). Repeatable. Default: use known_hosts.",
)
@click.option("--sudo", is_flag=True, help="Become root with sudo -n (with --host).")
@click.option("--jump", "jumps", multiple=True, metavar="USER@IP:PORT", help="SSH jump host (with --host).")
@click.option("--jump-key", help="Private key for the jump hosts (with --jump). Default: the same as --key.")
@click.option("--fence", is_flag=True, help="Power off hosts that are still unreachable at the end.")
@click.option("--fence-quorum", is_flag=True, help="Fence even if etcd would lose quorum (with --fence).")
@click.option("--print-commands", is_flag=True, help="Print equivalent ssh commands and exit without running them.")
@click.option("-o", "--output", type=click.Choice(["text", "json"]), default="text", help="Output format.")
def abort(
    cluster: str | None,
    run: str | None,
    budget: float,
    reason: str,
    hosts: tuple[str, ...],
    user: str,
    port: int,
    key: str | None,
    host_keys: tuple[str, ...],
    sudo: bool,
    jumps: tuple[str, ...],
    jump_key: str | None,
    fence: bool,
    fence_quorum: bool,
    print_commands: bool,
    output: str,
) -> None:
    """Stop all stressor load over SSH and verify that it is gone.

    Does not use the Kubernetes API to stop load, and is safe to repeat. Exits 0 if every host is proven clean, or 4
    if a host is unreachable or unverified.

    \b
    Example:
      stressor abort
      stressor abort r4f09c2
      stressor abort --host 10.0.0.11 --user ops --sudo
    """
    console = AbortConsole(time.monotonic(), as_json=output == "json")
    signal.signal(signal.SIGHUP, signal.SIG_IGN)
    if run is not None and not _RUN_ID_PATTERN.fullmatch(run):
        raise ConfigError((f"`{run}` is not a valid run ID. Use only a-z, 0-9 and `-`.",))
    options = SshOptions(hosts, user, port, key, host_keys, sudo, jumps, run, jump_key)
    if hosts and cluster is not None:
        raise ConfigError(("--cluster and --host both select hosts. Use only one of them.",))
    if not hosts and options != SshOptions((), run=run):
        message = "--user, --port, --key, --host-key, --sudo and --jump require --host"
        raise ConfigError((message,))
    if fence_quorum and not fence:
        raise ConfigError(("--fence-quorum requires --fence",))
    fencing = FenceMode.WITH_QUORUM if fence_quorum else FenceMode.YES if fence else FenceMode.NO
    settings = (reason, budget, fencing)
    selection, target = (
        _target_from_options(options, *settings) if hosts else _target_from_lifeline(cluster, run, *settings)
    )
    if print_commands:
        _print_commands(target)
        return
    _print_header(console, selection, target)
    try:
        _validate_hosts(options, target)
    except StressorError:
        console.drain(DRAIN_S)
        raise
    # Imported late so that the first line of output does not wait for it.
    from stressor.abort import service

    service.run_abort(console, target)


def _validate_hosts(options: SshOptions, target: AbortTarget) -> None:
    if options.hosts:
        require_usable_keys(options, target.lifeline.hosts)
    elif not list_target_names(target):
        # No host was contacted, so nothing is proven (I5). This must not look like "all clean".
        raise ConfigError(("the lifeline file lists no hosts, so nothing was stopped. Use --host.",))


def _target_from_options(
    options: SshOptions, reason: str, budget_s: float, fence: FenceMode
) -> tuple[None, AbortTarget]:
    """Build the target from --host, without reading or writing a lifeline file."""
    hosts = build_hosts_from_options(options, os.environ)
    lifeline = Lifeline("by hand", 0.0, hosts)
    return None, AbortTarget(lifeline, None, options.run or "all", reason, budget_s, None, fence)


def _target_from_lifeline(
    cluster: str | None, run: str | None, reason: str, budget_s: float, fence: FenceMode
) -> tuple[LifelineSelection, AbortTarget]:
    selection = select_lifeline(get_state_dir(os.environ), cluster, run, time.time())
    return selection, select_abort_target(selection.lifeline, run, reason, budget_s, fence)


def select_abort_target(
    lifeline: Lifeline, run: str | None, reason: str, budget_s: float, fence: FenceMode
) -> AbortTarget:
    """Select the named run, else the only run that may be active, else all runs."""
    candidates = list_possibly_active_runs(lifeline.open_runs, time.time())
    if run is not None:
        candidates = tuple(entry for entry in lifeline.runs if entry.run == run)
    entry = candidates[0] if len(candidates) == 1 else None
    run = run or (entry.run if entry is not None else "all")
    return AbortTarget(lifeline, entry, run, reason, budget_s, lifeline.cluster, fence)


def _print_commands(target: AbortTarget) -> None:
    """Print the equivalent ssh commands without running them."""
    from stressor.abort import shell_script

    for host in routes_of(target)[0]:
        for line in shell_script.format_ssh_commands(host, target.run, target.remaining_s(time.time())):
            click.echo(line)


def _print_header(console: AbortConsole, selection: LifelineSelection | None, target: AbortTarget) -> None:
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
    console.print_line("log    " + _shorten_path(log, WIDTH - 7))
    warning = check_file_permissions(selection.path)
    if warning is not None:
        console.print_line(f"WARNING  lifeline file {warning}")
    for name in selection.damaged:
        console.print_line(f"WARNING  cluster skipped, lifeline file damaged: {name}")
        console.print_wrapped("         to try it: ", f"stressor abort --cluster {name}")
    if target.entry is None and target.run != "all":
        console.print_line("WARNING  this run was not started from this machine")


def _shorten_path(path: Path, limit: int) -> str:
    home = os.environ.get("HOME", "")
    text = str(path)
    text = "~" + text.removeprefix(home) if home and text.startswith(home + "/") else text
    return text if len(text) <= limit else "..." + text[3 - limit :]
