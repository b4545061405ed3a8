"""The run and hosts that an abort targets. Imported before the first line of output, so it must stay light."""

import os
import re
import time
from collections.abc import Mapping
from dataclasses import dataclass
from enum import StrEnum

from stressor.errors import ConfigError
from stressor.model import PROVEN, RUN_ID_PATTERN, Host, HostProof, HostState
from stressor.ssh.options import SshOptions, build_hosts_from_options, require_usable_keys
from stressor.state.lifeline import Lifeline, RunEntry, get_state_dir
from stressor.state.lookup import LifelineSelection, list_possibly_active_runs, select_lifeline


class FenceMode(StrEnum):
    """Whether to fence: no, yes unless etcd would lose quorum, or yes regardless."""

    NO = "no"
    YES = "yes"
    WITH_QUORUM = "with_quorum"


@dataclass(frozen=True, slots=True)
class AbortTarget:
    """The `run` to stop ("all": every run), on the hosts of `entry` or else on all lifeline hosts.

    `cluster` is None with --host.
    """

    lifeline: Lifeline
    entry: RunEntry | None
    run: str
    reason: str
    budget_s: float
    cluster: str | None
    fence: FenceMode = FenceMode.NO

    @property
    def label(self) -> str:
        return "all runs" if self.run == "all" else f"run {self.run}"

    def remaining_s(self, now_unix_s: float) -> float | None:
        """Return the minimum time to keep killing late-starting load: until the deadline, capped at the run's length.

        Return None if the deadline is unknown or has passed on the local clock, which may be wrong. The hosts then
        decide.
        """
        if self.entry is None:
            return None
        duration_s = self.entry.deadline_unix_s - self.entry.started_unix_s
        left_s = min(duration_s, self.entry.deadline_unix_s - now_unix_s)
        return left_s if left_s > 0.0 else None

    def list_runs(self) -> tuple[RunEntry, ...]:
        """Return the targeted runs that this machine knows."""
        if self.entry is not None:
            return (self.entry,)
        return self.lifeline.open_runs if self.run == "all" and self.cluster else ()

    def list_stopped_runs(self, proofs: Mapping[str, HostProof]) -> tuple[str, ...]:
        """Return the known runs whose hosts are all proven clean."""
        clean = {name for name, proof in proofs.items() if proof.state in PROVEN}
        return tuple(e.run for e in self.list_runs() if e.hosts and clean >= set(e.hosts))


def load_abort_target(
    options: SshOptions, cluster: str | None, reason: str, budget_s: float, fence: FenceMode
) -> tuple[LifelineSelection | None, AbortTarget]:
    """Build the target from a lifeline file, or from --host without reading one. Raises ConfigError."""
    run = options.run
    if run is not None and not re.fullmatch(RUN_ID_PATTERN, run):
        raise ConfigError((f"`{run}` is not a valid run ID. Use only a-z, 0-9 and `-`.",))
    if options.hosts:
        if cluster is not None:
            raise ConfigError(("--cluster and --host both select hosts. Use only one of them.",))
        lifeline = Lifeline("--host", 0.0, build_hosts_from_options(options, os.environ))
        return None, AbortTarget(lifeline, None, run or "all", reason, budget_s, None, fence)
    if options != SshOptions((), run=run):
        raise ConfigError(("--user, --port, --key, --host-key, --sudo, --jump and --proxy-command require --host",))
    selection = select_lifeline(get_state_dir(os.environ), cluster, run, time.time())
    return selection, select_abort_target(selection.lifeline, run, reason, budget_s, fence)


def select_abort_target(
    lifeline: Lifeline, run: str | None, reason: str, budget_s: float, fence: FenceMode
) -> AbortTarget:
    """Select the named run, else the only run that may be active, else all runs."""
    candidates = list_possibly_active_runs(lifeline.open_runs, time.time())
    if run is not None:
        candidates = tuple(entry for entry in lifeline.runs if entry.run == run)
    entry = candidates[0] if len(candidates) == 1 else None
    run = run or (entry.run if entry is not None else "all")
    return AbortTarget(lifeline, entry, run, reason, budget_s, lifeline.cluster, fence)


def require_usable_hosts(options: SshOptions, target: AbortTarget) -> None:
    """Raise ConfigError if there is no host to contact, or if a key given with --host is unusable."""
    if options.hosts:
        require_usable_keys(options, target.lifeline.hosts)
    elif not list_target_names(target):
        # No host was contacted, so nothing is proven (I5). This must not look like "all clean".
        raise ConfigError(("the lifeline file lists no hosts, so nothing was stopped. Use --host.",))


def list_target_names(target: AbortTarget) -> tuple[str, ...]:
    return tuple(h.name for h in target.lifeline.hosts) if target.entry is None else target.entry.hosts


def resolve_target_hosts(target: AbortTarget) -> tuple[tuple[Host, ...], dict[str, HostProof]]:
    """Return the hosts to contact and a default proof for each name. A host without a route is unverified (I5)."""
    names = list_target_names(target)
    reachable = {host.name: host for host in target.lifeline.hosts}
    hosts = tuple(reachable[name] for name in dict.fromkeys(names) if name in reachable)
    no_answer = HostState.UNREACHABLE, "no answer within the budget"
    no_route = HostState.UNVERIFIED, "no route in the lifeline file"
    states = {name: no_answer if name in reachable else no_route for name in names}
    return hosts, {n: HostProof(n, state, detail=detail) for n, (state, detail) in states.items()}
