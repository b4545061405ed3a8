"""`stressor etcd restore`: rebuild etcd from a snapshot or from a surviving member.

An emergency command (I6): it uses the lifeline file or `--host`, and SSH. It needs no API server, DNS or prompt.
"""

import os
import re
import sys
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Any

import click

from stressor.access.ssh.options import SshOptions
from stressor.access.state.lifeline import get_state_dir
from stressor.base.common.options import output_option
from stressor.base.common.parameters import SshCommand
from stressor.base.errors import ConfigError, ExitCode
from stressor.safety.etcd.cli.target import (
    cluster_option,
    confirm_option,
    get_named_inventory,
    host_options,
    inventory_option,
    parse_accepted_reason,
    resolve_etcd_target,
    set_aside_option,
)
from stressor.safety.etcd.output import exit_with
from stressor.safety.etcd.recover.target import EtcdTarget

if TYPE_CHECKING:
    from stressor.safety.etcd.recover.restore_steps.model import FileLocation
    from stressor.safety.etcd.restore.model import RestoreChoice
    from stressor.safety.etcd.restore.render import RestoreResult

_ALLOWED_OPTIONS = {
    "--rehearse": {"--snapshot", "--work-dir", "--accept"},
    "--verify": {"--powered-off"},
    "--abandon": {"--confirm"},
    "a restore": {
        "--snapshot",
        "--from-member",
        "--powered-off",
        "--set-aside",
        "--accept",
        "--copy-dir",
        "--confirm",
        "--show-commands",
    },
}


@click.command(cls=SshCommand)
@click.option("--snapshot", metavar="[HOST:]FILE", help="Restore this snapshot, from this machine or from a host.")
@click.option("--from-member", metavar="HOST", help="Restore the data of this surviving member.")
@click.option(
    "--powered-off",
    multiple=True,
    metavar="NAME",
    help="Declare an unreachable host or member powered off. Repeatable.",
)
@set_aside_option
@click.option(
    "--accept",
    multiple=True,
    metavar="CHECK=REASON",
    help="Accept an unproven `origin`, a missing `checksum`, or an intact `majority` that crashes. Repeatable.",
)
@click.option("--copy-dir", metavar="DIR", help="Directory on each member for the copies. Default: its data directory.")
@confirm_option
@click.option("--show-commands", is_flag=True, help="Print the commands of the plan.")
@click.option("--rehearse", is_flag=True, help="Restore a snapshot into a temporary etcd on this machine.")
@click.option(
    "--work-dir",
    type=click.Path(exists=True, file_okay=False, writable=True, resolve_path=True, path_type=Path),
    help="Directory for --rehearse. Default: memory, in /dev/shm.",
)
@click.option("--verify", is_flag=True, help="Check a cluster that was restored with the printed steps.")
@click.option("--abandon", is_flag=True, help="Forget an unfinished restore. Needs --confirm.")
@cluster_option
@inventory_option
@host_options
@output_option
def restore(
    snapshot: str | None,
    from_member: str | None,
    powered_off: tuple[str, ...],
    set_aside: tuple[str, ...],
    accept: tuple[str, ...],
    copy_dir: str | None,
    confirm: str | None,
    show_commands: bool,
    rehearse: bool,
    work_dir: Path | None,
    verify: bool,
    abandon: bool,
    cluster: str | None,
    inventory: str | None,
    output: str,
    **login: Any,
) -> None:
    """Restore etcd over SSH when its majority is gone. Shows the plan; --confirm CLUSTER applies it.

    Writes that the source lacks are lost. No data is deleted. If it is interrupted, the same command continues it.

    \b
    Exit codes:
      0    restored, rehearsed or verified, or a plan was shown
      3    refused
      4    etcd is restored, but the control plane or a node is not verified
      5    a recovery or another restore is running on this machine
      7    a step failed

    \b
    Example:
      stressor etcd restore             # list the sources, and show the plan
      stressor etcd restore --from-member cp1 --confirm staging
      stressor etcd restore --rehearse  # test the newest snapshot
    """
    # Imported late to keep --help fast.
    from stressor.safety.etcd.restore import manual_restore, render, service
    from stressor.safety.etcd.restore.model import RestoreChoice
    from stressor.safety.etcd.restore.survey import RestoreRequest, collect_member_facts

    _check_options(click.get_current_context())
    reasons = _parse_reasons(accept)
    ssh_options, named_inventory = SshOptions(**login, command="etcd restore"), get_named_inventory(inventory)
    target: EtcdTarget | None
    try:
        target = resolve_etcd_target(cluster, ssh_options, named_inventory)
    except ConfigError:
        # A file can be rehearsed on a machine that knows no cluster.
        if not (rehearse and snapshot) or cluster or named_inventory or ssh_options.hosts:
            raise
        target = None

    location = None if snapshot is None else _parse_location(snapshot, target)
    choice = RestoreChoice(
        location,
        from_member,
        powered_off=tuple(dict.fromkeys(powered_off)),
        origin_reason=reasons["origin"],
        set_aside=tuple(dict.fromkeys(set_aside)),
        checksum_reason=reasons["checksum"],
        copy_dir=copy_dir or "",
        majority_reason=reasons["majority"],
    )
    if location is not None and not location.host and re.match(r"[A-Za-z][\w+.-]*://", snapshot or ""):
        result = _refuse_url(target, choice, rehearse, work_dir)
    elif rehearse or target is None:
        result = _rehearse(target, choice, work_dir)
    else:
        collect_facts = partial(collect_member_facts, cluster_uid=target.cluster_uid)
        options = target.create_recovery_options()
        request = RestoreRequest(target, options, choice, get_state_dir(os.environ), collect_facts=collect_facts)
        if confirm is not None or verify:
            target.authorize_change(confirm)
        if verify:
            result = manual_restore.verify_restore(request)
        elif abandon:
            result = service.abandon_restore(request)
        elif confirm is not None:
            result = service.run_restore(request)
        else:
            result = service.show_restore_plan(request, show_commands)
    if output == "json":
        sys.stdout.write(render.render_result_json(result, None if target is None else target.cluster))
    else:
        sys.stdout.write(render.render_result_text(result))
    exit_with(result.exit_code)


