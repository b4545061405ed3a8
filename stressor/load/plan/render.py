"""Render a plan for review: objects, nodes, limits, privileges, gates, deadlines, and how to stop and undo it."""

import math
from collections.abc import Iterator
from dataclasses import dataclass, field, replace

from stressor.access.kube.job import LEASE_NAME, MARK_MOUNT, MIB, PEER, SCRATCH_MOUNT, LoadRequirements, build_job_name
from stressor.access.kube.model import LOCK_NAMESPACE
from stressor.access.kube.nodes import is_same_node
from stressor.access.kube.priority import PRIORITY_CLASS
from stressor.access.kube.taints import CONTROL_PLANE_TOLERATIONS, format_toleration, list_tolerations
from stressor.base import wire
from stressor.base.common.checks import CheckFinding, CheckLevel, render_finding, select_problems
from stressor.base.common.run_options import RunOptions
from stressor.base.common.text import (
    RULE,
    NextStep,
    format_command,
    format_compact,
    format_count,
    format_item,
    format_name_list,
    format_next_step,
    format_row,
    render_json_document,
)
from stressor.base.common.units import format_number
from stressor.base.errors import ExitCode
from stressor.base.model.hosts import Host, Inventory, Transport
from stressor.base.model.plans import Phase, Plan, Step
from stressor.base.model.signals import Comparison, Gate, Trip, TripLimit
from stressor.engine.controller.parts import expand_parts, list_part_steps
from stressor.engine.controller.probe_grants import add_probe_baselines
from stressor.engine.controller.schedule import compute_step_deadlines_s
from stressor.engine.journal.writer import encode_value
from stressor.load.plan.advised_options import CHECK_SETTINGS, render_advised_command
from stressor.load.plan.drift import PlannedCluster
from stressor.load.plan.level_summary import render_level_rows
from stressor.load.plan.levels import UsableByHost, has_relative_level
from stressor.load.plan.objective_rows import render_objectives
from stressor.load.plan.overview import (
    describe_total,
    format_span,
    render_health_checks,
    render_phase_table,
    render_risks,
    render_unmeasured,
)
from stressor.load.plan.part_rows import render_parts
from stressor.load.plan.silence import render_tolerated_silence
from stressor.load.plan.verdict_warnings import list_verdict_warnings
from stressor.load.plan.workers_only import ACCEPT_OPTION, describe_workers_only_plan, list_phases_needing_reason
from stressor.measure.registry import (
    count_step_jobs,
    count_step_pods,
    get_workload,
    is_podless_step,
    schedule_paced_pods,
)


def describe_soak_levels(plan: Plan) -> Iterator[str]:
    """Describe the source of each soak level."""
    return (f"{phase}: {text}" for phase, descriptions in plan.levels.items() for text in descriptions)


def describe_deferred_phases(plan: Plan, *, has_follow_up: bool = False) -> Iterator[str]:
    """Describe the phases that are deferred to a later run, if any."""
    if plan.deferred:
        first, names = plan.deferred[0], ", ".join(phase.name for phase in plan.deferred)
        prerequisites = ", ".join(dict.fromkeys((*first.depends_on, *first.needs)))
        action = "a follow-up run starts automatically" if has_follow_up else "continue with --resume"
        yield f"not in this run: {names}; {action} once {prerequisites} can be evaluated"


_STORAGE_NOTE = "the run first checks whether the load shares storage with etcd"
_STALLS = frozendict({"cpu": "CPU", "io": "I/O", "memory": "memory"})


def describe_guard_limit(limit: TripLimit) -> str:
    """Describe a guard limit as an item in the list of kill conditions."""
    above, window_s = limit.above or 0.0, limit.window_s
    if limit.trip is Trip.FLUSH:
        return f"or a disk's mean flush latency exceeds {above:g} s over {window_s:g} s"
    if limit.trip is Trip.ETCD_FSYNC:
        stale = f"or its metrics stop for {window_s:g} s"
        return f"or an etcd fsync takes over {above:g} s (rounded up to a histogram bucket), {stale}"
    _, resource, kind = limit.trip.split("_")
    tasks = "all tasks" if kind == "full" else "some tasks"
    return f"or {tasks} stall on {_STALLS[resource]} for {above:.0%} of {window_s:g} s"


