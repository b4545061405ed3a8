"""Gate rows, with the last minute as a sparkline."""

from collections.abc import Iterable
from dataclasses import dataclass
from enum import StrEnum

from stressor.controller.thresholds import GateMonitor, GateState, evaluate_gate
from stressor.model import Comparison, Gate, GateAction
from stressor.report.screen.board import SPARKLINE_WINDOW_S, DashboardState

SPARKLINE_LEVELS = "_.:-=+*"
"""From zero up to the limit."""
OVER_LIMIT_MARK = "#"
NEAR_LIMIT_RATIO = 0.75
"""For display only; it affects no decision."""


class GateDisplayState(StrEnum):
    """The worst first. OVER: past the limit, but not yet for the gate's hold time."""

    STOP = "STOP"
    STALE = "STALE"
    OVER = "OVER"
    WARN = "WARN"
    UNKNOWN = "?"
    NEAR = "near"
    OK = "ok"

    @property
    def rank(self) -> int:
        """0 is the worst."""
        return list(GateDisplayState).index(self)


@dataclass(frozen=True, slots=True)
class GateRow:
    """One gate at one source. `value` is None if it is stale or missing."""

    gate: Gate
    source: str
    value: float | None
    state: GateDisplayState

    @property
    def sort_key(self) -> tuple[int, float]:
        """Sorts the worst first: by state, then by the share of the limit used."""
        used = (self.value or 0.0) / (abs(self.gate.limit) or 1.0)
        return self.state.rank, -used if self.gate.comparison is Comparison.ABOVE else used


def build_gate_rows(dashboard: DashboardState, now_s: float) -> list[GateRow]:
    """Return a row for every gate at every source, in plan order."""
    return [_build_gate_row(dashboard, watch, now_s) for watches in dashboard.watched.values() for watch in watches]


def select_worst_rows(rows: Iterable[GateRow]) -> list[GateRow]:
    """Return each gate's worst row."""
    by_gate: dict[Gate, list[GateRow]] = {}
    for row in rows:
        by_gate.setdefault(row.gate, []).append(row)
    return [min(gate_rows, key=lambda row: row.sort_key) for gate_rows in by_gate.values()]


def render_gate_sparkline(dashboard: DashboardState, row: GateRow, now_s: float, width: int) -> str:
    """Draw the worst reading of each interval as a share of the limit; a blank if there is none (I4)."""
    marks = f" {SPARKLINE_LEVELS}{OVER_LIMIT_MARK}"
    levels = [0] * width
    for at_s, value in dashboard.recent_values.get((row.gate.signal, row.source), ()):
        if 0 <= now_s - at_s < SPARKLINE_WINDOW_S:
            column = width - 1 - int((now_s - at_s) / SPARKLINE_WINDOW_S * width)
            levels[column] = max(levels[column], marks.index(_get_level_mark(row.gate, value)))
    return "".join(marks[level] for level in levels)


def _get_level_mark(gate: Gate, value: float) -> str:
    if gate.comparison is Comparison.BELOW:
        return OVER_LIMIT_MARK if value < gate.limit else SPARKLINE_LEVELS[0]
    if value > gate.limit:
        return OVER_LIMIT_MARK
    return SPARKLINE_LEVELS[round(value / gate.limit * (len(SPARKLINE_LEVELS) - 1)) if value > 0 else 0]


def _build_gate_row(dashboard: DashboardState, watch: GateMonitor, now_s: float) -> GateRow:
    """Keep showing STOP for the gate that stopped the run, with its current value."""
    state, cause, gate = _get_display_state(watch, now_s), dashboard.cause, watch.gate
    value = None if state is GateDisplayState.STALE else watch.value
    if cause and (cause.signal, cause.source, cause.limit) == (gate.signal, watch.source, gate.limit):
        state = GateDisplayState.STOP
    return GateRow(gate, watch.source, value, state)


def _get_display_state(watch: GateMonitor, now_s: float) -> GateDisplayState:
    gate = watch.gate
    match evaluate_gate(watch, now_s):
        case GateState.STALE:
            return GateDisplayState.STALE
        case GateState.FIRING:
            return GateDisplayState.STOP if gate.action is GateAction.STOP else GateDisplayState.WARN
        case GateState.PENDING:
            return GateDisplayState.OVER
        case GateState.INACTIVE:
            if watch.value is None:
                return GateDisplayState.UNKNOWN
            near = gate.comparison is Comparison.ABOVE and watch.value > NEAR_LIMIT_RATIO * gate.limit
            return GateDisplayState.NEAR if near else GateDisplayState.OK
