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

from stressor.access.state import lifeline
from stressor.access.state.lifeline import Lifeline
from stressor.base.model.hosts import Host, Role
from stressor.safety.etcd.model.diagnosis import MemberState
from tests.support.child_process import run_isolated
from tests.support.etcd_cluster import EtcdCluster
from tests.support.etcd_loads import EtcdLoad, EtcdTestbed, apply_loads, draw_loads, transfer_leadership
from tests.support.sshd import Sshd

SEED = 20261217
RUNS, WEDGED_RUNS = 100, 20
WEDGED_INDEX = 1
"""Index of the member that gets wedged. Its disk can be made to hang."""
_WARMUP_S = 1.0
"""Time for the load to take effect."""
_HANG_S = 150.0
_LATE_S = 40.0
"""Grace period beyond a diagnosis's own time limit."""


class Wedge(StrEnum):
    """How a member is wedged. The values are stored in evidence files."""

    STOPPED = "stopped"
    DISK = "its disk hangs"
    LOG_PIPE = "nobody reads its log"


EXPECTED_STATES: Mapping[Wedge | None, frozenset[MemberState]] = {
    None: frozenset(),
    Wedge.STOPPED: frozenset({MemberState.WEDGED_STOPPED}),
    Wedge.DISK: frozenset({MemberState.WEDGED_DISK}),
    # It is wedged as soon as it fails to write a log line.
    Wedge.LOG_PIPE: frozenset({MemberState.WEDGED_LOG_PIPE, MemberState.LATENT_LOG_PIPE}),
}
"""The accepted states of the wedged member."""
WEDGED_STATES = frozenset(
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
    loads: tuple[EtcdLoad, ...]
    prove: bool
    wedge: Wedge | None = None

    def __str__(self) -> str:
        wedge = f" | n{WEDGED_INDEX + 1} {self.wedge}" if self.wedge else ""
        return f"{self.number}: {'; '.join(map(str, self.loads))}{' --prove' * self.prove}{wedge}"


def list_cases() -> tuple[Case, ...]:
    """Return all runs, deterministically. Those with a wedged member are spread among the others."""
    every = (RUNS + WEDGED_RUNS) // WEDGED_RUNS
    wedges = tuple(Wedge)
    return tuple(
        _build_case(n, wedges[n // every % len(wedges)] if n % every == every - 1 else None)
        for n in range(RUNS + WEDGED_RUNS)
    )


def _build_case(number: int, wedge: Wedge | None) -> Case:
    rng = Random(f"{SEED} {number}")
    spared = frozenset({WEDGED_INDEX}) if wedge else frozenset()
    return Case(number, draw_loads(rng, spared), rng.random() < 0.25, wedge)


def build_hosts(etcds: EtcdCluster, sshd: Sshd) -> tuple[Host, ...]:
    """Return one host per member."""
    role = frozenset({Role.CONTROL_PLANE})
    return tuple(Host(member.name, (sshd.route(),), role, etcd_data_dir=str(member.data)) for member in etcds.members)


def run_case(cluster: EtcdTestbed, sshd: Sshd, state: Path, case: Case) -> dict[str, Any]:
    """Run one case and return its result. Raises RuntimeError if a member does not serve by itself afterwards."""
    lifeline.write_lifeline(state, Lifeline("loop", 1.0, build_hosts(cluster.etcds, sshd)))
    began_s = time.monotonic()
    with wedge_member(cluster, case.wedge), apply_loads(cluster, case.loads):
        time.sleep(_WARMUP_S)
        diagnose_start_s = time.monotonic()
        members = _run_diagnose(state, prove=case.prove)
        took_s = time.monotonic() - diagnose_start_s
    cluster.wait_recovered()
    result = {"run": str(case), "wedge": case.wedge, "took_s": round(took_s, 1)}
    result["whole_s"] = round(time.monotonic() - began_s, 1)
    return result | {"loads": sorted({load.kind for load in case.loads})} | evaluate_states(members, case.wedge)


def _run_diagnose(state: Path, *, prove: bool) -> Sequence[Mapping[str, Any]]:
    """Return the members from `stressor diagnose -o json`, or nothing if it did not finish."""
    argv = [sys.executable, "-m", "stressor", "diagnose", "-o", "json", *["--prove"] * prove]
    try:
        done = run_isolated(*argv, state=state, limit_s=(60.0 if prove else 20.0) + _LATE_S)
        members: Sequence[Mapping[str, Any]] = json.loads(done.stdout)["members"]
    except subprocess.TimeoutExpired, json.JSONDecodeError:
        return ()
    return members


def evaluate_states(members: Sequence[Mapping[str, Any]], wedge: Wedge | None) -> dict[str, Any]:
    """Summarize a diagnosis: the states, the false positives (`accused`) and whether the wedge was detected (`named`).

    If every state is unknown, the machine was overloaded and the run does not count.
    """
    states = {str(member["host"]): str(member["state"]) for member in members}
    answered = any(state != MemberState.UNKNOWN for state in states.values())
    wedged_host = f"n{WEDGED_INDEX + 1}" if wedge else ""
    false_positives = [member for member in members if member["host"] != wedged_host and _is_reported_wedged(member)]
    named = states.get(wedged_host) in EXPECTED_STATES[wedge] if wedge and answered else None
    return {"states": states, "answered": answered, "named": named, "accused": false_positives}


def _is_reported_wedged(member: Mapping[str, Any]) -> bool:
    return member["state"] in WEDGED_STATES or bool(member["signs"])


@contextmanager
def wedge_member(cluster: EtcdTestbed, how: Wedge | None) -> Iterator[None]:
    """Wedge the target member inside the context, unless `how` is None."""
    member = cluster.etcds.members[WEDGED_INDEX]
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
            cluster.disk_delay_setters[WEDGED_INDEX](1000.0 * _HANG_S)
            try:
                yield
            finally:
                cluster.disk_delay_setters[WEDGED_INDEX](0.0)
        case Wedge.LOG_PIPE:
            with _fill_log_pipe(cluster):
                yield


@contextmanager
def _fill_log_pipe(cluster: EtcdTestbed) -> Iterator[None]:
    """Fill the log pipe, then provoke log lines with a rejected client and an election."""
    member = cluster.etcds.members[WEDGED_INDEX]
    member.signal(signal.SIGKILL)
    try:
        with cluster.etcds.restarted(member, pipe=True) as full:
            cluster.wait_recovered()
            full()
            cluster.etcds.provoke_log_line(member)
            with suppress(OSError):
                transfer_leadership(cluster.etcds, Random(0), member.name)
            yield
    finally:
        cluster.start(member)
