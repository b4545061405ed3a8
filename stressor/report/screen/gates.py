"""Gate rows, with the last minute as a sparkline."""

from collections.abc import Iterable
from dataclasses import dataclass
from enum import StrEnum

from stressor.core.thresholds import GateMonitor, GateState, evaluate_gate
from stressor.model import Comparison, Gate, GateAction
from stressor.report.screen.board import PAST_S, Board

LEVELS = "_.:-=+*"
"""From zero up to the limit."""
BEYOND = "#"
NEAR = 0.75
"""For display only; it affects no decision."""


class State(StrEnum):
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
        return list(State).index(self)


@dataclass(frozen=True, slots=True)
class Row:
    """One gate at one source. `value` is None if it is stale or missing."""

    gate: Gate
    source: str
    value: float | None
    state: State

    @property
    def badness(self) -> tuple[int, float]:
        """Sorts the worst first: by state, then by the share of the limit used."""
        used = (self.value or 0.0) / (abs(self.gate.limit) or 1.0)
        return self.state.rank, -used if self.gate.comparison is Comparison.ABOVE else used


def rows(board: Board, now_s: float) -> list[Row]:
    """Return a row for every gate at every source, in plan order."""
    return [_row(board, watch, now_s) for some in board.watched.values() for watch in some]


def worst_of_each(found: Iterable[Row]) -> list[Row]:
    """Return each gate's worst row."""
    by_gate: dict[Gate, list[Row]] = {}
    for row in found:
        by_gate.setdefault(row.gate, []).append(row)
    return [min(some, key=lambda row: row.badness) for some in by_gate.values()]


def sparkline(board: Board, row: Row, now_s: float, width: int) -> str:
    """Draw the worst reading of each interval as a share of the limit; a blank if there is none (I4)."""
    marks = f" {LEVELS}{BEYOND}"
    levels = [0] * width
    for at_s, value in board.past.get((row.gate.signal, row.source), ()):
        if 0 <= now_s - at_s < PAST_S:
            at = width - 1 - int((now_s - at_s) / PAST_S * width)
            levels[at] = max(levels[at], marks.index(_mark(row.gate, value)))
    return "".join(marks[level] for level in levels)


def _mark(gate: Gate, value: float) -> str:
    if gate.comparison is Comparison.BELOW:
        return BEYOND if value < gate.limit else LEVELS[0]
    if value > gate.limit:
        return BEYOND
    return LEVELS[round(value / gate.limit * (len(LEVELS) - 1)) if value > 0 else 0]


def _row(board: Board, watch: GateMonitor, now_s: float) -> Row:
    """Keep showing STOP for the gate that stopped the run, with its current value."""
    state, cause, gate = _state(watch, now_s), board.cause, watch.gate
    value = None if state is State.STALE else watch.value
    if cause and (cause.signal, cause.source, cause.limit) == (
        gate.signal,
        watch.source,
        gate.limit,
    ):
        state = State.STOP
    return Row(gate, watch.source, value, state)


def _state(watch: GateMonitor, now_s: float) -> State:
    gate = watch.gate
    match evaluate_gate(watch, now_s):
        case GateState.STALE:
            return State.STALE
        case GateState.FIRING:
            return State.STOP if gate.action is GateAction.STOP else State.WARN
        case GateState.PENDING:
            return State.OVER
        case GateState.INACTIVE:
            if watch.value is None:
                return State.UNKNOWN
            near = gate.comparison is Comparison.ABOVE and watch.value > NEAR * gate.limit
            return State.NEAR if near else State.OK
