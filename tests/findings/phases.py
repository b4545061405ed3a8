"""Builders for phase evidence."""

from collections.abc import Mapping, Sequence

from stressor.core.evidence import PhaseEvidence, Series, StepEvidence, Window
from stressor.model import LoadResult, Verdict

HOLD_S, GAP_S = 20.0, 10.0
QUIET_S = 30.0


def series(signal: str, source: str, readings: Mapping[float, float | None]) -> Series:
    """Build a series with a period of one second."""
    return Series(signal, source, 1.0, tuple(readings), tuple(readings.values()))


def step(
    index: int,
    nodes: Sequence[str],
    params: Mapping[str, object] | None = None,
    metrics: Mapping[str, float] | None = None,
) -> StepEvidence:
    """Build a valid step. Steps of HOLD_S follow a baseline of BASELINE_S, with GAP_S between them."""
    from_s = QUIET_S + index * (HOLD_S + GAP_S)
    return StepEvidence(
        index=index,
        nodes=tuple(nodes),
        params=params or {},
        ordered_s=from_s,
        held=Window(from_s, from_s + HOLD_S),
        results=tuple(LoadResult(node, Verdict.PASS, metrics or {}) for node in nodes),
        seen=dict.fromkeys(nodes, 3),
    )


def phase(kind: str, steps: Sequence[StepEvidence], found: Sequence[Series] = (), name: str = "") -> PhaseEvidence:
    """Build a phase with a baseline and a cool-down."""
    end_s = QUIET_S + len(steps) * (HOLD_S + GAP_S)
    return PhaseEvidence(
        phase=name or kind,
        kind=kind,
        steps=tuple(steps),
        series={(one.signal, one.source): one for one in found},
        before=Window(0.0, QUIET_S),
        after=Window(end_s, end_s + QUIET_S),
    )
