"""Choose the source, the members and the procedure of a restore.

A surviving member comes first, because a snapshot loses all later writes. No command deletes anything. The procedures
follow etcd's disaster recovery guide, the backup guides of RKE2 and k3s, and OpenShift's and Talos's restore tools.
"""

from collections.abc import Iterable, Iterator
from dataclasses import replace

from stressor.safety.etcd.diagnose import symptoms
from stressor.safety.etcd.diagnose.diagnosis import SERVING_STATES
from stressor.safety.etcd.diagnose.membership import match_members
from stressor.safety.etcd.model.diagnosis import CauseKind, MemberState
from stressor.safety.etcd.model.facts import MemberFacts
from stressor.safety.etcd.model.readings import Distro, ListedMember
from stressor.safety.etcd.recover.cluster_view import WAITING_STATES, ClusterView, MemberView
from stressor.safety.etcd.recover.restore_steps.cluster_reset import build_cluster_reset_steps
from stressor.safety.etcd.recover.restore_steps.etcdutl import build_etcdutl_steps
from stressor.safety.etcd.recover.restore_steps.model import (
    SNAPSHOT_PLACEHOLDER,
    SNAPSHOT_WARNING,
    ApiHost,
    FileLocation,
    HostGroup,
    RestoreAction,
    RestoreInputs,
    RestoreMember,
    RestoreStep,
    StepCondition,
)

_UNUSABLE_STATES = frozenset(
    {MemberState.BAD_RAFT_LOG, MemberState.CORRUPT, MemberState.WEDGED_DISK, MemberState.UNKNOWN}
)
_UNUSABLE_CAUSES = frozenset({CauseKind.EMPTY_DATA_DIR, CauseKind.DAMAGED_DATA, CauseKind.CANNOT_JOIN})
_REPAIRABLE_CAUSES = frozenset(
    {CauseKind.DB_LOCKED, CauseKind.DISK_FULL, CauseKind.BAD_CONFIGURATION, CauseKind.VERSION_TOO_OLD}
)


def list_viable_voters(view: ClusterView) -> list[str]:
    """Hosts whose voter runs, may be running, or needs only a repair that keeps its data."""
    voters = [member for member in view.list_included_voters() if not member.facts.data.is_lost]
    return [
        member.host
        for member in voters
        if member.finding.state in SERVING_STATES | WAITING_STATES
        or (member.finding.state is MemberState.UNKNOWN and not member.is_unreachable)
        or view.get_blocker_kinds(member) & _REPAIRABLE_CAUSES
    ]


def list_survivors(view: ClusterView) -> list[MemberView]:
    """Return the reachable voters whose data is not known to be unusable.

    etcd that starts without a quorum serves no client, so an unresponsive or stopped member counts too.
    """
    return [
        member
        for member in view.list_included_voters()
        if member.finding.state not in _UNUSABLE_STATES
        and not member.facts.data.is_lost
        and member.facts.has_db is not False
        and not view.get_blocker_kinds(member) & _UNUSABLE_CAUSES
    ]


def choose_survivor(view: ClusterView) -> MemberView | None:
    """Return the survivor with the newest data, or None if there is none."""
    return max(list_survivors(view), key=lambda member: _get_log_position(member.facts), default=None)


def _get_log_position(facts: MemberFacts) -> tuple[int, bool]:
    """The committed raft index. The term says nothing: it grows on an isolated member."""
    return facts.raft_index, symptoms.is_running(facts) is True


def describe_survivor(survivor: MemberView | None) -> str:
    """One line on what the procedure starts from."""
    if survivor is None:
        return f"no reachable member has usable data: restore a snapshot. {SNAPSHOT_WARNING}"
    if survivor.facts.status:
        return f"{survivor.host} has the newest data that a member reports (raft index {survivor.facts.raft_index})"
    return f"{survivor.host} is reachable, but its etcd does not respond: its data is not verified"


