"""`stressor etcd`: database status, snapshots, compaction and defragmentation.

Emergency commands (I6): they use the lifeline file or `--host`, and SSH. They need no API server, DNS or prompt.
"""

import sys
from pathlib import Path
from typing import Any

import click

from stressor.common.options import output_option
from stressor.errors import ConfigError, ExitCode
from stressor.etcd.cli.recover import F, add_host_options, resolve_etcd_target
from stressor.etcd.recover.target import EtcdTarget
from stressor.ssh.options import SshOptions
from stressor.state.protection import refuse_protected

_CLUSTER = click.option("--cluster", help="Cluster name. Required only if several clusters are known.")
_CONFIRM = click.option(
    "--confirm", metavar="CLUSTER", help="Apply the plan to this cluster. Without it, the plan is only shown."
)


def _add_target_options(command: F) -> F:
    """Add the options that select the cluster and the output format."""
    return _CLUSTER(add_host_options(output_option(command)))


@click.group()
def etcd() -> None:
    """Check, snapshot, compact or defragment etcd over SSH.

    \b
    Example:
      stressor etcd status
      stressor etcd defrag --confirm staging
    """


@etcd.command()
@_add_target_options
def status(output: str, **target_options: Any) -> None:
    """Show each member's database size, usage, quota, revision and role. Read-only.

    The exit codes are those of `stressor diagnose`.
    """
    # Imported late to keep --help fast.
    from stressor.etcd.maintenance import service as maintenance_service

    _exit_with(maintenance_service.show_status(_resolve_target("etcd status", **target_options), output == "json"))


@etcd.command()
@click.option(
    "--out", type=click.Path(path_type=Path), help="Snapshot file to create. Default: in the state directory."
)
@_add_target_options
def snapshot(out: Path | None, output: str, **target_options: Any) -> None:
    """Save an etcd snapshot on this machine and verify its checksum.

    A follower is preferred as the source. The file contains every Secret of the cluster, so only its
    owner can read it. An existing file is never overwritten.

    \b
    Example:
      stressor etcd snapshot --out before-upgrade.db
    """
    from stressor.etcd.maintenance import service as maintenance_service

    _exit_with(
        maintenance_service.save_snapshot(_resolve_target("etcd snapshot", **target_options), out, output == "json")
    )


@etcd.command()
@_CONFIRM
@_add_target_options
def compact(confirm: str | None, output: str, **target_options: Any) -> None:
    """Compact the history of all keys. API servers also do this every 5 minutes."""
    _run_operation("compact", confirm, output, target_options)


@etcd.command()
@_CONFIRM
@_add_target_options
def defrag(confirm: str | None, output: str, **target_options: Any) -> None:
    """Defragment the database to release free space, one member at a time and the leader last.

    A member serves no requests while it is defragmented. Refused unless all members are healthy.

    \b
    Example:
      stressor etcd defrag                    # show the plan
      stressor etcd defrag --confirm staging  # apply it
    """
    _run_operation("defrag", confirm, output, target_options)


def _run_operation(subcommand: str, confirm: str | None, output: str, target_options: dict[str, Any]) -> None:
    from stressor.etcd.maintenance import service as maintenance_service
    from stressor.etcd.maintenance.planner import MaintenanceOperation

    target = _resolve_target(f"etcd {subcommand}", **target_options)
    if confirm is not None and confirm != target.cluster:
        raise ConfigError((f"--confirm {confirm} does not match the cluster name, {target.cluster}",))
    if confirm is not None:
        refuse_protected(target.cluster, target.hosts)
    handler = maintenance_service.show_maintenance_plans if confirm is None else maintenance_service.run_maintenance
    _exit_with(handler(target, MaintenanceOperation(subcommand), output == "json"))


def _resolve_target(
    subcommand: str,
    cluster: str | None,
    names: tuple[str, ...],
    user: str,
    port: int,
    key: str | None,
    host_keys: tuple[str, ...],
    sudo: bool,
) -> EtcdTarget:
    """Resolve the options to the etcd hosts. Raises ConfigError."""
    return resolve_etcd_target(cluster, SshOptions(names, user, port, key, host_keys, sudo, command=subcommand))


def _exit_with(code: ExitCode) -> None:
    sys.stdout.flush()
    # Threads that wait for a hung host are daemons and do not delay the exit.
    raise SystemExit(int(code))
