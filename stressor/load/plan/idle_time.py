"""Leave a node without load before a phase that counts its kubelet's work, so that its idle work can be measured."""

from dataclasses import replace

from stressor.base.model.plans import Phase, Suite
from stressor.measure.workloads.base.work_counts import IDLE_FROM_S
from stressor.measure.workloads.registry import get_workload


def allow_idle_time(suite: Suite) -> Suite:
    """Lengthen the baseline or the previous phase's cool-down, unless that phase loads other nodes for long enough."""
    phases, baseline_s = list(suite.phases), suite.baseline_s
    for index, phase in enumerate(suite.phases):
        if not _counts_kubelet_work(phase):
            continue
        if index == 0:
            baseline_s = max(baseline_s, IDLE_FROM_S)
            continue
        previous = phases[index - 1]
        # A ramp may end at any time.
        is_elsewhere = previous.ramp is None and set(previous.nodes).isdisjoint(phase.nodes)
        needed_s = IDLE_FROM_S - previous.hold_s if is_elsewhere else IDLE_FROM_S
        phases[index - 1] = replace(previous, cool_down_s=max(previous.cool_down_s, needed_s))
    return replace(suite, phases=tuple(phases), baseline_s=baseline_s)


def _counts_kubelet_work(phase: Phase) -> bool:
    plans = (get_workload(phase.kind).analysis.plan_costs({**phase.params, **step}) for step in phase.steps)
    return any(plan is not None and plan.counts_kubelet_work for plan in plans)
