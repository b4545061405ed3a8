"""Build a Plan from a phase file or a saved plan, and check it against the API.

`run` and `plan` share this code, so what is shown is what runs. Nothing here changes a host or the cluster.
"""

from collections.abc import Iterable, Iterator, Mapping
from dataclasses import replace

from stressor import __version__
from stressor.config.units import duration_s
from stressor.config.yamlfile import did_you_mean
from stressor.core import schedule
from stressor.core.drift import ClusterFooting, Footing
from stressor.core.needs import parted
from stressor.errors import ConfigError
from stressor.model import Inventory, Plan, Route, Suite
from stressor.probes import SIGNALS
from stressor.remote.fault import Fault, hops
from stressor.remote.trust import trust_of
from stressor.workloads import SOAKS, WORKLOADS, workload
from stressor.workloads.gates import safety_gates, slow_fsync_s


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
    chosen = image or inventory.load_image
    if chosen is None:
        raise ConfigError(("no load image: use --image, or set stressor_load_image in the inventory",))
    now, later = parted(suite.phases, SOAKS)
    plan = schedule.plan(
        replace(suite, phases=now),
        inventory,
        run=run,
        image=chosen,
        signals=SIGNALS,
        safety_gates=safety_gates(election_timeout_s),
        kind_gates={kind.KIND: kind.default_gates() for kind in WORKLOADS},
        storage_notes=tuple(storage_notes),
        slow_fsync_s=slow_fsync_s(election_timeout_s),
    )
    if lonely := tuple(dict.fromkeys(_lonely(plan))):
        raise ConfigError(tuple(f"{suite.source_path}: {text}" for text in lonely))
    levels = {one.name: tuple(level.said for level in one.levels) for one in now if one.levels}
    return replace(plan, later=later, levels=levels)


def _lonely(plan: Plan) -> Iterator[str]:
    """Yield an error for each client-server step that does not have exactly two nodes."""
    for step in plan.steps:
        if workload(step.kind).needs(step.params).server and len(step.nodes) != 2:
            yield (
                f"phase {step.phase}: {step.kind} load needs two nodes, but has {len(step.nodes)}: "
                "change its `placement`, or leave the phase out with --phases"
            )


def storage_kinds() -> frozenset[str]:
    """Return the workload kinds that write to a disk."""
    return frozenset(kind.KIND for kind in WORKLOADS if kind.touches_storage)


def soaks(suite: Suite | None) -> bool:
    return suite is not None and any(phase.kind in SOAKS for phase in suite.phases)


def names(text: str | None) -> tuple[str, ...]:
    """Split the value of --phases; empty if not given. Raises ConfigError if it has no names."""
    if text is None:
        return ()
    found = tuple(name.strip() for name in text.split(",") if name.strip())
    if not found:
        raise ConfigError(("--phases is empty: list phase names, as in --phases warm,soak",))
    return found


def choose_phases(suite: Suite, wanted: tuple[str, ...]) -> Suite:
    """Keep only the named phases (all if none), in file order. Raises ConfigError for unknown names."""
    if not wanted:
        return suite
    known = [phase.name for phase in suite.phases]
    unknown = [name for name in dict.fromkeys(wanted) if name not in known]
    if unknown:
        mistakes = (_unknown(name, known) for name in unknown)
        raise ConfigError(tuple(f"{suite.source_path}: --phases: {text}" for text in mistakes))
    return replace(suite, phases=tuple(p for p in suite.phases if p.name in wanted))


def _unknown(name: str, known: list[str]) -> str:
    hint = did_you_mean(name, known) or f": choose from {', '.join(known)}"
    return f"unknown phase `{name}`{hint}"


def limit_s(text: str | None) -> float | None:
    """Parse --max-duration into seconds; None if not given. Raises ConfigError."""
    if text is None:
        return None
    try:
        return duration_s(text)
    except ValueError as error:
        raise ConfigError((f"--max-duration: {error}",)) from error


def footing(
    suite: Suite,
    inventory: Inventory,
    plan: Plan,
    *,
    election_timeout_s: float,
    cluster: ClusterFooting | None = None,
) -> Footing:
    """Collect everything that `plan` depends on. Reads known_hosts files."""
    return Footing(
        stressor_version=__version__,
        election_timeout_s=election_timeout_s,
        image=plan.image,
        inventory=inventory,
        known_hosts=_known_hosts(inventory),
        suite=suite,
        steps=plan.steps,
        cluster=cluster,
    )


def _known_hosts(inventory: Inventory) -> Mapping[str, tuple[str, ...]]:
    return {
        host.name: tuple(key for hop in ways for key in _keys(hop))
        for host in inventory.hosts
        if (ways := [h for r in host.routes for h in hops(r) if h.host_key is None])
    }


def _keys(route: Route) -> tuple[str, ...]:
    """Return the route's known_hosts keys; empty if the file is unreadable."""
    try:
        trust = trust_of(route)
    except Fault:
        return ()
    revoked = (f"revoked {key.kind} {key.blob}" for key in trust.revoked)
    return (*(f"{key.kind} {key.blob}" for key in trust.keys), *revoked)
