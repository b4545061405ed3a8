"""`stressor abort`: the 3 a.m. verb. Plain lines, at most 64 columns, the verdict last.

It needs the lifeline file and nothing else: no API, no DNS, no lock, no prompt, no journal. It may
be repeated at any time; it never starts load. Nothing that it says, logs or asks holds up the kill.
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
"""As the kill script has it (guard/lib.sh, run_id)."""


@click.command()
@click.option("--cluster", help="The cluster; needed only when several are known.")
@click.option("--run", "run_name", help="Only this run. Default: the open run, or all runs.")
@click.option("--budget", default=60.0, show_default=True, help="Seconds until the verdict.")
@click.option("--reason", default="operator", help="Word for the tombstones and the journal.")
@click.option("--host", "hosts", multiple=True, metavar="IP", help="Go there; needs no file.")
@click.option("--user", default="root", show_default=True, help="With --host: the user.")
@click.option("--port", default=22, type=click.IntRange(1, 65535), help="With --host: sshd's port.")
@click.option("--key", help="With --host: the private key. Default: ~/.ssh/id_*.")
@click.option(
    "--host-key",
    "host_keys",
    multiple=True,
    metavar="SHA256:...",
    help="With --host: each host must show one of these; repeat it. Default: known_hosts.",
)
@click.option("--sudo", is_flag=True, help="With --host: become root by sudo -n.")
@click.option("--jump", "jumps", multiple=True, metavar="USER@IP:PORT", help="With --host: by it.")
@click.option("--jump-key", help="With --jump: the private key there. Default: as --key.")
@click.option("--fence", is_flag=True, help="Then cut the power of hosts that stay unreachable.")
@click.option("--fence-quorum", is_flag=True, help="With --fence: even if etcd loses its quorum.")
@click.option("--print-commands", is_flag=True, help="Show what to paste; do nothing.")
@click.option("-o", "--output", type=click.Choice(["text", "json"]), default="text")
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
    """Stop all load of stressor now, over SSH, and prove that it is dead.

    Exit 0: every host proven clean. 4: some host is unreachable or unverified. Safe to repeat.
    """
    screen = Screen(time.monotonic(), as_json=output == "json")
    signal.signal(signal.SIGHUP, signal.SIG_IGN)
    if run_name is not None and not _RUN.fullmatch(run_name):
        raise ConfigError((f"--run {run_name}: no name of a run (a-z, 0-9 and `-`)",))
    asked = Asked(hosts, user, port, key, host_keys, sudo, jumps, run_name, jump_key)
    if hosts and cluster is not None:
        raise ConfigError(("--cluster goes without --host: it names hosts, too",))
    if not hosts and asked != Asked((), run=run_name):
        line = "--user, --port, --key, --host-key, --sudo, --jump go with --host"
        raise ConfigError((line,))
    if fence_quorum and not fence:
        raise ConfigError(("--fence-quorum goes with --fence",))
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
    # Here and not above: the first line does not wait for it.
    from stressor.cli import abort_flow

    abort_flow.run(screen, task)


def _require_hosts(asked: Asked, task: Task) -> None:
    if asked.hosts:
        require_usable_keys(asked, task.lifeline.hosts)
    elif not names_of(task):
        # Nobody was asked, so nothing is proven (I5): that must not read like "all clean".
        raise ConfigError(("the lifeline file names no host: nothing was done, nothing is known",))


def _by_hand(asked: Asked, reason: str, budget_s: float, fence: Fencing) -> tuple[None, Task]:
    """Hosts from the command line: no lifeline file is read or written, and no API is known."""
    hosts = hosts_of(asked, os.environ)
    lifeline = Lifeline("by hand", 0.0, hosts)
    return None, Task(lifeline, None, asked.run or "all", reason, budget_s, None, fence)


def _by_file(
    cluster: str | None, run_name: str | None, reason: str, budget_s: float, fence: Fencing
) -> tuple[Choice, Task]:
    chosen = choose(state_dir(os.environ), cluster, run_name, time.time())
    return chosen, task_of(chosen.lifeline, run_name, reason, budget_s, fence)


def task_of(lifeline: Lifeline, run_name: str | None, reason: str, budget_s: float, fence: Fencing) -> Task:
    """What to stop on that cluster: the run of that name, else the only one that may live. In doubt
    it is every run: an abort rather stops one too many."""
    live = may_live(lifeline.open_runs, time.time())
    if run_name is not None:
        live = tuple(entry for entry in lifeline.runs if entry.run == run_name)
    entry = live[0] if len(live) == 1 else None
    run = run_name or (entry.run if entry is not None else "all")
    return Task(lifeline, entry, run, reason, budget_s, lifeline.cluster, fence)


def _print(task: Task) -> None:
    """What would run, for somebody who wants to do it by hand. Nothing does."""
    from stressor.cli import abort_commands

    for host in routes_of(task)[0]:
        for line in abort_commands.lines(host, task.run, task.left_s(time.time())):
            click.echo(line)


def _open(screen: Screen, chosen: Choice | None, task: Task) -> None:
    """The first lines, before anything that can take time."""
    count = len(names_of(task))
    if chosen is None:
        screen.say(f"ABORT  {task.called}  {count} hosts by hand")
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
        screen.say(f"WARNING  not asked, its lifeline file is damaged: {name}")
        screen.say_all("         if it is that one: ", f"stressor abort --cluster {name}")
    if task.entry is None and task.run != "all":
        screen.say("WARNING  no run of that name was started from here")


def _short(path: Path, limit: int) -> str:
    home = os.environ.get("HOME", "")
    text = str(path)
    text = "~" + text.removeprefix(home) if home and text.startswith(home + "/") else text
    return text if len(text) <= limit else "..." + text[3 - limit :]
