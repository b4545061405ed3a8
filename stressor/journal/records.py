"""A journal's records, and the kinds that make up most of its size."""

from collections.abc import Mapping
from dataclasses import dataclass

SAMPLE_KIND, PROBE_KIND, ACK_KIND = "event.SampleTaken", "event.ProbeMeasured", "event.GuardAcknowledged"
REPEATED_KINDS = frozenset({"event.LoadSeen", "effect.WatchLoad", "effect.GrantRequests"})
"""These recur for as long as a step's load runs."""
SUBJECT_KEYS = ("host", "processes", "step")
"""A record of REPEATED_KINDS adds nothing to an earlier one with the same values for these keys."""
STEADY_AFTER_S = 60.0
"""Until this long after a step's start, REPEATED_KINDS stay plain: their first records mark the start of its load."""
FREQUENT_KINDS = REPEATED_KINDS | {SAMPLE_KIND, PROBE_KIND, ACK_KIND}
PACKED_KIND, CHECKPOINT_KIND = "packed.Rows", "packed.Checkpoint"
PACKED_KINDS = (PACKED_KIND, CHECKPOINT_KIND)


@dataclass(frozen=True, slots=True)
class JournalRecord:
    """One event, effect or note. `t` is in seconds since the anchor."""

    t: float
    kind: str
    data: Mapping[str, object]
