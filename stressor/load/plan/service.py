"""Build a Plan from a phase file or a saved plan, and refuse a saved plan whose inputs have changed.

`run` and `plan` share this code, so what is shown is what runs. Nothing here changes a host or the cluster.
"""

from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from pathlib import Path

from stressor import __version__
from stressor.access.config.load_image import is_default_image, select_load_image
from stressor.access.config.settings import ELECTION_TIMEOUT_S, Settings, load_settings
from stressor.access.config.yaml_loader import did_you_mean
from stressor.access.inventory.loader import open_inventory
from stressor.access.inventory.resolution import DEFAULT_RESOLVE_OPTIONS, ResolveOptions
from stressor.access.kube.model import Kube, NodeFacts
from stressor.access.kube.nodes import match_nodes
from stressor.access.ssh.base import SshError, list_hops
from stressor.access.ssh.host_keys import load_trusted_keys
from stressor.access.state.lookup import find_journal
from stressor.base.common.discovered import strip_discovered_hosts
from stressor.base.common.excluded_nodes import describe_excluded_nodes
from stressor.base.common.run_options import RunOptions
from stressor.base.common.text import escape_unprintable
from stressor.base.common.units import format_duration_literal, parse_duration
from stressor.base.errors import ConfigError, KubeError, Refused
from stressor.base.model.hosts import ExcludedNode, ExclusionReason, HealthCheck, Host, Inventory, Route
from stressor.base.model.plans import Phase, Plan, Step, Suite
from stressor.engine.controller import schedule
from stressor.engine.controller.dependencies import find_skip_reason, split_deferred_phases
from stressor.engine.controller.election_timeout import compute_slow_fsync_s, map_member_timeouts_s
from stressor.engine.controller.schedule import validate_plan_duration
from stressor.engine.journal.reader import read_journal
from stressor.engine.signals.registry import list_suite_signals
from stressor.load.plan.advised_options import FixableRefusal, PlacementError
from stressor.load.plan.after_hold import describe_limits
from stressor.load.plan.drift import (
    PlanDifference,
    PlanInputs,
    PlannedCluster,
    PlannedNode,
    detect_cluster_drift,
    detect_drift,
    detect_suite_drift,
)
from stressor.load.plan.excluded_nodes import (
    exclude_nodes,
    list_operator_exclusions,
    list_passed_over_nodes,
    list_unused_workers,
    reject_excluded_placements,
)
from stressor.load.plan.levels import NO_NODES, UsableByHost, resolve_levels
from stressor.load.plan.need import has_need, has_need_phase
from stressor.load.plan.other_phases import list_other_phases
from stressor.load.plan.outline import PlanOutline
from stressor.load.plan.overrides import SuiteOverrides, parse_overrides
from stressor.load.plan.phase_file import load_suite
from stressor.load.plan.placement import LOAD_ROLES
from stressor.load.plan.plan_file import SCHEMA, PlanFile, is_plan_file, read_outline, read_plan
from stressor.load.plan.silence import format_tolerated_silence, parse_tolerated_silence, refuse_unsafe_silence
from stressor.load.plan.soak_options import list_soak_settings
from stressor.load.plan.stages import allow_stage_time, leave_out_unwatched_writes
from stressor.load.plan.suites import format_phase_file_argument, format_saved_phase_file
from stressor.measure.probe.planning import add_probe, share_probe_budget
from stressor.measure.registry import (
    SOAK_KINDS,
    WORKLOADS,
    get_workload,
    has_judged_objective,
    is_podless_step,
    list_unmet_requirements,
)
from stressor.measure.report.builder import build_report
from stressor.measure.report.model import Requirements, RunReport
from stressor.measure.report.requirements_file import load_requirements
from stressor.measure.report.results.phases import list_sustained_loads
from stressor.measure.soak.inherited_levels import (
    apply_sustained_levels,
    override_levels,
    select_level_sources,
)
from stressor.measure.soak.parts import list_timing_changes
from stressor.measure.soak.stages import has_stages
from stressor.measure.workloads.base.spec import STORAGE_GATES, build_safety_gates
from stressor.measure.workloads.base.work_counts import IDLE_FROM_S
from stressor.safety.discovery.render import describe_member_limits


