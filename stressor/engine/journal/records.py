"""A journal's records and their kinds."""

from collections.abc import Mapping
from dataclasses import dataclass
from enum import StrEnum
from functools import cached_property

# Lazy, because a journal is also written, and read in emergencies, without decoding any record.
lazy from stressor.engine.journal.values import decode_value

MISSES_TOPIC = "missed"
"""The topic of the journal notes in which a run records its progress lines about misses."""


class RecordKind(StrEnum):
    """Every kind of record that this version writes. The values are stored, and never change."""

    # The controller's events. Each is named after its class, and its value ends in that class's wire tag.
    CLEANUP_DONE = "event.CleanupDone"
    GUARD_ACKNOWLEDGED = "event.GuardAcknowledged"
    GUARD_ARMED = "event.GuardArmed"
    GUARD_LOST = "event.GuardLost"
    GUARD_REFUSED = "event.GuardRefused"
    GUARD_TRIPPED = "event.GuardTripped"
    HOST_PROVEN = "event.HostProven"
    LEADER_MOVED = "event.LeaderMoved"
    LOAD_CREATED = "event.LoadCreated"
    LOAD_FINISHED = "event.LoadFinished"
    LOAD_MISSED = "event.LoadMissed"
    LOAD_SEEN = "event.LoadSeen"
    MEMORY_CHECKED = "event.MemoryChecked"
    PODS_CHECKED = "event.PodsChecked"
    PODS_FILLED = "event.PodsFilled"
    PODS_LISTED = "event.PodsListed"
    PODS_PENDING = "event.PodsPending"
    PROBE_MEASURED = "event.ProbeMeasured"
    SAMPLE_TAKEN = "event.SampleTaken"
    STAGE_JUDGED = "event.StageJudged"
    START_DROPPED = "event.StartDropped"
    STOP_REQUESTED = "event.StopRequested"
    TICK = "event.Tick"

    # The controller's effects, named likewise.
    ADD_LOAD = "effect.AddLoad"
    ARM_GUARDS = "effect.ArmGuards"
    CLEAN_UP = "effect.CleanUp"
    DISARM = "effect.Disarm"
    END_STEP = "effect.EndStep"
    EXTEND_IDLE = "effect.ExtendIdle"
    FINISH = "effect.Finish"
    GRANT_PROBE = "effect.GrantProbe"
    GRANT_REQUESTS = "effect.GrantRequests"
    JUDGE_STAGE = "effect.JudgeStage"
    KILL_OVER_SSH = "effect.ColdKill"
    MOVE_LEADER = "effect.MoveLeader"
    PROVE_CLEAN = "effect.ProveClean"
    RECORD_DECISION = "effect.RecordDecision"
    RECORD_SILENCE = "effect.RecordSilence"
    SEND_HEARTBEAT = "effect.Beat"
    SET_BASELINE = "effect.SetBaseline"
    SKIP_PHASE = "effect.SkipPhase"
    START_LOAD = "effect.StartLoad"
    STOP_LOAD = "effect.StopLoad"
    STOP_PROBE = "effect.StopProbe"
    WARN_OPERATOR = "effect.WarnOperator"
    WATCH_LOAD = "effect.WatchLoad"

    # A run's notes.
    PLAN = "note.Plan"
    VERDICT_RULES = "note.VerdictRules"
    SOAK = "note.Soak"
    VERSIONS = "note.Versions"
    CONFIG_SNAPSHOT = "note.Setup"
    CLUSTER = "note.Cluster"
    CONTINUED = "note.Continued"
    REQUIREMENTS = "note.Requirements"
    MANUAL_ABORT = "note.ByHand"
    TEXT = "note.Text"
    FACT = "note.Fact"
    VERDICT = "note.Verdict"
    RESULTS = "note.Results"
    CLEANUP_REPEATED = "note.CleanupRepeated"
    HOST_UPTIME = "note.HostUptime"
    HOSTS_VERIFIED = "note.HostsVerified"
    RECOVERY_BEGUN = "note.RecoveryBegun"
    RECOVERY_MESSAGE = "note.RecoveryTold"
    RECOVERY_ENDED = "note.RecoveryEnded"

    # Frequent records in packed form (see `packing`).
    PACKED_ROWS = "packed.Rows"
    CHECKPOINT = "packed.Checkpoint"

    # The journal of `stressor recover`.
    RECOVERY_PLAN_BEGUN = "effect.PlanBegun"
    RECOVERY_STAGE_BEGUN = "effect.StageBegun"
    RECOVERY_STEP_ENDED = "event.StepEnded"
    RECOVERY_PLAN_ENDED = "event.PlanEnded"
    RECOVERY_INTERRUPTED = "note.Interrupted"
    RECOVERY_WATCHED = "event.Watched"
    RECOVERY_VERDICT = "event.RecoveryEnded"

    # The journal of a rolling reboot.
    MAINTENANCE = "note.Maintenance"

    def __repr__(self) -> str:
        """Equal the stored string's, so that a key built with `repr` is the same for a member and a kind read back."""
        return repr(self.value)


REPEATED_KINDS = frozenset({RecordKind.LOAD_SEEN, RecordKind.WATCH_LOAD, RecordKind.GRANT_REQUESTS})
"""These recur for as long as a step's load runs."""
SUBJECT_KEYS = ("host", "processes", "step")
"""A record of REPEATED_KINDS adds nothing to an earlier one with the same values for these keys."""
STEADY_AFTER_S = 60.0
"""Until this long after a step's start, REPEATED_KINDS stay plain: their first records mark the start of its load."""
FREQUENT_KINDS = REPEATED_KINDS | {RecordKind.SAMPLE_TAKEN, RecordKind.PROBE_MEASURED, RecordKind.GUARD_ACKNOWLEDGED}
PACKED_KINDS = (RecordKind.PACKED_ROWS, RecordKind.CHECKPOINT)


@dataclass(frozen=True)
class JournalRecord:
    """One event, effect or note. `t` is in seconds since the anchor.

    `kind` is a plain string, because a newer version may write kinds that RecordKind lacks. Compare it with `==`.
    """

    t: float
    kind: str
    data: Mapping[str, object]

    @cached_property
    def value(self) -> object:
        """The event, effect, plan or note that `data` stands for, or None (see `decode_value`)."""
        return decode_value(self.kind, self.data)

    @property
    def series(self) -> tuple[str, str]:
        """A sample's signal and source. A reader can skip most samples by these, without decoding them."""
        sample = self.data.get("sample")
        signal, source = (sample.get("signal"), sample.get("source")) if isinstance(sample, dict) else ("", "")
        return signal if isinstance(signal, str) else "", source if isinstance(source, str) else ""


def is_event(kind: str) -> bool:
    """Return whether a kind, known or not, is that of an event."""
    return kind.startswith("event.")


def is_note(kind: str) -> bool:
    """Return whether a kind, known or not, is that of a note."""
    return kind.startswith("note.")
