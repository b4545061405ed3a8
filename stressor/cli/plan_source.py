"""A saved plan runs its own steps, because those were reviewed. If its inputs have drifted, the run is refused. A
changed phase file only produces a note."""

import shlex
from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass, replace
from pathlib import Path

from stressor.cli.inventories import open_inventory
from stressor.cli.levels import levels_from
from stressor.cli.planning import (
    choose_phases,
    footing,
    limit_s,
    make_plan,
    names,
)
from stressor.cli.server_checks import cluster_footing
from stressor.config.layers import ELECTION_TIMEOUT_S
from stressor.config.phases import load_suite
from stressor.config.planfile import PlanFile, is_plan_file, read_plan
from stressor.config.settings import Settings, settings
from stressor.core.drift import (
    ClusterFooting,
    Difference,
    Footing,
    cluster_drift,
    drift,
    suite_drift,
)
from stressor.core.levels import with_levels
from stressor.core.schedule import late_flaws
from stressor.errors import ConfigError, KubeError, Refused
from stressor.formatting import format_number
from stressor.kube.base import Kube
from stressor.model import Inventory, Plan, Suite
from stressor.report.lines import ascii_only

RUN_NAME = "planned"
"""Placeholder for the run ID, which `run` generates."""
FIXED = "cannot be changed in a saved plan: create a new plan with this option"


@dataclass(frozen=True, slots=True)
class Asked:
    """Command-line options that determine the plan; None if not given."""

    inventory: str | None = None
    image: str | None = None
    election_timeout_s: float | None = None
    phases: str | None = None
    max_duration: str | None = None
    levels_from: tuple[str, ...] = ()

    def words(self) -> tuple[str, ...]:
        """Return the options that affect the plan as command-line arguments."""
        given = {
            "--image": self.image,
            "--election-timeout": self.election_timeout_s,
            "--phases": self.phases,
            "--max-duration": self.max_duration,
        }
        runs = (("--levels-from", run) for run in self.levels_from)
        return tuple(
            word
            for name, value in (*given.items(), *runs)
            if value is not None
            for word in (name, value if isinstance(value, str) else format_number(value, 15))
        )


@dataclass(frozen=True, slots=True)
class Source:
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
    footing: Footing
    agreed: ClusterFooting | None = None
    notes: tuple[str, ...] = ()
    fixed: bool = False
    levels_from: tuple[str, ...] = ()

    @property
    def late(self) -> tuple[str, ...]:
        """Errors if the plan can exceed --max-duration."""
        return late_flaws(self.plan, self.max_duration_s)


def open_source(
    path: Path,
    asked: Asked,
    env: Mapping[str, str],
    known: Callable[[Inventory], None] = lambda _: None,
) -> Source:
    """Load a phase file or plan file, detected by content.

    `on_inventory` is called as soon as the inventory is loaded, so that an invalid phase file cannot suppress it.
    Raises ConfigError for invalid input, and Refused for a plan whose inputs have drifted.
    """
    if is_plan_file(path):
        return _agreed(path, asked, env, known)
    chosen = _settings(asked, env)
    hosts = open_inventory(chosen.inventory_path)
    known(hosts)
    wanted = names(asked.phases)
    suite = choose_phases(load_suite(path, inventory=hosts, selected=wanted), wanted)
    suite = levels_from(asked.levels_from, suite, hosts.cluster)
    limit, timeout_s = limit_s(asked.max_duration), chosen.election_timeout_s
    source = _source(path, suite, hosts, chosen.image, timeout_s, limit, wanted)
    return replace(source, notes=chosen.notes, levels_from=asked.levels_from)


def narrowed(source: Source, wanted: tuple[str, ...]) -> Source:
    """Plan again with only the named phases."""
    chosen = _source(
        Path(source.path),
        choose_phases(source.suite, wanted),
        source.inventory,
        source.image,
        source.election_timeout_s,
        source.max_duration_s,
        wanted,
    )
    return replace(source, suite=chosen.suite, phases=wanted, plan=chosen.plan, footing=chosen.footing)


def refuse_late(source: Source) -> None:
    """Raise Refused if the plan can exceed --max-duration."""
    if source.late:
        raise Refused(f"REFUSED: {'; '.join(source.late)}. Nothing was started.")


def refuse_moved_cluster(source: Source, kube: Kube, deadline_s: float) -> None:
    """Raise Refused if the cluster differs from the plan file's record, or cannot be read to compare."""
    if source.agreed is None:
        return
    try:
        now = cluster_footing(kube, deadline_s)
    except KubeError as error:
        text = f"REFUSED: {source.path} records the cluster state, but the current state cannot be read: "
        raise Refused(f"{text}{error}. Nothing was started.") from error
    _refuse(source.path, _again(source.path, source), cluster_drift(source.agreed, now))


