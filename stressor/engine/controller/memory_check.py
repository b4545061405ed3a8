"""A memory phase ends when a node runs out of memory. A ramp also ends if that is unknown.

The load's own result cannot show that: the victim may be another team's pod.
"""

from dataclasses import dataclass, replace

from stressor.base.model.plans import RampStop, RampStopReason
from stressor.engine.controller import events as ev

MEMORY_CHECK_WAIT_S = 20.0
"""How long a cool-down waits for the final check: a host's 15 s, and a margin."""
MAX_LISTED_PROBLEMS = 3


@dataclass(frozen=True, slots=True)
class MemoryCheck:
    """What the MemoryChecked events of one step have shown so far."""

    faults: tuple[str, ...] = ()
    unknowns: tuple[str, ...] = ()
    is_final: bool = False
    has_ended_phase: bool = False

    def add_event(self, event: ev.MemoryChecked) -> MemoryCheck:
        # Later events go first, because the final check names the victims. None withdraws an earlier fault (I11).
        faults = tuple(dict.fromkeys((*event.faults, *self.faults)))
        unknowns = (*self.unknowns, *event.unknowns)
        return replace(self, faults=faults, unknowns=unknowns, is_final=self.is_final or event.is_final)

    def find_ramp_stop(self) -> RampStop | None:
        """Return why the ramp must end, if it must. An unknown could be an OOM kill, so it is not repeated (I11)."""
        if self.faults:
            return RampStop(RampStopReason.OUT_OF_MEMORY, _join_problems(self.faults))
        if not self.is_final:
            detail = f"the check for OOM kills and evictions did not finish within {MEMORY_CHECK_WAIT_S:g} s"
            return RampStop(RampStopReason.INVALID_STEP, detail)
        if self.unknowns:
            return RampStop(RampStopReason.INVALID_STEP, _join_problems(self.unknowns))
        return None


def _join_problems(problems: tuple[str, ...]) -> str:
    text = "; ".join(problems[:MAX_LISTED_PROBLEMS])
    omitted = len(problems) - MAX_LISTED_PROBLEMS
    return f"{text}; and {omitted} more" if omitted > 0 else text
