"""`stressor etcd`: database status, snapshots, compaction and defragmentation.

Emergency commands (I6): they use the lifeline file or `--host`, and SSH. They need no API server, DNS or prompt.
"""

from pathlib import Path
from typing import Any

import click

from stressor.access.ssh.options import SshOptions
from stressor.base.common.options import output_option
from stressor.base.common.parameters import SshCommand, combine_options
from stressor.safety.etcd.cli.restore import restore
from stressor.safety.etcd.cli.target import (
    cluster_option,
    confirm_option,
    get_named_inventory,
    host_options,
    inventory_option,
    resolve_etcd_target,
)
from stressor.safety.etcd.output import exit_with
from stressor.safety.etcd.recover.target import EtcdTarget

_target_options = combine_options(cluster_option, inventory_option, host_options, output_option)


@click.group()
def etcd() -> None:
    """Check, snapshot, restore, compact or defragment etcd over SSH.

    \b
    Example:
      stressor etcd status
      stressor etcd defrag --confirm staging
    """


etcd.add_command(restore)


@etcd.command(cls=SshCommand)
@_target_options
def status(cluster: str | None, output: str, **login: Any) -> None:
    """Show each member's database size, usage, quota, revision and role. Read-only.

    The exit codes are those of `stressor diagnose`.
    """
    # Imported late to keep --help fast.
    from stressor.safety.etcd.maintenance import service

    target = _resolve_target("status", cluster, **login)
    exit_with(service.show_status(target, output == "json"))


@etcd.command(cls=SshCommand)
@click.option(
    "--out", type=click.Path(path_type=Path), help="Snapshot file to create. Default: in the state directory."
)
@_target_options
def snapshot(out: Path | None, cluster: str | None, output: str, **login: Any) -> None:
    """Save an etcd snapshot on this machine and verify its checksum.

    A follower is preferred as the source. The file contains every Secret of the cluster, so only its
    owner can read it. An existing file is never overwritten.

    \b
    Example:
      stressor etcd snapshot --out before-upgrade.db
    """
    from stressor.safety.etcd.maintenance import service

    target = _resolve_target("snapshot", cluster, **login)
    exit_with(service.save_snapshot(target, out, output == "json"))


@etcd.command(cls=SshCommand)
@confirm_option
@_target_options
def compact(confirm: str | None, cluster: str | None, output: str, **login: Any) -> None:
    """Compact the history of all keys. API servers also do this every 5 minutes."""
    _run_operation("compact", confirm, cluster, output, login)


@etcd.command(cls=SshCommand)
@confirm_option
@_target_options
def defrag(confirm: str | None, cluster: str | None, output: str, **login: Any) -> None:
    """Defragment the database to release free space, one member at a time and the leader last.

    A member serves no requests while it is defragmented. Refused unless all members are healthy.

    \b
    Example:
      stressor etcd defrag                    # show the plan
      stressor etcd defrag --confirm staging  # apply it
    """
    _run_operation("defrag", confirm, cluster, output, login)


def _run_operation(
    subcommand: str, confirm: str | None, cluster: str | None, output: str, login: dict[str, Any]
) -> None:
    from stressor.safety.etcd.maintenance import service
    from stressor.safety.etcd.maintenance.planner import MaintenanceOperation

    target = _resolve_target(subcommand, cluster, **login)
    if confirm is not None:
        target.authorize_change(confirm)
    handler = service.show_maintenance_plans if confirm is None else service.run_maintenance
    exit_with(handler(target, MaintenanceOperation(subcommand), output == "json"))


def _resolve_target(subcommand: str, cluster: str | None, inventory: str | None, **login: Any) -> EtcdTarget:
    ssh_options = SshOptions(**login, command=f"etcd {subcommand}")
    return resolve_etcd_target(cluster, ssh_options, get_named_inventory(inventory))