def _source(
    path: Path,
    suite: Suite,
    hosts: Inventory,
    image: str | None,
    election_timeout_s: float,
    max_duration_s: float | None,
    wanted: tuple[str, ...],
) -> Source:
    plan = make_plan(suite, hosts, run=RUN_NAME, image=image, election_timeout_s=election_timeout_s)
    return Source(
        path=str(path),
        phasefile=str(path.absolute()),
        inventory=hosts,
        inventory_path=str(Path(hosts.source_path).absolute()),
        suite=suite,
        phases=wanted,
        image=image,
        election_timeout_s=election_timeout_s,
        max_duration_s=max_duration_s,
        plan=plan,
        footing=footing(suite, hosts, plan, election_timeout_s=election_timeout_s),
    )


def _settings(asked: Asked, env: Mapping[str, str]) -> Settings:
    """Load settings. Config files apply to phase files, never to saved plans."""
    given = {
        "inventory": asked.inventory,
        "image": asked.image,
        "election_timeout": asked.election_timeout_s,
    }
    return settings(env, flags=given)


def _agreed(path: Path, asked: Asked, env: Mapping[str, str], known: Callable[[Inventory], None]) -> Source:
    _refuse_fixed(path, asked)
    plan = read_plan(path)
    then = plan.footing
    # A saved plan is self-contained, so no config file is read.
    hosts = open_inventory(Path(asked.inventory or plan.inventory_path))
    known(hosts)
    limits = (limit_s(asked.max_duration), plan.max_duration_s)
    lowest_s = min((limit for limit in limits if limit is not None), default=None)
    source = _source(path, then.suite, hosts, then.image, then.election_timeout_s, lowest_s, plan.phases)
    source = replace(source, phasefile=plan.phasefile, agreed=then.cluster)
    source = replace(source, fixed=True, levels_from=plan.levels_from)
    moved = drift(replace(then, cluster=None), source.footing)
    _refuse(str(path), _again(str(path), source), moved)
    return replace(source, notes=tuple(_phase_file(plan, hosts)))


def _refuse_fixed(path: Path, asked: Asked) -> None:
    given = {
        "--image": asked.image,
        "--election-timeout": asked.election_timeout_s,
        "--phases": asked.phases,
        "--levels-from": asked.levels_from or None,
    }
    wrong = tuple(f"{path}: {name} {FIXED}" for name, value in given.items() if value is not None)
    if wrong:
        raise ConfigError(wrong)


def _phase_file(plan: PlanFile, hosts: Inventory) -> Iterable[str]:
    """Yield notes on how the phase file has changed. It may be absent, because the plan does not need it."""
    path = Path(plan.phasefile)
    if not path.exists():
        return
    try:
        suite = choose_phases(load_suite(path, inventory=hosts, selected=plan.phases), plan.phases)
    except ConfigError as error:
        yield f"{path} is no longer valid ({error.mistakes[0]}); using the saved steps"
        return
    levels = {phase.name: phase.levels for phase in plan.footing.suite.phases}
    phases = tuple(with_levels(phase, levels.get(phase.name, ())) for phase in suite.phases)
    if not any(phase.control_plane_nodes for phase in plan.footing.suite.phases):
        # Version 1 of the plan file has no such field, which is no change in the phase file.
        phases = tuple(replace(phase, control_plane_nodes=()) for phase in phases)
    for difference in suite_drift(plan.footing.suite, replace(suite, phases=phases)):
        yield f"{path} has changed; using the saved steps: {difference}"


def _refuse(path: str, again: str, differences: tuple[Difference, ...]) -> None:
    if not differences:
        return
    lines = "\n".join(f"  {ascii_only(str(one))}" for one in differences)
    raise Refused(
        f"REFUSED: {path} is out of date: its inputs have changed. Nothing was started.\n{lines}\n"
        f"  -> review the changes, then run: {again}"
    )


def _again(path: str, source: Source) -> str:
    """Return the command that recreates the plan file."""
    words = ("stressor", "plan", source.phasefile, *options_of(source))
    dry_run = () if source.agreed is None else ("--dry-run=server",)
    return shlex.join((*words, *dry_run, "--out", path, "--force"))


def options_of(source: Source) -> tuple[str, ...]:
    """Return the options that produce the same plan from the phase file."""
    image = None if source.image == source.inventory.load_image else source.image
    default = source.election_timeout_s == ELECTION_TIMEOUT_S
    limit = None if source.max_duration_s is None else f"{source.max_duration_s:.15g}s"
    asked = Asked(
        image=image,
        election_timeout_s=None if default else source.election_timeout_s,
        phases=",".join(source.phases) or None,
        max_duration=limit,
        levels_from=source.levels_from,
    )
    return ("--inventory", source.inventory_path, *asked.words())