@dataclass(frozen=True, slots=True)
class PlanPreview:
    """A plan and the results of checking it.

    `source` is the file that was read, and `options` are those needed to run the same plan. `errors` are offline
    reasons to refuse it. `findings` and `cluster` come from the API and are empty if it was not queried. `storage`
    means that the load writes to disk, so a run checks isolation first. `written_to` is the saved plan file.
    `error_code` identifies the first of `errors`. `phase_gates` are the gates that the phase file sets itself.
    `phases` are the planned phases as written, and `usable` has what was read about the size of their nodes.
    For a built-in suite, `required_options` have the changes that fix a refusal, and `optional_options` also
    follow the advice of the warnings. Each is None if it would add nothing.
    `plan_for_estimate` assumes a size for the nodes that were not read, and has the time of the follow-up runs.
    """

    plan: Plan
    inventory: Inventory
    source: str
    errors: tuple[str, ...]
    storage: bool
    options: RunOptions = field(default_factory=RunOptions)
    findings: tuple[CheckFinding, ...] = ()
    cluster: PlannedCluster | None = None
    written_to: str | None = None
    notes: tuple[str, ...] = ()
    error_code: str | None = None
    needs_drill: bool = False
    phase_gates: tuple[Gate, ...] = ()
    phases: tuple[Phase, ...] = ()
    usable: UsableByHost = field(default_factory=dict)
    has_follow_up: bool = False
    required_options: RunOptions | None = None
    optional_options: RunOptions | None = None
    plan_for_estimate: Plan | None = None

    @property
    def warnings(self) -> tuple[str, ...]:
        """The reasons why phases could never reach a verdict."""
        return tuple(list_verdict_warnings(self.phases, self.usable, self.plan))

    @property
    def is_refused(self) -> bool:
        """Whether the checks so far would refuse a run of this plan."""
        return bool(self.errors) or any(f.level is CheckLevel.FAIL for f in self.findings)

    @property
    def exit_code(self) -> ExitCode:
        """3 when a run of this plan would be refused."""
        return ExitCode.REFUSED if self.is_refused else ExitCode.PASS

    @property
    def next_command(self) -> str:
        return _suggest_next_step(self).command


def _format_plan_command(preview: PlanPreview, options: RunOptions) -> str:
    dry_run = ("--dry-run=server",) if preview.findings else ()
    return options.format_command("plan", *dry_run)


def _suggest_next_step(preview: PlanPreview) -> NextStep:
    options = preview.options
    if preview.required_options:
        return NextStep(_format_plan_command(preview, preview.required_options), CHECK_SETTINGS)
    if preview.is_refused:
        return NextStep(_format_plan_command(preview, options), "fix the reason for the refusal")
    if preview.written_to is not None:
        options = RunOptions(phasefile=preview.written_to)
    if preview.needs_drill:
        return NextStep(options.format_check_command(prepare=True))
    needs_reason = preview.plan.workers_only and list_phases_needing_reason(preview.plan.steps)
    return NextStep(options.format_command("run"), f"add {ACCEPT_OPTION} to this command" if needs_reason else "")


def render_plan_json(preview: PlanPreview) -> str:
    """Render one JSON object with a trailing newline."""
    plan = preview.plan
    ends_s = compute_step_deadlines_s(plan.baseline_s, add_probe_baselines(plan).steps, plan.ramps)
    failures = (finding.code for finding in preview.findings if finding.level is CheckLevel.FAIL)
    facts = {
        "code": preview.error_code or next(failures, None),
        "flaws": list(preview.errors),
        "notes": list(preview.notes),
        "warnings": list(preview.warnings),
        "storage_is_compared_by_run": preview.storage,
        "api_was_asked": bool(preview.findings),
        "findings": [encode_value(finding) for finding in preview.findings],
        "unresolved_phases": list(dict.fromkeys(s.phase for s in plan.steps if has_relative_level(s.params))),
        "plan_file": preview.written_to,
        "objects": list(_list_objects(preview)),
        "node_names_are_of": "inventory" if preview.cluster is None else "api",
        "steps": [_build_step_json(preview, s, e) for s, e in zip(plan.steps, ends_s, strict=True)],
        "guards": [encode_value(host) for host in _list_guarded_hosts(preview)],
        "abort_command": "stressor abort",
        "undo_command": "stressor cleanup --run RUN",
        "plan": encode_value(plan),
    }
    if checks := preview.inventory.health_checks:
        facts["health_checks"] = [{"name": c.name, "url": c.url, "timeout_s": c.timeout_s} for c in checks]
    verdict = "refused" if preview.is_refused else "pass"
    return render_json_document(verdict, preview.exit_code, preview.next_command, facts)


