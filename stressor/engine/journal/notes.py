"""The records of a run's journal that are neither the controller's events and effects, nor its plan."""

from collections.abc import Mapping
from dataclasses import dataclass

from stressor.base import wire
from stressor.base.common.verdict import exit_code_to_verdict
from stressor.base.model.outcomes import Verdict


@wire.names(optional=["failed_server", "first_error"])
@dataclass(frozen=True, slots=True)
class TextNote:
    """A message for the operator. Only `upgrade` sets `failed_server` and `first_error`."""

    topic: str
    text: str
    failed_server: str = ""
    first_error: str = ""


@wire.names()
@dataclass(frozen=True, slots=True)
class FactNote:
    """What was collected during a step. `topic` identifies the format of `data`."""

    step: int
    topic: str
    data: Mapping[str, object]


@wire.names()
@dataclass(frozen=True, slots=True)
class ManualAbort:
    """For each route, an abort command that needs no files."""

    commands: tuple[str, ...]


@wire.names()
@dataclass(frozen=True, slots=True)
class RunVerdict:
    """How a run ended."""

    exit_code: int
    summary: str

    @property
    def verdict(self) -> Verdict:
        return exit_code_to_verdict(self.exit_code)


@wire.names()
@dataclass(frozen=True, slots=True)
class HostUptime:
    """A host's uptime, which a later command read `read_s` after the run's anchor."""

    host: str
    uptime_s: float | None
    read_s: float | None


@wire.names()
@dataclass(frozen=True, slots=True)
class HostsVerified:
    """`stressor cleanup` found no load on `hosts` after the run's objects were gone."""

    hosts: tuple[str, ...]
    at_unix_s: float | None


# Only the journals of earlier releases have the following.


@wire.names()
@dataclass(frozen=True, slots=True)
class MoveLeader:
    to: str


@wire.names()
@dataclass(frozen=True, slots=True)
class LeaderMoved:
    was: str
    now: str
    problem: str


@wire.names()
@dataclass(frozen=True, slots=True)
class ExtendIdle:
    period: str
    reason: str


@wire.names()
@dataclass(frozen=True, slots=True)
class SetBaseline:
    phase: str
    from_s: float = 0.0