def make_plan(
    suite: Suite,
    inventory: Inventory,
    *,
    run: str,
    image: str | None,
    election_timeout_s: float,
    storage_notes: Iterable[str] = (),
    usable: UsableByHost = NO_NODES,
) -> Plan:
    """Plan `suite` up to the first phase that needs an earlier phase's result.

    Relative levels stay unresolved on nodes that `usable` lacks. Raises ConfigError if client-server load does not have
    exactly two nodes, and Refused if the load does not allow --tolerate-silence.
    """
    immediate, deferred = split_deferred_phases(suite, SOAK_KINDS)
    allowed = (leave_out_unwatched_writes(phase, suite) for phase in immediate)
    resolved = replace(suite, phases=tuple(resolve_levels(phase, usable) for phase in allowed))
    plan = schedule.build_plan(
        allow_idle_time(resolved),
        inventory,
        run=run,
        image=select_load_image(image, inventory),
        signals=list_suite_signals(resolved),
        safety_gates=build_safety_gates(election_timeout_s),
        kind_gates=dict.fromkeys(list_storage_kinds(), STORAGE_GATES),
        storage_notes=tuple(storage_notes),
        slow_fsync_s=compute_slow_fsync_s(election_timeout_s),
    )
    steps = allow_stage_time(tuple(_complete_step(step, inventory) for step in plan.steps))
    plan = replace(plan, steps=steps, deadline_s=schedule.compute_run_deadline_s(plan.baseline_s, steps, plan.ramps))
    refuse_unsafe_silence(suite, plan)
    if errors := dict(_validate_node_pairs(plan)):
        raise PlacementError(tuple(f"{suite.source_path}: {text}" for text in errors), tuple(errors.values()))
    plan = add_probe(plan, suite.probe_rate_per_s, inventory, list_storage_kinds())
    if suite.has_probe_budget:
        # A stage is a share of the searches' answers. With a faster probe than theirs, it could exceed them.
        shared = tuple(
            phase.name for phase in immediate if has_judged_objective(phase) or has_stages(phase) or has_need(phase)
        )
        plan = share_probe_budget(plan, inventory, shared)
    timeouts_s = map_member_timeouts_s(inventory.hosts, election_timeout_s)
    levels = {phase.name: tuple(level.explanation for level in phase.levels) for phase in immediate if phase.levels}
    return replace(
        plan,
        deferred=deferred,
        levels=levels,
        election_timeout_s=election_timeout_s,
        member_timeouts_s=timeouts_s,
        unmeasured=suite.unmeasured,
        # A failed search does not hold back such a soak, so a cluster that is unwell must.
        ends_after_outage=len(suite.phases) > 1
        and any(phase.optional_sources or has_need(phase) for phase in suite.phases),
        excluded_nodes=list_passed_over_nodes(inventory, {node for phase in suite.phases for node in phase.nodes}),
    )


def _complete_step(step: Step, inventory: Inventory) -> Step:
    workload = get_workload(step.kind)
    params = workload.planning.complete_params(step.params, inventory)
    return replace(step, params=params, parts=workload.planning.plan_parts(step, inventory))


def _validate_node_pairs(plan: Plan) -> Iterator[tuple[str, str]]:
    """Yield an error and its --set value for each client-server step that does not have exactly two nodes."""
    for step in plan.steps:
        if get_workload(step.kind).get_requirements(step.params).server and len(step.nodes) != 2:
            setting = f"{step.phase}.placement={{nodes: [A, B]}}"
            text = (
                f"phase {step.phase}: {step.kind} load needs two nodes, but has {len(step.nodes)}: "
                f"use --set '{setting}', or leave the phase out with --phases"
            )
            yield text, setting


def list_storage_kinds() -> frozenset[str]:
    """Return the workload kinds that write to a disk."""
    return frozenset(workload.kind for workload in WORKLOADS if workload.touches_storage)


def has_soak_phase(suite: Suite | None) -> bool:
    return suite is not None and any(phase.kind in SOAK_KINDS for phase in suite.phases)


def parse_phase_names(text: str | None) -> tuple[str, ...]:
    """Split the value of --phases; empty if not given. Raises ConfigError if it has no names."""
    if text is None:
        return ()
    phase_names = tuple(name.strip() for name in text.split(",") if name.strip())
    if not phase_names:
        raise ConfigError(("--phases is empty: list phase names, as in --phases warm,soak",))
    return phase_names