def render_plan_summary(preview: PlanPreview) -> str:
    """Render a row per phase, the facts that matter for safety, the total and the next command."""
    return "\n".join(_render_summary_lines(preview)) + "\n"


def _render_summary_lines(preview: PlanPreview) -> Iterator[str]:
    plan = preview.plan
    yield from _render_heading(preview)
    yield from format_row("guarded", format_name_list(plan.guarded))
    yield ""
    yield from render_phase_table(plan, preview.plan_for_estimate)
    yield ""
    yield from render_parts(plan, preview.inventory)
    yield from render_level_rows(preview.phases, preview.usable)
    for text in describe_soak_levels(plan):
        yield from format_row("LEVEL", text)
    for text in describe_deferred_phases(plan, has_follow_up=preview.has_follow_up):
        yield from format_row("LATER", text)
    yield from render_risks(plan, preview.inventory)
    if gates := dict.fromkeys(f"{_format_gate(gate)} ({gate.action})" for gate in preview.phase_gates):
        yield from format_row("GATES", f"set by the phase file: {format_name_list(gates)}")
    for warning in _list_cleanup_gaps(preview):
        yield from format_row("CAUTION", warning)
    if plan.recover_s is not None:
        yield from format_row("RECOVER", describe_recovery_policy(plan.recover_s))
    if preview.storage:
        yield from format_row("STORAGE", _STORAGE_NOTE)
    yield from format_row("STOP", "when a gate fires, or with stressor abort from any terminal")
    yield from format_row("DETAILS", "add --verbose for commands, limits, gates and objects")
    yield from _render_verdict(preview)


def _render_heading(preview: PlanPreview) -> Iterator[str]:
    plan = preview.plan
    argument = preview.options.phasefile or preview.source
    yield from format_row("PLAN", f"suite {plan.suite}  cluster {plan.cluster}  ({argument})")
    yield from format_row("image", plan.image)


def render_plan_text(preview: PlanPreview) -> str:
    """Render the whole plan for --verbose, with the verdict and next command last."""
    return "\n".join(_render_lines(preview)) + "\n"


def _render_lines(preview: PlanPreview) -> Iterator[str]:
    plan = preview.plan
    yield from _render_heading(preview)
    yield from format_row("guarded", ", ".join(plan.guarded))
    yield from format_row("baseline", f"{format_number(plan.baseline_s)} s of monitoring without load")
    yield from _render_steps(preview)
    yield from render_parts(plan, preview.inventory)
    yield from render_objectives(plan, preview.inventory)
    yield from render_health_checks(plan, preview.inventory)
    yield from render_level_rows(preview.phases, preview.usable, verbose=True)
    for text in describe_soak_levels(plan):
        yield from format_row("LEVEL", text)
    for text in describe_deferred_phases(plan, has_follow_up=preview.has_follow_up):
        yield from format_row("LATER", text)
    yield ""
    yield from _render_guards(preview)
    yield from render_tolerated_silence(plan)
    yield ""
    yield from format_row("OBJECTS", "in the cluster; RUN is the ID assigned when the run starts")
    for description in _list_objects(preview):
        yield from format_item(description)
    if preview.cluster is None:
        # A Job's name ends with a hash of the node's hostname label.
        yield from format_item("(Job names assume that node names match the inventory)")
    yield ""
    yield from format_row(
        "END",
        f"all load ({format_count(len(plan.steps), 'step')}) ends at most {_format_duration(plan.deadline_s)} "
        "after the start; guards and host timers enforce this even if everything else fails",
    )
    yield from format_row("STOP", "stressor abort   (from any terminal; does not need the API)")
    yield from format_row("UNDO", "stressor cleanup --run RUN   (removes the namespace, its Jobs, and on hosts")
    yield from format_item("/run/stressor/RUN and the host timer)", 10)
    for warning in _list_cleanup_gaps(preview):
        yield from format_item(warning, 10)
    yield from format_row("RECOVER", describe_recovery_policy(plan.recover_s, workers_only=plan.workers_only))
    if preview.storage:
        yield from format_row("STORAGE", _STORAGE_NOTE)
    yield from _render_verdict(preview)


