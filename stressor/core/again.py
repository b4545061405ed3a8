"""What it says of a suspect when its phase was run once more in the same night.

Both runs share whatever was odd about that night: a neighbour's backup, a disk on its way out, a
warm room. So a second run that shows the same does not confirm a change, and is no night of its own
(Hurlbert, "Pseudoreplication and the design of ecological field experiments", 1984). It only rules
out that the first one was odd by itself. A second run that shows next to nothing of it says more: a
change that lasts would have been there an hour later.
"""

from collections.abc import Mapping, Sequence
from enum import StrEnum

from stressor.core.changepoint import Change, Judgement, Night, Rules, Standing, judge

ENDING = "-again"
"""Of the suite that a second run is of: its figures are a history of their own."""
LEFT = 0.25
"""Of the difference that the first run showed. Half of it would not do: where nights scatter, most
of those are suspected that chance has made look worse. Of changes by 30 % that last, with a scatter
of 10 %, one in four would be called gone; so it is one in fifty."""
_LONGEST = 40
"""Letters of a suite's name (config.schema)."""


class Repeat(StrEnum):
    """SHOWN: the second run would have been suspected, too. GONE: next to nothing is left of the
    difference (LEFT). BETWEEN: neither. UNKNOWN: it has not measured it, or nothing valid came of
    it."""

    SHOWN = "shown"
    GONE = "gone"
    BETWEEN = "between"
    UNKNOWN = "unknown"


def suite_again(suite: str) -> str:
    """The name of the suite that second runs of `suite` are of."""
    return suite[: _LONGEST - len(ENDING)] + ENDING


def suspects(found: Mapping[str, Judgement], newest: int) -> dict[str, Change]:
    """By metric what the `newest` run, by its position, was the first to show, and nobody else."""
    return {
        name: change
        for name, one in found.items()
        for change in one.changes
        if change.regression and change.standing is Standing.SUSPECT and change.first_after == newest
    }


def repeat(nights: Sequence[Night], rules: Rules, suspect: Change, value: float | None) -> Repeat:
    """What a second run of the newest night says of a suspect of it, having measured `value`: it is
    judged in the place of the first one."""
    first = nights[-1].value
    if value is None or first is None:
        return Repeat.UNKNOWN
    instead = judge([*nights[:-1], nights[-1]._replace(value=value)], rules)
    alike = suspects({"": instead}, len(nights) - 1).get("")
    if alike and (alike.after > alike.before) == (suspect.after > suspect.before):
        return Repeat.SHOWN
    left = (value - suspect.before) / (first - suspect.before)
    return Repeat.GONE if left < LEFT else Repeat.BETWEEN
