"""Decide whether an etcd process may be killed, and identify it (I7).

A kill needs a finding with wedge evidence, and a process verified as this member's etcd by its executable, listening
socket, db lock and start time. A name alone proves nothing. The host script verifies it again just before the kill.
For a member that has lost the cluster's data, the operator's `--set-aside` takes the place of the wedge evidence.
"""

import re
from dataclasses import dataclass

from stressor.safety.etcd.diagnose import symptoms
from stressor.safety.etcd.diagnose.diagnosis import WEDGED_STATES
from stressor.safety.etcd.model.diagnosis import MemberFinding, MemberState, WedgeEvidence
from stressor.safety.etcd.model.facts import MemberFacts
from stressor.safety.etcd.model.readings import ProcessInfo
from stressor.safety.etcd.recover.distros import DISTRO_LAYOUTS, DistroLayout

_UNIT_NAME = re.compile(r"[A-Za-z0-9][A-Za-z0-9:_.@\\-]{0,200}\.service")


_PATH = re.compile(r"/[^\x00-\x1f\x7f]{0,1000}")


ETCD_PROGRAMS = tuple(name for layout in DISTRO_LAYOUTS.values() for name in layout.programs)
"""Executable names of etcd in all supported distributions."""
_DELETED = " (deleted)"
"""The suffix of /proc/PID/exe when the file was replaced while the process ran."""


@dataclass(frozen=True, slots=True)
class KillTarget:
    """A verified etcd process, with what the host script needs to verify it again."""

    etcd: ProcessInfo
    db: str
    ports: tuple[int, int]
    unit: str


def verify_kill_target(facts: MemberFacts) -> KillTarget | str:
    """Return the host's verified etcd process, or the reason why it cannot be verified."""
    layout = get_distro_layout(facts)
    if layout is None:
        return "its distribution is unknown"
    unit = get_valid_unit(facts)
    if unit is None:
        return "the unit that would restart it is unknown"
    if facts.data_dir is None or not _PATH.fullmatch(facts.data_dir):
        return "its data directory is unknown"
    etcd = _find_lock_holder(facts)
    if etcd is None:
        return "the process that holds the db lock is unknown"
    if match_program(etcd, *layout.programs) is None:
        return f"pid {etcd.pid} holds the db lock but runs {etcd.exe or 'an unknown program'}, not etcd"
    if facts.client_port is None or facts.peer_port is None:
        return "its ports are unknown"
    ports = (facts.client_port, facts.peer_port)
    if not any(listener.pid == etcd.pid and listener.port in ports for listener in facts.listeners or ()):
        return f"pid {etcd.pid} does not listen on port {ports[0]} or {ports[1]}"
    return KillTarget(etcd, f"{facts.data_dir.rstrip('/')}/member/snap/db", ports, unit)


def get_distro_layout(facts: MemberFacts) -> DistroLayout | None:
    """Return how the distribution runs etcd; None if it is unknown or unsupported."""
    return None if facts.distro is None else DISTRO_LAYOUTS.get(facts.distro)


def get_valid_unit(facts: MemberFacts) -> str | None:
    """Return the unit if its name is valid. It is passed to systemctl."""
    return facts.unit if facts.unit and _UNIT_NAME.fullmatch(facts.unit) else None


def is_kill_allowed(facts: MemberFacts, finding: MemberFinding) -> bool:
    """Return whether the finding allows a kill. A leftover twin also needs kernel evidence."""
    if finding.state is MemberState.LEFTOVER_TWIN:
        return bool(list_kernel_evidence(facts))
    return finding.state in WEDGED_STATES and bool(finding.kill_evidence)


def list_kernel_evidence(facts: MemberFacts) -> tuple[WedgeEvidence, ...]:
    """Return the wedge evidence in a member's threads. A member that makes progress has none."""
    if symptoms.is_progressing(facts) or symptoms.has_linearizable_read(facts):
        return ()
    is_frozen = symptoms.are_counters_frozen(facts.counters) is True
    candidates = (
        (WedgeEvidence.STOPPED, symptoms.is_stopped(facts) is True),
        (WedgeEvidence.DISK_WAIT, symptoms.is_disk_hung(facts)),
        (WedgeEvidence.PIPE_WRITE, symptoms.is_in_pipe_write(facts) is True and is_frozen),
    )
    return tuple(evidence for evidence, is_present in candidates if is_present)


def match_program(process: ProcessInfo | None, *programs: str) -> ProcessInfo | None:
    """Return `process` if it runs one of `programs` and has a valid pid and start time."""
    return process if process is not None and any(_is_running_program(process, name) for name in programs) else None


def _find_lock_holder(facts: MemberFacts) -> ProcessInfo | None:
    holders = [process for process in facts.processes or () if process.pid == facts.lock_owner]
    return holders[0] if len(holders) == 1 else None


def _is_running_program(process: ProcessInfo, program: str) -> bool:
    name = process.exe.removesuffix(_DELETED).rpartition("/")[2]
    is_valid = _PATH.fullmatch(process.exe) is not None and process.pid > 1 and process.start_ticks > 0
    return is_valid and name == program
