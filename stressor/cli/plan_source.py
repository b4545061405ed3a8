"""A saved plan runs its own steps, because those were reviewed. If its inputs have drifted, the run is refused. A
changed phase file only produces a note."""

import shlex
from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass, replace
from pathlib import Path

from stressor.cli.levels import apply_levels_from_runs
from stressor.cli.planning import collect_plan_inputs, make_plan, parse_max_duration, parse_phase_names, select_phases
from stressor.cli.server_checks import fetch_cluster_state
from stressor.common.text import escape_to_ascii
from stressor.common.units import format_number
from stressor.config.phases import load_suite
from stressor.config.planfile import PlanFile, is_plan_file, read_plan
from stressor.config.settings import ELECTION_TIMEOUT_S, Settings, load_settings
from stressor.controller.dependencies import override_levels
from stressor.controller.schedule import validate_plan_duration
from stressor.core.drift import (
    PlanDifference,
    PlanInputs,
    PlannedCluster,
    detect_cluster_drift,
    detect_drift,
    detect_suite_drift,
)
from stressor.errors import ConfigError, KubeError, Refused
from stressor.inventory.loader import open_inventory
from stressor.kube.model import Kube
from stressor.model import Inventory, Plan, Suite

PLACEHOLDER_RUN_ID = "planned"
"""Placeholder for the run ID, which `run` generates."""
FIXED_OPTION_MESSAGE = "cannot be changed in a saved plan: create a new plan with this option"


@dataclass(frozen=True, slots=True)
class PlanOptions:
    """Command-line options that determine the plan; None if not given."""

    inventory: str | None = None
    image: str | None = None
    election_timeout_s: float | None = None
    phases: str | None = None
    max_duration: str | None = None
    levels_from: tuple[str, ...] = ()

    def to_args(self) -> tuple[str, ...]:
        """Return the options that affect the plan as command-line arguments."""
        given = {
            "--image": self.image,
            "--election-timeout": self.election_timeout_s,
            "--phases": self.phases,
            "--max-duration": self.max_duration,
        }
        runs = (("--levels-from", run) for run in self.levels_from)
        return tuple(
            arg
            for name, value in (*given.items(), *runs)
            if value is not None
            for arg in (name, value if isinstance(value, str) else format_number(value, 15))
        )


@dataclass(frozen=True, slots=True)
class PlanSource:
    """A loaded and planned phase file or plan file.

    `path` is the file given, and `phasefile` the phase file behind it. `plan` uses a placeholder ID; a run plans again
    under its real one. `planned_cluster` is the cluster state in a plan file, if recorded. `notes` are printed before
    anything starts. `phases`, `max_duration_s` and `levels_from` record the options.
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

    @property
    def duration_errors(self) -> tuple[str, ...]:
        """Errors if the plan can exceed --max-duration."""
        return validate_plan_duration(self.plan, self.max_duration_s)


def load_plan_source(
    path: Path, options: PlanOptions, env: Mapping[str, str], on_inventory: Callable[[Inventory], None] = lambda _: None
) -> PlanSource:
    """Load a phase file or plan file, detected by content.

    `on_inventory` is called as soon as the inventory is loaded, so that an invalid phase file cannot suppress it.
    Raises ConfigError for invalid input, and Refused for a plan whose inputs have drifted.
    """
    if is_plan_file(path):
        return _load_saved_plan(path, options, env, on_inventory)
    config = _load_plan_settings(options, env)
    inventory = open_inventory(config.inventory_path)
    on_inventory(inventory)
    phase_names = parse_phase_names(options.phases)
    suite = select_phases(load_suite(path, inventory=inventory, selected=phase_names), phase_names)
    suite = apply_levels_from_runs(options.levels_from, suite, inventory.cluster)
    limit, timeout_s = parse_max_duration(options.max_duration), config.election_timeout_s
    source = _build_source(path, suite, inventory, config.image, timeout_s, limit, phase_names)
    return replace(source, notes=config.notes, levels_from=options.levels_from)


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
    )
    return replace(source, suite=replanned.suite, phases=phase_names, plan=replanned.plan, inputs=replanned.inputs)


def enforce_max_duration(source: PlanSource) -> None:
    """Raise Refused if the plan can exceed --max-duration."""
    if source.duration_errors:
        raise Refused(f"REFUSED: {'; '.join(source.duration_errors)}. Nothing was started.")


def refuse_cluster_drift(source: PlanSource, kube: Kube, deadline_s: float) -> None:
    """Raise Refused if the cluster differs from the plan file's record, or cannot be read to compare."""
    if source.planned_cluster is None:
        return
    try:
        current = fetch_cluster_state(kube, deadline_s)
    except KubeError as error:
        text = f"REFUSED: {source.path} records the cluster state, but the current state cannot be read: "
        raise Refused(f"{text}{error}. Nothing was started.") from error
    _refuse_drift(
        source.path, _build_replan_command(source.path, source), detect_cluster_drift(source.planned_cluster, current)
    )