def plan_restore(
    view: ClusterView, survivor: MemberView | None, *, survivor_only: bool = False
) -> tuple[RestoreStep, ...]:
    """Return the procedure for hosts that were only diagnosed. Values that need more are placeholders.

    With `survivor_only`, the survivor becomes a cluster of one, and no snapshot is offered in its place.
    """
    inputs = build_restore_inputs(view, None if survivor is None else survivor.host)
    if survivor_only:
        dropped = (*inputs.members[1:], *inputs.dropped)
        inputs = replace(inputs, members=inputs.members[:1], dropped=dropped, snapshot=None)
    return build_restore_steps(inputs)


def build_restore_steps(inputs: RestoreInputs) -> tuple[RestoreStep, ...]:
    """Return the distribution's procedure; empty if no usable host has a known distribution."""
    if not inputs.members:
        return ()
    first = inputs.members[0]
    steps = list(_build_safety_steps(inputs))
    match first.distro:
        case Distro.KUBEADM | Distro.SYSTEMD:
            steps += build_etcdutl_steps(inputs)
        case Distro.RKE2 | Distro.K3S:
            steps += build_cluster_reset_steps(inputs)
        case Distro.OPENSHIFT:
            steps += _build_openshift_steps(inputs)
        case Distro.TALOS:
            command = ("talosctl", "-n", first.address, "bootstrap", f"--recover-from={SNAPSHOT_PLACEHOLDER}")
            description = f"restore a snapshot. {SNAPSHOT_WARNING}"
            steps.append(RestoreStep(RestoreAction.RESET, (HostGroup.OPERATOR,), description, (command,)))
        case None:
            return ()
    return _merge_equal_steps(steps)


def build_restore_inputs(
    view: ClusterView, survivor_host: str | None, stored_members: tuple[ListedMember, ...] = ()
) -> RestoreInputs:
    """Sort the hosts into members of the new cluster and the rest.

    `stored_members` is the member list in the source's database. It counts only if no member reports one.
    """
    facts = [member.facts for member in view.members]
    reported_members = symptoms.get_member_list(facts)
    listed_members = reported_members or stored_members
    entries = match_members([replace(member, members=listed_members) for member in facts])
    members, dropped, lost = list[RestoreMember](), list[RestoreMember](), list[RestoreMember]()
    for member in view.members:
        entry = entries.get(member.host)
        restore_member = _describe_member(member.facts, entry, is_entry_current=bool(reported_members))
        if member.host == survivor_host:
            members.insert(0, restore_member)
        elif is_lost(view, member):
            # As voters of the new cluster, the lost hosts would leave it without a quorum too.
            lost.append(restore_member)
        elif member.host in view.non_voters:
            dropped.append(restore_member)
        else:
            members.append(restore_member)

    options, lost_hosts = view.options, [member.host for member in lost]
    # The etcd hosts alone do not show all API servers.
    api_hosts = [ApiHost(host) for host in options.control_plane_hosts if host not in lost_hosts]
    verify_command = ["stressor", "etcd", "restore", *options.target_args, "--verify"]
    for host in lost_hosts:
        verify_command += ["--powered-off", host]
    return RestoreInputs(
        restore_id=f"stressor-{options.recovery_id}",
        members=tuple(members),
        dropped=tuple(dropped),
        lost=tuple(lost),
        hostless_members=tuple(entry.name for entry in listed_members if entry.name and entry not in entries.values()),
        has_survivor=survivor_host is not None,
        snapshot=FileLocation("", SNAPSHOT_PLACEHOLDER),
        api_hosts=tuple(api_hosts or [ApiHost(HostGroup.CONTROL_PLANE)]),
        node_hosts=(HostGroup.NODES,),
        old_cluster_id=min(symptoms.list_cluster_ids(facts), default=None),
        abort_command=options.abort or ("stressor", "abort", *options.target_args),
        verify_command=tuple(verify_command),
    )


