"""A rolling reboot that switches PSI: each host in turn is drained, rebooted and verified.

The first failure stops it. It keeps no state between invocations, so running it again resumes the work.
"""

from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from typing import Protocol

from stressor.base.errors import KubeError, Refused
from stressor.base.model.hosts import Host
from stressor.track.psi.reboot.policy import (
    BootLoader,
    BootState,
    NodeBootStatus,
    build_reboot_argv,
    build_set_psi_argv,
    find_cluster_problems,
    find_pending_recovery,
    find_reboot_blockers,
    find_unsupported_hosts,
    order_for_reboot,
)
from stressor.track.psi.reboot.session import (
    PROBE_TIMEOUT_S,
    HostOperations,
    MaintenanceHalted,
    MaintenanceSession,
    describe_failure,
    map_hosts,
    wait_until_clear,
)

MAX_SNAPSHOT_AGE_S = 120.0
"""The maximum age of the cluster snapshot before a reboot. A snapshot takes at most a minute; an older one means that
this process was stopped or its machine was suspended."""


class NodeDrainer(Protocol):
    """Drains and uncordons nodes. Implemented by `kube.drain`."""

    def drain(self, node: str, deadline_s: float, check: Callable[[], None]) -> None: ...

    def uncordon(self, node: str) -> None: ...


def survey_hosts(
    host_ops: HostOperations, hosts: Sequence[Host], loader: BootLoader, *, on: bool | None
) -> dict[Host, BootState]:
    """Return each host's boot state in reboot order, if all can be switched to `on` (None: both ways).

    Changes nothing. Raises Refused with all the reasons.
    """
    states, cluster = map_hosts(host_ops.read_boot_state, order_for_reboot(hosts)), host_ops.snapshot_cluster()
    boots = {host: boot for host, boot in states.items() if isinstance(boot, BootState)}
    reasons = [*find_unsupported_hosts(states, loader), *find_cluster_problems(cluster)]
    for host, boot in boots.items():
        reasons += find_reboot_blockers(host, boot, cluster) if boot.psi is not on else ()
        # An interrupted maintenance may have left it cordoned, which leaves less capacity for the next drain.
        node = cluster.find_node(boot)
        if node is not None and node.cordoned and len(hosts) > 1:
            reasons.append(f"{host.name}: {_describe_cordon(node)}; or use --host to select only it, or to exclude it")
    if reasons:
        raise Refused("\n".join(reasons), code="reboot-precondition-failed")
    return boots


