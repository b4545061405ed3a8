"""Each host command uses a new connection, because none survives a reboot."""

import json
import shlex
from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from dataclasses import dataclass
from typing import Protocol, TypeVar

from stressor.controller.quorum import list_etcd_hosts
from stressor.core.reboots import BootState, NodeBootStatus, RebootClusterView
from stressor.errors import KubeError
from stressor.etcd.model import Diagnosis, MemberFacts
from stressor.etcd.recover.ansible import AnsibleTransport, parse_playbook_outcomes
from stressor.kube.model import Kube, NodeFacts
from stressor.model import Host
from stressor.probes import boot
from stressor.ssh.base import CommandOutcome, Completed, Remote, TimedOut, Unreachable, UnreachableReason
from stressor.ssh.command import get_last_line

PROBE_TIMEOUT_S = 20.0
"""For a login and a few reads, as in `diagnose`."""
MAX_PARALLEL_LOGINS = 8
"""Below the 10 concurrent logins at which a jump host's sshd starts to drop some (MaxStartups)."""
_T = TypeVar("_T")


class HostOperations(Protocol):
    """Access to hosts, the API and etcd. No method raises: failures are returned."""

    def read_boot_state(self, host: Host) -> BootState | str:
        """Return the host's boot state, or the reason why it is unknown."""
        ...

    def snapshot_cluster(self) -> RebootClusterView:
        """Take a new snapshot of the nodes and etcd."""
        ...

    def run(self, host: Host, argv: Sequence[str], deadline_s: float) -> CommandOutcome:
        """Run `argv` over SSH, at most once."""
        ...

    def apply_change(self, host: Host, argv: Sequence[str], deadline_s: float) -> CommandOutcome:
        """Like `run`, for a command that changes the host. It may go through Ansible."""
        ...


def map_hosts(function: Callable[[Host], _T], hosts: Sequence[Host]) -> dict[Host, _T]:
    """Call `function` for each host in parallel."""
    with ThreadPoolExecutor(MAX_PARALLEL_LOGINS, thread_name_prefix="maintenance") as pool:
        return dict(zip(hosts, pool.map(function, hosts), strict=True))


def describe_failure(outcome: CommandOutcome) -> str:
    """Return why a command is not known to have succeeded, or empty if it has."""
    match outcome:
        case Unreachable():
            return f"unreachable: {outcome.reason}: {outcome.detail}"
        case TimedOut():
            return f"no response within {outcome.after_s:.0f} s"
        case Completed():
            message = get_last_line(outcome.stderr) or get_last_line(outcome.stdout)
            return f"exit {outcome.returncode}: {message[:200]}" if outcome.returncode else ""


def get_stdout(outcome: CommandOutcome) -> str:
    """Return the stdout of a successful command, else empty."""
    if isinstance(outcome, Completed) and outcome.returncode == 0:
        return outcome.stdout.decode("utf-8", "replace")
    return ""


@dataclass(frozen=True, slots=True)
class SshHostOperations:
    """HostOperations over SSH. With `playbook_runner`, changes go through playbooks/host-change.yml."""

    hosts: tuple[Host, ...]
    connect: Callable[[Host, int], Remote]
    kube: Kube
    diagnose: Callable[[Sequence[Host]], tuple[Diagnosis, Sequence[MemberFacts]]]
    local_boot_id: str
    playbook_runner: AnsibleTransport | None = None

    def read_boot_state(self, host: Host) -> BootState | str:
        outcome = self.run(host, boot.build_boot_probe_argv(), PROBE_TIMEOUT_S)
        return boot.parse_boot_state(get_stdout(outcome)) or describe_failure(outcome) or "its output was truncated"

    def snapshot_cluster(self) -> RebootClusterView:
        nodes: tuple[NodeBootStatus, ...] | str
        try:
            nodes = tuple(map(_build_node_status, self.kube.list_nodes(deadline_s=PROBE_TIMEOUT_S)))
        except KubeError as error:
            nodes = str(error)
        etcd, _ = self.diagnose(list_etcd_hosts(self.hosts))
        return RebootClusterView(self.hosts, nodes, etcd, self.local_boot_id)

    def run(self, host: Host, argv: Sequence[str], deadline_s: float) -> CommandOutcome:
        with closing(self.open_remote(host)) as remote:
            return remote.run(argv, deadline_s=deadline_s)

    def open_remote(self, host: Host) -> Remote:
        """Connect on the first route that works, or else the last one.

        Routes are tried with a harmless command, because one that times out may still have run it.
        """
        *others, last = range(max(len(host.routes), 1))
        for route in others:
            remote = self.connect(host, route)
            if isinstance(remote.run(("true",), deadline_s=PROBE_TIMEOUT_S), Completed):
                return remote
            remote.close()
        return self.connect(host, last)

    def apply_change(self, host: Host, argv: Sequence[str], deadline_s: float) -> CommandOutcome:
        if self.playbook_runner is None:
            return self.run(host, argv, deadline_s)
        request = json.dumps({"host": host.name, "command": shlex.join(argv)})
        try:
            text, detail = self.playbook_runner.collect_answers("host-change", {}, 1, deadline_s, request)
            if text:
                return parse_playbook_outcomes(text)[host.name]["change"]
        except (OSError, ValueError, KeyError) as error:
            detail = f"ansible-runner: {error!r}"
        return Unreachable(host.name, UnreachableReason.LOST, detail)


def _build_node_status(facts: NodeFacts) -> NodeBootStatus:
    return NodeBootStatus(
        name=facts.name,
        boot_id=facts.boot_id,
        ready=facts.ready is True,
        cordoned=facts.unschedulable,
        control_plane=facts.control_plane or not {"master", "etcd"}.isdisjoint(facts.roles),
        addresses=facts.addresses,
    )
