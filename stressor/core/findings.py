"""What a phase found out: figures that say how they came about, and one verdict."""

from dataclasses import dataclass

from stressor import wire
from stressor.model import Verdict


@wire.names("name value source n expected low high")
@dataclass(frozen=True, slots=True)
class Figure:
    """One measured value; its unit ends its name. None: not measured.

    `n` observations stand behind it of `expected` ones. `low` and `high`: its 95 % interval, or
    what the tool's precision leaves open. `source`: who said so ("etcd's histogram", "fio")."""

    name: str
    value: float | None
    source: str
    n: int | None = None
    expected: int | None = None
    low: float | None = None
    high: float | None = None


@wire.names("severity text advice")
@dataclass(frozen=True, slots=True)
class Finding:
    """What an operator should know and what to do about it, most severe first in a list. `severity`
    is FAIL for what has to be mended before production, UNKNOWN for what could not be found out,
    PASS for what is good to know."""

    severity: Verdict
    text: str
    advice: str = ""


@wire.names("phase kind verdict measured limit binds confidence figures reasons findings")
@dataclass(frozen=True, slots=True)
class PhaseResult:
    """A phase, judged. PASS: measured, and within its limit where there is one; FAIL: measured, and
    not; UNKNOWN: nothing valid came of it, and `reasons` say why.

    `measured`, `limit`, `binds` (what holds the cluster back here) and `confidence` are cells of
    the scorecard: a few words each, empty where there is nothing to say.
    """

    phase: str
    kind: str
    verdict: Verdict
    measured: str
    limit: str = ""
    binds: str = ""
    confidence: str = ""
    figures: tuple[Figure, ...] = ()
    reasons: tuple[str, ...] = ()
    findings: tuple[Finding, ...] = ()
