"""The run and hosts that an abort targets. Imported before the first line of output, so it must stay light."""

from collections.abc import Mapping
from dataclasses import dataclass
from enum import StrEnum

from stressor.model import PROVEN, Host, HostProof, HostState
from stressor.state.lifeline import Lifeline, RunEntry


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


def list_target_names(target: AbortTarget) -> tuple[str, ...]:
    return tuple(h.name for h in target.lifeline.hosts) if target.entry is None else target.entry.hosts


def resolve_target_hosts(target: AbortTarget) -> tuple[tuple[Host, ...], dict[str, HostProof]]:
    """Return the hosts to contact and a default proof for each name. A host without a route is unverified (I5)."""
    names = list_target_names(target)
    hosts = tuple(host for host in target.lifeline.hosts if host.name in names)
    reachable = {host.name for host in hosts}
    no_answer = HostState.UNREACHABLE, "no answer within the budget"
    no_route = HostState.UNVERIFIED, "no route in the lifeline file"
    states = {name: no_answer if name in reachable else no_route for name in names}
    return hosts, {n: HostProof(n, state, detail=detail) for n, (state, detail) in states.items()}
