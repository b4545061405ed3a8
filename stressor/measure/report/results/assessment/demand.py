"""Whether one test was at least as hard and as long as another."""

import math
from collections.abc import Mapping, Sequence
from dataclasses import dataclass

from stressor.base.common.codes import Code
from stressor.base.common.request_results import RequestSummary, RequestType
from stressor.base.common.results import PhaseResult
from stressor.base.common.search_results import SearchSummary
from stressor.base.common.soak_results import SoakLoad, SoakStage, is_hold_complete
from stressor.base.common.units import try_parse_percent
from stressor.base.model.outcomes import Verdict
from stressor.base.model.plans import DEFAULT_OBJECTIVE
from stressor.measure.report.model import ClusterFacts, StepFact
from stressor.measure.report.results.assessment.required import repeats_hold
from stressor.measure.report.results.search.phases import get_resource_name

OLD_NEED_SHARE = 0.5
"""In a run of a release before 0.6, the stage at this share of the capacities stands for the default need."""
_LARGEST_RISE = 2.0
"""A search at most doubles its load from one trial to the next."""
Demand = Mapping[str, float]
"""What a test asked of the cluster, by measure. More is harder."""


@dataclass(frozen=True, slots=True)
class RunPhase:
    """A phase's result. `steps` are unknown if its run's journal is gone. `is_old`: it ran before release 0.6."""

    run: str
    result: PhaseResult
    steps: tuple[StepFact, ...] = ()
    is_old: bool = False

    @property
    def has_run(self) -> bool:
        """One that is pending or was skipped has no reason and no finding."""
        result = self.result
        observed = [finding for finding in result.findings if finding.code != Code.SOAK_LEVEL_DERIVED]
        return result.verdict is not Verdict.UNKNOWN or bool(result.reasons or observed or self.steps)


def get_share(stage: SoakStage) -> float:
    return try_parse_percent(stage.share) or 0.0


def has_published_objective(requests: SearchSummary | RequestSummary | None) -> bool:
    """Reads, or a looser objective, say nothing about writes within 1 s."""
    if requests is None or requests.judged is not RequestType.WRITES:
        return False
    objective = requests.objective
    return objective.within_s <= DEFAULT_OBJECTIVE.within_s and objective.share >= DEFAULT_OBJECTIVE.share


def is_as_hard(newer: RunPhase, older: RunPhase, facts: ClusterFacts | None, *, has_passed: bool) -> bool:
    """Return whether `newer` passed what `older` asked. `facts` say which nodes still exist.

    `has_passed`: it had an answer, and saw nothing that blocks.
    """
    new, old = newer.result, older.result
    if get_resource_name(new.kind) != get_resource_name(old.kind) or not newer.has_run:
        return False
    if not older.has_run:
        return new.phase == old.phase
    if not _is_at_least(_measure_objective(new), _measure_objective(old)):
        return False
    if new.soak and old.soak:
        return _is_soak_as_hard(new, old, has_passed=has_passed)
    if not has_passed or bool(new.search) != bool(old.search):
        return False
    if new.search and old.search:
        return _is_search_as_hard(newer, older, facts)
    if new.burst and old.burst:
        return _is_at_least(_measure_burst(new), _measure_burst(old))
    if not newer.steps or not older.steps:
        return new.phase == old.phase
    return all(_has_repeated(newer.steps, step, facts) for step in older.steps)


def _is_at_least(new: Demand, old: Demand) -> bool:
    return all(new.get(name, -math.inf) >= amount for name, amount in old.items())


def _measure_objective(phase: PhaseResult) -> Demand:
    requests = phase.search or phase.requests
    if requests is None:
        return {}
    objective = requests.objective
    return {"writes": requests.judged is RequestType.WRITES, "share": objective.share, "speed": -objective.within_s}