def _render_steps(preview: PlanPreview) -> Iterator[str]:
    plan = preview.plan
    ends_s = compute_step_deadlines_s(plan.baseline_s, add_probe_baselines(plan).steps, plan.ramps)
    for step, end_s in zip(plan.steps, ends_s, strict=True):
        if _is_spare_search_step(plan, step):
            yield from _render_spare_search_steps(plan, step, end_s)
            continue
        first = next(other for other in plan.steps if replace(other, index=step.index) == step)
        if step.is_spare:
            yield from format_row("STEP", f"{step.index} of {step.phase}, if needed; ends by {_format_duration(end_s)}")
        elif first is step:
            yield ""
            yield from _render_step(preview, step, end_s)
        else:
            yield from format_row("STEP", f"{step.index} same as step {first.index}; ends by {_format_duration(end_s)}")


def _is_spare_search_step(plan: Plan, step: Step) -> bool:
    """A search has dozens of these, all equal to its first step, so they are not listed one by one."""
    return step.is_spare and step.phase in plan.ramps


def _render_spare_search_steps(plan: Plan, step: Step, end_s: float) -> Iterator[str]:
    """Render one row for all of them, at the last."""
    indexes = [other.index for other in plan.steps if other.phase == step.phase and other.is_spare]
    if step.index == indexes[-1]:
        text = f"{indexes[0]} to {step.index} of {step.phase}, if needed; the last ends by {_format_duration(end_s)}"
        yield from format_row("STEPS", text)


def _render_verdict(preview: PlanPreview) -> Iterator[str]:
    yield RULE
    yield from render_unmeasured(preview.plan.unmeasured)
    for text in describe_workers_only_plan(preview.plan):
        yield from format_row("ETCD", text)
    for note in preview.notes:
        yield from format_row("NOTE", note)
    for warning in preview.warnings:
        yield from format_row("WARN", warning)
    for finding in select_problems(preview.findings):
        yield from render_finding(finding)
    if preview.optional_options:
        yield from render_advised_command(_format_plan_command(preview, preview.optional_options))
    for error in preview.errors:
        yield from format_row("REFUSED", error)
    if preview.is_refused and not preview.errors:
        yield from format_row("REFUSED", "the plan failed its checks against the API")
    if preview.written_to is not None:
        yield from format_row("WRITTEN", preview.written_to)
    if not preview.is_refused and preview.findings:
        sources = (
            "the API and the load hosts were read" if preview.usable else "the API was read, no host was contacted"
        )
        yield from format_row("PLANNED", f"nothing was started; {sources}")
    elif not preview.is_refused:
        yield from format_row("PLANNED", "nothing was started; no host or API was contacted")
    yield from format_row("TOTAL", describe_total(preview.plan, preview.plan_for_estimate))
    yield from format_next_step(_suggest_next_step(preview))


def _render_step(preview: PlanPreview, step: Step, end_s: float) -> Iterator[str]:
    kind = get_workload(step.kind)
    needs = kind.get_requirements(step.params)
    yield from format_row("STEP", f"{step.index} {step.phase}: {step.kind} on {', '.join(step.nodes)}")
    if step.phase in preview.plan.needs:
        needed = ", ".join(preview.plan.needs[step.phase])
        yield from format_item(f"skipped unless the load of {needed} was sustained")
    if step.phase in preview.plan.ramps:
        yield from format_item("shown at the ramp's ceiling; the run chooses each step's level")
    if has_relative_level(step.params):
        levels = ", ".join(f"{name} {value}" for name, value in step.params.items())
        yield from format_item(f"not resolved: {levels}; the command and the limits depend on the size of the nodes")
    elif argv := kind.build_command(step.params, step.warm_up_s + step.hold_s):
        yield format_command(f"runs: {_format_argv(argv)}")
    if needs.server:
        yield format_command(f"{step.nodes[0]} runs the server ({PEER}): {' '.join(needs.server)}")
    yield from format_item(
        f"duration: {format_number(step.warm_up_s)} s warm-up, {format_number(step.hold_s)} s hold, "
        f"{format_number(step.cool_down_s)} s cool-down; deadline {format_number(step.deadline_s)} s"
    )
    yield from format_item(f"worst case: load ends {_format_duration(end_s)} after the run starts")
    for text in kind.planning.describe_step(step):
        yield from format_item(text)
    if not needs.on_host:
        yield from () if has_relative_level(step.params) else _render_pod(needs, kind.touches_storage)
        yield from _render_tolerations(step)
    for part in list_part_steps(step):
        yield from _render_part(part)
    yield from _render_gates(preview.plan, step)


