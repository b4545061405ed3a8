"""Decide from a journal why a soak's load ended, and until when it was measured."""

import math
from collections.abc import Sequence
from dataclasses import dataclass, replace

from stressor.base.common.codes import Code
from stressor.base.common.request_results import MissPeriod, RequestSummary
from stressor.base.common.results import Finding
from stressor.base.common.text import format_name_list
from stressor.base.common.verdict import is_operator_request
from stressor.base.model.outcomes import StopReason, Verdict
from stressor.base.model.plans import Plan
from stressor.base.model.signals import HEALTH_SIGNAL
from stressor.base.objective.render import format_time
from stressor.base.objective.windows import WINDOW_S
from stressor.engine.controller.effects import Finish, StopLoad
from stressor.engine.controller.trip_reasons import describe_trip_reason, is_contact_trip, is_limit_trip
from stressor.engine.journal.reader import Journal
from stressor.measure.report.replay.run import RunReplay, replay_journal

CONTACT_MARGIN_S = 2.0
"""Requests that were due shortly before the last contact were still in flight, and the probe counts by the second."""
_KILL_ANSWER_S = 1.0
"""A guard that acknowledges the kill within this time was in reach at the stop."""
_CONTROL_PLANE_SIGNALS = ("apiserver_ready", "etcd_has_leader")
_CONTACT_REASONS = (StopReason.GUARD_LOST, StopReason.LATE_TICK)
_CONTROLLER_REASONS = (
    StopReason.TERMINATED,
    StopReason.LATE_JOURNAL,
    StopReason.INTERNAL,
    StopReason.START_FAILED,
    StopReason.PROBE_LOST,
)
"""These stops say nothing about how the cluster carried the load."""


@dataclass(frozen=True, slots=True)
class EarlyEnd:
    """The end of a run that did not complete. `finding` stays in the soak's verdict; None for a mere interruption.

    `answering_hosts` stayed in reach while contact with other hosts was lost. `lost_hosts` may have crashed.
    `is_crash_suspected`: the finding says no more than that.
    """

    text: str
    measured_until_s: float = math.inf
    finding: Finding | None = None
    answering_hosts: frozenset[str] = frozenset()
    lost_hosts: frozenset[str] = frozenset()
    is_crash_suspected: bool = False


def find_early_end(journal: Journal) -> EarlyEnd | None:
    """Return None if the run completed its steps."""
    replay = replay_journal(journal)
    match replay.load_end:
        case None:
            until_s = _find_last_ack_s(replay) - CONTACT_MARGIN_S
            early_end = EarlyEnd("its process ended early or is still running", until_s)
        case (at_s, StopLoad() as stop):
            early_end = _classify_stop(replay, stop, at_s)
        case (_, Finish(summary=summary)):
            early_end = EarlyEnd(summary)
        case _:
            return None
    # A host at its limit may fall silent first, and report its trip only after the stop.
    for trip in replay.trips:
        if is_limit_trip(trip.reason):
            text = f"the guard of {trip.host} killed the load: {describe_trip_reason(trip.reason)}"
            return replace(early_end, text=text, finding=_report_stop(Verdict.FAIL, text), is_crash_suspected=False)
    return early_end


def _classify_stop(replay: RunReplay, stop: StopLoad, at_s: float) -> EarlyEnd:
    reason, detail, last_contact_s = stop.reason, stop.detail, stop.last_contact_s
    contact_end_s = (at_s if last_contact_s is None else last_contact_s) - CONTACT_MARGIN_S
    if _is_contact_lost(replay, stop):
        return _classify_lost_contact(replay, stop, at_s, EarlyEnd(f"lost contact: {detail}", contact_end_s))
    if reason == StopReason.THRESHOLD or _is_health_check_stop(stop):
        # Some host was in reach, so a service that gives no answer has failed too.
        return EarlyEnd(f"a gate fired: {detail}", finding=_report_stop(Verdict.FAIL, detail))
    # Whatever the reason, the time in which a guard was silent is not known to be loaded (I4).
    until_s = math.inf if last_contact_s is None else contact_end_s
    if reason in _CONTROLLER_REASONS or is_operator_request(reason, is_automatic=stop.is_automatic):
        return EarlyEnd(f"stopped: {detail}", until_s, lost_hosts=frozenset(stop.silent_hosts))
    # For example, etcd fell silent while its host still answered. No later part can clear that (I11).
    return EarlyEnd(f"stopped: {detail}", until_s, _report_stop(Verdict.UNKNOWN, detail))


