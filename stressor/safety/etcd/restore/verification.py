"""Decide from the output of a restore's checks whether they passed. Output that cannot be read is a problem (I4)."""

import json
import re
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from itertools import zip_longest
from typing import Any

from stressor.base.model.outcomes import HostState
from stressor.safety.etcd.diagnose import symptoms
from stressor.safety.etcd.model.diagnosis import CauseKind, ClusterState, Diagnosis
from stressor.safety.etcd.model.facts import MemberFacts
from stressor.safety.etcd.recover.restore_steps.control_plane import CONTROLLERS
from stressor.safety.etcd.restore.model import RestorePlan
from stressor.safety.etcd.versions import describe_version, is_older

REQUIRED_RENEWALS = 2
"""A kubelet renews its lease every 10 s. By the second time, it has also replaced the restored status of its node."""
MIN_UPTIME_S = 15
"""A controller that cannot start exits sooner: the controller manager waits 10 s for its API server."""
_FALSE_VALUES = ("false", "f", "0")
_UNREADABLE = (ValueError, KeyError, TypeError, IndexError)


def _parse_json_lines(output: str) -> list[Any]:
    return [json.loads(line) for line in output.splitlines() if line.startswith(("{", "["))]


def evaluate_abort(exit_code: int, output: str, powered_off: Sequence[str]) -> tuple[list[str], list[str]]:
    """Return the problems and the warnings of `stressor abort --output json`."""
    if exit_code == 0:
        return [], []
    problems, warnings, is_explained = [], [], False
    try:
        document = json.loads(output)
        for host in document["hosts"]:
            name, is_unreachable = host["host"], host["state"] == HostState.UNREACHABLE
            if host["proven"]:
                continue
            is_explained = True
            if name in powered_off and host["state"] in (HostState.UNREACHABLE, HostState.KEY_CHANGED):
                continue
            if is_unreachable and name in document["scope"]["hosts_without_known_run"]:
                warnings.append(f"{name} is unreachable, so it was not checked for load. It is in no known run")
            else:
                problems.append(f"{name}: load is not proven dead ({host['state']}). Stop it, or use --powered-off")
    except _UNREADABLE:
        is_explained = False
    if not is_explained:
        problems.append(f"`stressor abort` exited with {exit_code}. Run it to see why")
    return problems, warnings


def find_older_programs(outputs: Mapping[str, str], plan: RestorePlan) -> list[str]:
    """Check what `etcd --version` printed on each member. The plan could not know it for an image without a tag."""
    problems = []
    for host, output in outputs.items():
        match = re.search(r"^etcd Version: (\S+)", output, re.MULTILINE)
        if match is not None and is_older(match[1], plan.etcd_version):
            found, needed = describe_version(match[1]), describe_version(plan.etcd_version)
            problems.append(f"{host} has {found}, which cannot read the data of {needed}. Install {needed} there")
    return problems


def find_snapshot_problems(outputs: Mapping[str, str], plan: RestorePlan) -> list[str]:
    """Check each member's copy of the snapshot. `outputs` has sha256sum's line, then etcdutl's status."""
    problems, checksums = [], set()
    for host, output in outputs.items():
        try:
            checksums.add(output.split()[0].lstrip("\\"))
            revision = int(_parse_json_lines(output)[0]["revision"])
        except _UNREADABLE:
            problems.append(f"{host}: the snapshot's status cannot be read")
            continue
        # A survivor's WAL may add revisions to its database.
        is_expected = revision >= plan.revision if plan.inputs.has_survivor else revision == plan.revision
        if not is_expected:
            problems.append(f"{host}: the snapshot has revision {revision}, and its source has {plan.revision}")
    if len(checksums) > 1:
        problems.append("the members' copies of the snapshot differ")
    return problems


def choose_hash_revision(output: str) -> int | None:
    """Return the revision at which to hash again, if a client has written between the members' hashes."""
    try:
        revisions = {int(endpoint["HashKV"]["header"]["revision"]) for endpoint in _parse_json_lines(output)[-1]}
    except _UNREADABLE:
        return None
    # The lowest may be the restored revision, which is marked compacted.
    return max(revisions) if len(revisions) > 1 else None


def find_member_problems(output: str, plan: RestorePlan, hash_revision: int | None = None) -> list[str]:
    """Check the restored cluster. `output` has etcdctl's member list, then each member's hash.

    `hash_revision` is the revision that was requested, if any. A header always has the member's newest.
    """
    try:
        member_list, endpoints = _parse_json_lines(output)
        names = sorted(member.get("name", "") for member in member_list["members"])
        results = [endpoint["HashKV"] for endpoint in endpoints]
        member_ids = {result["header"]["member_id"] for result in results}
        cluster_ids = {str(result["header"]["cluster_id"]) for result in results}
        revisions = {int(result["header"]["revision"]) for result in results}
        hashes = {result["hash"] for result in results}
    except _UNREADABLE:
        return ["the member list or the hashes cannot be read"]
    expected_names = sorted(member.name for member in plan.inputs.members)
    if names != expected_names or len(member_ids) != len(expected_names):
        return [f"the members are {', '.join(names)}, of which {len(member_ids)} answered. Expected: {expected_names}"]
    if len(cluster_ids) != 1 or plan.inputs.old_cluster_id in cluster_ids:
        return [f"the cluster IDs are {', '.join(sorted(cluster_ids))}. Expected: one new ID"]
    # A member that started on an empty directory, or on its old data, lacks the bump.
    if min(revisions) < plan.first_revision:
        return [f"a member has revision {min(revisions)}. The restored data has {plan.first_revision}"]
    if hash_revision is None and len(revisions) > 1:
        return ["the members are at different revisions, so their hashes cannot be compared"]
    if len(hashes) > 1:
        return [f"the members' hashes differ at revision {hash_revision or min(revisions)}"]
    return []