def select_phases(suite: Suite, requested: tuple[str, ...]) -> Suite:
    """Keep only the named phases (all if none), in file order. Raises ConfigError for unknown names."""
    if not requested:
        return suite
    available = [phase.name for phase in suite.phases] + [phase.name for phase in suite.unmeasured]
    missing = [name for name in dict.fromkeys(requested) if name not in available]
    if missing:
        errors = (_describe_unknown_phase(name, available) for name in missing)
        raise ConfigError(tuple(f"{suite.source_path}: --phases: {text}" for text in errors))
    phases = tuple(phase for phase in suite.phases if phase.name in requested)
    unmeasured = tuple(phase for phase in suite.unmeasured if phase.name in requested)
    return replace(suite, phases=phases, unmeasured=unmeasured)


def _describe_unknown_phase(name: str, available: list[str]) -> str:
    hint = did_you_mean(name, available) or f": choose from {', '.join(available)}"
    return f"unknown phase `{name}`{hint}"


def parse_max_duration(text: str | None) -> float | None:
    """Parse --max-duration into seconds; None if not given. Raises ConfigError."""
    if text is None:
        return None
    try:
        return parse_duration(text)
    except ValueError as error:
        raise ConfigError((f"--max-duration: {error}",)) from error


def collect_plan_inputs(
    suite: Suite, inventory: Inventory, plan: Plan, *, election_timeout_s: float, usable: UsableByHost = NO_NODES
) -> PlanInputs:
    """Collect everything that `plan` depends on. Reads known_hosts files.

    Discovered values are left out: they are read again before each run, and count only if they change the steps.
    """
    # These inputs are saved. A query string may hold a secret, and a token may stand where its name should.
    health_checks = tuple(HealthCheck(check.name, check.url, check.timeout_s) for check in inventory.health_checks)
    return PlanInputs(
        stressor_version=__version__,
        election_timeout_s=election_timeout_s,
        image=plan.image,
        # How the image reaches the nodes does not change the load.
        inventory=replace(strip_discovered_hosts(inventory), health_checks=health_checks, load_image_file=None),
        known_hosts=_read_known_hosts(inventory),
        suite=suite,
        steps=plan.steps,
        usable=usable,
    )


def _read_known_hosts(inventory: Inventory) -> Mapping[str, tuple[str, ...]]:
    return {
        host.name: tuple(key for hop in unpinned_hops for key in _read_host_keys(hop))
        for host in inventory.hosts
        if (unpinned_hops := [h for r in host.routes for h in list_hops(r) if h.host_key is None])
    }


def _read_host_keys(route: Route) -> tuple[str, ...]:
    """Return the route's known_hosts keys; empty if the file is unreadable."""
    try:
        trust = load_trusted_keys(route)
    except SshError:
        return ()
    revoked = (f"revoked {key.kind} {key.blob}" for key in trust.revoked)
    authorities = (f"authority {key.kind} {key.blob}" for key in trust.authorities)
    return (*(f"{key.kind} {key.blob}" for key in trust.keys), *revoked, *authorities)


API_DEADLINE_S = 5.0


def fetch_cluster_state(kube: Kube, deadline_s: float = API_DEADLINE_S) -> PlannedCluster:
    """Read the current cluster state. Raises KubeError."""
    uid = kube.get_cluster_uid(deadline_s=deadline_s)
    return PlannedCluster(uid, tuple(map(_to_planned_node, kube.list_nodes(deadline_s=deadline_s))))


def _to_planned_node(node: NodeFacts) -> PlannedNode:
    return PlannedNode(
        name=node.name,
        uid=node.uid,
        hostname=node.hostname,
        control_plane=node.control_plane,
        unschedulable=node.unschedulable,
        addresses=node.addresses,
        # Plan files have always stored taints without their values.
        taints=tuple(f"{taint.key}:{taint.effect}" for taint in node.taints),
        cpu_cores=node.cpu_cores,
        memory_bytes=node.memory_bytes,
        kubelet_version=node.kubelet_version,
        kernel_version=node.kernel_version,
        os_image=node.os_image,
    )