@dataclass(slots=True)
class RollingReboot:
    """Reboots hosts one at a time.

    `timeout_s` applies to each drain, boot and wait for a healthy cluster. `leftovers` lists, by host, what the
    operator must know if it stops now. `check_permit` is `MaintenancePermit.check_permit`.
    """

    host_ops: HostOperations
    drainer: NodeDrainer
    session: MaintenanceSession
    loader: BootLoader
    timeout_s: float
    check_permit: Callable[[Sequence[Host]], Sequence[str]]
    leftovers: dict[str, list[str]] = field(default_factory=dict, init=False)
    rebooted: list[str] = field(default_factory=list, init=False)

    def reboot(self, host: Host, *, on: bool) -> BootState:
        """Reboot the host with PSI on or off, whatever its current state. Raises MaintenanceHalted."""
        return self._cycle_host(host, self._require_supported(host), on=on)

    def switch_psi(self, host: Host, *, on: bool) -> None:
        """Like `reboot`, but if the host is already in that state, only persist the setting."""
        boot = self._require_supported(host)
        if boot.psi is not on:
            self._cycle_host(host, boot, on=on)
            return
        self._set_kernel_argument(host, boot, on=on)
        node = self.host_ops.snapshot_cluster().find_node(boot)
        self.leftovers[host.name] = [_describe_cordon(node)] if node is not None and node.cordoned else []

    def _require_supported(self, host: Host) -> BootState:
        boot = self.host_ops.read_boot_state(host)
        reasons = [*find_unsupported_hosts({host: boot}, self.loader)]
        if reasons or isinstance(boot, str):
            raise MaintenanceHalted("; ".join(reasons))
        return boot

    def _cycle_host(self, host: Host, boot: BootState, *, on: bool) -> BootState:
        node, _ = self._wait_until_safe(host, boot)
        notes = self.leftovers[host.name] = []
        try:
            self._prepare_reboot(host, boot, node, on=on)
        except MaintenanceHalted:
            self._uncordon_node(host, node)
            raise
        notes.append("a reboot was requested, and the host has not been healthy since")
        new = self._reboot_and_wait(host, boot)
        wait_until_clear(
            self.session, lambda: [*find_pending_recovery(node, new, self.host_ops.snapshot_cluster())], self.timeout_s
        )
        notes[:] = [] if node is None else [_describe_cordon(node)]
        self.rebooted.append(host.name)
        if not self._uncordon_node(host, node):
            raise MaintenanceHalted(f"{host.name} rebooted, but could not be uncordoned")
        if new.psi is not on:
            notes.append(f"psi={on:d} was set with {self.loader}, but the kernel ignores it")
            raise MaintenanceHalted(f"{host.name} rebooted, but without psi={on:d}: run `stressor psi status`")
        self.session.record_note(host.name, f"verified: psi={on:d}, the cluster is healthy")
        return new

    def _wait_until_safe(self, host: Host, boot: BootState) -> tuple[NodeBootStatus | None, float]:
        """Wait until the host can be rebooted safely. Returns its node and the start time of that snapshot."""
        node, started_s = None, 0.0

        def list_blockers() -> list[str]:
            nonlocal node, started_s
            started_s, cluster = self.session.now_s(), self.host_ops.snapshot_cluster()
            node = cluster.find_node(boot)
            blockers = find_reboot_blockers(host, boot, cluster)
            return [*find_cluster_problems(cluster), *blockers, *self.check_permit([host])]

        wait_until_clear(self.session, list_blockers, self.timeout_s)
        return node, started_s

    def _prepare_reboot(self, host: Host, boot: BootState, node: NodeBootStatus | None, *, on: bool) -> None:
        """Drain the node and set the argument, then check again: a drain can be slow and affect other nodes."""
        if node is not None:
            self._drain_node(host, node)
        self._set_kernel_argument(host, boot, on=on)
        current, snapshot_s = self._wait_until_safe(host, boot)
        if current is not None and not current.cordoned:
            raise MaintenanceHalted(f"node {current.name} was uncordoned by another user: it may have pods again")
        self.session.begin_step(host.name, "reboot")
        if self.session.now_s() - snapshot_s > MAX_SNAPSHOT_AGE_S:
            raise MaintenanceHalted(
                f"the last cluster check is older than {MAX_SNAPSHOT_AGE_S:g} s, so the host was not rebooted"
            )

    def _drain_node(self, host: Host, node: NodeBootStatus) -> None:
        self.session.begin_step(host.name, f"drain node {node.name}")
        self.leftovers[host.name].append(_describe_cordon(node))
        try:
            self.drainer.drain(node.name, self.timeout_s, self.session.wait)
        except KubeError as error:
            raise MaintenanceHalted(str(error)) from error

    def _set_kernel_argument(self, host: Host, boot: BootState, *, on: bool) -> None:
        self.session.begin_step(host.name, f"set psi={on:d} with {self.loader}")
        self.leftovers.setdefault(host.name, []).append(f"its next boot may have psi={on:d}")
        outcome = self.host_ops.apply_change(host, build_set_psi_argv(boot, self.loader, on=on), self.timeout_s)
        if reason := describe_failure(outcome):
            raise MaintenanceHalted(f"{host.name}: {self.loader}: {reason}")

    def _reboot_and_wait(self, host: Host, boot: BootState) -> BootState:
        """Request the reboot once. Only a new boot ID shows that it happened, not the command's result."""
        outcome, new = self.host_ops.apply_change(host, build_reboot_argv(boot), PROBE_TIMEOUT_S), boot
        response = describe_failure(outcome) or "reboot requested"
        self.session.record_note(host.name, f"wait for its next boot ({response})")

        def list_pending() -> list[str]:
            nonlocal new
            state = self.host_ops.read_boot_state(host)
            if isinstance(state, str):
                return [f"{host.name} is not back: {state}"]
            new = state
            return [f"{host.name} has not rebooted ({response})"] * (state.boot_id == boot.boot_id)

        wait_until_clear(self.session, list_pending, self.timeout_s)
        self.session.record_note(host.name, "is up again")
        return new

    def _uncordon_node(self, host: Host, node: NodeBootStatus | None) -> bool:
        """Remove the cordon only if this maintenance set it. Returns False if that failed."""
        if node is None or node.cordoned or _describe_cordon(node) not in self.leftovers[host.name]:
            return True
        self.session.record_note(host.name, f"uncordon node {node.name}")
        try:
            self.drainer.uncordon(node.name)
        except KubeError as error:
            self.session.record_note(host.name, str(error))
            return False
        self.leftovers[host.name].remove(_describe_cordon(node))
        return True


def _describe_cordon(node: NodeBootStatus) -> str:
    return f"it is cordoned: `kubectl uncordon {node.name}`"