def _is_search_as_hard(newer: RunPhase, older: RunPhase, facts: ClusterFacts | None) -> bool:
    """A search that met the cluster's limit could go no higher. It must still have come within one rise."""
    new, old = newer.result, older.result
    has_met_limit = new.capacity is not None and new.capacity.exceeded is not None
    if _find_highest_level(new) * (_LARGEST_RISE if has_met_limit else 1.0) < _find_highest_level(old):
        return False
    holds_s = [max((step.hold_s for step in phase.steps), default=0.0) for phase in (newer, older)]
    # A search on the control plane follows etcd's leader, but a fault of one worker shows only on that worker.
    workers = {node.name for node in facts.nodes if not node.is_control_plane} if facts else set()
    has_failed = any(finding.severity is Verdict.FAIL for finding in old.findings)
    needed = {node for step in older.steps for node in step.nodes} & workers if has_failed else set()
    return holds_s[0] >= holds_s[1] and needed <= {node for step in newer.steps for node in step.nodes}


def _find_highest_level(phase: PhaseResult) -> float:
    assert phase.search is not None
    return max((trial.value for trial in phase.search.trials), default=0.0)


def _measure_burst(phase: PhaseResult) -> Demand:
    assert phase.burst is not None
    return {"pods": phase.burst.pods_per_node, "nodes": phase.burst.node_count, "speed": -phase.burst.limit_s}


def _has_repeated(steps: Sequence[StepFact], old: StepFact, facts: ClusterFacts | None) -> bool:
    """A step's parameters have no order, so they must be the same. A fault of one node shows only on that node."""
    nodes = set(old.nodes) if facts is None else set(old.nodes) & {node.name for node in facts.nodes}
    for step in steps:
        is_as_wide = nodes <= set(step.nodes) and len(step.nodes) >= len(old.nodes)
        if step.params == old.params and step.hold_s >= old.hold_s and is_as_wide:
            return True
    return False


def _is_soak_as_hard(new: PhaseResult, old: PhaseResult, *, has_passed: bool) -> bool:
    """A soak that ended in a higher stage has still passed the lower ones."""
    assert new.soak is not None
    assert old.soak is not None
    passed = [stage for stage in new.stages if stage.verdict is Verdict.PASS or (has_passed and stage.verdict)]
    shares = {stage.share for stage in passed}
    segments = [segment for segment in new.soak.segments if has_passed or segment.stage in shares]
    if not segments:
        return False
    lengths_s = [segment.length_s for segment in segments]
    is_as_long = is_hold_complete(sum(lengths_s), old.soak.loaded_s, len(segments))
    if not is_as_long or not is_hold_complete(max(lengths_s), old.soak.longest_s):
        return False
    if old_holds := [segment.load.need for segment in old.soak.segments if segment.load and segment.load.need]:
        holds = [segment.load.need for segment in segments if segment.load and segment.load.need]
        return all(any(repeats_hold(hold, old_hold) for hold in holds) for old_hold in old_holds)
    if all(phase.stages and phase.has_finding(Code.SOAK_LEVEL_DERIVED) for phase in (new, old)):
        # The levels follow the capacities, which differ a little in every run. So the share decides.
        tried = [get_share(stage) for stage in old.stages if stage.verdict is not None]
        highest = max(map(get_share, passed), default=0.0)
        loads = [_measure_load(segment.load).keys() for segment in segments]
        has_same_loads = all(_measure_load(segment.load).keys() <= loads[-1] for segment in old.soak.segments)
        return has_same_loads and highest >= max(tried, default=0.0)
    demands = [_measure_load(segment.load) for segment in segments]
    old_demands = [_measure_load(segment.load) for segment in old.soak.segments]
    return all(any(_is_at_least(demand, old_demand) for demand in demands) for old_demand in old_demands)


def _measure_load(load: SoakLoad | None) -> Demand:
    if load is None:
        return {}
    planned = load.planned
    amounts = {
        "nodes": load.node_count,
        "cpu": planned.cpu_cores,
        "memory": planned.memory_bytes,
        "pods": planned.pods,
        "requests": planned.requests_per_s,
    }
    return {name: amount for name, amount in amounts.items() if amount}