def list_pod_placements(
    plan: Plan, inventory: Inventory, nodes: Sequence[NodeFacts]
) -> Iterator[tuple[Host, NodeFacts, tuple[Step, ...]]]:
    """Each host that runs load pods, with its node and the steps that create them."""
    node_by_host = match_nodes((host for host in inventory.hosts if host.roles.intersection(LOAD_ROLES)), nodes)
    pod_steps = tuple(step for step in plan.steps if not is_podless_step(step))
    for name in dict.fromkeys(name for step in pod_steps for name in step.nodes):
        if name in node_by_host:
            steps = tuple(step for step in pod_steps if name in step.nodes)
            yield inventory.get_host(name), node_by_host[name], steps


def apply_levels_from_runs(runs: Sequence[str], suite: Suite, cluster: str) -> Suite:
    """Set soak levels from the journals of `runs` (--levels-from). Without runs, return the suite unchanged."""
    reports = [build_report(read_journal(find_journal(run))) for run in runs]
    return apply_levels_from_reports(reports, suite, cluster) if reports else suite


def apply_levels_from_reports(reports: Sequence[RunReport], suite: Suite, cluster: str) -> Suite:
    """Set each soak to the levels sustained in `reports`. For a repeated phase, use the last verdict and lowest level.

    Raises ConfigError for a run on another cluster, and Refused if a phase in a soak's `stands_on` failed or a phase in
    its `needs` did not pass.
    """
    errors = [f"run {r.run} used cluster {r.cluster}" for r in reports if r.cluster != cluster]
    if errors:
        raise ConfigError(tuple(f"--levels-from: {text}, not {cluster}" for text in errors))
    sustained = tuple(dict.fromkeys(entry for report in reports for entry in list_sustained_loads(report)))
    verdicts = {entry.phase: entry.verdict for report in reports for entry in report.all_phases}
    for soak in (phase for phase in suite.phases if phase.kind in SOAK_KINDS):
        phase_names = soak.depends_on or tuple(dict.fromkeys(o.phase for o in select_level_sources(soak, sustained)))
        if reason := find_skip_reason(replace(soak, depends_on=phase_names), verdicts):
            raise Refused(
                f"REFUSED: --levels-from: cannot run {soak.name} because {reason}. Nothing was started.",
                code="soak-prerequisite-failed",
            )
    phases = (apply_sustained_levels(entry, sustained) if entry.kind in SOAK_KINDS else entry for entry in suite.phases)
    return replace(suite, phases=tuple(phases))


# A saved plan runs its own steps, because those were reviewed. If its inputs have drifted, or another version of
# stressor saved it, the run is refused. A changed phase file only produces a note.

PLACEHOLDER_RUN_ID = "planned"
"""Placeholder for the run ID, which `run` generates."""
FIXED_OPTION_MESSAGE = "cannot be changed in a saved plan: create a new plan with this option"


@dataclass(frozen=True, slots=True)
class PlanSource:
    """A loaded and planned phase file or plan file.

    `path` is the file given, and `phasefile` the phase file behind it. `plan` uses a placeholder ID; a run plans again
    under its real one. `planned_cluster` is the cluster state in a plan file, if recorded. `notes` are printed before
    anything starts. `phases`, `max_duration_s`, `levels_from` and `overrides` (--set) record the options.
    `written_suite` is the suite before it was fitted to the cluster, or None if that has not happened.
    """

    path: str
    phasefile: str
    inventory: Inventory
    inventory_path: str
    suite: Suite
    phases: tuple[str, ...]
    image: str | None
    election_timeout_s: float
    max_duration_s: float | None
    plan: Plan
    inputs: PlanInputs
    planned_cluster: PlannedCluster | None = None
    notes: tuple[str, ...] = ()
    is_saved_plan: bool = False
    levels_from: tuple[str, ...] = ()
    overrides: tuple[str, ...] = ()
    written_suite: Suite | None = None
    requirements: Requirements | None = None
    requirements_file: str | None = None

    @property
    def soak_for_s(self) -> float | None:
        """The value of --for."""
        return self.suite.soak_for_s

    @property
    def planned_phases(self) -> tuple[Phase, ...]:
        """The phases of this run as written, without the deferred ones."""
        names = {step.phase for step in self.plan.steps}
        return tuple(phase for phase in self.suite.phases if phase.name in names)

    @property
    def has_follow_up(self) -> bool:
        """Whether deferred phases start automatically. Not for a saved plan: their steps were not reviewed."""
        return self.suite.follow_up and bool(self.plan.deferred) and not self.is_saved_plan

    @property
    def duration_errors(self) -> tuple[str, ...]:
        """Errors if the plan can exceed --max-duration."""
        return validate_plan_duration(self.plan, self.max_duration_s)


