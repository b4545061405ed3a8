"""The run and hosts that an abort targets. Imported before the first line of output, so it must stay light."""

import os
import re
import time
from collections.abc import Mapping
from dataclasses import dataclass, field, replace
from enum import StrEnum

from stressor.access.ssh.options import SshOptions, build_hosts_from_options, require_usable_keys
from stressor.access.state.lifeline import Lifeline, RunEntry, get_state_dir
from stressor.access.state.lookup import is_run_current, list_possibly_active_runs
from stressor.base.errors import ConfigError
from stressor.base.model.hosts import Host, Transport
from stressor.base.model.outcomes import PROVEN, HostProof, HostState
from stressor.base.model.plans import RUN_ID_PATTERN
from stressor.safety.abort.cluster_selection import ClusterSelection, select_cluster
from stressor.safety.abort.skipped_clusters import UnusedLifelines, check_unused_lifelines


class FenceMode(StrEnum):
    """Whether to fence: no, yes unless etcd would lose quorum, or yes regardless."""

    NO = "no"
    YES = "yes"
    WITH_QUORUM = "with_quorum"


@dataclass(frozen=True, slots=True)
class AbortTarget:
    """The `run` to stop ("all": every run), on the hosts of `entry` or else on all lifeline hosts.

    `entry` is set only for a named run. `cluster` is None with --host. `is_cluster_named` is true with --cluster or
    --inventory. `inventory_path` is set if an inventory selected the cluster.
    """

    lifeline: Lifeline
    entry: RunEntry | None
    run: str
    reason: str
    budget_s: float
    cluster: str | None
    fence: FenceMode = FenceMode.NO
    is_cluster_named: bool = False
    inventory_path: str | None = None
    unused_lifelines: UnusedLifelines = field(default_factory=UnusedLifelines)
    other_hosts_budget_s: float | None = None

    @property
    def label(self) -> str:
        return "all runs" if self.run == "all" else f"run {self.run}"

    @property
    def needs_inventory_check(self) -> bool:
        """Whether the configured inventory may have hosts that belong in this abort."""
        return self.cluster is not None and self.entry is None and self.inventory_path is None

    def remaining_s(self, now_unix_s: float) -> float | None:
        """Return the remaining time of the named run. None for all runs, where one limit would also hit a later run."""
        return None if self.entry is None else compute_remaining_s(self.entry, now_unix_s)

    def find_only_run(self, now_unix_s: float) -> RunEntry | None:
        """Return the named run, or else the only known run that may be active."""
        candidates = list_possibly_active_runs(self.list_runs(), now_unix_s)
        return candidates[0] if len(candidates) == 1 else None

    def list_run_hosts(self) -> tuple[str, ...]:
        """Return the hosts of the known runs, those most likely to have load first."""
        names: list[str] = []
        for entry in reversed(self.list_runs()):
            names += entry.hosts
        return tuple(dict.fromkeys(names))

    def list_runs(self) -> tuple[RunEntry, ...]:
        """Return the targeted runs that this machine knows."""
        if self.entry is not None:
            return (self.entry,)
        return self.lifeline.open_runs if self.run == "all" and self.cluster else ()

    def list_stopped_runs(self, proofs: Mapping[str, HostProof]) -> tuple[str, ...]:
        """Return the known runs whose hosts are all proven clean."""
        clean = {name for name, proof in proofs.items() if proof.state in PROVEN}
        return tuple(e.run for e in self.list_runs() if e.hosts and clean >= set(e.hosts))


def compute_remaining_s(entry: RunEntry, now_unix_s: float) -> float | None:
    """Return the minimum time to keep killing late-starting load: until the deadline, capped at the run's length.

    Return None if the deadline has passed on the local clock, which may be wrong. The hosts then decide.
    """
    duration_s = entry.deadline_unix_s - entry.started_unix_s
    left_s = min(duration_s, entry.deadline_unix_s - now_unix_s)
    return left_s if left_s > 0.0 else None