def _render_gates(plan: Plan, step: Step) -> Iterator[str]:
    """A search names only the gates that the plan's first step lacks, and then its safety margins."""
    gates, first = step.gates, plan.steps[0]
    is_search = step.phase in plan.ramps
    if is_search and step.index > 0 and set(first.gates) <= set(gates):
        yield from format_item("gates: those of step 0")
        gates = tuple(gate for gate in gates if gate not in first.gates)
    for gate in gates:
        yield from format_item(f"{gate.action}: {_format_gate(gate)} at {_format_sources(plan, gate)}")
    rules = plan.ramps[step.phase].rules if is_search else None
    for margin in () if rules is None else rules.margins:
        yield from format_item(f"safety margin: {_format_gate(margin)} at {_format_sources(plan, margin)}")


def _render_part(part: Step) -> Iterator[str]:
    kind = get_workload(part.kind)
    needs = kind.get_requirements(part.params)
    yield from format_item(f"at the same time: {part.kind} on {', '.join(part.nodes)}")
    for text in kind.planning.describe_step(part):
        yield from format_item(text, 6)
    if not needs.on_host:
        yield format_command(f"runs: {_format_argv(kind.build_command(part.params, part.hold_s))}", 6)
        yield from format_item(f"pods: {needs.pods} on each node, each {_format_limits(needs)}", 6)
    if needs.server:
        yield format_command(f"{part.nodes[0]} runs the server ({PEER}): {' '.join(needs.server)}", 6)


def _render_tolerations(step: Step) -> Iterator[str]:
    if step.tolerations:
        yield from format_item(f"tolerates: {', '.join(map(format_toleration, step.tolerations))}")
    if step.control_plane_nodes:
        keys = ", ".join(toleration.key for toleration in CONTROL_PLANE_TOLERATIONS)
        yield from format_item(f"tolerates on {', '.join(step.control_plane_nodes)}, if set: {keys}")


def _render_pod(needs: LoadRequirements, touches_storage: bool) -> Iterator[str]:
    if needs.pods > 1:
        yield from format_item(f"pods: {needs.pods} at once on each node")
    yield from format_item(f"each pod: {_format_limits(needs)}")
    yield from format_item(f"requests: {_format_requests(needs)}; kept low so that other pods win under contention")
    yield from format_item(f"I/O: {_format_io(needs, touches_storage)}")
    yield from format_item(f"privilege: {_format_privileges(needs)}")
    yield from format_item(f"volumes: {_format_volumes(needs)}")


def _format_argv(argv: tuple[str, ...]) -> str:
    """A shipped script of many lines would hide the tool's options. Its name follows it."""
    return " ".join("SCRIPT" if "\n" in word else word for word in argv)


def _format_limits(needs: LoadRequirements) -> str:
    return (
        f"at most {format_number(needs.cpu_limit_cores)} CPU, {_format_mib(needs.memory_limit_bytes)} "
        f"of memory, {_format_mib(needs.scratch_bytes)} of scratch"
    )


def _format_requests(needs: LoadRequirements) -> str:
    return f"{format_number(needs.cpu_request_cores)} CPU, {_format_mib(needs.memory_request_bytes)} of memory"


def _format_io(needs: LoadRequirements, touches_storage: bool) -> str:
    if not touches_storage:
        return "no disk load"
    rate = needs.ios_per_s
    speed = "unlimited rate" if rate is None else f"at most {rate} per second"
    size_bytes = needs.host_path_bytes if needs.host_path else needs.scratch_bytes
    size_bytes = needs.claim_file_bytes if needs.storage_class else size_bytes
    return f"{speed}, repeatedly on the same {_format_mib(size_bytes)}"