def load_plan_source(
    path: Path,
    options: RunOptions,
    env: Mapping[str, str],
    on_inventory: Callable[[Inventory], None] = lambda _: None,
    *,
    unavailable_nodes: tuple[ExcludedNode, ...] = (),
    resolve: ResolveOptions = DEFAULT_RESOLVE_OPTIONS,
    requirements: Requirements | None = None,
) -> PlanSource:
    """Load a phase file or plan file, detected by content.

    `on_inventory` is called as soon as the inventory is loaded, so that an invalid phase file cannot suppress it.
    `unavailable_nodes` get no load: the API reported them, or a resumed soak has stored them.
    Without `requirements`, those of --requirements are read.
    Raises ConfigError for invalid input, and Refused for a plan whose inputs have drifted or if too few nodes remain.
    """
    if is_plan_file(path):
        return _load_saved_plan(path, options, on_inventory, resolve)
    if requirements is None and options.requirements_file is not None:
        requirements = load_requirements(Path(options.requirements_file))
    # Config files apply to phase files, never to saved plans.
    flags = {"inventory": options.inventory, "image": options.image, "election_timeout": options.election_timeout_s}
    config = load_settings(env, flags=flags)
    inventory = open_inventory(config.inventory_path, resolve)
    on_inventory(inventory)
    inventory = exclude_nodes(inventory, options.exclude_nodes, unavailable_nodes)
    try:
        source = _load_phase_file(path, options, config, inventory, requirements)
    except ConfigError as error:
        if not inventory.excluded_nodes:
            raise
        # This raises if the file is invalid on any nodes.
        on_all_nodes = _load_phase_file(path, options, config, replace(inventory, excluded_nodes=()), requirements)
        raise _build_too_few_nodes_refusal(on_all_nodes, options, config, inventory, error) from error
    reject_excluded_placements(source.suite, inventory)
    return source


def _build_too_few_nodes_refusal(
    on_all_nodes: PlanSource, options: RunOptions, config: Settings, inventory: Inventory, error: ConfigError
) -> FixableRefusal:
    refused = []
    for phase in on_all_nodes.suite.phases:
        try:
            _load_phase_file(
                Path(on_all_nodes.path),
                replace(options, phases=phase.name),
                config,
                inventory,
                on_all_nodes.requirements,
            )
        except ConfigError:
            refused.append(phase.name)
    lines = (
        f"REFUSED: too few nodes remain for {', '.join(refused)}. Nothing was started.",
        describe_excluded_nodes(inventory.excluded_nodes),
        *error.problems,
        "-> repair or uncordon those nodes; if nodes have joined or left, run `stressor init --refresh`",
    )
    refusal = FixableRefusal("\n  ".join(lines), (), code="too-few-nodes", phases=refused)
    refusal.other_phases = list_other_phases(on_all_nodes.suite, refused)
    return refusal


def _load_phase_file(
    path: Path, options: RunOptions, config: Settings, inventory: Inventory, requirements: Requirements | None
) -> PlanSource:
    phase_names = parse_phase_names(options.phases)
    soak_settings = list_soak_settings(options.churn, options.stages, path)
    settings = (*(text for text in options.overrides if text not in soak_settings), *soak_settings)
    overrides = parse_overrides(options.soak_for, settings)
    suite = load_suite(path, inventory=inventory, selected=phase_names, overrides=overrides, requirements=requirements)
    suite = select_phases(suite, phase_names)
    suite = replace(suite, tolerate_silence_s=parse_tolerated_silence(options.tolerate_silence))
    suite = apply_levels_from_runs(options.levels_from, suite, inventory.cluster)
    limit, timeout_s = parse_max_duration(options.max_duration), config.election_timeout_s
    try:
        source = _build_source(path, suite, inventory, config.image, timeout_s, limit, phase_names)
    except PlacementError as error:
        advised = replace(options, phasefile=format_phase_file_argument(path)).add_settings(error.settings)
        command = advised.format_command("plan")
        raise ConfigError((*error.problems, f"choose the nodes A and B, then run: {command}")) from error
    notes = (*config.notes, *_describe_unused_overrides(overrides, suite), *source.notes)
    if requirements is not None and has_need_phase(suite):
        notes += tuple(describe_limits(requirements, inventory))
    source = replace(source, requirements=requirements, requirements_file=options.requirements_file)
    return replace(source, notes=notes, levels_from=options.levels_from, overrides=settings)


