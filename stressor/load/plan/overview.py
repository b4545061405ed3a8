"""Describe a plan in one screen: a table with a row per phase, the facts that matter for safety, and a total."""

import textwrap
from collections.abc import Iterable, Iterator, Sequence
from itertools import groupby

from stressor.base.common.excluded_nodes import describe_excluded_nodes
from stressor.base.common.text import WIDTH, escape_unprintable, format_count, format_name_list, format_row
from stressor.base.model.hosts import Inventory, Role
from stressor.base.model.plans import Plan, Step, UnmeasuredPhase
from stressor.base.model.signals import HEALTH_GATE, HEALTH_SIGNAL
from stressor.engine.controller.capacity.shared_fill import find_rate_step
from stressor.engine.controller.parts import expand_parts
from stressor.load.plan.objective_rows import render_objectives
from stressor.load.plan.silence import render_tolerated_silence
from stressor.measure.probe.planning import describe_probe
from stressor.measure.registry import TRAITS_BY_KIND, count_step_jobs, get_workload
from stressor.measure.report.live.duration import estimate_phases_s, estimate_run_s

_HEADINGS = ("PHASE", "KIND", "STEPS", "TIME", "NODES")
_MAX_PHASE_WIDTH = 24


def format_span(span_s: float) -> str:
    """Format as `45s`, `2m19s` or `8h05m`."""
    minutes, seconds = divmod(round(span_s), 60)
    hours, minutes = divmod(minutes, 60)
    if hours:
        return f"{hours}h{minutes:02}m"
    return f"{minutes}m{seconds:02}s" if minutes else f"{seconds}s"


def render_phase_table(plan: Plan, plan_for_estimate: Plan | None = None) -> Iterator[str]:
    """Render a row per phase. Nodes that do not fit the line are counted."""
    times_s = estimate_phases_s(plan_for_estimate or plan)
    rows: list[tuple[Sequence[str], Sequence[str]]] = [(_HEADINGS[:-1], _HEADINGS[-1:])]
    for phase in dict.fromkeys(step.phase for step in plan.steps):
        steps = [step for step in plan.steps if step.phase == phase]
        count_text = f"up to {len(steps)}" if steps[-1].is_spare else str(len(steps))
        cells = (escape_unprintable(phase), steps[0].kind, count_text, format_span(times_s[phase]))
        rows.append((cells, _list_nodes(steps)))
    widths = [max(len(cells[column]) for cells, _ in rows) for column in range(len(_HEADINGS) - 1)]
    widths[0] = min(widths[0], _MAX_PHASE_WIDTH)
    for (phase, kind, count, span), nodes in rows:
        is_too_long = len(phase) > widths[0]
        if is_too_long:
            yield from textwrap.wrap(phase, WIDTH)
        name = "" if is_too_long else phase
        start = f"{name:<{widths[0]}}  {kind:<{widths[1]}}  {count:>{widths[2]}}  {span:>{widths[3]}}  "
        yield start + _fit_nodes(nodes, WIDTH - len(start))


def _list_nodes(steps: Sequence[Step]) -> tuple[str, ...]:
    return tuple(dict.fromkeys(node for step in steps for node in step.nodes))


def _fit_nodes(nodes: Sequence[str], width: int) -> str:
    lists = (escape_unprintable(format_name_list(nodes, limit)) for limit in range(min(len(nodes), width), 0, -1))
    return next((text for text in lists if len(text) <= width), format_count(len(nodes), "node"))


