"""`stressor recover`: plan the recovery of etcd's quorum, and apply the plan once confirmed.

An emergency command (I6): it uses the lifeline file or `--host`, and SSH. It needs no API server, DNS or prompt.
"""

import os
import sys
from dataclasses import replace
from typing import Any

import click

from stressor.access.ssh.options import SshOptions
from stressor.access.state.lifeline import get_state_dir
from stressor.base.common.options import output_option
from stressor.base.common.parameters import Duration, SshCommand
from stressor.base.errors import ConfigError
from stressor.safety.etcd.cli.target import (
    cluster_option,
    confirm_option,
    get_named_inventory,
    host_options,
    parse_accepted_reason,
    resolve_etcd_target,
    set_aside_option,
    transport_options,
)
from stressor.safety.etcd.output import exit_with

SNAPSHOT_COMMAND = (sys.executable, "-m", "stressor", "etcd", "snapshot")


@click.command(cls=SshCommand)
@cluster_option
@confirm_option
@click.option(
    "--without",
    multiple=True,
    metavar="HOST",
    help="Exclude this host or member (name, or hex or decimal id). Repeatable.",
)
@click.option("--yes", is_flag=True, help="Allow steps that change data: compact, defragment, replace a member.")
@set_aside_option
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
@host_options
@click.option("--script", is_flag=True, help="Print the shell script that runs on the hosts, and exit.")
@click.option("--write-plan", metavar="FILE", help="Write the plan to FILE for playbooks/etcd-recover.yml.")
@transport_options
@output_option
def recover(
    cluster: str | None,
    confirm: str | None,
    without: tuple[str, ...],
    yes: bool,
    set_aside: tuple[str, ...],
    accept: str | None,
    majority_gone: bool,
    prove: bool,
    hold: float,
    budget: float,
    script: bool,
    write_plan: str | None,
    via: str,
    inventory: str | None,
    output: str,
    **login: Any,
) -> None:
    """Recover etcd's quorum over SSH. Shows the plan; --confirm CLUSTER applies it.

    \b
    Exit codes:
      0    etcd is healthy, or a plan was shown
      3    refused; nothing was changed
      4    the quorum is back, but a member, API server or abort is not verified
      5    another recovery is running on this machine
      7    no quorum, or it was lost again
      124  --budget was exceeded

    \b
    Example:
      stressor recover                    # show the plan
      stressor recover --confirm staging  # apply it
    """
    # Imported late to keep --help fast.
    from stressor.safety.etcd.recover import service

    if script:
        service.print_script()
        return
    ssh_options = SshOptions(**login, command="recover")
    target = resolve_etcd_target(cluster, ssh_options, get_named_inventory(inventory) if via == "ssh" else None)
    if confirm is not None and write_plan is not None:
        raise ConfigError(("--write-plan saves the plan and --confirm applies it. Use only one of them.",))
    if confirm is not None or write_plan is not None:
        target.authorize_change(confirm)
    # Before --via is added: the abort always uses stressor's own SSH client.
    defaults = target.create_recovery_options()
    transport = None
    if via == "ansible":
        if prove or ssh_options.hosts:
            raise ConfigError(("--via ansible takes its hosts from the inventory. Remove --host and --prove.",))
        from stressor.safety.etcd.cli.ansible import create_ansible_transport

        transport = create_ansible_transport(inventory)
        # Suggested commands must reach the hosts by the same route.
        target = replace(target, cli_args=(*target.cli_args, "--via", "ansible", "--inventory", str(inventory)))
    options = replace(
        defaults,
        target_args=target.cli_args,
        # Playbooks cannot replace a member, because they cannot run the snapshot stage.
        snapshot=(*SNAPSHOT_COMMAND, *target.cli_args) if transport is None else (),
        no_snapshot=_parse_snapshot_waiver(accept, uses_playbooks=via == "ansible" or write_plan is not None),
        without=frozenset(without),
        yes=yes,
        set_aside=frozenset(set_aside),
        prove=prove,
        confirmed_cluster=confirm or "",
        majority_gone=majority_gone,
    )
    state = get_state_dir(os.environ)
    request = service.RecoveryRequest(
        target.hosts, options, state, budget, hold, prove, transport, write_plan, target.cluster_uid
    )
    handler = service.show_recovery_plan if confirm is None else service.run_recovery
    exit_with(handler(request, output == "json"))


def _parse_snapshot_waiver(option: str | None, *, uses_playbooks: bool) -> str:
    """Return the reason given with `--accept snapshot=REASON`, or an empty string. Raises ConfigError."""
    if option is not None and uses_playbooks:
        raise ConfigError(("--accept cannot be used with playbooks: a member can only be replaced with --via ssh",))
    return parse_accepted_reason(option, "snapshot")