def _describe_unused_overrides(overrides: SuiteOverrides, suite: Suite) -> Iterator[str]:
    """Yield notes, not errors: a command that continues a suite repeats the options of the earlier phases."""
    if overrides.soak_for_s is not None and not has_soak_phase(suite):
        yield "--for has no effect: --phases selects no soak"
    selected = {phase.name for phase in suite.phases} | {phase.name for phase in suite.unmeasured}
    for override in overrides.values:
        if override.phase not in selected:
            yield f"--set {escape_unprintable(override.text)} has no effect: --phases leaves out {override.phase}"


def restrict_to_phases(source: PlanSource, phase_names: tuple[str, ...]) -> PlanSource:
    """Plan again with only the named phases."""
    replanned = _build_source(
        Path(source.path),
        select_phases(source.suite, phase_names),
        source.inventory,
        source.image,
        source.election_timeout_s,
        source.max_duration_s,
        phase_names,
        source.inputs.usable,
    )
    return replace(source, suite=replanned.suite, phases=phase_names, plan=replanned.plan, inputs=replanned.inputs)


def replace_suite(source: PlanSource, suite: Suite) -> PlanSource:
    """Plan again with a changed suite."""
    return restrict_to_phases(replace(source, suite=suite), source.phases)


def apply_usable_resources(source: PlanSource, usable: UsableByHost) -> PlanSource:
    """Plan again with relative levels resolved from `usable`."""
    return restrict_to_phases(replace(source, inputs=replace(source.inputs, usable=usable)), source.phases)


def enforce_max_duration(source: PlanSource) -> None:
    """Raise Refused if the plan can exceed --max-duration."""
    if source.duration_errors:
        raise Refused(
            f"REFUSED: {'; '.join(source.duration_errors)}. Nothing was started.", code="max-duration-exceeded"
        )


def refuse_unmet_requirements(plan: Plan, inventory: Inventory, phases: Iterable[str] = ()) -> None:
    """Raise Refused if a workload cannot run its steps as planned. `phases` are those that cannot run alone either."""
    if errors := list_unmet_requirements(plan, inventory):
        lines = ("REFUSED: some steps cannot run as planned. Nothing was started.", *(f"  {e}" for e in errors))
        changes = list_timing_changes(plan)
        raise FixableRefusal("\n".join(lines), changes, code="workload-requirement-not-met", phases=phases)


def refuse_cluster_drift(source: PlanSource, kube: Kube, deadline_s: float) -> None:
    """Raise Refused if the cluster differs from the plan file's record, or cannot be read to compare."""
    if source.planned_cluster is None:
        return
    try:
        current = fetch_cluster_state(kube, deadline_s)
    except KubeError as error:
        text = f"REFUSED: {source.path} records the cluster state, but the current state cannot be read: "
        raise Refused(f"{text}{error}. Nothing was started.", code="plan-cluster-unreadable") from error
    refuse_differences(source, detect_used_node_drift(source, current))


def detect_used_node_drift(source: PlanSource, current: PlannedCluster) -> tuple[PlanDifference, ...]:
    """Compare the cluster with the plan file's record, apart from the workers that the plan does not use."""
    if source.planned_cluster is None:
        return ()
    unused = list_unused_workers(source.inventory, source.plan)
    used_hosts = [host for host in source.inventory.hosts if host.name not in unused]

    def keep_used_nodes(cluster: PlannedCluster) -> PlannedCluster:
        names = {node.name for node in match_nodes(used_hosts, cluster.nodes).values()}
        return replace(cluster, nodes=tuple(node for node in cluster.nodes if node.control_plane or node.name in names))

    return detect_cluster_drift(keep_used_nodes(source.planned_cluster), keep_used_nodes(current))


def refuse_differences(source: PlanSource, differences: tuple[PlanDifference, ...]) -> None:
    """Raise Refused if there are differences between the saved plan and the current state."""
    if not differences:
        return
    has_cluster = source.planned_cluster is not None
    command = _format_replan_command(source.path, build_plan_options(source), has_cluster=has_cluster)
    lines = "\n".join(f"  {escape_unprintable(str(difference))}" for difference in differences)
    raise Refused(
        f"REFUSED: {source.path} is out of date: its inputs have changed. Nothing was started.\n{lines}\n"
        f"  -> review the changes, then run: {command}",
        code="plan-out-of-date",
        fields={"next_command": command},
    )


