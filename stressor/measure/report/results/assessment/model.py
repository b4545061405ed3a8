"""The assessment that every format is rendered from."""

from dataclasses import dataclass
from enum import StrEnum

from stressor.base import wire

PUBLISHED_CODES = (
    "etcd-disk",
    "quorum",
    "writes",
    "memory_eviction",
    "disk_eviction",
    "pod-startup",
    "leaks",
)
"""The requirements that a team can accept."""
ASSESS_COMMAND = "stressor preflight --assess"
USER_SOURCE = "the requirements file"


class Readiness(StrEnum):
    READY = "READY"
    NOT_READY = "NOT READY"
    CANNOT_TELL = "CANNOT TELL"


class Status(StrEnum):
    NOT_MET = "not met"
    NOT_MEASURED = "not measured"
    ACCEPTED = "accepted"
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
    """A problem of the cluster. `problem` holds no command and no run ID. `is_blocking`: it rules out READY.

    `command` checks it after the remedy. `accepted` is the reason for which the requirements accept it, or is empty.
    """

    code: str
    problem: str
    evidence: str
    remedy: str
    is_blocking: bool = False
    run: str = ""
    command: str = ""
    accepted: str = ""


@wire.names(optional=["load"])
@dataclass(frozen=True, slots=True)
class Assessment:
    """Whether a cluster is ready. `sentence` says what limits it, and `scope` what the verdict leaves out (I12).

    The user's `requirements` come first, then the published ones, each worst first. `fixes` are sorted worst first, and
    `runs` oldest first. `changes` name the versions, sizes and results that differ between the runs. `remarks` concern
    the measurement, not the cluster. `accepted` has each accepted code that applied, with its reason.
    `load` is what a READY cluster is ready for, and is otherwise empty.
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
    accepted: tuple[str, ...] = ()
    load: str = ""

    @property
    def title(self) -> str:
        return f"{self.verdict} for {self.load}" if self.load else str(self.verdict)


@dataclass(frozen=True, slots=True)
class Answer:
    """What was found for a requirement. `evidence` and `remedy` are for its fix, if it is not met.

    `command` measures it, or checks it after the remedy. `causes` are the codes of the observations that it rests on.
    """

    status: Status
    found: str
    run: str = ""
    command: str = ""
    evidence: str = ""
    remedy: str = ""
    causes: tuple[str, ...] = ()


@dataclass(frozen=True, slots=True)
class Rule:
    """A requirement and its answer. `problem` is empty if the observations that it rests on are fixes of their own."""

    code: str
    title: str
    needed: str
    source: str
    problem: str
    answer: Answer
