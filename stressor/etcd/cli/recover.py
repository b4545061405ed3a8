"""`stressor recover`: plan the recovery of etcd's quorum, and apply the plan once confirmed.

An emergency command (I6): it uses the lifeline file or `--host`, and SSH. It needs no API server, DNS or prompt.
"""

import os
import sys
import time
from collections.abc import Callable
from dataclasses import replace
from typing import Any, TypeVar

import click

from stressor.common.options import Duration, output_option
from stressor.errors import ConfigError
from stressor.etcd.cli.diagnose import require_etcd_hosts
from stressor.etcd.recover.model import RecoveryOptions
from stressor.etcd.recover.target import ABORT_COMMAND, EtcdTarget, create_recovery_id
from stressor.ssh.options import SshOptions, build_hosts_from_options, require_usable_keys
from stressor.state.lifeline import check_file_permissions, get_state_dir
from stressor.state.lookup import list_possibly_active_runs, select_lifeline
from stressor.state.protection import refuse_protected

F = TypeVar("F", bound=Callable[..., Any])
SNAPSHOT_COMMAND = (sys.executable, "-m", "stressor", "etcd", "snapshot")
UNNAMED_CLUSTER = "by-hand"
"""The cluster name used for hosts that were given with `--host`."""


_HOST_OPTIONS = (
    click.option(
        "--host",
        "names",
        multiple=True,
        metavar="IP",
        help="etcd host, if there is no lifeline file. Repeat for each member.",
    ),
    click.option("--user", default="root", show_default=True, help="SSH user (with --host)."),
    click.option("--port", default=22, type=click.IntRange(1, 65535), help="SSH port (with --host)."),
    click.option("--key", help="SSH private key file (with --host). Default: ~/.ssh/id_*."),
    click.option(
        "--host-key",
        "host_keys",
        multiple=True,
        metavar="SHA256:...",
        help="Accepted SSH host key fingerprint (with --host). Repeatable. Default: known_hosts.",
    ),
    click.option("--sudo", is_flag=True, help="Run commands with sudo -n (with --host)."),
)


def add_host_options(command: F) -> F:
    """Add `--host` and its SSH options to a command."""
    for option in reversed(_HOST_OPTIONS):
        command = option(command)
    return command


@click.command()
@click.option("--cluster", help="Cluster name. Required only if several clusters are known.")
@click.option(
    "--confirm", metavar="CLUSTER", help="Apply the plan to this cluster. Without it, the plan is only shown."
)
@click.option(
    "--without",
    multiple=True,
    metavar="HOST",
    help="Exclude this host or member (name, or hex or decimal id). Repeatable.",
)
@click.option("--yes", is_flag=True, help="Allow steps that change data: compact, defragment, replace a member.")
@click.option("--accept", metavar="snapshot=REASON", help="Replace a member without taking a snapshot first.")
@click.option(
    "--majority-gone",
    is_flag=True,
    help="Declare the majority permanently lost. With --confirm, print the restore procedure.",
)
@click.option("--prove", is_flag=True, help="Observe for up to 60 s per diagnosis to confirm that a member is wedged.")
@click.option(
    "--hold",
    default=300.0,
    show_default=True,
    type=Duration(),
    help="How long to monitor the quorum after the recovery, in seconds or like 5m.",
)
@click.option(
    "--budget",
    default=900.0,
    show_default=True,
    type=Duration(),
    help="Time limit for the recovery without --hold, in seconds or like 15m.",
)
@add_host_options
@click.option("--script", is_flag=True, help="Print the shell script that runs on the hosts, and exit.")
@click.option("--write-plan", metavar="FILE", help="Write the plan to FILE for playbooks/etcd-recover.yml.")
@click.option("--via", type=click.Choice(["ssh", "ansible"]), default="ssh", help="How to connect to the hosts.")
@click.option("--inventory", envvar="STRESSOR_INVENTORY", help="Inventory file (with --via ansible).")
@output_option
def recover(
    cluster: str | None,
    confirm: str | None,
    without: tuple[str, ...],
    yes: bool,
    accept: str | None,
    majority_gone: bool,
    prove: bool,
    hold: float,
    budget: float,
    names: tuple[str, ...],
    user: str,
    port: int,
    key: str | None,
    host_keys: tuple[str, ...],
    sudo: bool,
    script: bool,
    write_plan: str | None,
    via: str,
    inventory: str | None,
    output: str,
) -> None:
    """Recover etcd's quorum over SSH. Shows the plan; --confirm CLUSTER applies it.

    \b
    Exit codes:
      0    etcd is healthy, or a plan was shown
      3    refused; nothing was changed
      4    the quorum is back, but not every member is verified healthy
      5    another recovery is running on this machine
      7    no quorum, or it was lost again
      124  --budget was exceeded

    \b
    Example:
      stressor recover                    # show the plan
      stressor recover --confirm staging  # apply it
    """
    # Imported late to keep --help fast.
    from stressor.etcd.recover import service as recover_service

    if script:
        recover_service.print_script()
        return
    ssh_options = SshOptions(names, user, port, key, host_keys, sudo, command="recover")
    target = resolve_etcd_target(cluster, ssh_options)
    if confirm is not None and write_plan is not None:
        raise ConfigError(("--write-plan saves the plan and --confirm applies it. Use only one of them.",))
    if confirm is not None and confirm != target.cluster:
        raise ConfigError((f"--confirm {confirm} does not match the cluster name, {target.cluster}",))
    if confirm is not None or write_plan is not None:
        refuse_protected(target.cluster, target.hosts)
    transport = None
    if via == "ansible":
        if prove or names:
            raise ConfigError(("--via ansible takes its hosts from the inventory. Remove --host and --prove.",))
        from stressor.etcd.cli.ansible import create_ansible_transport

        transport = create_ansible_transport(inventory)
        # Suggested commands must reach the hosts by the same route.
        target = replace(target, cli_args=(*target.cli_args, "--via", "ansible", "--inventory", str(inventory)))
    options = RecoveryOptions(
        target.cluster,
        create_recovery_id(time.time(), os.urandom(3)),
        target_args=target.cli_args,
        abort=(*ABORT_COMMAND, target.cluster) if target.may_have_load else (),
        # Playbooks cannot replace a member, because they cannot run the snapshot stage.
        snapshot=(*SNAPSHOT_COMMAND, *target.cli_args) if transport is None else (),
        no_snapshot=_parse_snapshot_waiver(accept, uses_playbooks=via == "ansible" or write_plan is not None),
        without=frozenset(without),
        yes=yes,
        prove=prove,
        confirmed_cluster=confirm or "",
        majority_gone=majority_gone,
    )
    task = recover_service.RecoveryRequest(
        target.hosts, options, get_state_dir(os.environ), budget, hold, prove, transport, write_plan
    )
    as_json = output == "json"
    code = (
        recover_service.show_recovery_plan(task, as_json)
        if confirm is None
        else recover_service.run_recovery(task, as_json)
    )
    sys.stdout.flush()
    # Threads that wait for a hung host are daemons and do not delay the exit.
    raise SystemExit(int(code))


