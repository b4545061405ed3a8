"""What an abort covers, and the check of the lifeline file against the configured inventory (I12).

The lifeline file may be older than the inventory, or describe another cluster. Its hosts alone then prove nothing about
the cluster that the operator means.
"""

from collections.abc import Iterator
from dataclasses import dataclass, field
from enum import StrEnum

from stressor.abort.cluster_selection import is_other_cluster, list_missing_hosts
from stressor.abort.inventory_client import read_inventory_hosts
from stressor.abort.target import AbortTarget
from stressor.errors import ConfigError
from stressor.model import Host
from stressor.state.lookup import is_run_current


@dataclass(frozen=True, slots=True)
class InventoryCheck:
    """How the configured inventory differs from the lifeline file.

    `problem` says why it was not read. `other_cluster` is its cluster's name, if that differs. `has_name_conflict`
    means that the name is the same, but the cluster is not.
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
    missing_hosts = list_missing_hosts(target.lifeline, configured)
    has_name_conflict = is_other_cluster(target.lifeline, configured)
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


def evaluate_scope(target: AbortTarget, inventory: InventoryCheck, now_unix_s: float) -> AbortScope:
    run = None if target.run == "all" else target.run
    if target.cluster is None:
        return AbortScope(run, HostScope.GIVEN)
    if target.entry is not None:
        return AbortScope(run, HostScope.RUN, target.cluster)
    if target.is_cluster_named or run is not None:
        is_uncertain = False
    elif inventory.other_cluster is not None:
        # Only a current run shows that the operator means this cluster rather than the configured one.
        is_uncertain = not any(is_run_current(entry, now_unix_s) for entry in target.lifeline.open_runs)
    else:
        # An unreadable inventory must not give a better verdict than its contents could (I11).
        is_uncertain = inventory.problem is not None
    return AbortScope(run, HostScope.CLUSTER, target.cluster, inventory, is_uncertain)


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
    if scope.inventory.has_name_conflict:
        yield f"the lifeline file and {scope.inventory.path} describe two clusters with one name"
