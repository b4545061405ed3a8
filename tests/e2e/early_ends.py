"""Measure from a journal how long a bad level's load lasted.

The moment at which a level became bad is computed from the evidence, so that a late decision counts too. For the probe
it is the end of the deciding second: a request that was due in that second cannot have taken 1 s any earlier.
"""

import math
from dataclasses import dataclass

from stressor.base.common.search_results import TrialOutcome, TrialPurpose
from stressor.base.model.outcomes import PROVEN, HostState
from stressor.base.model.plans import DEFAULT_OBJECTIVE, Objective
from stressor.base.model.signals import ProbeVerb
from stressor.base.objective.misses import count_misses, group_into_batches
from stressor.engine.controller.capacity.request_log import SLOW_SECONDS, SLOW_SHARE, STALL_MISSES, STALL_SPAN_S
from stressor.measure.report.replay.probe_windows import read_probe_windows

KINDS = (
    *("effect.StartLoad", "effect.EndStep"),
    *("event.LoadSeen", "event.LoadMissed", "event.HostProven", "event.SampleTaken"),
)
SLOW = Objective(SLOW_SHARE * DEFAULT_OBJECTIVE.within_s)


@dataclass(frozen=True)
class EarlyEnd:
    """The times count from the moment at which the level became bad.

    `decided_s` is None if the hold was over first. `took_s`: until every node was proven clean, or until the end of
    that hold. `last_kill_s` is later if pods that were already being set up started after that proof.
    """

    step: int
    decided_s: float | None
    took_s: float
    last_kill_s: float | None

    @property
    def gone_s(self):
        """Until no load was left, late pods included."""
        return self.took_s if self.last_kill_s is None else max(self.took_s, self.last_kill_s)


def measure_early_ends(journal, trials) -> list[EarlyEnd]:
    """Leave out a level that only the result of its load showed to be bad. It runs for its whole hold."""
    plan = next(journal.filter_records(("note.Plan",))).data
    windows, by_step, ends = read_probe_windows(journal), group_records_by_step(journal), []
    for trial in trials:
        if trial.step is None or trial.outcome not in (TrialOutcome.MISSED, TrialOutcome.MARGIN):
            continue
        records = by_step[trial.step]
        decided_s = find_first_s(records, "effect.EndStep")
        bad_s = min(
            decided_s,
            find_first_s(records, "event.LoadMissed"),
            find_last_sample_s(records, trial.margin_signal, decided_s),
            find_bad_probe_second_s(plan, records, windows, trial),
        )
        if math.isinf(bad_s):
            continue
        if math.isinf(decided_s):
            ends.append(EarlyEnd(trial.step, None, round(max(0.0, trial.to_s - bad_s), 2), None))
            continue
        proven_s, last_kill_s = find_proof_times_s(records, decided_s)
        times_s = (round(at_s - bad_s, 2) for at_s in (decided_s, proven_s, last_kill_s))
        ends.append(EarlyEnd(trial.step, *times_s))
    return ends


def group_records_by_step(journal):
    """Each list begins with its step's StartLoad."""
    by_step, records = {}, []
    for record in journal.filter_records(KINDS):
        if record.kind == "effect.StartLoad":
            records = by_step.setdefault(record.data["step"]["index"], [])
        records.append(record)
    return by_step


def find_first_s(records, kind):
    return min((record.t for record in records if record.kind == kind), default=math.inf)


def find_last_sample_s(records, signal, decided_s):
    """Return when the last sample of `signal` before the decision was taken."""
    taken_s = math.inf
    for record in records:
        is_before_decision = record.t <= decided_s < math.inf
        if is_before_decision and record.kind == "event.SampleTaken" and record.data["sample"]["signal"] == signal:
            taken_s = record.data["sample"]["at_s"]
    return taken_s


def find_bad_probe_second_s(plan, records, windows, trial):
    """Return the end of the first second with too many misses, or of the one that completed a run of slow seconds."""
    phase = records[0].data["step"]["phase"]
    has_writes = phase in plan.get("probe_write_phases", ())
    burst = 1 if trial.purpose is TrialPurpose.RISE else STALL_MISSES
    from_s = find_first_s(records, "event.LoadSeen")
    judged = []
    for window in windows:
        if from_s <= window.from_s < trial.to_s and (window.verb is ProbeVerb.WRITE) == has_writes:
            judged.append(window)
    bad_s, missed = math.inf, []
    for window in sorted(judged, key=lambda window: window.to_s):
        missed += [window.from_s] * count_misses(window, DEFAULT_OBJECTIVE).missed
        if len(missed) >= burst and missed[-1] - missed[-burst] <= STALL_SPAN_S:
            bad_s = min(bad_s, window.to_s)
    for seconds in group_into_batches(judged, SLOW).values():
        slow_seconds = 0
        for second in seconds:
            if second.sent:
                slow_seconds = slow_seconds + 1 if 2 * second.slow > second.sent else 0
            if slow_seconds >= SLOW_SECONDS:
                bad_s = min(bad_s, second.to_s)
    return bad_s


def find_proof_times_s(records, decided_s):
    """Return when the last of the step's nodes was first proven clean, and when load was last killed."""
    proven_s = dict.fromkeys(records[0].data["step"]["nodes"], math.inf)
    last_kill_s = decided_s
    for record in records:
        if record.kind != "event.HostProven" or record.t < decided_s:
            continue
        host, state = record.data["proof"]["host"], record.data["proof"]["state"]
        if host in proven_s and state in PROVEN:
            proven_s[host] = min(proven_s[host], record.t)
        if state == HostState.STOPPED:
            last_kill_s = record.t
    return max(proven_s.values()), last_kill_s
