"""Clusters whose members hold a given kind of data, and the facts that the probes would collect from them."""

from collections.abc import Sequence
from dataclasses import dataclass, replace
from typing import Any

from stressor.safety.etcd.diagnose import member_data
from stressor.safety.etcd.model.facts import DataKind, MemberData, MemberFacts
from stressor.safety.etcd.model.readings import Distro, FilesystemSpace, ListedMember
from tests.support import etcd_clusters
from tests.support.etcd_members import make_status

UID = "uid"
OTHER_UID = "other-uid"
_BAD_WAL = '{"level":"fatal","msg":"failed to read WAL, cannot be repaired","error":"walpb: crc mismatch"}'
_CANNOT_JOIN = '{"level":"fatal","msg":"discovery failed","error":"member count is unequal"}'


@dataclass(frozen=True)
class SimulatedMember:
    """The true state of a member. An UNKNOWN one is intact, but the diagnosis cannot read its data.

    `has_files` False: a stopped EMPTY member has no db at all, and OTHER_CLUSTER has no kube-system yet.
    """

    host: str
    kind: DataKind = DataKind.THIS_CLUSTER
    is_running: bool = True
    revision: int = 500
    has_files: bool = True

    @property
    def is_intact(self) -> bool:
        return self.kind in (DataKind.THIS_CLUSTER, DataKind.UNKNOWN)

    @property
    def entry(self) -> ListedMember:
        return ListedMember(self.host[1] * 2, self.host, (f"https://10.0.0.{self.host[1]}:2380",))

    def read_data(self) -> MemberData:
        if self.kind is DataKind.UNKNOWN:
            return MemberData()
        if self.kind is DataKind.EMPTY:
            return MemberData(revision=0, has_wal=self.is_running)
        if self.kind is not DataKind.OTHER_CLUSTER:
            return MemberData(revision=self.revision, cluster_uid=UID, has_wal=True)
        uid = OTHER_UID if self.has_files else None
        return MemberData(revision=self.revision, cluster_uid=uid, lacks_namespace=uid is None, has_wal=True)


def collect_facts(members: Sequence[SimulatedMember], distro: Distro = Distro.KUBEADM) -> tuple[MemberFacts, ...]:
    """Return the classified facts, as the collector does."""
    return member_data.classify_members([probe_member(member, members, distro) for member in members], UID)


def probe_member(member: SimulatedMember, members: Sequence[SimulatedMember], distro: Distro) -> MemberFacts:
    """Return the facts before their classification."""
    host = member.host
    fields: dict[str, Any] = {
        "data": member.read_data(),
        "has_db": member.kind is not DataKind.EMPTY or member.is_running or member.has_files,
        "member_name": host,
        "peer_urls": member.entry.peer_urls,
        "client_urls": (f"https://10.0.0.{host[1]}:2379",),
        "client_files": etcd_clusters.FILES,
        "storage": FilesystemSpace(2**30),
        "manifest": "/etc/kubernetes/manifests/etcd.yaml" if distro is Distro.KUBEADM else None,
    }
    if not member.is_running:
        logs = {DataKind.DAMAGED: (_BAD_WAL,), DataKind.EMPTY: (_CANNOT_JOIN,)}
        return etcd_clusters.down(host, distro, log_tail=logs.get(member.kind, ()), **fields)
    if member.kind is DataKind.DAMAGED:
        log = ("tocommit(9) is out of range [lastIndex(3)]",)
        return etcd_clusters.unresponsive(host, distro, log_tail=log, **fields)

    # Members without the data form a cluster of their own, under the old cluster ID.
    listed = members if member.is_intact else [other for other in members if other.kind is member.kind]
    running = [other for other in listed if other.is_running and other.is_intact == member.is_intact]
    fields["members"] = tuple(other.entry for other in listed)
    status = make_status(host, member_id=member.entry.member_id, leader=None, version="3.6.5")
    if 2 * len(running) <= len(listed):
        return etcd_clusters.leaderless(host, distro, status=(status,), **fields)
    return etcd_clusters.healthy(host, distro, status=(replace(status, leader=running[0].entry.member_id),), **fields)