def list_unverified_etcd(diagnosis: Diagnosis, facts: Sequence[MemberFacts]) -> list[str]:
    """Return what a diagnosis leaves open, after a restore that the operator performed."""
    if diagnosis.cluster is not ClusterState.HEALTHY:
        return [f"etcd is not healthy: {diagnosis.cluster}", *diagnosis.causes]
    problems = [cause.message for cause in diagnosis.cause_details if cause.kind is CauseKind.VOTER_NOT_QUERIED]
    if symptoms.get_member_list(facts) is None:
        problems.append("the member list could not be read")
    hashes = {member.hashes[-1] if member.hashes else None for member in facts}
    if len(facts) > 1 and (None in hashes or len(hashes) > 1):
        problems.append("the members' hashes could not be compared at one revision")
    return problems


@dataclass(slots=True)
class NodeWatch:
    """Follows the nodes after a restore. Each is Ready in the restored data, whether or not its kubelet lives."""

    ready_nodes: set[str] = field(default_factory=set)
    addresses: dict[str, list[str]] = field(default_factory=dict)
    renew_times: dict[str, set[str]] = field(default_factory=dict)

    def observe(self, output: str) -> None:
        """Add one listing of the nodes and their leases."""
        self.ready_nodes, self.addresses = set(), {}
        for line in output.splitlines():
            match line.split():
                case ["node", name, ready, *addresses]:
                    self.addresses[name] = addresses
                    if ready == "ready=True":
                        self.ready_nodes.add(name)
                case ["lease", name, renew_time]:
                    self.renew_times.setdefault(name, set()).add(renew_time)
                case _:
                    continue

    def find_node(self, host: str, host_addresses: Iterable[str]) -> str | None:
        """Return the name of the host's node. Hosts that were given with `--host` are named by address."""
        if host in self.addresses:
            return host
        wanted = set(host_addresses)
        return next((name for name, addresses in self.addresses.items() if wanted.intersection(addresses)), None)

    def describe_problem(self, node: str | None) -> str:
        """Return why the node does not count as Ready, or an empty string."""
        if node is None:
            return "it is not a node of the restored cluster"
        if len(self.renew_times.get(node, ())) <= REQUIRED_RENEWALS:
            return "its kubelet does not renew its lease"
        return "" if node in self.ready_nodes else "its node is not Ready"


@dataclass(slots=True)
class ControllerWatch:
    """Follows the controller manager and the scheduler. One working instance of each is enough, on any host.

    `unelected` has the components that hold no lease in kube-system, with the uptime of their oldest process.
    """

    renew_times: dict[str, set[str]] = field(default_factory=dict)
    has_ready_pod: dict[str, bool] = field(default_factory=dict)
    unelected: dict[str, int] = field(default_factory=dict)
    lease_names: dict[str, str] = field(default_factory=dict)

    def observe(self, output: str) -> None:
        """Add one listing of the leases, pods and processes, in that order, from each API host."""
        self.has_ready_pod, self.unelected = {}, {}
        for line in output.splitlines():
            match line.split():
                case ["lease", name, *renew_time]:
                    self.renew_times.setdefault(name, set()).update(renew_time)
                case ["pod", name, ready]:
                    self.has_ready_pod[name] = self.has_ready_pod.get(name, False) or ready == "ready=True"
                case ["process", name, uptime_s, *argv] if uptime_s.isdecimal():
                    self._observe_process(name, int(uptime_s), argv)
                case _:
                    continue

    def _observe_process(self, name: str, uptime_s: int, argv: Sequence[str]) -> None:
        flags = {}
        for word, next_word in zip_longest(argv, argv[1:], fillvalue=""):
            flag, _, value = word.partition("=")
            flags[flag] = value or next_word
        lease_name = flags.get("--leader-elect-resource-name", name)
        self.lease_names[name] = lease_name
        is_election_off = flags.get("--leader-elect", "").lower() in _FALSE_VALUES
        is_lease_elsewhere = flags.get("--leader-elect-resource-namespace", "kube-system") != "kube-system"
        # A configuration file can do both too. Without one, a missing lease means that no instance was elected.
        is_configured_off = "--config" in flags and lease_name not in self.renew_times
        if is_election_off or is_lease_elsewhere or is_configured_off:
            self.unelected[name] = max(uptime_s, self.unelected.get(name, 0))

    def list_problems(self) -> list[str]:
        problems = []
        for name in CONTROLLERS:
            # The restore brings the lease back, so only its renewal shows a live leader.
            leases = (name, self.lease_names.get(name, name))
            if any(len(self.renew_times.get(lease, ())) > REQUIRED_RENEWALS for lease in leases):
                continue
            if name not in self.unelected:
                problems.append(f"{name}: no instance renews its lease in kube-system. Start it, or read its log")
            elif (uptime_s := self.unelected[name]) < MIN_UPTIME_S:
                problems.append(f"{name}: it has run for {uptime_s} s of the required {MIN_UPTIME_S} s. Read its log")
            elif self.has_ready_pod.get(name) is False:
                problems.append(f"{name}: its pod is not Ready. Read its log")
        return problems
