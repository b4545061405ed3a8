"""Commands and steps that the restore procedures of all distributions share."""

from collections.abc import Sequence

from stressor.safety.etcd.recover.restore_steps.model import (
    Argv,
    FileCopy,
    FileLocation,
    HostGroup,
    RestoreAction,
    RestoreInputs,
    RestoreMember,
    RestoreStep,
)

WAIT_LIMIT_S = 120
"""Time for a process to stop or start."""


def build_shell_command(script: str, *args: str) -> Argv:
    """Return the command that runs a constant `script` with `args`."""
    return ("sh", "-c", script, "sh", *args)


def build_private_mkdir(path: str) -> Argv:
    """Return the command that creates a directory for files that hold Secrets."""
    # In a directory such as /var/tmp, another user could have created the path first.
    script = (
        'mkdir -p -m 0700 "$1" || exit; '
        '[ -O "$1" ] && [ ! -L "$1" ] || { echo "$1 is a link or has another owner. Move it away" >&2; false; }'
    )
    return build_shell_command(script, path)


def build_move_aside(source: str, target: str) -> Argv:
    """Return the command that renames `source` if it exists. An existing `target` is kept under a numbered name."""
    return build_shell_command('[ ! -e "$1" ] || mv -T --backup=numbered "$1" "$2"', source, target)


def build_move_contents(source: str, target: str) -> Argv:
    """Return the command that empties `source` into `target`. `source` may be a mount point, which cannot be moved."""
    entries = ("find", f"{source}/", "-mindepth", "1", "-maxdepth", "1", "-not", "-name", "lost+found")
    return (*entries, "-exec", "mv", "--backup=numbered", "-t", target, "{}", "+")


def build_lock_wait(member: RestoreMember) -> Argv:
    """Return the command that succeeds once no process holds the member's database."""
    # flock would create a missing database as an empty file.
    script = '[ ! -e "$1" ] || flock --verbose -w "$2" "$1" true'
    return build_shell_command(script, f"{member.data_dir}/member/snap/db", str(WAIT_LIMIT_S))


def build_timer_step(members: tuple[RestoreMember, ...]) -> RestoreStep:
    return RestoreStep(
        RestoreAction.CANCEL_TIMERS,
        tuple(member.host for member in members),
        "cancel the timers of earlier recoveries, which could start etcd on its old data",
        (("systemctl", "stop", "stressor-recover-*.timer"),),
    )


def build_copy_step(inputs: RestoreInputs, source: FileLocation, targets: Sequence[FileLocation]) -> RestoreStep:
    """Return the step that copies a snapshot to `targets`."""
    scp = ("scp", "-3") if source.host else ("scp",)
    commands = []
    for target in targets:
        commands.append((*scp, _format_scp_location(inputs, source), _format_scp_location(inputs, target)))
    description = "copy the snapshot, with scp or otherwise. It contains every Secret"
    copy = FileCopy(source, tuple(targets))
    return RestoreStep(RestoreAction.COPY_SNAPSHOT, (HostGroup.OPERATOR,), description, tuple(commands), copy=copy)


def _format_scp_location(inputs: RestoreInputs, location: FileLocation) -> str:
    if not location.host:
        return location.path
    addresses = {member.host: member.address for member in (*inputs.members, *inputs.dropped)}
    address = addresses.get(location.host, location.host)
    if ":" in address:
        address = f"[{address}]"
    return f"root@{address}:{location.path}"