def render_risks(plan: Plan, inventory: Inventory) -> Iterator[str]:
    """Render the nodes that were passed over, and what the load does beyond unprivileged pods on workers."""
    if plan.excluded_nodes:
        yield from format_row("EXCLUDED", describe_excluded_nodes(plan.excluded_nodes))
    etcd_roles = {Role.CONTROL_PLANE, Role.ETCD}
    if nodes := [name for name in _list_nodes(plan.steps) if inventory.get_host(name).roles & etcd_roles]:
        yield from format_row("CAUTION", f"load runs on the control plane: {format_name_list(nodes)}")
    for caution in _describe_etcd_hosts_among_workers(plan, nodes):
        yield from format_row("CAUTION", caution)
    needs = ((step.phase, get_workload(step.kind).get_requirements(step.params)) for step in plan.steps)
    features = dict.fromkeys(f"the {n.privileged_feature} of {phase}" for phase, n in needs if n.privileged_feature)
    if features:
        yield from format_row("CAUTION", f"the namespace is privileged, for {', '.join(features)}")
    if writers := dict.fromkeys(
        step.phase for step in expand_parts(plan.steps) if get_workload(step.kind).has_etcd_writes(step.params)
    ):
        yield from format_row("CAUTION", f"load writes to etcd in {', '.join(writers)}")
    risks: list[str] = []
    for step in expand_parts(plan.steps):
        risks.extend(get_workload(step.kind).planning.describe_risks(step))
    for risk in dict.fromkeys(risks):
        yield from format_row("CAUTION", risk)
    for phase in plan.ramps:
        if rate_step := find_rate_step(plan, TRAITS_BY_KIND, phase):
            text = f"{phase} fills at the pace of {rate_step.phase}, which runs its own fill only if that gives no rate"
            yield from format_row("PODS", text)
    yield from render_tolerated_silence(plan)
    if plan.probe_rate_per_s or plan.probe_note:
        yield from format_row("PROBE", describe_probe(plan))
    yield from render_objectives(plan, inventory)
    yield from render_health_checks(plan, inventory)


def render_health_checks(plan: Plan, inventory: Inventory) -> Iterator[str]:
    if HEALTH_SIGNAL not in plan.sources:
        return
    yield from format_row("HEALTH", f"one GET a second to each; failing for {HEALTH_GATE.hold_s:g} s stops the run")
    for check in inventory.health_checks:
        yield from format_row("", f"{check.name}: {check.url} within {check.timeout_s:g} s")


def _describe_etcd_hosts_among_workers(plan: Plan, loaded_etcd_hosts: Sequence[str]) -> Iterator[str]:
    """Name each phase that loads etcd hosts together with workers, as one does that has too few workers.

    The list of loaded control-plane hosts would hide it, because another phase may load them on purpose.
    """
    for phase, steps in groupby(plan.steps, key=lambda step: step.phase):
        nodes = _list_nodes(list(steps))
        etcd_hosts = [node for node in nodes if node in loaded_etcd_hosts]
        if 0 < len(etcd_hosts) < len(nodes):
            yield (
                f"{phase} loads etcd hosts as well as workers: {format_name_list(etcd_hosts)}."
                " To avoid that, place it on workers only, or leave it out with --phases"
            )


def render_unmeasured(phases: Iterable[UnmeasuredPhase]) -> Iterator[str]:
    """Render each phase that was left out. Its command is never wrapped, so that it can be copied."""
    for phase in phases:
        yield from format_row("SKIP", f"{phase.name} is not measured: {phase.reason}. To measure it:")
        yield escape_unprintable(f"{'':<9} {phase.command}")


def describe_total(plan: Plan, plan_for_estimate: Plan | None = None) -> str:
    """Describe the size of a plan, its expected duration and its worst case."""
    jobs = count_step_jobs(expand_parts(plan.steps))
    counts = (
        format_count(len({step.phase for step in plan.steps}), "phase"),
        ("up to " if any(step.is_spare for step in plan.steps) else "") + format_count(len(plan.steps), "step"),
        format_count(jobs, "Job"),
    )
    estimated = plan_for_estimate or plan
    usual, worst = format_span(estimate_run_s(estimated)), format_span(plan.deadline_s)
    if estimated.follow_up_s:
        return f"{', '.join(counts)}; about {usual} with the follow-up run; this run takes at most {worst}"
    return f"{', '.join(counts)}; about {usual}, at most {worst}"