def _build_source(
    path: Path,
    suite: Suite,
    inventory: Inventory,
    image: str | None,
    election_timeout_s: float,
    max_duration_s: float | None,
    phase_names: tuple[str, ...],
    usable: UsableByHost = NO_NODES,
) -> PlanSource:
    plan = make_plan(
        suite, inventory, run=PLACEHOLDER_RUN_ID, image=image, election_timeout_s=election_timeout_s, usable=usable
    )
    return PlanSource(
        path=str(path),
        phasefile=str(path.absolute()),
        inventory=inventory,
        inventory_path=str(Path(inventory.source_path).absolute()),
        suite=suite,
        phases=phase_names,
        image=image,
        election_timeout_s=election_timeout_s,
        max_duration_s=max_duration_s,
        plan=plan,
        inputs=collect_plan_inputs(suite, inventory, plan, election_timeout_s=election_timeout_s, usable=usable),
        notes=describe_member_limits(plan, inventory),
    )


def _load_saved_plan(
    path: Path, options: RunOptions, on_inventory: Callable[[Inventory], None], resolve: ResolveOptions
) -> PlanSource:
    _reject_fixed_options(path, options)
    _refuse_other_version(path, read_outline(path), options.inventory)
    plan = read_plan(path)
    planned = plan.inputs
    # A saved plan is self-contained, so no config file is read.
    inventory = open_inventory(Path(options.inventory or plan.inventory_path), resolve)
    on_inventory(inventory)
    # The plan keeps the nodes that were reviewed, so it also keeps those that were passed over.
    inventory = replace(inventory, excluded_nodes=planned.inventory.excluded_nodes)
    limits = (parse_max_duration(options.max_duration), plan.max_duration_s)
    lowest_s = min((limit for limit in limits if limit is not None), default=None)
    source = _build_source(
        path, planned.suite, inventory, planned.image, planned.election_timeout_s, lowest_s, plan.phases, planned.usable
    )
    source = replace(
        source, phasefile=plan.phasefile, planned_cluster=planned.cluster, written_suite=plan.written_suite
    )
    source = replace(source, is_saved_plan=True, levels_from=plan.levels_from, overrides=plan.overrides)
    source = replace(source, requirements=plan.requirements, requirements_file=plan.requirements_file)
    refuse_differences(source, detect_drift(replace(planned, cluster=None), source.inputs))
    return replace(source, notes=(*_describe_phase_file_changes(plan, inventory), *source.notes))


def _refuse_other_version(path: Path, outline: PlanOutline, inventory: str | None) -> None:
    """Raise Refused unless this version saved the plan. `inventory` is the value of --inventory."""
    saved = outline.inputs
    # Another version may turn the same steps into other load, which has not been reviewed.
    if outline.plan_format == SCHEMA and saved.stressor_version == __version__:
        return
    lines = [
        f"REFUSED: {path} was saved by stressor {saved.stressor_version} in plan format {outline.plan_format}."
        f" This is {__version__}, which runs only its own plans (format {SCHEMA}). Nothing was started.",
        f"suite {saved.suite.name} on cluster {saved.inventory.cluster}",
    ]
    for phase in saved.suite.phases:
        lines.append(f"phase {phase.name}: {phase.kind} on {', '.join(phase.nodes)}")
    phasefile = format_saved_phase_file(Path(outline.phasefile))
    if phasefile is None:
        lines.append(f"-> the built-in suite {Path(outline.phasefile).stem} is gone: CHANGELOG.md has its upgrade step")
        raise Refused("\n  ".join(map(escape_unprintable, lines)), code="plan-out-of-date")
    options = replace(_list_saved_options(outline), phasefile=phasefile, inventory=inventory or outline.inventory_path)
    command = _format_replan_command(str(path), options, has_cluster=saved.cluster is not None)
    lines = [*map(escape_unprintable, lines), f"-> plan it again, and review the new plan: {command}"]
    raise Refused("\n  ".join(lines), code="plan-out-of-date", fields={"next_command": command})


