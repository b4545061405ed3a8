"""Fit a suite to a cluster: replace or leave out the optional phases that cannot run safely there.

`preflight.fit_service` supplies what only the cluster knows. Nothing here allows load: every phase that stays must
still pass preflight and the storage check.
"""

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field, replace

from stressor.access.kube.scheduling import SCHEDULING_CHECK
from stressor.base.common.checks import Check, CheckFinding
from stressor.base.common.run_options import RunOptions
from stressor.base.model.hosts import Inventory, Role
from stressor.base.model.plans import Phase, Plan, UnmeasuredPhase
from stressor.load.plan.etcd_budget import find_write_ban, has_api_stages, has_unbudgeted_writes
from stressor.load.plan.need import has_need
from stressor.load.plan.node_choice import add_standby_hosts, describe_open_choices, list_standby_hosts
from stressor.load.plan.obstacles import (
    Obstacle,
    format_enabling_command,
    join_reasons,
    list_inventory_obstacles,
)
from stressor.load.plan.placement import list_available_hosts
from stressor.load.plan.search_ranges import is_capacity_search
from stressor.load.plan.service import PlanSource, make_plan, replace_suite
from stressor.measure.registry import get_workload

NOTHING_TO_MEASURE = "no phase of the suite can run on this cluster"
NOTHING_TO_MEASURE_CODE = "nothing-to-measure"

ObstaclesByPhase = Mapping[str, Sequence[Obstacle]]
FindObstacles = Callable[[Sequence[Phase]], ObstaclesByPhase]


@dataclass(frozen=True, slots=True)
class FittedSuite:
    """A suite as it will run. `unfitted` and `options` are what it was made from.

    `widest_plan` also has the phases that were left out, on every host that a run may choose. It is never run.
    `failures` and `problems` both refuse a run. Problems are reported after preflight, which explains an unreachable
    host or API better.
    """

    source: PlanSource
    unfitted: PlanSource
    options: RunOptions
    widest_plan: Plan
    notes: tuple[str, ...] = ()
    failures: tuple[CheckFinding, ...] = ()
    problems: tuple[str, ...] = ()

    @property
    def standby_hosts(self) -> tuple[str, ...]:
        """The hosts that the next run may choose for one of the remaining phases."""
        phases = () if self.source.is_saved_plan else self.source.planned_phases
        return tuple(host for phase in phases for host in list_standby_hosts(phase))


def needs_fitting(source: PlanSource) -> bool:
    """Return whether more than the size of its load depends on the cluster."""
    if source.suite.unmeasured or any(has_api_stages(source.plan, phase) for phase in source.planned_phases):
        return True
    return any(
        phase.is_optional
        or has_need(phase)
        or phase.node_choice
        or is_capacity_search(phase)
        or has_unbudgeted_writes(phase)
        for phase in source.planned_phases
    )


def plan_phases(source: PlanSource, phases: Sequence[Phase]) -> Plan:
    """Plan only these phases, which need not be those of the source."""
    return make_plan(
        replace(source.suite, phases=tuple(phases)),
        source.inventory,
        run=source.plan.run,
        image=source.image,
        election_timeout_s=source.election_timeout_s,
        usable=source.inputs.usable,
    )


def replace_phases(source: PlanSource, phases: Sequence[Phase]) -> PlanSource:
    """Plan again with these phases in place of those with the same names."""
    by_name = {phase.name: phase for phase in phases}
    merged = tuple(by_name.get(phase.name, phase) for phase in source.suite.phases)
    return source if merged == source.suite.phases else replace_suite(source, replace(source.suite, phases=merged))


def reduce_forbidden_writes(source: PlanSource, ban: str) -> tuple[PlanSource, tuple[str, ...]]:
    """Slow down the phases that allow it, if `ban` is a reason not to write. A saved plan keeps its reviewed load."""
    if not ban or source.is_saved_plan:
        return source, ()
    phases, notes = [], []
    for phase in source.planned_phases:
        pacing = get_workload(phase.kind).pacing
        if pacing and (params := pacing.reduce_writes(phase.params)) is not None:
            phases.append(replace(phase, params=params))
            notes.append(f"{phase.name} runs at a slow pace and reports no rate, because {ban}")
    return replace_phases(source, phases), tuple(notes)


def fit_offline(source: PlanSource, options: RunOptions) -> FittedSuite:
    """Fit the suite as far as the inventory allows."""
    if not needs_fitting(source):
        return FittedSuite(source, source, options, source.plan)
    slowed, notes = reduce_forbidden_writes(source, find_write_ban(source.inventory, options, {}))
    fitted = fit_phases(slowed, source, options, lambda _phases: {})
    fitted = replace(fitted, notes=(*notes, *fitted.notes))
    note = "" if source.is_saved_plan else describe_open_choices(fitted.source.planned_phases)
    return replace(fitted, notes=(*fitted.notes, note)) if note else fitted