def _format_privileges(needs: LoadRequirements) -> str:
    path = "no hostPath" if needs.host_path is None else f"hostPath {needs.host_path}"
    network = "host network" if needs.host_network else "no host network"
    token = "no service account token"
    if needs.reads_api:
        access = "read and write" if needs.writes_api else "read"
        token = f"a service account token that may {access} the namespace's ConfigMaps"
    return f"uid 65534, no capabilities, {path}; read-only root, seccomp RuntimeDefault, {token}, {network}"


def _format_volumes(needs: LoadRequirements) -> str:
    marker = f"emptyDir stressor-RUN of {_format_mib(needs.scratch_bytes)} at {MARK_MOUNT}"
    if needs.storage_class is not None:
        claim = f"a volume of {_format_mib(needs.claim_bytes)} of StorageClass {needs.storage_class}"
        return f"{marker}; {claim} at {SCRATCH_MOUNT}, deleted with its pod"
    if needs.host_path is None:
        return marker
    usage = f"at most {_format_mib(needs.host_path_bytes)} in files stressor-RUN.*"
    return f"{marker}; hostPath {needs.host_path} at {SCRATCH_MOUNT}, {usage}"


def _format_gate(gate: Gate) -> str:
    sign = ">" if gate.comparison is Comparison.ABOVE else "<"
    hold = f" for {format_number(gate.hold_s)} s" if gate.hold_s else ""
    window = f" within {format_number(gate.window_s)} s" if gate.window_s else ""
    return f"{gate.signal} {sign} {format_compact(gate.limit)}{hold}{window}"


def _format_sources(plan: Plan, gate: Gate) -> str:
    return ", ".join(plan.sources.get(gate.signal, ())) or "no host"


@wire.names()
@dataclass(frozen=True, slots=True)
class _GuardedHost:
    """A host that gets a guard. `load`: it runs load. `signals`: what it must report."""

    name: str
    login: str
    roles: tuple[str, ...]
    load: bool
    signals: tuple[str, ...]


def _list_guarded_hosts(preview: PlanPreview) -> Iterator[_GuardedHost]:
    plan = preview.plan
    for host in preview.inventory.hosts:
        if host.name in plan.guarded:
            yield _GuardedHost(
                name=host.name,
                login=_format_routes(host),
                roles=tuple(sorted(host.roles)),
                load=any(host.name in step.nodes for step in plan.steps),
                signals=tuple(s for s, hosts in plan.sources.items() if host.name in hosts),
            )


def _format_routes(host: Host) -> str:
    """Describe the host's routes in the order in which they are tried."""
    if host.transport is Transport.LOCAL:
        return "this machine"
    routes = ", ".join(f"{r.user}@{r.address}:{r.port}" for r in host.routes)
    return f"{routes}, {host.transport}{', sudo' if host.become else ''}"


def _render_guards(preview: PlanPreview) -> Iterator[str]:
    yield from format_row(
        "GUARDS",
        "one on each host below, armed before any load. A guard kills the load if its connection closes, "
        f"after {format_number(preview.plan.beat_timeout_s)} s without a heartbeat, at the worst-case end, "
        "or if another process aborts the run",
    )
    for limit in preview.plan.limits:
        yield from format_item(describe_guard_limit(limit))
    if preview.plan.limits:
        yield from format_item("each limit applies only if the host exposes its signal; preflight lists them")
    for host in _list_guarded_hosts(preview):
        roles = ", ".join((*host.roles, "runs load")) if host.load else ", ".join(host.roles)
        yield from format_item(f"{host.name} ({host.login}): {roles}")
        yield from format_item(f"must report: {', '.join(host.signals) or 'nothing'}", 6)
        if reason := preview.inventory.get_host(host.name).no_etcd_reason:
            yield from format_item(f"no etcd, which preflight verifies: {reason}", 6)


