"""`stressor etcd`: how much room its db has, snapshots of it, compaction and defragmentation.

On the emergency side (I6): the lifeline file, or hosts from the command line, and SSH; no API, no
DNS, no prompt.
"""

import sys
from pathlib import Path
from typing import Any

import click

from stressor.cli.abort_hosts import Asked
from stressor.cli.output import output_option
from stressor.cli.protection import refuse_protected
from stressor.cli.recover import F, Site, site_of, typed
from stressor.errors import ConfigError, ExitCode

_CLUSTER = click.option("--cluster", help="The cluster; needed only when several are known.")
_CONFIRM = click.option("--confirm", metavar="CLUSTER", help="Do it. Without this, only the plan is shown.")


def _aimed(command: F) -> F:
    """With the options that say whose etcd it is."""
    return _CLUSTER(typed(output_option(command)))


@click.group()
def etcd() -> None:
    """The room in etcd's db, over SSH alone: look at it, save it, make more of it."""


@etcd.command()
@_aimed
def status(output: str, **aim: Any) -> None:
    """Size, use and quota of each member's db, its revision, and who leads. Changes nothing.

    Exit codes as with diagnose.
    """
    # Here and not above: --help does not pay for it.
    from stressor.cli import etcd_flow as flow

    _end(flow.status(_site("etcd status", **aim), output == "json"))


@etcd.command()
@click.option("--out", type=click.Path(path_type=Path), help="Where to. Default: in the state folder.")
@_aimed
def snapshot(out: Path | None, output: str, **aim: Any) -> None:
    """Save a snapshot on this machine, taken from a follower, and prove that it is whole.

    It holds every Secret of the cluster: only its owner may read it. Nothing is written over.
    """
    from stressor.cli import etcd_flow as flow

    _end(flow.snapshot(_site("etcd snapshot", **aim), out, output == "json"))


@etcd.command()
@_CONFIRM
@_aimed
def compact(confirm: str | None, output: str, **aim: Any) -> None:
    """Drop the history of all keys. API servers do that by themselves every 5 min."""
    _chore("compact", confirm, output, aim)


@etcd.command()
@_CONFIRM
@_aimed
def defrag(confirm: str | None, output: str, **aim: Any) -> None:
    """Give free room in the db back: one member at a time, the leader last.

    Each member answers nobody meanwhile. Refused unless all members are healthy.
    """
    _chore("defrag", confirm, output, aim)


def _chore(verb: str, confirm: str | None, output: str, aim: dict[str, Any]) -> None:
    from stressor.cli import etcd_chores as chores
    from stressor.core.upkeep import Chore

    site = _site(f"etcd {verb}", **aim)
    if confirm is not None and confirm != site.cluster:
        raise ConfigError((f"--confirm {confirm}: the cluster is called {site.cluster}",))
    if confirm is not None:
        refuse_protected(site.cluster, site.hosts)
    do = chores.show if confirm is None else chores.run
    _end(do(site, Chore(verb), output == "json"))


def _site(
    verb: str,
    cluster: str | None,
    names: tuple[str, ...],
    user: str,
    port: int,
    key: str | None,
    host_keys: tuple[str, ...],
    sudo: bool,
) -> Site:
    """Whose etcd. Raises ConfigError, with the ready command."""
    return site_of(cluster, Asked(names, user, port, key, host_keys, sudo, verb=verb))


def _end(code: ExitCode) -> None:
    sys.stdout.flush()
    # Threads that wait for a host that hangs are daemons; the exit code is not theirs.
    raise SystemExit(int(code))