def load_abort_target(
    options: SshOptions, cluster: str | None, inventory: str | None, reason: str, budget_s: float, fence: FenceMode
) -> tuple[ClusterSelection | None, AbortTarget]:
    """Build the target from a lifeline file or inventory, or from --host alone. Raises ConfigError."""
    run = options.run
    if run is not None and not re.fullmatch(RUN_ID_PATTERN, run):
        raise ConfigError((f"`{run}` is not a valid run ID. Use only a-z, 0-9 and `-`.",))
    if options.hosts:
        if cluster is not None:
            raise ConfigError(("--cluster and --host both select hosts. Use only one of them.",))
        if inventory is not None:
            raise ConfigError(("--inventory and --host both select hosts. Use only one of them.",))
        lifeline = Lifeline("--host", 0.0, build_hosts_from_options(options, os.environ))
        return None, AbortTarget(lifeline, None, run or "all", reason, budget_s, None, fence)
    if options != SshOptions((), run=run):
        raise ConfigError(("--user, --port, --key, --host-key, --sudo, --jump and --proxy-command require --host",))
    selection = select_cluster(cluster, run, inventory, "abort")
    target = select_abort_target(selection.lifeline, run, reason, budget_s, fence)
    inventory_path = None if selection.inventory is None else selection.inventory.path
    is_named = cluster is not None or inventory is not None
    unused = check_unused_lifelines(get_state_dir(os.environ), selection)
    return selection, replace(target, is_cluster_named=is_named, inventory_path=inventory_path, unused_lifelines=unused)


def select_abort_target(
    lifeline: Lifeline, run: str | None, reason: str, budget_s: float, fence: FenceMode
) -> AbortTarget:
    """Select the named run, or else all runs: another operator's load is not in this lifeline file (I12)."""
    entry = next((entry for entry in lifeline.runs if entry.run == run), None)
    return AbortTarget(lifeline, entry, run or "all", reason, budget_s, lifeline.cluster, fence)


def require_usable_hosts(options: SshOptions, target: AbortTarget) -> None:
    """Raise ConfigError if there is no host to contact, or if a key given with --host is unusable."""
    if options.hosts:
        require_usable_keys(options, target.lifeline.hosts)
    elif not list_target_names(target):
        # No host was contacted, so nothing is proven (I5). This must not look like "all clean".
        raise ConfigError(("the lifeline file lists no hosts, so nothing was stopped. Use --inventory or --host.",))


def list_target_names(target: AbortTarget) -> tuple[str, ...]:
    """Return the names of the hosts to verify, in the order to contact them."""
    if target.entry is not None:
        return target.entry.hosts
    cluster_names = [host.name for host in target.lifeline.hosts]
    required = set(cluster_names)
    for entry in target.list_runs():
        # A host that left the cluster after a run expired must not keep every later abort from succeeding.
        if is_run_current(entry, time.time()):
            required.update(entry.hosts)
    ordered = dict.fromkeys((*target.list_run_hosts(), *cluster_names))
    return tuple(name for name in ordered if name in required)


def has_route(host: Host) -> bool:
    return bool(host.routes) or host.transport is Transport.LOCAL


def resolve_target_hosts(
    target: AbortTarget, added: tuple[Host, ...] = ()
) -> tuple[tuple[Host, ...], dict[str, HostProof]]:
    """Return the hosts to contact, `added` last, and a default proof for each name.

    A host without a route is unverified (I5).
    """
    hosts_by_name = {host.name: host for host in (*target.lifeline.hosts, *added)}
    names = [*list_target_names(target), *(host.name for host in added)]
    hosts, proofs = [], {}
    for name in dict.fromkeys(names):
        host = hosts_by_name.get(name)
        if host is None:
            proofs[name] = HostProof(name, HostState.UNVERIFIED, detail="no route in the lifeline file")
        elif not has_route(host):
            proofs[name] = HostProof(name, HostState.UNVERIFIED, detail="no route without DNS: use --host IP")
        else:
            hosts.append(host)
            proofs[name] = HostProof(name, HostState.UNREACHABLE, detail="no answer within the budget")
    return tuple(hosts), proofs
