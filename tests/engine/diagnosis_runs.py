"""The runs of the `diagnosis` experiment: `stressor diagnose`, as an operator types it, against
three real etcd members under load from a seed. In most of them nobody is wedged, and none may be
called so; for contrast, in some one member is, under the same kinds of load."""

import json
import signal
import subprocess
import sys
import time
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from enum import StrEnum
from pathlib import Path
from random import Random
from typing import Any

from stressor import lifeline
from stressor.core.member import MemberState
from stressor.lifeline import Lifeline
from stressor.model import Host, Role
from tests.cli.child import run
from tests.etcd_loads import Ground, Load, drawn, hand_over, under
from tests.etcds import Etcds
from tests.sshd import Sshd

SEED = 20261217
RUNS, WEDGED_RUNS = 100, 20
SICK = 1
"""The member that is wedged where one is: the disk of this one can hang."""
_BITE_S = 1.0
"""Until load has an effect."""
_HANG_S = 150.0
_LATE_S = 40.0
"""What a diagnosis may take beyond its own limit before nobody waits for it any more."""


class Wedge(StrEnum):
    """How a member is made one that only help brings back."""

    STOPPED = "stopped"
    DISK = "its disk hangs"
    LOG_PIPE = "nobody reads its log"


NAMES: Mapping[Wedge | None, frozenset[MemberState]] = {
    None: frozenset(),
    Wedge.STOPPED: frozenset({MemberState.WEDGED_STOPPED}),
    Wedge.DISK: frozenset({MemberState.WEDGED_DISK}),
    # It is wedged from the first line on that it cannot write.
    Wedge.LOG_PIPE: frozenset({MemberState.WEDGED_LOG_PIPE, MemberState.LATENT_LOG_PIPE}),
}
"""What the wedged member has to be called."""
ACCUSED = frozenset(
    {
        MemberState.WEDGED,
        MemberState.WEDGED_STOPPED,
        MemberState.WEDGED_DISK,
        MemberState.WEDGED_LOG_PIPE,
        MemberState.WEDGED_UNPROVEN,
        MemberState.LATENT_LOG_PIPE,
    }
)
"""All that a member may be called only where it is wedged: "not yet proven" would send an operator
after it as well."""


@dataclass(frozen=True, slots=True)
class Case:
    """One run. `prove`: with --prove, which alone may find a wedge by silence."""

    number: int
    loads: tuple[Load, ...]
    prove: bool
    wedge: Wedge | None = None

    def __str__(self) -> str:
        wedge = f" | n{SICK + 1} {self.wedge}" if self.wedge else ""
        return f"{self.number}: {'; '.join(map(str, self.loads))}{' --prove' * self.prove}{wedge}"


def cases() -> tuple[Case, ...]:
    """All runs, the same ones each time; those with a wedged member are spread among the others."""
    every = (RUNS + WEDGED_RUNS) // WEDGED_RUNS
    wedges = tuple(Wedge)
    return tuple(
        _case(n, wedges[n // every % len(wedges)] if n % every == every - 1 else None)
        for n in range(RUNS + WEDGED_RUNS)
    )


def _case(number: int, wedge: Wedge | None) -> Case:
    chance = Random(f"{SEED} {number}")
    spared = frozenset({SICK}) if wedge else frozenset()
    return Case(number, drawn(chance, spared), chance.random() < 0.25, wedge)


def hosts(etcds: Etcds, sshd: Sshd) -> tuple[Host, ...]:
    """Each member as the one etcd of a host of its own."""
    role = frozenset({Role.CONTROL_PLANE})
    return tuple(Host(one.name, (sshd.route(),), role, etcd_data_dir=str(one.data)) for one in etcds.members)


def play(whole: Ground, sshd: Sshd, state: Path, case: Case) -> dict[str, Any]:
    """What was said in this run. Afterwards all members serve by themselves. Raises RuntimeError
    where one does not: then it was no run of the kind that it was meant to be."""
    lifeline.write(state, Lifeline("loop", 1.0, hosts(whole.etcds, sshd)))
    began_s = time.monotonic()
    with wedged(whole, case.wedge), under(whole, case.loads):
        time.sleep(_BITE_S)
        asked_s = time.monotonic()
        said = _said(state, prove=case.prove)
        took_s = time.monotonic() - asked_s
    whole.rest()
    told = {"run": str(case), "wedge": case.wedge, "took_s": round(took_s, 1)}
    told["whole_s"] = round(time.monotonic() - began_s, 1)
    return told | {"loads": sorted({load.kind for load in case.loads})} | judged(said, case.wedge)


def _said(state: Path, *, prove: bool) -> Sequence[Mapping[str, Any]]:
    """The members as `diagnose` has them; none where it did not come to an end."""
    words = [sys.executable, "-m", "stressor", "diagnose", "-o", "json", *["--prove"] * prove]
    try:
        done = run(*words, state=state, limit_s=(60.0 if prove else 20.0) + _LATE_S)
        members: Sequence[Mapping[str, Any]] = json.loads(done.stdout)["members"]
    except (subprocess.TimeoutExpired, json.JSONDecodeError):
        return ()
    return members


def judged(members: Sequence[Mapping[str, Any]], wedge: Wedge | None) -> dict[str, Any]:
    """Who was called what, and who wrongly so (`accused`, with all that was known of them). Where
    nothing is known of anybody, the asker was starved: that is no answer, neither right nor wrong.
    `named`: was the wedged one called what it is?"""
    states = {str(one["host"]): str(one["state"]) for one in members}
    answered = any(state != MemberState.UNKNOWN for state in states.values())
    sick = f"n{SICK + 1}" if wedge else ""
    accused = [one for one in members if one["host"] != sick and _is_accused(one)]
    named = states.get(sick) in NAMES[wedge] if wedge and answered else None
    return {"states": states, "answered": answered, "named": named, "accused": accused}


def _is_accused(one: Mapping[str, Any]) -> bool:
    return one["state"] in ACCUSED or bool(one["signs"])


@contextmanager
def wedged(whole: Ground, how: Wedge | None) -> Iterator[None]:
    """The sick member, wedged until the end; nobody where `how` is None."""
    member = whole.etcds.members[SICK]
    match how:
        case None:
            yield
        case Wedge.STOPPED:
            member.signal(signal.SIGSTOP)
            try:
                yield
            finally:
                member.signal(signal.SIGCONT)
        case Wedge.DISK:
            whole.disks[SICK](1000.0 * _HANG_S)
            try:
                yield
            finally:
                whole.disks[SICK](0.0)
        case Wedge.LOG_PIPE:
            with _log_pipe(whole):
                yield


@contextmanager
def _log_pipe(whole: Ground) -> Iterator[None]:
    """Full, and lines to write: of a client without a certificate, and of an election."""
    member = whole.etcds.members[SICK]
    member.signal(signal.SIGKILL)
    try:
        with whole.etcds.started_again(member, pipe=True) as full:
            whole.rest()
            full()
            whole.etcds.provoke_a_line(member)
            with suppress(OSError):
                hand_over(whole.etcds, Random(0), member.name)
            yield
    finally:
        whole.start(member)
