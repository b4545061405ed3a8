"""Give the estimate of a run's duration what a plan alone lacks: the size of unread nodes, and the follow-up runs."""

from dataclasses import replace

from stressor.access.kube.capacity import FreeResources
from stressor.access.kube.job import MIB
from stressor.base.model.plans import Plan, Suite
from stressor.load.plan.service import PLACEHOLDER_RUN_ID, PlanSource, make_plan, select_phases
from stressor.measure.report.live.duration import estimate_run_s
from stressor.measure.workloads.base.scaling import UsableResources

USUAL_NODE = UsableResources(
    cpu_cores=2.0,
    host_cpu_cores=2.0,
    memory_bytes=4096 * MIB,
    free=FreeResources(cpu_cores=2.0, memory_bytes=4096 * MIB, pods=110),
    max_pods=110,
)
"""A small, empty node with the kubelet's default maxPods. It stands for one that was not read."""


def build_plan_for_estimate(source: PlanSource, *, has_follow_up: bool) -> Plan:
    """Plan with USUAL_NODE for each unread node, so that `80%` has a number of pods. Never run or save the result."""
    plan = _plan_on_usual_nodes(source, source.suite)
    return add_follow_up_time(plan, source) if has_follow_up else plan


def add_follow_up_time(plan: Plan, source: PlanSource) -> Plan:
    """Return the plan with the time of the runs that follow automatically. Its journal gives that to `status`.

    Their levels depend on results that do not exist yet, so they count as the phase file gives them.
    """
    total_s = 0.0
    deferred = plan.deferred if source.has_follow_up else ()
    while deferred:
        suite = select_phases(source.suite, tuple(phase.name for phase in deferred))
        follow_up = _plan_on_usual_nodes(source, suite)
        total_s += estimate_run_s(follow_up)
        deferred = follow_up.deferred
    return replace(plan, follow_up_s=round(total_s, 1))


def _plan_on_usual_nodes(source: PlanSource, suite: Suite) -> Plan:
    usable = dict.fromkeys((host.name for host in source.inventory.hosts), USUAL_NODE) | dict(source.inputs.usable)
    return make_plan(
        suite,
        source.inventory,
        run=PLACEHOLDER_RUN_ID,
        image=source.image,
        election_timeout_s=source.election_timeout_s,
        usable=usable,
    )
