"""Complete the results of capacity searches with what only the whole journal shows."""

import math
from collections.abc import Sequence
from dataclasses import replace

from stressor.base.common.request_results import MissPeriod, RequestSummary
from stressor.base.common.results import Capacity, PhaseResult
from stressor.base.common.search_results import SearchSummary, TrialPurpose
from stressor.base.objective.misses import find_miss_periods
from stressor.base.objective.windows import is_caused_by_search, select_started_in
from stressor.engine.journal.reader import Journal
from stressor.engine.journal.records import RecordKind
from stressor.measure.registry import WORKLOADS_BY_KIND
from stressor.measure.report.replay.probe_windows import read_probe_windows
from stressor.measure.report.replay.run import replay_journal
from stressor.measure.report.replay.searches import SearchProgress
from stressor.measure.report.results.search.api_advice import find_api_limit
from stressor.measure.workloads.base import api_rate
from stressor.safety.cluster.config_snapshot import ConfigSnapshot, deserialize_snapshot
from stressor.safety.cluster.node_hardware import count_like_nodes


def get_resource_name(kind: str) -> str:
    """Return the name of a kind's line in a capacity report."""
    workload = WORKLOADS_BY_KIND.get(kind)
    return workload.search.resource if workload and workload.search else kind.replace("_", " ").capitalize()


def complete_search_results(journal: Journal, phases: Sequence[PhaseResult]) -> tuple[PhaseResult, ...]:
    """Give every planned search a summary, also one that started no load. Other phases are unchanged."""
    replay = replay_journal(journal)
    anchor_unix_s = journal.header.anchor_unix_s if journal.header else 0.0
    # A phase that started lists the misses of the idle time around it. Without one, no phase would list them (I12).
    lacks_requests = all(phase.requests is None for phase in phases)
    snapshot = deserialize_snapshot(replay.note_data.get(RecordKind.CONFIG_SNAPSHOT, {}))
    results = []
    listed: list[MissPeriod] = []
    for phase in phases:
        requests, capacity = _drop_listed_misses(phase.requests, listed), phase.capacity
        if search := replay.searches.searches.get(phase.phase):
            capacity = _complete_capacity(phase, search, snapshot)
            if lacks_requests and search.trials:
                requests = _summarize_idle_requests(journal, search, anchor_unix_s)
            elif requests is not None and search.trials:
                end_unix_s = anchor_unix_s + search.trials[-1].to_s
                listed += [period for period in requests.periods if period.from_unix_s <= end_unix_s]
                requests = _set_aside_expected_misses(requests, search, anchor_unix_s)
        results.append(replace(phase, capacity=capacity, requests=requests))
    return tuple(results)


def _drop_listed_misses(requests: RequestSummary | None, listed: Sequence[MissPeriod]) -> RequestSummary | None:
    """The idle check after a search is also the next phase's baseline, but its misses belong to the search."""
    if requests is None:
        return None
    periods = []
    for period in requests.periods:
        if not any(other.from_unix_s <= period.from_unix_s and period.to_unix_s <= other.to_unix_s for other in listed):
            periods.append(period)
    return replace(requests, periods=tuple(periods))


def _complete_capacity(phase: PhaseResult, search: SearchProgress, snapshot: ConfigSnapshot) -> Capacity:
    ramp = search.ramp
    capacity = phase.capacity or Capacity(get_resource_name(phase.kind), ramp.unit, "", None, None, ramp.available)
    measured = capacity.search or SearchSummary(None, search.judged, tuple(search.trials))
    summary = replace(
        measured,
        objective=search.objective,
        stop_reason=None if search.stop is None else search.stop.reason,
        last_load=search.get_size(search.loaded_level),
        like_nodes=count_like_nodes(snapshot, measured.node) if measured.node else None,
    )
    if capacity.resource == api_rate.RESOURCE:
        summary = replace(summary, api_limit=find_api_limit(capacity, summary, ramp, search.step))
    return replace(capacity, search=summary)


def _set_aside_expected_misses(
    requests: RequestSummary, search: SearchProgress, anchor_unix_s: float
) -> RequestSummary:
    """Misses under a judged trial are the search's evidence. Without any good level, they are what went wrong.

    A stall at a load that the cluster carried was not caused on purpose either, nor was a miss in the idle check.
    """
    loaded = [trial for trial in search.trials if trial.step is not None]
    if not any(trial.is_good for trial in loaded):
        return requests
    latest = {trial.level: trial for trial in loaded}
    highest_good = max((level for level, trial in latest.items() if trial.is_good), default=-1)
    if search.stop is not None and search.stop.confirmed_level is not None:
        highest_good = search.stop.confirmed_level
    spans = []
    for trial in loaded:
        if trial.level > highest_good or not trial.has_stall:
            spans.append((anchor_unix_s + trial.from_s, anchor_unix_s + trial.to_s))
    checks_s = [t.from_s for t in search.trials if t.purpose is TrialPurpose.IDLE_AFTER and t.from_s >= loaded[-1].to_s]
    idle_from_unix_s = anchor_unix_s + min(checks_s, default=math.inf)
    expected, others = [], []
    for period in requests.periods:
        if period.to_unix_s <= idle_from_unix_s and is_caused_by_search(period, spans):
            expected.append(period)
        else:
            others.append(period)
    return replace(requests, periods=tuple(others), expected_periods=tuple(expected))


def _summarize_idle_requests(journal: Journal, search: SearchProgress, anchor_unix_s: float) -> RequestSummary:
    span = (search.trials[0].from_s - 1.0, search.trials[-1].to_s)
    windows = select_started_in(read_probe_windows(journal), span)
    periods = find_miss_periods(windows, search.objective, anchor_unix_s)
    return RequestSummary(search.objective, search.judged, (), periods, ())
