"""What an abort covers, and the check of the lifeline file against the configured inventory (I12).

The lifeline file may be older than the inventory, or describe another cluster. Its hosts alone then prove nothing about
the cluster that the operator means.
"""

from collections.abc import Iterator
from dataclasses import dataclass, field
from enum import StrEnum

from stressor.access.state.lookup import is_run_current
from stressor.base.errors import ConfigError
from stressor.base.model.hosts import Host
from stressor.safety.abort.cluster_selection import is_other_cluster, list_missing_hosts
from stressor.safety.abort.inventory_client import read_inventory_hosts
from stressor.safety.abort.skipped_clusters import SkippedCluster
from stressor.safety.abort.target import AbortTarget


@dataclass(frozen=True, slots=True)
class InventoryCheck:
    """How the configured inventory differs from the lifeline file.

    `problem` says why it was not read. `other_cluster` names its cluster, if that is not contacted.
    `has_name_conflict` means that the name is the same, but the cluster is not.
    """

    path: str | None = None
    missing_hosts: tuple[Host, ...] = ()
    problem: str | None = None
    other_cluster: str | None = None
    has_name_conflict: bool = False


def check_inventory(target: AbortTarget) -> InventoryCheck:
    """Read the configured inventory, if the target needs it, and compare it with the lifeline file."""
    if not target.needs_inventory_check:
        return InventoryCheck()
    try:
        inventory = read_inventory_hosts(None)
    except ConfigError as error:
        return InventoryCheck(problem=error.problems[0])
    if inventory is None:
        return InventoryCheck()
    configured = inventory.lifeline
    if configured.cluster != target.cluster:
        return InventoryCheck(inventory.path, other_cluster=configured.cluster)
    has_name_conflict = is_other_cluster(target.lifeline, configured)
    if has_name_conflict and target.is_cluster_named:
        # --cluster chooses the lifeline file. The load on the inventory's cluster may be someone else's test.
        return InventoryCheck(inventory.path, other_cluster=configured.cluster, has_name_conflict=True)
    missing_hosts = list_missing_hosts(target.lifeline, configured)
    return InventoryCheck(inventory.path, missing_hosts, has_name_conflict=has_name_conflict)


class HostScope(StrEnum):
    """The hosts that an abort contacts. The values appear in its JSON result."""

    CLUSTER = "cluster"
    RUN = "run"
    GIVEN = "given"


@dataclass(frozen=True, slots=True)
class AbortScope:
    """What the verdict covers. `run` is None for all runs.

    `is_uncertain` means that the operator may mean hosts that were not contacted, so the abort must not exit 0.
    """

    run: str | None = None
    hosts: HostScope = HostScope.CLUSTER
    cluster: str | None = None
    inventory: InventoryCheck = field(default_factory=InventoryCheck)
    is_uncertain: bool = False
    skipped_clusters: tuple[SkippedCluster, ...] = ()


def evaluate_scope(target: AbortTarget, inventory: InventoryCheck, now_unix_s: float) -> AbortScope:
    run = None if target.run == "all" else target.run
    if target.cluster is None:
        return AbortScope(run, HostScope.GIVEN)
    skipped = target.unused_lifelines.skipped
    if target.entry is not None:
        return AbortScope(run, HostScope.RUN, target.cluster, skipped_clusters=skipped)
    if target.is_cluster_named or run is not None:
        is_uncertain = False
    elif target.inventory_path is not None:
        # The configured inventory is only a default. The operator may mean a cluster that this machine has loaded.
        is_uncertain = bool(skipped)
    elif inventory.other_cluster is not None:
        # Only a current run shows that the operator means this cluster rather than the configured one.
        is_uncertain = not any(is_run_current(entry, now_unix_s) for entry in target.lifeline.open_runs)
    else:
        # An unreadable inventory must not give a better verdict than its contents could (I11).
        is_uncertain = inventory.problem is not None
    return AbortScope(run, HostScope.CLUSTER, target.cluster, inventory, is_uncertain, skipped)


def describe_scope(scope: AbortScope) -> Iterator[str]:
    """Yield what is covered, then what is not."""
    runs = "all runs" if scope.run is None else f"only run {scope.run}"
    if scope.hosts is HostScope.GIVEN:
        yield f"{runs}, only on the hosts given with --host"
    elif scope.hosts is HostScope.RUN:
        yield f"{runs}, on its hosts"
    elif scope.inventory.problem is not None:
        yield f"{runs}, only on the hosts in the lifeline file"
        yield f"inventory not checked: {scope.inventory.problem}"
        if scope.is_uncertain:
            yield f"correct that, or accept this scope with --cluster {scope.cluster}"
    else:
        yield f"{runs}, on all hosts of cluster {scope.cluster}"
    if scope.run is not None:
        yield "to stop all runs, abort without a run ID"
    if scope.inventory.other_cluster is not None:
        yield f"not checked: cluster {scope.inventory.other_cluster} of {scope.inventory.path}"
    for skipped in scope.skipped_clusters:
        yield f"not checked: cluster {skipped.name} ({skipped.reason})"
    if scope.inventory.has_name_conflict:
        yield f"the lifeline file and {scope.inventory.path} describe two clusters with one name"
