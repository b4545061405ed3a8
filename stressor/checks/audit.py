"""Build and evaluate the host checks that playbooks/host-audit.yml runs.

The login, guard and clock checks are omitted, because they need stressor's own SSH connection.
"""

import shlex
from collections.abc import Iterator, Mapping, Sequence

from stressor.checks import CHECKS, clock, free_disk, snapshot, sshd
from stressor.checks.base import Answer, Check, Finding, Level, joined, judge, read, unknown
from stressor.model import Host, Role

_ANY = Host("", ())
_MEMBER = Host("", (), frozenset({Role.CONTROL_PLANE}), etcd_data_dir="/")
_REST = tuple(one for one in CHECKS if one not in (clock, free_disk, snapshot))


def commands(more: Sequence[Check] = ()) -> dict[str, str]:
    """Return shell commands to run as root, by name. `extra_checks` are added to the built-in ones.

    Extra directories can be appended to `room` as quoted arguments. `snapshots` is for etcd hosts.
    """
    argvs = {
        "checks": joined((*(one.argv(_ANY) for one in (*_REST, *more)), sshd.argv(_ANY))),
        "room": free_disk.argv(_ANY),
        "snapshots": snapshot.argv(_MEMBER),
    }
    return {name: shlex.join(argv) for name, argv in argvs.items()}


def findings(
    host: str, texts: Mapping[str, str], problem: str, load: sshd.Load, more: Sequence[Check] = ()
) -> Iterator[Finding]:
    """Evaluate the outputs of those commands. `problem` explains any that are missing."""
    names = {free_disk: "room", snapshot: "snapshots"}
    asked = [*_REST, *more, free_disk, *((snapshot,) if "snapshots" in texts else ())]
    for one in asked:
        yield from judge(one, Answer(host, texts.get(names.get(one, "checks")), 0.0, 0.0, problem))
    reading = read(sshd.NAME, Answer(host, texts.get("checks"), 0.0, 0.0, problem))
    if isinstance(reading, str):
        yield unknown(sshd.NAME, host, Level.WARN, reading, "run sshd -T as root", code="sshd-config-unknown")
    else:
        yield from sshd.judge(reading, load)