def _build_source(
    path: Path,
    suite: Suite,
    inventory: Inventory,
    image: str | None,
    election_timeout_s: float,
    max_duration_s: float | None,
    phase_names: tuple[str, ...],
) -> PlanSource:
    plan = make_plan(suite, inventory, run=PLACEHOLDER_RUN_ID, image=image, election_timeout_s=election_timeout_s)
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
        inputs=collect_plan_inputs(suite, inventory, plan, election_timeout_s=election_timeout_s),
    )


def _load_plan_settings(options: PlanOptions, env: Mapping[str, str]) -> Settings:
    """Load settings. Config files apply to phase files, never to saved plans."""
    given = {"inventory": options.inventory, "image": options.image, "election_timeout": options.election_timeout_s}
    return load_settings(env, flags=given)


def _load_saved_plan(
    path: Path, options: PlanOptions, env: Mapping[str, str], on_inventory: Callable[[Inventory], None]
) -> PlanSource:
    _reject_fixed_options(path, options)
    plan = read_plan(path)
    planned = plan.inputs
    # A saved plan is self-contained, so no config file is read.
    inventory = open_inventory(Path(options.inventory or plan.inventory_path))
    on_inventory(inventory)
    limits = (parse_max_duration(options.max_duration), plan.max_duration_s)
    lowest_s = min((limit for limit in limits if limit is not None), default=None)
    source = _build_source(
        path, planned.suite, inventory, planned.image, planned.election_timeout_s, lowest_s, plan.phases
    )
    source = replace(source, phasefile=plan.phasefile, planned_cluster=planned.cluster)
    source = replace(source, is_saved_plan=True, levels_from=plan.levels_from)
    differences = detect_drift(replace(planned, cluster=None), source.inputs)
    _refuse_drift(str(path), _build_replan_command(str(path), source), differences)
    return replace(source, notes=tuple(_describe_phase_file_changes(plan, inventory)))


def _reject_fixed_options(path: Path, options: PlanOptions) -> None:
    given = {
        "--image": options.image,
        "--election-timeout": options.election_timeout_s,
        "--phases": options.phases,
        "--levels-from": options.levels_from or None,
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
        suite = select_phases(load_suite(path, inventory=inventory, selected=plan.phases), plan.phases)
    except ConfigError as error:
        yield f"{path} is no longer valid ({error.problems[0]}); using the saved steps"
        return
    levels = {phase.name: phase.levels for phase in plan.inputs.suite.phases}
    phases = tuple(override_levels(phase, levels.get(phase.name, ())) for phase in suite.phases)
    if not any(phase.control_plane_nodes for phase in plan.inputs.suite.phases):
        # Version 1 of the plan file has no such field, which is no change in the phase file.
        phases = tuple(replace(phase, control_plane_nodes=()) for phase in phases)
    for difference in detect_suite_drift(plan.inputs.suite, replace(suite, phases=phases)):
        yield f"{path} has changed; using the saved steps: {difference}"


def _refuse_drift(path: str, replan_command: str, differences: tuple[PlanDifference, ...]) -> None:
    if not differences:
        return
    lines = "\n".join(f"  {escape_to_ascii(str(difference))}" for difference in differences)
    raise Refused(
        f"REFUSED: {path} is out of date: its inputs have changed. Nothing was started.\n{lines}\n"
        f"  -> review the changes, then run: {replan_command}"
    )


def _build_replan_command(path: str, source: PlanSource) -> str:
    """Return the command that recreates the plan file."""
    args = ("stressor", "plan", source.phasefile, *build_plan_args(source))
    dry_run = () if source.planned_cluster is None else ("--dry-run=server",)
    return shlex.join((*args, *dry_run, "--out", path, "--force"))


def build_plan_args(source: PlanSource) -> tuple[str, ...]:
    """Return the options that produce the same plan from the phase file."""
    image = None if source.image == source.inventory.load_image else source.image
    default = source.election_timeout_s == ELECTION_TIMEOUT_S
    limit = None if source.max_duration_s is None else f"{source.max_duration_s:.15g}s"
    options = PlanOptions(
        image=image,
        election_timeout_s=None if default else source.election_timeout_s,
        phases=",".join(source.phases) or None,
        max_duration=limit,
        levels_from=source.levels_from,
    )
    return ("--inventory", source.inventory_path, *options.to_args())
