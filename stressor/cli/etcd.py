"""`stressor etcd`: database status, snapshots, compaction and defragmentation.

Emergency commands (I6): they use the lifeline file or `--host`, and SSH. They need no API server, DNS or prompt.
"""

import sys
from pathlib import Path
from typing import Any

import click

from stressor.cli.abort_hosts import SshOptions
from stressor.cli.output import output_option
from stressor.cli.protection import refuse_protected
from stressor.cli.recover import F, Site, site_of, typed
from stressor.errors import ConfigError, ExitCode

_CLUSTER = click.option("--cluster", help="Cluster name. Required only if several clusters are known.")
_CONFIRM = click.option(
    "--confirm", metavar="CLUSTER", help="Apply the plan to this cluster. Without it, the plan is only shown."
)


def _aimed(command: F) -> F:
    """Add the options that select the cluster and the output format."""
    return _CLUSTER(typed(output_option(command)))


@click.group()
def etcd() -> None:
    """Check, snapshot, compact or defragment etcd over SSH."""


@etcd.command()
@_aimed
def status(output: str, **aim: Any) -> None:
    """Show each member's database size, usage, quota, revision and role. Read-only.

    The exit codes are those of `stressor diagnose`.
    """
    # Imported late to keep --help fast.
    from stressor.cli import etcd_flow as flow

    _end(flow.status(_site("etcd status", **aim), output == "json"))


@etcd.command()
@click.option(
    "--out", type=click.Path(path_type=Path), help="Snapshot file to create. Default: in the state directory."
)
@_aimed
def snapshot(out: Path | None, output: str, **aim: Any) -> None:
    """Save an etcd snapshot on this machine and verify its checksum.

    A follower is preferred as the source. The file contains every Secret of the cluster, so only its
    owner can read it. An existing file is never overwritten.

    \b
    Example:
      stressor etcd snapshot --out before-upgrade.db
    """
    from stressor.cli import etcd_flow as flow

    _end(flow.snapshot(_site("etcd snapshot", **aim), out, output == "json"))


@etcd.command()
@_CONFIRM
@_aimed
def compact(confirm: str | None, output: str, **aim: Any) -> None:
    """Compact the history of all keys. API servers also do this every 5 minutes."""
    _chore("compact", confirm, output, aim)


@etcd.command()
@_CONFIRM
@_aimed
def defrag(confirm: str | None, output: str, **aim: Any) -> None:
    """Defragment the database to release free space, one member at a time and the leader last.

    A member serves no requests while it is defragmented. Refused unless all members are healthy.

    \b
    Example:
      stressor etcd defrag                    # show the plan
      stressor etcd defrag --confirm staging  # apply it
    """
    _chore("defrag", confirm, output, aim)


def _chore(verb: str, confirm: str | None, output: str, aim: dict[str, Any]) -> None:
    from stressor.cli import etcd_chores as chores
    from stressor.core.upkeep import Chore

    site = _site(f"etcd {verb}", **aim)
    if confirm is not None and confirm != site.cluster:
        raise ConfigError((f"--confirm {confirm} does not match the cluster name, {site.cluster}",))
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
    """Resolve the options to the etcd hosts. Raises ConfigError."""
    return site_of(cluster, SshOptions(names, user, port, key, host_keys, sudo, command=verb))


def _end(code: ExitCode) -> None:
    sys.stdout.flush()
    # Threads that wait for a hung host are daemons and do not delay the exit.
    raise SystemExit(int(code))
