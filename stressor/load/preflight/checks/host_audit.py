"""Build and evaluate the host checks that playbooks/host-audit.yml runs.

The login, guard and clock checks are omitted, because they need stressor's own SSH connection.
"""

import shlex
from collections.abc import Iterator, Mapping, Sequence

from stressor.base.common.checks import (
    CheckFinding,
    HostCheck,
    ScriptOutput,
    evaluate_check,
    join_scripts,
)
from stressor.base.model.hosts import Host, Role
from stressor.load.preflight.checks import clock_skew, etcd_snapshot, free_disk, ssh
from stressor.load.preflight.checks.registry import HOST_CHECKS

_GENERIC_HOST = Host("", ())
_ETCD_HOST = Host("", (), frozenset({Role.CONTROL_PLANE}), etcd_data_dir="/")
_BATCHED_CHECKS = tuple(check for check in HOST_CHECKS if check not in (clock_skew, free_disk, etcd_snapshot))


def build_audit_commands(extra_checks: Sequence[HostCheck] = ()) -> dict[str, str]:
    """Return shell commands to run as root, by name. `extra_checks` are added to the built-in ones.

    Extra directories can be appended to `room` as quoted arguments. `snapshots` is for etcd hosts.
    """
    argvs = {
        "checks": join_scripts(
            (
                *(check.build_command(_GENERIC_HOST) for check in (*_BATCHED_CHECKS, *extra_checks)),
                ssh.build_command(_GENERIC_HOST),
            )
        ),
        "room": free_disk.build_command(_GENERIC_HOST),
        "snapshots": etcd_snapshot.build_command(_ETCD_HOST),
    }
    return {name: shlex.join(argv) for name, argv in argvs.items()}


def evaluate_audit_outputs(
    host: str, outputs: Mapping[str, str], problem: str, demand: ssh.SshdDemand, extra_checks: Sequence[HostCheck] = ()
) -> Iterator[CheckFinding]:
    """Evaluate the outputs of those commands. `problem` explains any that are missing."""
    checks = [("checks", check) for check in (*_BATCHED_CHECKS, *extra_checks)]
    checks.append(("room", free_disk))
    if "snapshots" in outputs:
        checks.append(("snapshots", etcd_snapshot))
    for name, check in checks:
        yield from evaluate_check(check, ScriptOutput(host, outputs.get(name), 0.0, 0.0, problem))
    yield from ssh.evaluate_output(ScriptOutput(host, outputs.get("checks"), 0.0, 0.0, problem), demand)
