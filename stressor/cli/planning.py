"""Build a Plan from a phase file or a saved plan, and check it against the API.

`run` and `plan` share this code, so what is shown is what runs. Nothing here changes a host or the cluster.
"""

from collections.abc import Iterable, Iterator, Mapping
from dataclasses import replace

from stressor import __version__
from stressor.common.units import parse_duration
from stressor.config.yaml_loader import did_you_mean
from stressor.controller import schedule
from stressor.controller.dependencies import split_deferred_phases
from stressor.core.drift import PlanInputs, PlannedCluster
from stressor.errors import ConfigError
from stressor.model import Inventory, Plan, Route, Suite
from stressor.signals.registry import SIGNALS
from stressor.ssh.base import SshError, list_hops
from stressor.ssh.host_keys import load_trusted_keys
from stressor.workloads.base.spec import build_safety_gates, compute_slow_fsync_s
from stressor.workloads.registry import SOAK_KINDS, WORKLOADS, get_workload


def make_plan(
    suite: Suite,
    inventory: Inventory,
    *,
    run: str,
    image: str | None,
    election_timeout_s: float,
    storage_notes: Iterable[str] = (),
) -> Plan:
    """Plan `suite` up to the first phase that needs an earlier phase's result.

    Raises ConfigError if no load image is set, or if client-server load does not have exactly two nodes.
    """
    load_image = image or inventory.load_image
    if load_image is None:
        raise ConfigError(("no load image: use --image, or set stressor_load_image in the inventory",))
    immediate, deferred = split_deferred_phases(suite.phases, SOAK_KINDS)
    plan = schedule.build_plan(
        replace(suite, phases=immediate),
        inventory,
        run=run,
        image=load_image,
        signals=SIGNALS,
        safety_gates=build_safety_gates(election_timeout_s),
        kind_gates={kind.KIND: kind.get_default_gates() for kind in WORKLOADS},
        storage_notes=tuple(storage_notes),
        slow_fsync_s=compute_slow_fsync_s(election_timeout_s),
    )
    if errors := tuple(dict.fromkeys(_validate_node_pairs(plan))):
        raise ConfigError(tuple(f"{suite.source_path}: {text}" for text in errors))
    levels = {phase.name: tuple(level.explanation for level in phase.levels) for phase in immediate if phase.levels}
    return replace(plan, deferred=deferred, levels=levels)


def _validate_node_pairs(plan: Plan) -> Iterator[str]:
    """Yield an error for each client-server step that does not have exactly two nodes."""
    for step in plan.steps:
        if get_workload(step.kind).get_requirements(step.params).server and len(step.nodes) != 2:
            yield (
                f"phase {step.phase}: {step.kind} load needs two nodes, but has {len(step.nodes)}: "
                "change its `placement`, or leave the phase out with --phases"
            )


def list_storage_kinds() -> frozenset[str]:
    """Return the workload kinds that write to a disk."""
    return frozenset(kind.KIND for kind in WORKLOADS if kind.touches_storage)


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
    available = [phase.name for phase in suite.phases]
    missing = [name for name in dict.fromkeys(requested) if name not in available]
    if missing:
        errors = (_describe_unknown_phase(name, available) for name in missing)
        raise ConfigError(tuple(f"{suite.source_path}: --phases: {text}" for text in errors))
    return replace(suite, phases=tuple(p for p in suite.phases if p.name in requested))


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
    suite: Suite, inventory: Inventory, plan: Plan, *, election_timeout_s: float, cluster: PlannedCluster | None = None
) -> PlanInputs:
    """Collect everything that `plan` depends on. Reads known_hosts files."""
    return PlanInputs(
        stressor_version=__version__,
        election_timeout_s=election_timeout_s,
        image=plan.image,
        inventory=inventory,
        known_hosts=_read_known_hosts(inventory),
        suite=suite,
        steps=plan.steps,
        cluster=cluster,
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
    return (*(f"{key.kind} {key.blob}" for key in trust.keys), *revoked)
