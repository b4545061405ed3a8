"""A kill needs a finding with wedge evidence, and a process verified as this member's etcd by its executable, listening
socket, db lock and start time. A name alone proves nothing (I7). The host script verifies it again just before the
kill."""

import re
from dataclasses import dataclass

from stressor.core import symptoms as s
from stressor.core.diagnosis import WEDGED
from stressor.core.member import Executable, MemberFacts, MemberFinding, MemberState, Sign
from stressor.core.places import PLACES, Place

UNIT = re.compile(r"[A-Za-z0-9][A-Za-z0-9:_.@\\-]{0,200}\.service")
_PATH = re.compile(r"/[^\x00-\x1f\x7f]{0,1000}")
PROGRAMS = tuple(name for place in PLACES.values() for name in place.programs)
"""Executable names of etcd in all supported distributions."""
_DELETED = " (deleted)"
"""The suffix of /proc/PID/exe when the file was replaced while the process ran."""


@dataclass(frozen=True, slots=True)
class Target:
    """A verified etcd process, with what the host script needs to verify it again."""

    etcd: Executable
    db: str
    ports: tuple[int, int]
    unit: str


def target(own: MemberFacts) -> Target | str:
    """Return the host's verified etcd process, or the reason why it cannot be verified."""
    place = place_of(own)
    if place is None:
        return "its distribution is unknown"
    unit = unit_of(own)
    if unit is None:
        return "the unit that would restart it is unknown"
    if own.data_dir is None or not _PATH.fullmatch(own.data_dir):
        return "its data directory is unknown"
    etcd = _owner(own)
    if etcd is None:
        return "the process that holds the db lock is unknown"
    if known(etcd, *place.programs) is None:
        return f"pid {etcd.pid} holds the db lock but runs {etcd.exe or 'an unknown program'}, not etcd"
    if own.client_port is None or own.peer_port is None:
        return "its ports are unknown"
    ports = (own.client_port, own.peer_port)
    if not any(one.pid == etcd.pid and one.port in ports for one in own.listeners or ()):
        return f"pid {etcd.pid} does not listen on port {ports[0]} or {ports[1]}"
    return Target(etcd, f"{own.data_dir.rstrip('/')}/member/snap/db", ports, unit)


def place_of(own: MemberFacts) -> Place | None:
    """Return how the distribution runs etcd; None if it is unknown or unsupported."""
    return None if own.distro is None else PLACES.get(own.distro)


def unit_of(own: MemberFacts) -> str | None:
    """Return the unit if its name is valid. It is passed to systemctl."""
    return own.unit if own.unit and UNIT.fullmatch(own.unit) else None


def allowed(own: MemberFacts, finding: MemberFinding) -> bool:
    """Return whether the finding allows a kill. A leftover twin also needs kernel evidence."""
    if finding.state is MemberState.LEFTOVER_TWIN:
        return bool(kernel_signs(own))
    return finding.state in WEDGED and bool(finding.signs)


def kernel_signs(own: MemberFacts) -> tuple[Sign, ...]:
    """Return the wedge evidence in a member's threads. A member that makes progress has none."""
    if s.progresses(own) or s.linearizable_answers(own):
        return ()
    still = s.frozen(own.counters) is True
    signs = (
        (Sign.STOPPED, s.stopped(own) is True),
        (Sign.DISK_WAIT, s.disk_hangs(own)),
        (Sign.PIPE_WRITE, s.in_pipe_write(own) is True and still),
    )
    return tuple(sign for sign, shown in signs if shown)


def known(one: Executable | None, *programs: str) -> Executable | None:
    """Return `process` if it runs one of `programs` and has a valid pid and start time."""
    return one if one is not None and any(_runs(one, name) for name in programs) else None


def _owner(own: MemberFacts) -> Executable | None:
    found = [one for one in own.processes or () if one.pid == own.lock_owner]
    return found[0] if len(found) == 1 else None


def _runs(one: Executable, program: str) -> bool:
    name = one.exe.removesuffix(_DELETED).rpartition("/")[2]
    whole = _PATH.fullmatch(one.exe) is not None and one.pid > 1 and one.start_ticks > 0
    return whole and name == program