def fit_phases(
    source: PlanSource, unfitted: PlanSource, options: RunOptions, find_cluster_obstacles: FindObstacles
) -> FittedSuite:
    """Keep, replace or leave out each phase. `source` is `unfitted` with its nodes, levels and budgets decided."""
    if source.is_saved_plan and options.inventory is None:
        options = replace(options, inventory=source.inventory_path)
    fitter = _PhaseFitter(source, unfitted, options, find_cluster_obstacles)
    obstacles = fitter.find_obstacles(source.planned_phases)
    phases = []
    for phase in source.suite.phases:
        if (fitted_phase := fitter.fit_phase(phase, obstacles.get(phase.name, ()))) is not None:
            phases.append(fitted_phase)

    # Phases without hosts were left out while the file was loaded, when the command line was not known.
    for entry in source.suite.unmeasured:
        command = entry.command or format_enabling_command(source, options, entry.name, ())
        fitter.unmeasured.append(replace(entry, command=command))
    suite = replace(source.suite, phases=tuple(phases), unmeasured=tuple(fitter.unmeasured))
    fitted = replace(replace_suite(source, suite), written_suite=unfitted.written_suite or unfitted.suite)
    widest_plan = add_standby_hosts(source.plan, () if source.is_saved_plan else source.planned_phases)
    return FittedSuite(fitted, unfitted, options, widest_plan, tuple(fitter.notes), tuple(fitter.failures))


@dataclass(slots=True)
class _PhaseFitter:
    source: PlanSource
    unfitted: PlanSource
    options: RunOptions
    find_cluster_obstacles: FindObstacles
    unmeasured: list[UnmeasuredPhase] = field(default_factory=list)
    notes: list[str] = field(default_factory=list)
    failures: list[CheckFinding] = field(default_factory=list)

    def find_obstacles(self, phases: Sequence[Phase]) -> ObstaclesByPhase:
        """Find all obstacles of each phase, not only the first, so that its command is complete."""
        on_cluster = self.find_cluster_obstacles(phases)
        obstacles = {}
        for phase in phases:
            plan = plan_phases(self.source, (phase,))
            in_inventory = list_inventory_obstacles(phase, plan, self.source.inventory, self.options)
            obstacles[phase.name] = (*in_inventory, *on_cluster.get(phase.name, ()))
        return obstacles

    def fit_phase(self, phase: Phase, obstacles: Sequence[Obstacle]) -> Phase | None:
        """Return what runs in place of `phase`, and record why if that is not the phase itself."""
        if not obstacles:
            return phase
        if not phase.is_optional:
            self._record_failures(phase, obstacles)
            return phase
        fallback = self._build_fallback(phase, obstacles)
        if fallback is not None:
            fallback_obstacles = self.find_obstacles((fallback,))[phase.name]
            if not fallback_obstacles:
                self.notes.append(self._describe_fallback(phase, obstacles))
                return fallback
            # The next run falls back again if it must, so this is all that the operator has to do.
            obstacles = fallback_obstacles
        command = format_enabling_command(self.source, self.options, phase.name, obstacles)
        self.unmeasured.append(UnmeasuredPhase(phase.name, phase.kind, join_reasons(obstacles), command))
        return None

    def _record_failures(self, phase: Phase, obstacles: Sequence[Obstacle]) -> None:
        for obstacle in obstacles:
            if not obstacle.refusal_code:
                continue
            remedy = format_enabling_command(self.source, self.options, phase.name, (obstacle,))
            # No --accept covers this check.
            failure = Check(SCHEDULING_CHECK).fail(
                f"phase {phase.name}: {obstacle.reason}", remedy, code=obstacle.refusal_code
            )
            self.failures.append(replace(failure, settings=obstacle.settings))

    def _build_fallback(self, phase: Phase, obstacles: Sequence[Obstacle]) -> Phase | None:
        search = get_workload(phase.kind).search
        build_fallback_phase = search.build_fallback_phase if search else None
        # A saved plan runs only the load that was reviewed.
        if build_fallback_phase is None or not is_capacity_search(phase) or self.source.is_saved_plan:
            return None
        nodes = _list_request_targets(self.source.inventory)[:1]
        if not nodes or not all(obstacle.allows_fallback for obstacle in obstacles):
            return None
        # As written, without the budget and the lowered ceiling of the full search.
        written = next(other for other in self.unfitted.suite.phases if other.name == phase.name)
        return replace(build_fallback_phase(written), nodes=nodes, control_plane_nodes=(), node_choice=None)

    def _describe_fallback(self, phase: Phase, obstacles: Sequence[Obstacle]) -> str:
        text = f"{phase.name} sends its requests from this machine, with a lower ceiling: {join_reasons(obstacles)}"
        if self.source.inventory.workers_only:
            return text
        return (
            f"{text}. For the full search: {format_enabling_command(self.source, self.options, phase.name, obstacles)}"
        )


def _list_request_targets(inventory: Inventory) -> tuple[str, ...]:
    """In workers-only mode a worker only stands in: the requests go to the kubeconfig's endpoint."""
    if inventory.workers_only:
        return tuple(host.name for host in list_available_hosts(Role.WORKER, inventory))
    return tuple(host.name for host in list_available_hosts(Role.CONTROL_PLANE, inventory) if host.apiserver_url)
