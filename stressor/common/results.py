"""Phase results: measurements with their sources, findings and a verdict."""

from dataclasses import dataclass

from stressor import wire
from stressor.model import Verdict

MIN_READINGS_RATIO = 0.5
"""Of the expected readings. With fewer, the missing ones could change any median."""


@wire.names("name value source n expected low high")
@dataclass(frozen=True, slots=True)
class Measurement:
    """A measured value, or None if it was not measured. The name ends in the unit.

    `n` of `expected` observations were made. `low` and `high` bound the 95 % interval, or the tool's precision.
    `source` names the origin, such as "fio". Name and source identify a series in the history, so never reword them.
    """

    name: str
    value: float | None
    source: str
    n: int | None = None
    expected: int | None = None
    low: float | None = None
    high: float | None = None


@wire.names("severity text advice code?")
@dataclass(frozen=True, slots=True)
class Finding:
    """An observation for the operator, with advice and a stable `code`. Lists are sorted most severe first.

    `severity` is FAIL if it must be fixed before production, UNKNOWN if it could not be determined, and PASS if it is
    informational.
    """

    severity: Verdict
    text: str
    advice: str = ""
    code: str = ""


@wire.names("phase kind verdict measured limit binds confidence figures reasons findings")
@dataclass(frozen=True, slots=True)
class PhaseResult:
    """The evaluation of a phase. PASS: measured and within its limit, if any. FAIL: measured and over the limit.
    UNKNOWN: no valid measurement; see `reasons`.

    `measured`, `limit`, `bottleneck` and `confidence` are short scorecard cells, and may be empty.
    """

    phase: str
    kind: str
    verdict: Verdict
    measured: str
    limit: str = ""
    bottleneck: str = ""
    confidence: str = ""
    measurements: tuple[Measurement, ...] = ()
    reasons: tuple[str, ...] = ()
    findings: tuple[Finding, ...] = ()