def _parse_snapshot_waiver(option: str | None, *, uses_playbooks: bool) -> str:
    """Return the reason given with `--accept snapshot=REASON`, or an empty string. Raises ConfigError."""
    if option is not None and uses_playbooks:
        raise ConfigError(("--accept cannot be used with playbooks: a member can only be replaced with --via ssh",))
    name, _, reason = (option or "").partition("=")
    if option is not None and (name != "snapshot" or not reason.strip()):
        raise ConfigError((f"--accept {option} is invalid. Give a reason: --accept 'snapshot=REASON'",))
    return reason.strip()


def resolve_etcd_target(cluster: str | None, ssh_options: SshOptions) -> EtcdTarget:
    """Return the members given with `--host`, or else those in the lifeline file. Raises ConfigError."""
    return (
        _resolve_manual_target(cluster, ssh_options)
        if ssh_options.hosts
        else _resolve_lifeline_target(cluster, ssh_options)
    )


def _resolve_manual_target(cluster: str | None, ssh_options: SshOptions) -> EtcdTarget:
    if cluster is not None:
        raise ConfigError(("--cluster and --host both select the hosts. Use only one of them.",))
    hosts = build_hosts_from_options(ssh_options, os.environ)
    require_usable_keys(ssh_options, hosts)
    return EtcdTarget(UNNAMED_CLUSTER, hosts, _format_host_args(ssh_options))


def _format_host_args(ssh_options: SshOptions) -> tuple[str, ...]:
    args = [arg for host in ssh_options.hosts for arg in ("--host", host)]
    args += ["--user", ssh_options.user, "--port", str(ssh_options.port)]
    args += ["--key", ssh_options.key] if ssh_options.key is not None else []
    args += [arg for key in ssh_options.host_keys for arg in ("--host-key", key)]
    return (*args, *(("--sudo",) if ssh_options.sudo else ()))


def _resolve_lifeline_target(cluster: str | None, ssh_options: SshOptions) -> EtcdTarget:
    if ssh_options != SshOptions((), command=ssh_options.command):
        raise ConfigError(("--user, --port, --key, --host-key and --sudo need --host",))
    chosen = select_lifeline(get_state_dir(os.environ), cluster, None, time.time(), ssh_options.command)
    warning = check_file_permissions(chosen.path)
    if warning is not None:
        click.echo(f"WARNING   lifeline file {warning}", err=True)
    lifeline = chosen.lifeline
    may_have_load = bool(list_possibly_active_runs(lifeline.open_runs, time.time()))
    cli_args = ("--cluster", lifeline.cluster)
    return EtcdTarget(lifeline.cluster, require_etcd_hosts(lifeline), cli_args, may_have_load)
