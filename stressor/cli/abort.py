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

from stressor.cli.abort_hosts import Asked, hosts_of, require_usable_keys
from stressor.cli.abort_screen import DRAIN_S, WIDTH, LogFile, Screen, log_path
from stressor.cli.abort_task import Fencing, Task, names_of
from stressor.cli.abort_task import hosts_of as routes_of
from stressor.cli.lifelines import Choice, choose, may_live
from stressor.errors import ConfigError, StressorError
from stressor.lifeline import Lifeline, permission_warning, state_dir

_RUN = re.compile(r"[a-z0-9][a-z0-9-]{0,62}")
"""Must match `run_id` in guard/lib.sh."""


@click.command()
@click.option("--cluster", help="Cluster name. Required only when several clusters are known.")
@click.option("--run", "run_name", help="Stop only this run. Default: the open run, or all runs.")
@click.option("--budget", default=60.0, show_default=True, help="Seconds to keep retrying before the verdict.")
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
    run_name: str | None,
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
      stressor abort --host 10.0.0.11 --user ops --sudo
    """
    screen = Screen(time.monotonic(), as_json=output == "json")
    signal.signal(signal.SIGHUP, signal.SIG_IGN)
    if run_name is not None and not _RUN.fullmatch(run_name):
        raise ConfigError((f"--run {run_name}: invalid run ID. Use only a-z, 0-9 and `-`.",))
    asked = Asked(hosts, user, port, key, host_keys, sudo, jumps, run_name, jump_key)
    if hosts and cluster is not None:
        raise ConfigError(("--cluster and --host both select hosts. Use only one of them.",))
    if not hosts and asked != Asked((), run=run_name):
        line = "--user, --port, --key, --host-key, --sudo and --jump require --host"
        raise ConfigError((line,))
    if fence_quorum and not fence:
        raise ConfigError(("--fence-quorum requires --fence",))
    fencing = Fencing.WITH_QUORUM if fence_quorum else Fencing.YES if fence else Fencing.NO
    known = (reason, budget, fencing)
    chosen, task = _by_hand(asked, *known) if hosts else _by_file(cluster, run_name, *known)
    if print_commands:
        _print(task)
        return
    _open(screen, chosen, task)
    try:
        _require_hosts(asked, task)
    except StressorError:
        screen.drain(DRAIN_S)
        raise
    # Imported late so that the first line of output does not wait for it.
    from stressor.cli import abort_flow

    abort_flow.run(screen, task)


def _require_hosts(asked: Asked, task: Task) -> None:
    if asked.hosts:
        require_usable_keys(asked, task.lifeline.hosts)
    elif not names_of(task):
        # No host was contacted, so nothing is proven (I5). This must not look like "all clean".
        raise ConfigError(("the lifeline file lists no hosts, so nothing was stopped. Use --host.",))


def _by_hand(asked: Asked, reason: str, budget_s: float, fence: Fencing) -> tuple[None, Task]:
    """Build the target from --host, without reading or writing a lifeline file."""
    hosts = hosts_of(asked, os.environ)
    lifeline = Lifeline("by hand", 0.0, hosts)
    return None, Task(lifeline, None, asked.run or "all", reason, budget_s, None, fence)


def _by_file(
    cluster: str | None, run_name: str | None, reason: str, budget_s: float, fence: Fencing
) -> tuple[Choice, Task]:
    chosen = choose(state_dir(os.environ), cluster, run_name, time.time())
    return chosen, task_of(chosen.lifeline, run_name, reason, budget_s, fence)


def task_of(lifeline: Lifeline, run_name: str | None, reason: str, budget_s: float, fence: Fencing) -> Task:
    """Select the named run, else the only run that may be active, else all runs."""
    live = may_live(lifeline.open_runs, time.time())
    if run_name is not None:
        live = tuple(entry for entry in lifeline.runs if entry.run == run_name)
    entry = live[0] if len(live) == 1 else None
    run = run_name or (entry.run if entry is not None else "all")
    return Task(lifeline, entry, run, reason, budget_s, lifeline.cluster, fence)


def _print(task: Task) -> None:
    """Print the equivalent ssh commands without running them."""
    from stressor.cli import abort_commands

    for host in routes_of(task)[0]:
        for line in abort_commands.lines(host, task.run, task.left_s(time.time())):
            click.echo(line)


def _open(screen: Screen, chosen: Choice | None, task: Task) -> None:
    """Print the first lines, before any slow operation."""
    count = len(names_of(task))
    if chosen is None:
        screen.say(f"ABORT  {task.called}  {count} hosts from --host")
        screen.say(f"       over SSH, API not used, budget {task.budget_s:.0f} s")
        return
    screen.say(f"ABORT  {task.called}  cluster {task.cluster}")
    screen.say(f"       {count} hosts over SSH, API not used, budget {task.budget_s:.0f} s")
    log = log_path(state_dir(os.environ), time.time(), os.getpid())
    screen.log_to(LogFile(log))
    screen.say("log    " + _short(log, WIDTH - 7))
    warning = permission_warning(chosen.path)
    if warning is not None:
        screen.say(f"WARNING  lifeline file {warning}")
    for name in chosen.damaged:
        screen.say(f"WARNING  cluster skipped, lifeline file damaged: {name}")
        screen.say_all("         to try it: ", f"stressor abort --cluster {name}")
    if task.entry is None and task.run != "all":
        screen.say("WARNING  this run was not started from this machine")


def _short(path: Path, limit: int) -> str:
    home = os.environ.get("HOME", "")
    text = str(path)
    text = "~" + text.removeprefix(home) if home and text.startswith(home + "/") else text
    return text if len(text) <= limit else "..." + text[3 - limit :]
