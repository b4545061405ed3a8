"""The reasons why a phase cannot run safely on a cluster, and the command that removes them."""

import re
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace
from pathlib import Path

from stressor.base.common.bystanders import REASON_PLACEHOLDER, format_declare_commands
from stressor.base.common.run_options import RunOptions
from stressor.base.model.hosts import Inventory, Role
from stressor.base.model.plans import Phase, Plan
from stressor.load.plan.search_ranges import is_capacity_search
from stressor.load.plan.service import PlanSource, build_plan_options
from stressor.load.plan.suites import format_phase_file_argument
from stressor.load.plan.workers_only import UNWATCHED_ETCD_CHECK, list_phases_needing_reason
from stressor.measure.registry import get_workload, has_judged_objective, list_unmet_requirements
from stressor.safety.storage.isolation import Isolation, IsolationFinding, check_bystanders_declared

_STEP_LABEL = re.compile(r"^step \d+ \([^)]*\): ")


@dataclass(frozen=True, slots=True)
class Obstacle:
    """One reason why a phase cannot run. It is removed by running `commands`, and then the phase with `settings`
    (PHASE.KEY=VALUE), a reason for `check_to_accept`, and one for unknown storage if `needs_storage_reason`.

    Preflight refuses a phase that is not optional for most obstacles. The others have a `refusal_code`.
    """

    reason: str
    commands: tuple[str, ...] = ()
    check_to_accept: str = ""
    needs_storage_reason: bool = False
    settings: tuple[str, ...] = ()
    allows_fallback: bool = True
    refusal_code: str = ""


def join_reasons(obstacles: Sequence[Obstacle]) -> str:
    return "; ".join(dict.fromkeys(obstacle.reason for obstacle in obstacles))


def format_enabling_command(source: PlanSource, options: RunOptions, name: str, obstacles: Sequence[Obstacle]) -> str:
    """Return the command that removes all the obstacles and runs only the phase `name`."""
    advised = replace(
        build_plan_options(source),
        phasefile=get_suite_argument(source),
        phases=name,
        overrides=tuple(text for text in source.overrides if text.startswith(f"{name}.")),
        config=options.config,
        inventory=options.inventory,
        pull_secret=options.pull_secret,
        accept_unknown_storage=options.accept_unknown_storage,
        accept=options.accept,
    )
    commands: list[str] = []
    for obstacle in dict.fromkeys(obstacles):
        commands += obstacle.commands
        advised = advised.add_settings(obstacle.settings)
        if obstacle.check_to_accept:
            advised = replace(advised, accept=(*advised.accept, f"{obstacle.check_to_accept}={REASON_PLACEHOLDER}"))
        if obstacle.needs_storage_reason:
            advised = replace(advised, accept_unknown_storage=REASON_PLACEHOLDER)
    commands.append(advised.format_command("run"))
    return " && ".join(dict.fromkeys(commands))


def get_suite_argument(source: PlanSource) -> str:
    """Return the PHASEFILE argument. A saved plan takes no other options, so this is the file behind it."""
    return format_phase_file_argument(Path(source.phasefile if source.is_saved_plan else source.path))


def needs_probe(phase: Phase) -> bool:
    """Return whether the phase has no answer without the latency probe."""
    return has_judged_objective(phase) or is_capacity_search(phase)


def list_inventory_obstacles(phase: Phase, plan: Plan, inventory: Inventory, options: RunOptions) -> Iterator[Obstacle]:
    """Yield what is known without contacting the cluster. `plan` has only this phase."""
    workload = get_workload(phase.kind)
    if inventory.workers_only and workload.search and workload.search.build_fallback_phase is not None:
        yield Obstacle("the provider runs the API servers (workers-only mode), so pods cannot address one of them")
        return
    if needs_probe(phase) and not plan.probe_rate_per_s:
        yield Obstacle("it needs the latency probe: remove `probe: off` from the phase file")

    # A workload needs bystanders if declaring them removes one of its errors.
    errors = list_unmet_requirements(plan, replace(inventory, bystanders_none_reason="assumed"))
    needs_bystanders = (
        workload.touches_storage or workload.is_soak or errors != list_unmet_requirements(plan, inventory)
    )
    if needs_bystanders and check_bystanders_declared(inventory):
        _, declare_none = format_declare_commands(inventory.source_path)
        reason = "the inventory does not say whether other clusters share the storage (if any do, use --bystander HOST)"
        yield Obstacle(reason, commands=(declare_none,))
    # All planned steps of a search are alike, so their errors differ only in the label.
    for error in dict.fromkeys(_STEP_LABEL.sub("", error) for error in errors):
        yield Obstacle(error)

    if inventory.workers_only and list_phases_needing_reason((phase,)) and UNWATCHED_ETCD_CHECK not in options.accepted:
        reason = "it writes to storage or to etcd, and the provider's etcd is not watched"
        yield Obstacle(reason, check_to_accept=UNWATCHED_ETCD_CHECK)


def list_storage_obstacles(
    phase: Phase, pairs: Sequence[IsolationFinding], inventory: Inventory, unknown_reason: str | None
) -> Iterator[Obstacle]:
    """Yield what `decide_storage_load` would refuse for these pairs of the phase's storage and an etcd's."""
    unproven = [] if inventory.disposable else [pair for pair in pairs if pair.isolation is not Isolation.DISJOINT]
    shared = [pair for pair in unproven if pair.isolation is Isolation.SHARED]
    unanswered = [pair for pair in unproven if pair.query_failed]
    if shared:
        pair = shared[0]
        reason = f"{pair.load_host} shares its storage with the etcd on {pair.etcd_host} ({pair.reason})"
        workers = inventory.list_hosts_with_role(Role.WORKER)
        if all(Role.CONTROL_PLANE in worker.roles for worker in workers):
            reason += "; add a worker with storage of its own"
        yield Obstacle(reason, settings=(f"{phase.name}.placement={{nodes: [NAME]}}",))
        return
    if unanswered:
        yield Obstacle(f"its storage could not be compared with etcd's ({unanswered[0].reason}): fix that")
        return
    if unproven and not unknown_reason:
        reason = f"the storage of {unproven[0].load_host} is not proven separate from etcd's"
        yield Obstacle(reason, needs_storage_reason=True)
    if obstacle := find_missing_ceiling(phase, pairs):
        yield obstacle


def find_missing_ceiling(phase: Phase, pairs: Sequence[IsolationFinding]) -> Obstacle | None:
    """A search looks for the disk's limit, and etcd may be on that disk. Only proof allows the default ceiling."""
    if phase.ramp_range is None or not is_capacity_search(phase) or not get_workload(phase.kind).touches_storage:
        return None
    # Without any pair, as on a managed cluster, nothing was compared and nothing is proven (I11).
    is_proven = bool(pairs) and all(pair.isolation is Isolation.DISJOINT for pair in pairs)
    if is_proven or phase.ramp_range.ceiling is not None:
        return None
    reason = "without proof of separate storage, you must choose the search's ceiling"
    return Obstacle(reason, settings=(f"{phase.name}.ramp.to=IOPS",), refusal_code="storage-search-needs-ceiling")