def _describe_member(facts: MemberFacts, entry: ListedMember | None, *, is_entry_current: bool) -> RestoreMember:
    entry = entry or ListedMember("", "", ())
    name = facts.member_name or entry.name
    # `etcdctl member update` changes the list and leaves the flag as it was. But a snapshot's list may be older.
    peer_urls = facts.peer_urls or entry.peer_urls
    if is_entry_current and entry.peer_urls:
        peer_urls = entry.peer_urls
    client_urls = facts.client_urls or entry.client_urls
    data_dir = get_data_dir(facts)
    values = {"name": name, "peer URL": peer_urls, "client URL": client_urls, "data directory": data_dir}
    peer_urls = peer_urls or (f"PEER_URL_OF_{facts.host}",)
    return RestoreMember(
        host=facts.host,
        address=facts.addresses[0] if facts.addresses else facts.host,
        distro=facts.distro,
        name=name or f"NAME_OF_{facts.host}",
        peer_urls=peer_urls,
        advertised_peer_url=(facts.peer_urls or peer_urls)[0],
        client_url=client_urls[0] if client_urls else f"CLIENT_URL_OF_{facts.host}",
        data_dir=data_dir or "DATA_DIR",
        wal_dir=facts.wal_dir,
        unit=facts.unit,
        client_files=facts.client_files or facts.server_files,
        api_port=facts.api_port,
        unknown_values=tuple(label for label, value in values.items() if not value),
    )


def get_data_dir(facts: MemberFacts) -> str | None:
    """Return the member's data directory. A stopped RKE2 or k3s server has no process or manifest that names it."""
    if facts.data_dir is not None:
        return facts.data_dir.rstrip("/")
    if facts.distro in (Distro.RKE2, Distro.K3S):
        return f"/var/lib/rancher/{facts.distro}/server/db/etcd"
    return None


def is_lost(view: ClusterView, member: MemberView) -> bool:
    """Return whether the procedure cannot stop this host's etcd or write to its disk."""
    if member.is_unreachable or member.host in view.excluded.hosts:
        return True
    return member.facts.distro is None or member.finding.state is MemberState.WEDGED_DISK


def _build_safety_steps(inputs: RestoreInputs) -> Iterator[RestoreStep]:
    description = "stop all load. Only hosts that are powered off may stay unverified"
    yield RestoreStep(RestoreAction.STOP_LOAD, (HostGroup.OPERATOR,), description, (inputs.abort_command,))
    lost_names = [member.host for member in inputs.lost]
    lost_names += [f"the host of member {name}" for name in inputs.hostless_members]
    if lost_names:
        description = (
            f"confirm that these are powered off, and keep them off: {', '.join(lost_names)}. "
            "Old members that reach each other could serve as a second cluster"
        )
        yield RestoreStep(RestoreAction.POWER_OFF, (HostGroup.OPERATOR,), description)


def _build_openshift_steps(inputs: RestoreInputs) -> Iterator[RestoreStep]:
    hosts = (inputs.members[0].host,)
    if inputs.has_survivor:
        reset = ("sudo", "-E", "/usr/local/bin/quorum-restore.sh")
        yield RestoreStep(RestoreAction.RESET, hosts, "reset to one member, with its data", (reset,))
    restore = ("sudo", "-E", "/usr/local/bin/cluster-restore.sh", "BACKUP")
    description = f"first copy /var/lib/etcd-backup, which this overwrites. {SNAPSHOT_WARNING}"
    condition = StepCondition.PREVIOUS_FAILED if inputs.has_survivor else None
    yield RestoreStep(RestoreAction.RESET, hosts, description, (restore,), condition)


def _merge_equal_steps(steps: Iterable[RestoreStep]) -> tuple[RestoreStep, ...]:
    """Join consecutive steps that differ only in their hosts. Members must still rejoin one at a time."""
    merged: list[RestoreStep] = []
    for step in steps:
        is_repeat = bool(merged) and replace(merged[-1], hosts=step.hosts) == step
        if is_repeat and step.action is not RestoreAction.REJOIN:
            merged[-1] = replace(step, hosts=(*merged[-1].hosts, *step.hosts))
        else:
            merged.append(step)
    return tuple(merged)
