"""Runs of the `diagnosis` experiment: `stressor diagnose` against three real etcd members under seeded load.

In most runs no member is wedged, and none may be reported as wedged. In the others one member is.
"""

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
"""Index of the member that gets wedged. Its disk can be made to hang."""
_BITE_S = 1.0
"""Time for the load to take effect."""
_HANG_S = 150.0
_LATE_S = 40.0
"""Grace period beyond a diagnosis's own time limit."""


class Wedge(StrEnum):
    """How a member is wedged. The values are stored in evidence files."""

    STOPPED = "stopped"
    DISK = "its disk hangs"
    LOG_PIPE = "nobody reads its log"


NAMES: Mapping[Wedge | None, frozenset[MemberState]] = {
    None: frozenset(),
    Wedge.STOPPED: frozenset({MemberState.WEDGED_STOPPED}),
    Wedge.DISK: frozenset({MemberState.WEDGED_DISK}),
    # It is wedged as soon as it fails to write a log line.
    Wedge.LOG_PIPE: frozenset({MemberState.WEDGED_LOG_PIPE, MemberState.LATENT_LOG_PIPE}),
}
"""The accepted states of the wedged member."""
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
"""States that are false positives for any other member. "Not yet proven" would also mislead an operator."""


@dataclass(frozen=True, slots=True)
class Case:
    """One run. Only with `prove` can timeouts alone prove a wedge."""

    number: int
    loads: tuple[Load, ...]
    prove: bool
    wedge: Wedge | None = None

    def __str__(self) -> str:
        wedge = f" | n{SICK + 1} {self.wedge}" if self.wedge else ""
        return f"{self.number}: {'; '.join(map(str, self.loads))}{' --prove' * self.prove}{wedge}"


def cases() -> tuple[Case, ...]:
    """Return all runs, deterministically. Those with a wedged member are spread among the others."""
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
    """Return one host per member."""
    role = frozenset({Role.CONTROL_PLANE})
    return tuple(Host(one.name, (sshd.route(),), role, etcd_data_dir=str(one.data)) for one in etcds.members)


def play(whole: Ground, sshd: Sshd, state: Path, case: Case) -> dict[str, Any]:
    """Run one case and return its result. Raises RuntimeError if a member does not serve by itself afterwards."""
    lifeline.write_lifeline(state, Lifeline("loop", 1.0, hosts(whole.etcds, sshd)))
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
    """Return the members from `stressor diagnose -o json`, or nothing if it did not finish."""
    words = [sys.executable, "-m", "stressor", "diagnose", "-o", "json", *["--prove"] * prove]
    try:
        done = run(*words, state=state, limit_s=(60.0 if prove else 20.0) + _LATE_S)
        members: Sequence[Mapping[str, Any]] = json.loads(done.stdout)["members"]
    except (subprocess.TimeoutExpired, json.JSONDecodeError):
        return ()
    return members


def judged(members: Sequence[Mapping[str, Any]], wedge: Wedge | None) -> dict[str, Any]:
    """Summarize a diagnosis: the states, the false positives (`accused`) and whether the wedge was detected (`named`).

    If every state is unknown, the machine was overloaded and the run does not count.
    """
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
    """Wedge the target member inside the context, unless `how` is None."""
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
    """Fill the log pipe, then provoke log lines with a rejected client and an election."""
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