def _list_saved_options(outline: PlanOutline) -> RunOptions:
    saved = outline.inputs
    excluded = [node.name for node in saved.inventory.excluded_nodes if node.reason == ExclusionReason.OPERATOR]
    # An image that no option chose is not pinned: this version may need another one.
    inventory_image = saved.inventory.load_image
    is_chosen_image = saved.image != inventory_image if inventory_image else not is_default_image(saved.image)
    return RunOptions(
        image=saved.image if is_chosen_image else None,
        election_timeout_s=None if saved.election_timeout_s == ELECTION_TIMEOUT_S else saved.election_timeout_s,
        phases=",".join(outline.phases) or None,
        max_duration=None if outline.max_duration_s is None else f"{outline.max_duration_s:.15g}s",
        levels_from=tuple(outline.levels_from),
        soak_for=None if saved.suite.soak_for_s is None else format_duration_literal(saved.suite.soak_for_s),
        overrides=tuple(outline.overrides),
        requirements_file=outline.requirements_file,
        exclude_nodes=tuple(excluded),
        tolerate_silence=format_tolerated_silence(saved.suite.tolerate_silence_s),
    )


def _reject_fixed_options(path: Path, options: RunOptions) -> None:
    given = {
        "--image": options.image,
        "--election-timeout": options.election_timeout_s,
        "--phases": options.phases,
        "--levels-from": options.levels_from or None,
        "--for": options.soak_for,
        "--stages": options.stages,
        "--churn": options.churn,
        "--tolerate-silence": options.tolerate_silence,
        "--set": options.overrides or None,
        "--exclude-node": options.exclude_nodes or None,
    }
    errors = tuple(f"{path}: {name} {FIXED_OPTION_MESSAGE}" for name, value in given.items() if value is not None)
    if errors:
        raise ConfigError(errors)


def _describe_phase_file_changes(plan: PlanFile, inventory: Inventory) -> Iterable[str]:
    """Yield notes on how the phase file has changed. It may be absent, because the plan does not need it."""
    path = Path(plan.phasefile)
    if not path.exists():
        return
    try:
        overrides = replace(parse_overrides(None, plan.overrides), soak_for_s=plan.inputs.suite.soak_for_s)
        suite = load_suite(
            path, inventory=inventory, selected=plan.phases, overrides=overrides, requirements=plan.requirements
        )
        suite = select_phases(suite, plan.phases)
    except ConfigError as error:
        yield f"{path} is no longer valid ({error.problems[0]}); using the saved steps"
        return
    levels = {phase.name: phase.levels for phase in plan.inputs.suite.phases}
    phases = tuple(override_levels(phase, levels.get(phase.name, ())) for phase in suite.phases)
    # No phase file can set this.
    saved = replace(plan.written_suite or plan.inputs.suite, tolerate_silence_s=None)
    for difference in detect_suite_drift(saved, replace(suite, phases=phases)):
        yield f"{path} has changed; using the saved steps: {difference}"


def _format_replan_command(path: str, options: RunOptions, *, has_cluster: bool) -> str:
    """Return the command that saves the plan file at `path` again."""
    dry_run = ("--dry-run=server",) if has_cluster else ()
    return options.format_command("plan", *dry_run, "--out", path, "--force")


def build_plan_options(source: PlanSource) -> RunOptions:
    """Return the options that produce the same plan from the phase file."""
    image = None if source.image == source.inventory.load_image else source.image
    default = source.election_timeout_s == ELECTION_TIMEOUT_S
    limit = None if source.max_duration_s is None else f"{source.max_duration_s:.15g}s"
    return RunOptions(
        phasefile=source.phasefile,
        inventory=source.inventory_path,
        image=image,
        election_timeout_s=None if default else source.election_timeout_s,
        phases=",".join(source.phases) or None,
        max_duration=limit,
        levels_from=source.levels_from,
        soak_for=None if source.soak_for_s is None else format_duration_literal(source.soak_for_s),
        overrides=source.overrides,
        requirements_file=source.requirements_file,
        exclude_nodes=list_operator_exclusions(source.inventory.excluded_nodes),
        tolerate_silence=format_tolerated_silence(source.suite.tolerate_silence_s),
    )


def allow_idle_time(suite: Suite) -> Suite:
    """Leave a node without load before a phase that counts its kubelet's work, so that its idle work can be measured.

    Lengthen the baseline or the previous phase's cool-down, unless that phase loads other nodes for long enough.
    """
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