def _list_objects(preview: PlanPreview) -> Iterator[str]:
    """List the objects that the run creates. RUN is a placeholder for the run ID."""
    plan = preview.plan
    needs = ((step.phase, get_workload(step.kind).get_requirements(step.params)) for step in plan.steps)
    privileged_reasons = dict.fromkeys(
        f"the {need.privileged_feature} of {phase}" for phase, need in needs if need.privileged_feature
    )
    level = f"privileged, for {', '.join(privileged_reasons)}" if privileged_reasons else "restricted"
    pod_steps = tuple(step for step in expand_parts(plan.steps) if not is_podless_step(step))
    jobs, pods = count_step_jobs(pod_steps), count_step_pods(pod_steps)
    yield f"Namespace stressor-RUN ({level}) with a ResourceQuota"
    yield f"ResourceQuota stressor-RUN/stressor: {pods} pods, {jobs} Jobs, nothing that restarts"
    layout = "" if any(map(schedule_paced_pods, pod_steps)) else "one per step and node, "
    yield f"{format_count(jobs, 'Job')} in it, {layout}never restarted"
    for step in pod_steps:
        if _is_spare_search_step(plan, step):
            continue
        others = ", and one for each further step" if step.phase in plan.ramps else ""
        for node in step.nodes:
            yield f"Job stressor-RUN/{_format_job_name(preview, step, node)}: step {step.index} on {node}{others}"
    for step in expand_parts(plan.steps):
        if not _is_spare_search_step(plan, step):
            yield from get_workload(step.kind).planning.list_objects(step)
    if pod_steps:
        yield f"PriorityClass {PRIORITY_CLASS}, with which the pods preempt no other; created if missing, and kept"
    yield f"Lease {LOCK_NAMESPACE}/{LEASE_NAME}, the cluster's lock"


def _format_job_name(preview: PlanPreview, step: Step, node: str) -> str:
    name = build_job_name("r", step.index, _find_hostname(preview, node), step.part)
    number = "-N" if schedule_paced_pods(step) else ""
    return f"stressor-RUN-{name.removeprefix('stressor-r-')}{number}"


def _find_hostname(preview: PlanPreview, name: str) -> str:
    """Return the node's hostname label if the API was queried, or else its inventory name."""
    nodes = preview.cluster.nodes if preview.cluster else ()
    host = preview.inventory.get_host(name)
    hostnames = (n.hostname for n in nodes if is_same_node(host, n.name, n.addresses))
    return next(hostnames, name)


def _list_cleanup_gaps(preview: PlanPreview) -> Iterator[str]:
    """Warn about files of a killed fio that cleanup misses, because it only searches the inventory's scratch_dir."""
    nodes_by_path: dict[str, list[str]] = {}
    for step in preview.plan.steps:
        path = get_workload(step.kind).get_requirements(step.params).host_path
        for node in step.nodes if path else ():
            if preview.inventory.get_host(node).scratch_dir != path:
                nodes_by_path.setdefault(str(path), []).append(node)
    for path, nodes in nodes_by_path.items():
        node_names = ", ".join(dict.fromkeys(nodes))
        yield (
            f"a kill leaves stressor-RUN.* files in {path} on {node_names}; to have cleanup remove them, "
            f"set scratch_dir: {path} in the inventory"
        )


def _build_step_json(preview: PlanPreview, step: Step, end_s: float) -> dict[str, object]:
    kind = get_workload(step.kind)
    needs, loads = kind.get_requirements(step.params), expand_parts((step,))
    return {
        "step": step.index,
        "phase": step.phase,
        "pods": count_step_pods(loads),
        "jobs": [_format_job_name(preview, load, n) for load in loads if not is_podless_step(load) for n in load.nodes],
        "gone_by_s": end_s,
        "touches_storage": kind.touches_storage,
        "pod": encode_value(needs),
        "tolerations": {node: encode_value(list_tolerations(step, node)) for node in step.nodes if not needs.on_host},
        "security_level": "privileged" if needs.privileged_feature else "restricted",
    }


def _format_mib(size_bytes: int) -> str:
    return f"{math.ceil(size_bytes / MIB)} MiB"


def _format_duration(span_s: float) -> str:
    """Format seconds, adding minutes and hours for long durations."""
    if span_s < 120:
        return f"{format_number(span_s)} s"
    return f"{format_number(span_s)} s ({format_span(math.ceil(span_s))})"


def describe_recovery_policy(recover_s: float | None, *, workers_only: bool = False) -> str:
    """Describe what a run may do if etcd loses quorum after a breach."""
    if workers_only:
        return "off: the provider runs this cluster's etcd, and only the provider can recover it"
    if recover_s is None:
        return "off: if etcd loses quorum after a breach, the recovery steps are only printed"
    return (
        "auto: if etcd loses quorum after a breach, recovery levels R0 to R4 of `stressor recover` "
        f"run for up to {recover_s:g} s; they never modify data"
    )
