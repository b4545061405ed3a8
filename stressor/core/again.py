"""Reruns of a suspected phase.

A rerun shares the conditions of its night, such as a neighbour's backup or a failing disk. So it cannot confirm a
change, and is not a separate data point (Hurlbert, "Pseudoreplication and the design of ecological field experiments",
1984). It can refute one: a lasting change would still be there an hour later.
"""

from collections.abc import Mapping, Sequence
from enum import StrEnum

from stressor.core.changepoint import Change, Judgement, Night, Rules, Standing, judge

ENDING = "-again"
"""Reruns are stored as a separate suite."""
LEFT = 0.25
"""Share of the first run's difference. Noise exaggerates most suspects: of lasting 30 % changes with 10 % noise, 0.5
would refute one in four, and 0.25 one in fifty."""
_LONGEST = 40
"""As in `config.schema`."""


class Repeat(StrEnum):
    """REPRODUCED: the rerun alone would be suspected too. REFUTED: less than REFUTED_BELOW_RATIO of the difference
    remains. UNKNOWN: the rerun has no valid value."""

    SHOWN = "shown"
    GONE = "gone"
    BETWEEN = "between"
    UNKNOWN = "unknown"


def suite_again(suite: str) -> str:
    return suite[: _LONGEST - len(ENDING)] + ENDING


def suspects(found: Mapping[str, Judgement], newest: int) -> dict[str, Change]:
    """Return, by metric, the suspected regressions that start in the run at index `newest`."""
    return {
        name: change
        for name, one in found.items()
        for change in one.changes
        if change.regression and change.standing is Standing.SUSPECT and change.first_after == newest
    }


def repeat(nights: Sequence[Night], rules: Rules, suspect: Change, value: float | None) -> Repeat:
    """Classify a rerun by evaluating its `value` in place of the latest point."""
    first = nights[-1].value
    if value is None or first is None:
        return Repeat.UNKNOWN
    instead = judge([*nights[:-1], nights[-1]._replace(value=value)], rules)
    alike = suspects({"": instead}, len(nights) - 1).get("")
    if alike and (alike.after > alike.before) == (suspect.after > suspect.before):
        return Repeat.SHOWN
    left = (value - suspect.before) / (first - suspect.before)
    return Repeat.GONE if left < LEFT else Repeat.BETWEEN
