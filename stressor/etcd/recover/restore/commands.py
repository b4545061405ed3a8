"""Commands and steps that the restore procedures of all distributions share."""

from stressor.etcd.recover.restore.model import Argv, HostGroup, RestoreAction, RestoreMember, RestoreStep

WAIT_LIMIT_S = 120
"""Time for a process to stop or start. The kubelet reads manifests every 20 s, and a pod has 30 s to exit."""
RUN_LABEL = "stressor.dev/run"
"""The label of stressor's Jobs. Emergency commands may not import it from `stressor.kube` (I6)."""


def build_shell_command(script: str, *args: str) -> Argv:
    """Return the command that runs a constant `script` with `args`."""
    return ("sh", "-c", script, "sh", *args)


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


def build_suspend_step() -> RestoreStep:
    script = 'kubectl get jobs -A -l "$1" -o json | kubectl patch -f - -p "$2"'
    return RestoreStep(
        RestoreAction.SUSPEND_JOBS,
        HostGroup.OPERATOR,
        "once this cluster's API answers, suspend the stressor Jobs that the restore brought back. "
        'If there are none, the only error is "no objects passed to patch"',
        (build_shell_command(script, RUN_LABEL, '{"spec":{"suspend":true}}'),),
    )
