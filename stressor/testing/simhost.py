"""Simulated hosts and faults. Times are absolute."""

import random
from dataclasses import dataclass, replace
from enum import StrEnum

from stressor.controller import events as ev
from stressor.model import HostProof, HostState, Survivor

LOAD_PROCESSES = 4
"""Load processes per host."""
SURVIVOR = Survivor(4711, "fio", "D", "blk_mq_get_tag", 9.0)


class SimFault(StrEnum):
    """Faults that a simulated run can have, up to three at a time."""

    SLOW_FSYNC = "slow_fsync"
    PROBE_DEAD = "probe_dead"
    PROBE_NONE = "probe_none"
    CHANNEL_FROZEN = "channel_frozen"
    CHANNEL_CLOSED = "channel_closed"
    HOST_FROZEN = "host_frozen"
    D_STATE = "d_state"
    API_REFUSES = "api_refuses"
    API_SLOW = "api_slow"
    API_SILENT = "api_silent"
    DECIDER_PAUSED = "decider_paused"
    ORCHESTRATOR_KILLED = "orchestrator_killed"
    PROOF_LATE = "proof_late"
    LOAD_NEVER_SEEN = "load_never_seen"
    LOAD_ENDS_EARLY = "load_ends_early"
    LOAD_OVERRUNS = "load_overruns"
    OPERATOR_STOPS = "operator_stops"
    ABORTED_ELSEWHERE = "aborted_elsewhere"
    HOST_REBOOTS = "host_reboots"
    ARMING_SLOW = "arming_slow"
    PROOF_CUT = "proof_cut"
    PROOF_REPEATED = "proof_repeated"
    API_SAYS_ENDED = "api_says_ended"
    JOURNAL_DISK_FULL = "journal_disk_full"
    CLOCK_SKEWED = "clock_skewed"
    API_THROTTLES = "api_throttles"
    API_GONE = "api_gone"
    API_HALF_OPEN = "api_half_open"
    API_NONSENSE = "api_nonsense"
    POD_BLOCKED = "pod_blocked"
    POD_UNMARKED = "pod_unmarked"
    PROOFS_REORDERED = "proofs_reordered"


@dataclass(slots=True)
class SimHost:
    """A host's load and guard state.

    `has_stale_guard`: an earlier process's guard is running. `unmarked`: its load has no marker and the guard lacks the
    pod's UID, so scans and kills miss it.
    """

    name: str
    has_stale_guard: bool = False
    armed: bool = False
    tombstone: bool = False
    quit: bool = False
    heartbeat_s: float = 0.0
    load_until_s: float | None = None
    started_s: float = 0.0
    deadline_s: float = 0.0
    scanned_s: float = 0.0
    stuck_until_s: float = 0.0
    frozen_until_s: float = 0.0
    channel_frozen_s: float | None = None
    channel_open: bool = True
    proof_delay_s: float = 0.0
    cuts_proofs: bool = False
    clock_ahead_s: float = 0.0
    unmarked: bool = False
    booted_s: float = -86400.0

    def apply_fault(self, fault: SimFault, at_s: float, rng: random.Random) -> None:
        """Apply a fault that produces no event."""
        match fault:
            case SimFault.CHANNEL_FROZEN:
                self.channel_frozen_s = at_s
            case SimFault.HOST_FROZEN:
                self.frozen_until_s = at_s + rng.uniform(1.0, 90.0)
            case SimFault.D_STATE:
                self.stuck_until_s = at_s + rng.uniform(1.0, 60.0)
            case SimFault.PROOF_LATE:
                self.proof_delay_s = rng.uniform(0.5, 15.0)
            case SimFault.PROOF_CUT:
                self.cuts_proofs = True
            case SimFault.CLOCK_SKEWED:
                # A clock further behind would start load after the last proof (docs/reliability.md).
                self.clock_ahead_s = rng.choice((-2.0, 30.0, 3600.0))
            case SimFault.HOST_REBOOTS:
                # The guard, tombstone and timer were in memory. A pending pod may still start.
                self.armed = self.tombstone = False
                self.load_until_s, self.frozen_until_s = None, at_s + rng.uniform(10.0, 200.0)
                self.booted_s = at_s
            case _:
                pass

    def copy_for_next_run(self, at_s: float) -> "SimHost":
        """Return this host as seen by a process that starts at `at_s`, with times relative to that.

        Its load counts as marked: a run that dies before it sends a pod's UID is not simulated.
        """
        return SimHost(
            self.name,
            has_stale_guard=self.armed and not self.quit,
            tombstone=self.tombstone,
            load_until_s=None if self.load_until_s is None else self.load_until_s - at_s,
            deadline_s=self.deadline_s - at_s,
            stuck_until_s=self.stuck_until_s - at_s,
            frozen_until_s=self.frozen_until_s - at_s,
            clock_ahead_s=self.clock_ahead_s,
        )

    def arm(self, at_s: float) -> ev.Event:
        """Return the host's response to an arm request."""
        if self.is_frozen(at_s) or not self.channel_open:
            return ev.GuardRefused(at_s, self.name, "unreachable")
        if self.has_stale_guard:
            return ev.GuardRefused(at_s, self.name, "held", lock_holder="earlier")
        if self.tombstone:
            return ev.GuardRefused(at_s, self.name, "tombstone")
        self.armed, self.heartbeat_s = True, at_s
        return ev.GuardArmed(at_s, self.name, ())

    def make_proof(self, at_s: float, *, kill: bool, cold: bool) -> HostProof:
        """Return the host's response to a kill or scan, without its duration."""
        return replace(self._scan_load(at_s, kill=kill, cold=cold), uptime_s=at_s - self.booted_s)

    def _scan_load(self, at_s: float, *, kill: bool, cold: bool) -> HostProof:
        had_load = kill and self.kill(at_s)
        if self.cuts_proofs and not cold:
            return HostProof(self.name, HostState.UNVERIFIED, detail="half a line")
        if self.has_load(at_s) and not self.unmarked:
            return HostProof(self.name, HostState.SURVIVORS, LOAD_PROCESSES * had_load, (SURVIVOR,))
        return HostProof(self.name, HostState.STOPPED if had_load else HostState.CLEAN, LOAD_PROCESSES * had_load)

    def has_load(self, at_s: float) -> bool:
        """Return whether load is alive, including frozen or stuck load."""
        return self.load_until_s is not None and (
            at_s < self.load_until_s or at_s < self.stuck_until_s or self.is_frozen(at_s)
        )

    def is_frozen(self, at_s: float) -> bool:
        return at_s < self.frozen_until_s

    def is_reachable(self, at_s: float) -> bool:
        """Return whether the guard responds on the armed channel."""
        silent = self.channel_frozen_s is not None and at_s >= self.channel_frozen_s
        return self.armed and self.channel_open and not silent and not self.is_frozen(at_s)

    def kill(self, at_s: float) -> bool:
        """Kill the load if possible. Return whether there was any."""
        self.tombstone = True
        had_load = self.load_until_s is not None and not self.unmarked
        if had_load and at_s >= self.stuck_until_s:
            self.load_until_s = None
        elif had_load:
            self.load_until_s = self.stuck_until_s
        return had_load
