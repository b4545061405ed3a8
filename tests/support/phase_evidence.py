"""Builders for phase evidence."""

from collections.abc import Mapping, Sequence

from stressor.base.model.outcomes import LoadResult, Verdict
from stressor.measure.workloads.base.analysis import PhaseEvidence, SignalSeries, StepEvidence, TimeWindow

HOLD_S, GAP_S = 20.0, 10.0
BASELINE_S = 30.0


def build_series(signal: str, source: str, readings: Mapping[float, float | None]) -> SignalSeries:
    """Build a series with a period of one second."""
    return SignalSeries(signal, source, 1.0, tuple(readings), tuple(readings.values()))


def build_step(
    index: int,
    nodes: Sequence[str],
    params: Mapping[str, object] | None = None,
    metrics: Mapping[str, float] | None = None,
) -> StepEvidence:
    """Build a valid step. Steps of HOLD_S follow a baseline of BASELINE_S, with GAP_S between them."""
    from_s = BASELINE_S + index * (HOLD_S + GAP_S)
    return StepEvidence(
        index=index,
        nodes=tuple(nodes),
        params=params or {},
        ordered_s=from_s,
        held=TimeWindow(from_s, from_s + HOLD_S),
        results=tuple(LoadResult(node, Verdict.PASS, metrics or {}) for node in nodes),
        seen=dict.fromkeys(nodes, 3),
    )


def build_phase(
    kind: str, steps: Sequence[StepEvidence], signals: Sequence[SignalSeries] = (), name: str = ""
) -> PhaseEvidence:
    """Build a phase with a baseline and a cool-down."""
    end_s = BASELINE_S + len(steps) * (HOLD_S + GAP_S)
    return PhaseEvidence(
        phase=name or kind,
        kind=kind,
        steps=tuple(steps),
        series={(signal_series.signal, signal_series.source): signal_series for signal_series in signals},
        before=TimeWindow(0.0, BASELINE_S),
        after=TimeWindow(end_s, end_s + BASELINE_S),
    )