def _is_health_check_stop(stop: StopLoad) -> bool:
    return stop.breach is not None and stop.breach.gate.signal == HEALTH_SIGNAL


def _is_contact_lost(replay: RunReplay, stop: StopLoad) -> bool:
    if stop.reason == StopReason.GUARD_TRIPPED:
        return bool(replay.trips) and is_contact_trip(replay.trips[0].reason)
    # A lost connection gives no value, so it cannot cross a limit. But it can fail a health check at once.
    if stop.reason != StopReason.STALE and not _is_health_check_stop(stop):
        return stop.reason in _CONTACT_REASONS
    source, guarded = stop.breach.source if stop.breach else "", _list_armed_hosts(replay)
    # A source without a guard, such as the API endpoint, was out of reach only if every guard was too.
    return source in stop.silent_hosts or (bool(guarded) and guarded.issubset(stop.silent_hosts))


def _classify_lost_contact(replay: RunReplay, stop: StopLoad, at_s: float, end: EarlyEnd) -> EarlyEnd:
    """If some hosts still answered, the operator's network was up, and a silent host may have crashed (I11)."""
    lost_hosts = {*stop.silent_hosts, *(host for host, lost_s in replay.lost_s.items() if lost_s <= at_s)}
    acked_hosts = {host for host, acked_s in replay.acked_s.items() if at_s <= acked_s <= at_s + _KILL_ANSWER_S}
    answering_hosts = frozenset(acked_hosts - lost_hosts)
    end = replace(end, lost_hosts=_list_armed_hosts(replay) - answering_hosts)
    # A stalled controller has not yet read the heartbeats, so its list of silent hosts says nothing about them.
    if not answering_hosts or stop.reason == StopReason.LATE_TICK:
        return end
    lost_control_plane = sorted(lost_hosts & find_control_plane_hosts(replay.plan))
    if not lost_control_plane:
        return replace(end, answering_hosts=answering_hosts)
    names = format_name_list(lost_control_plane)
    text = f"{names} (control plane or etcd) stopped answering while other hosts answered: check for a crash"
    return replace(end, finding=_report_stop(Verdict.UNKNOWN, text), is_crash_suspected=True)


def _list_armed_hosts(replay: RunReplay) -> frozenset[str]:
    return frozenset(host for host, guard in replay.guards.items() if guard.armed_s is not None)


def find_control_plane_hosts(plan: Plan) -> set[str]:
    return {host for signal in _CONTROL_PLANE_SIGNALS for host in plan.sources.get(signal, ())}


def add_late_misses(end: EarlyEnd, periods: Sequence[MissPeriod], anchor_unix_s: float) -> EarlyEnd:
    """Excuse the misses after the last contact, unless requests failed on a host that was still in reach."""
    until_unix_s = anchor_unix_s + end.measured_until_s
    late_periods = [period for period in periods if period.to_unix_s > until_unix_s]
    if not late_periods or end.finding is not None:
        return end
    # Timeouts count as slow, so a hanging server shows only in `outage_s`.
    failed_servers = {period.server for period in late_periods if period.failed or period.outage_s}
    if servers_in_reach := sorted(failed_servers & end.answering_hosts):
        text = f"requests to {format_name_list(servers_in_reach)} failed when contact with another host was lost"
        return replace(end, finding=_report_stop(Verdict.UNKNOWN, text))
    return replace(end, text=f"{end.text}; misses after {format_time(until_unix_s)} do not count")


def has_unexplained_misses(end: EarlyEnd, requests: RequestSummary, anchor_unix_s: float) -> bool:
    """Return whether the last five minutes or the stop had misses that a lost connection does not explain."""
    until_unix_s = anchor_unix_s + end.measured_until_s
    # Only a server in reach can show that the cluster kept serving. Without one, the control plane may have hung (I11).
    has_server_in_reach = any(server.server not in end.lost_hosts for server in requests.servers)
    excused_servers = end.lost_hosts if has_server_in_reach else frozenset()
    for period in requests.periods:
        if period.to_unix_s <= until_unix_s - WINDOW_S:
            continue
        if period.from_unix_s < until_unix_s or period.failed or period.server not in excused_servers:
            return True
    return False


def _find_last_ack_s(replay: RunReplay) -> float:
    """Return the last time at which every guard still answered."""
    answers_s = [guard.last_ack_s or guard.armed_s for guard in replay.guards.values()]
    return min((at_s for at_s in answers_s if at_s is not None), default=0.0)


def _report_stop(severity: Verdict, detail: str) -> Finding:
    return Finding(severity, f"load was stopped: {detail}", code=Code.LOAD_STOPPED)
