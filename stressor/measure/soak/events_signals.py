"""Find a soak's leader changes and readiness flaps in the signals that the gates read."""

from collections.abc import Iterator
from dataclasses import replace

from stressor.base.common.soak_results import EventKind, TimelineEvent
from stressor.base.objective.render import format_time
from stressor.measure.workloads.base.analysis import PhaseEvidence, StepEvidence, TimeWindow, list_seen_elections
from stressor.measure.workloads.base.readiness import OUTAGE_POLL_COUNT, find_unexplained_flaps, select_flaps_started_in

SAME_ELECTION_S = 5.0
"""Members are scraped at different times, so they report one election up to this far apart."""


def list_leader_changes(phase: PhaseEvidence, step: StepEvidence, *, is_context: bool = False) -> list[TimelineEvent]:
    """Return one event per election, on the new leader if that is known. `is_context` selects the bystanders'."""
    if step.held is None:
        return []
    # The two groups are listed apart, so that a bystander's election cannot hide one at the same time that counts.
    selected = {
        key: entry for key, entry in phase.series.items() if (entry.source in phase.context_hosts) == is_context
    }
    phase = replace(phase, series=selected)
    changes, hints = [], []
    for at_s, host, is_leader in _iter_role_changes(phase, step.held):
        if is_leader:
            changes.append((at_s, host, "its etcd became the leader"))
        else:
            hints.append((at_s, host, "its etcd lost the leadership"))
    for at_s, host in list_seen_elections(phase, phase.get_series("etcd_leader_changes_count"), step.held):
        hints.append((at_s, host, "its etcd saw a leader change"))
    for at_s, host, text in sorted(hints):
        if all(abs(at_s - listed_s) > SAME_ELECTION_S for listed_s, _, _ in changes):
            changes.append((at_s, host, text))
    return [
        TimelineEvent(phase.anchor_unix_s + at_s, EventKind.LEADER_CHANGE, host, text, is_context)
        for at_s, host, text in sorted(changes)
    ]


def _iter_role_changes(phase: PhaseEvidence, held: TimeWindow) -> Iterator[tuple[float, str, bool]]:
    for series in phase.get_series("etcd_is_leader"):
        if not set(series.get_samples(held)) >= {0.0, 1.0}:
            continue
        previous = None
        for at_s, value in series.get_readings(held):
            if value is None:
                continue
            if previous is not None and value != previous:
                yield at_s, series.source, value == 1.0
            previous = value


def describe_election_times(phase: PhaseEvidence, step: StepEvidence) -> str:
    """Return the end of a sentence about the step's leader changes."""
    changes = list_leader_changes(phase, step)
    if not changes:
        return ""
    first = format_time(changes[0].at_unix_s)
    return f", at {first}" if len(changes) == 1 else f", {len(changes)} times from {first} on"


def list_readiness_flaps(phase: PhaseEvidence) -> Iterator[TimelineEvent]:
    """Yield the flaps that `evaluate_readiness` reports. Those that do not fail the phase are context."""
    loaded = [TimeWindow(step.ordered_s, step.held.to_s) for step in phase.steps if step.held]
    for series in phase.get_series("apiserver_ready"):
        for flap in select_flaps_started_in(find_unexplained_flaps(phase, series), loaded):
            if not flap.is_reported and flap.timeout_count < OUTAGE_POLL_COUNT:
                continue
            state = "was not ready" if flap.is_reported else "did not answer /readyz"
            duration = "until the end" if flap.length_s is None else f"for {flap.length_s:.0f} s"
            text = f"the API server {state} {duration}"
            is_context = flap.unready_count < OUTAGE_POLL_COUNT or flap.server in phase.context_hosts
            yield TimelineEvent(phase.anchor_unix_s + flap.from_s, EventKind.API_UNREADY, flap.server, text, is_context)
