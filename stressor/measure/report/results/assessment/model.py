"""The assessment that every format is rendered from."""

from dataclasses import dataclass
from enum import StrEnum

from stressor.base import wire


class Readiness(StrEnum):
    READY = "READY"
    NOT_READY = "NOT READY"
    CANNOT_TELL = "CANNOT TELL"


class Status(StrEnum):
    NOT_MET = "not met"
    NOT_MEASURED = "not measured"
    MET = "met"


@wire.names()
@dataclass(frozen=True, slots=True)
class RequirementRow:
    """One requirement. `title`, `needed` and `found` hold no command and no run ID.

    `source` says who set the limit. `run` measured it, or is empty. `command` measures what was not measured.
    """

    code: str
    title: str
    needed: str
    found: str
    status: Status
    source: str = ""
    run: str = ""
    command: str = ""


@wire.names()
@dataclass(frozen=True, slots=True)
class ClusterFix:
    """A problem of the cluster. `problem` holds no command and no run ID. `is_blocking`: it rules out READY."""

    code: str
    problem: str
    evidence: str
    remedy: str
    is_blocking: bool = False
    run: str = ""


@wire.names()
@dataclass(frozen=True, slots=True)
class Assessment:
    """Whether a cluster is ready. `sentence` says what limits it, and `scope` what the verdict leaves out (I12).

    `requirements` and `fixes` are sorted worst first, and `runs` oldest first. `changes` name the versions, sizes and
    results that differ between the runs. `remarks` concern the measurement, not the cluster.
    """

    verdict: Readiness
    exit_code: int
    sentence: str
    scope: str
    cluster: str
    runs: tuple[str, ...]
    requirements: tuple[RequirementRow, ...]
    fixes: tuple[ClusterFix, ...]
    changes: tuple[str, ...] = ()
    remarks: tuple[str, ...] = ()
