"""The JSON that stressor's commands print, as far as a parent process reads it.

A child may have crashed, or printed an error instead of its result, so any field may be missing.
"""

import math
from collections.abc import Mapping
from dataclasses import dataclass, field

from stressor.base import wire
from stressor.base.common.results import PhaseResult
from stressor.base.decoding import LenientDecoder
from stressor.base.model.hosts import ExcludedNode
from stressor.base.model.outcomes import HostState, OperatorStop
from stressor.engine.controller.dependencies import ResumedRun
from stressor.engine.journal.values import STAND_INS, UNKNOWN_INT
from stressor.measure.report.model import (
    CapacityLine,
    CleanupFact,
    Fix,
    Headline,
    HostTiming,
    PlanFact,
    ProofFact,
    RecoveryFact,
    StopFact,
    list_excluded_nodes,
)


@wire.names()
@dataclass(frozen=True, slots=True)
class RunOutput:
    """Of `run` and `report`: the fields of a RunReport, or from `code` on those of an error or a refusal."""

    run: str = ""
    summary: str = ""
    next_command: str = ""
    headline: Headline | None = None
    plan: PlanFact | None = None
    phases: tuple[PhaseResult, ...] = ()
    stop: StopFact | None = None
    proofs: tuple[ProofFact, ...] = ()
    cleanup: CleanupFact | None = None
    recovery: RecoveryFact | None = None
    continued: ResumedRun | None = None
    is_saved_plan: bool = False
    code: str = ""
    message: str | None = None
    problem: str = ""
    other_phases: tuple[str, ...] = ()

    @property
    def all_phases(self) -> list[PhaseResult]:
        """The latest result of each phase, including those of the run that this one follows."""
        earlier = () if self.continued is None else self.continued.phases
        return list({phase.phase: phase for phase in (*earlier, *self.phases)}.values())

    @property
    def excluded_nodes(self) -> tuple[ExcludedNode, ...]:
        return list_excluded_nodes(self.continued, self.plan)

    @property
    def operator_stop(self) -> OperatorStop | None:
        return None if self.headline is None else self.headline.operator_stop


@wire.names(renamed={"is_clean": "tidied"})
@dataclass(frozen=True, slots=True)
class HostCleanup:
    is_clean: bool
    detail: str


@wire.names()
@dataclass(frozen=True, slots=True)
class CleanupOutput:
    """`objects_left` is None if the cleanup printed no result."""

    run: str
    next_command: str
    hosts: tuple[HostCleanup, ...]
    objects_left: tuple[str, ...] | None


@wire.names(renamed={"level": "rung"})
@dataclass(frozen=True, slots=True)
class PlannedLevel:
    level: str = ""
    hosts: tuple[str, ...] = ()


@wire.names(renamed={"is_complete": "whole"})
@dataclass(frozen=True, slots=True)
class PerformedLevel:
    plan: PlannedLevel = PlannedLevel()
    is_complete: bool = False


@wire.names()
@dataclass(frozen=True, slots=True)
class RecoverOutput:
    """`members` has each member's state by host."""

    verdict: str = ""
    next_command: str | None = None
    text: str | None = None
    members: Mapping[str, str] = field(default_factory=dict)
    performed: tuple[PerformedLevel, ...] = ()


@wire.names()
@dataclass(frozen=True, slots=True)
class DatabaseSize:
    host: str
    db_size_bytes: int | None
    db_in_use_bytes: int | None


@wire.names()
@dataclass(frozen=True, slots=True)
class EtcdStatusOutput:
    members: tuple[DatabaseSize, ...]


_STAND_INS: Mapping[type, Mapping[str, object]] = {
    **STAND_INS,
    **{cls: {} for cls in (Headline, CapacityLine, Fix, HostTiming, CleanupFact, RecoveryFact)},
    **{cls: {} for cls in (HostCleanup, PlannedLevel, PerformedLevel, DatabaseSize)},
    PlanFact: {"steps": UNKNOWN_INT},
    StopFact: {"ordered_s": math.nan},
    # A host whose proof is damaged must not be left out (I5).
    ProofFact: {"state": HostState.UNVERIFIED, "stopped": 0},
}
decode_output = LenientDecoder(_STAND_INS).decode_fields