def _check_options(context: click.Context) -> None:
    """Raise ConfigError for an option that would be ignored, or that contradicts another."""
    given = {f"--{name.replace('_', '-')}" for name, value in context.params.items() if value not in (None, False, ())}
    modes = [mode for mode in _ALLOWED_OPTIONS if mode in given] or ["a restore"]
    own_options = set(_ALLOWED_OPTIONS).union(*_ALLOWED_OPTIONS.values())
    for option in sorted(given & own_options):
        if option != modes[0] and option not in _ALLOWED_OPTIONS[modes[0]]:
            raise ConfigError((f"{option} cannot be used with {modes[0]}. Remove it.",))
    for first, second in (("--snapshot", "--from-member"), ("--show-commands", "--confirm")):
        if first in given and second in given:
            raise ConfigError((f"{first} and {second} cannot be used together. Remove one of them.",))
    if "--abandon" in given and "--confirm" not in given:
        raise ConfigError(("--abandon needs --confirm CLUSTER",))
    if "--rehearse" in given and not all(option.startswith("checksum=") for option in context.params["accept"]):
        raise ConfigError(("--accept cannot be used with --rehearse, except as checksum=REASON. Remove it.",))
    copy_dir = context.params["copy_dir"]
    if copy_dir is not None and not copy_dir.startswith("/"):
        raise ConfigError((f"--copy-dir {copy_dir} is a relative path. Give its absolute path on the members.",))


def _parse_reasons(options: tuple[str, ...]) -> dict[str, str]:
    """Return the reason of `--accept` for each check, or an empty string. Raises ConfigError."""
    reasons = {"origin": "", "checksum": "", "majority": ""}
    for option in options:
        check = option.partition("=")[0]
        if check not in reasons:
            raise ConfigError(
                (f"--accept {option} is invalid. Use 'origin=REASON', 'checksum=REASON' or 'majority=REASON'.",)
            )
        reasons[check] = parse_accepted_reason(option, check)
    return reasons


def _refuse_url(
    target: EtcdTarget | None, choice: RestoreChoice, rehearse: bool, work_dir: Path | None
) -> RestoreResult:
    """Return the refusal of `--snapshot URL`. It omits the URL, which may hold a credential."""
    from stressor.safety.etcd.restore.refusals import FETCHED_SNAPSHOT, format_restore_command
    from stressor.safety.etcd.restore.render import RestoreResult

    mode_args = ["--rehearse"] if rehearse else []
    mode_args += ["--work-dir", str(work_dir)] if work_dir else []
    target_args = () if target is None else target.cli_args
    command = format_restore_command(target_args, replace(choice, snapshot=FETCHED_SNAPSHOT), *mode_args)
    verdict = "not rehearsed" if rehearse else "refused"
    next_step = f"download it to {FETCHED_SNAPSHOT}, then: {command}"
    problems = ("--snapshot takes a file, not a URL",)
    return RestoreResult(ExitCode.REFUSED, verdict, next_step, "snapshot-unreadable", problems)


def _parse_location(text: str, target: EtcdTarget | None) -> FileLocation:
    from stressor.safety.etcd.recover.restore_steps.model import FileLocation

    hosts = () if target is None else (*target.hosts, *target.other_hosts)
    for host in hosts:
        if text.startswith(f"{host.name}:/"):
            return FileLocation(host.name, text.removeprefix(f"{host.name}:"))
    return FileLocation("", str(Path(text).absolute()))


def _rehearse(target: EtcdTarget | None, choice: RestoreChoice, work_dir: Path | None) -> RestoreResult:
    from stressor.safety.etcd.diagnose.collector import connect_host
    from stressor.safety.etcd.maintenance.snapshot import get_snapshot_dir
    from stressor.safety.etcd.restore.connections import HostConnections
    from stressor.safety.etcd.restore.rehearsal import rehearse_restore
    from stressor.safety.etcd.restore.sources import SourceFinder

    if target is None:
        finder = SourceFinder(HostConnections((), connect_host), None)
        return rehearse_restore(finder, choice.snapshot, None, work_dir, (), choice.checksum_reason)
    connections = HostConnections((*target.hosts, *target.other_hosts), connect_host)
    finder = SourceFinder(connections, get_snapshot_dir(get_state_dir(os.environ), target.cluster), target.cluster_uid)
    return rehearse_restore(
        finder, choice.snapshot, target.cluster_uid, work_dir, target.cli_args, choice.checksum_reason
    )
