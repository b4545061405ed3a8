"""Quorum at the end of a run holds only on fresh samples from a majority."""

import pytest

from stressor.base.model.hosts import Host, Inventory, Role
from stressor.base.model.signals import Sample
from stressor.engine.controller.quorum import (
    HAS_LEADER_SIGNAL,
    WAL_FSYNC_SIGNAL,
    QuorumStatus,
    assess_quorum,
    can_recover_unattended,
    list_etcd_hosts,
)

PERIODS_S = {HAS_LEADER_SIGNAL: 2.0, WAL_FSYNC_SIGNAL: 2.0}
MEMBERS = ("n1", "n2", "n3")
END_S = 100.0


def build_samples(
    host: str, leader: float | None = 1.0, *, writes: bool = True, at_s: float = 99.0
) -> dict[tuple[str, str], Sample]:
    """Return a member's latest samples. With `leader` None it has no has_leader sample."""
    values = {HAS_LEADER_SIGNAL: leader, WAL_FSYNC_SIGNAL: 0.003 if writes else None}
    return {(signal, host): Sample(at_s, signal, host, value) for signal, value in values.items() if value is not None}


HEALTHY, LOST = build_samples("n1") | build_samples("n2") | build_samples("n3"), QuorumStatus.LOST


@pytest.mark.parametrize(
    ("newest", "quorum", "reason"),
    [
        (HEALTHY, QuorumStatus.HOLDS, ""),
        (build_samples("n1") | build_samples("n2"), QuorumStatus.HOLDS, "n3 not responding"),
        (
            build_samples("n1") | build_samples("n2") | build_samples("n3", 0.0),
            QuorumStatus.HOLDS,
            "n3 without a leader",
        ),
        (build_samples("n1") | build_samples("n2", 0.0) | build_samples("n3", 0.0), LOST, "n2, n3 without a leader"),
        (build_samples("n1", 0.0), QuorumStatus.UNKNOWN, "n1 without a leader; n2, n3 not responding"),
        ({}, QuorumStatus.UNKNOWN, "n1, n2, n3 not responding"),
    ],
)
def test_quorum_needs_a_majority_with_a_leader(
    newest: dict[tuple[str, str], Sample], quorum: QuorumStatus, reason: str
) -> None:
    assessment = assess_quorum(MEMBERS, newest, PERIODS_S, END_S)
    assert (assessment.quorum, assessment.reason) == (quorum, reason)


def test_i4_stale_samples_do_not_count() -> None:
    newest = build_samples("n1") | build_samples("n2", at_s=93.9) | build_samples("n3", at_s=93.9)
    assert assess_quorum(MEMBERS, newest, PERIODS_S, END_S).quorum is QuorumStatus.UNKNOWN
    newest = build_samples("n1") | build_samples("n2", at_s=94.0)
    assert assess_quorum(MEMBERS, newest, PERIODS_S, END_S).quorum is QuorumStatus.HOLDS


def test_quorum_is_unknown_if_writes_do_not_complete() -> None:
    newest = build_samples("n1", writes=False) | build_samples("n2", writes=False) | build_samples("n3")
    assessment = assess_quorum(MEMBERS, newest, PERIODS_S, END_S)
    assert assessment.quorum is QuorumStatus.UNKNOWN
    assert assessment.reason == "n1, n2 with a leader, but no recent write was seen"


def test_i4_quorum_without_members_is_unknown() -> None:
    assert assess_quorum((), HEALTHY, PERIODS_S, END_S).quorum is QuorumStatus.UNKNOWN


def test_etcd_hosts_exclude_bystanders() -> None:
    plane, data = frozenset({Role.CONTROL_PLANE}), "/var/lib/etcd"
    cluster_hosts = (Host("cp", (), plane), Host("w", (), frozenset({Role.WORKER})))
    other = Host("b", (), frozenset({Role.BYSTANDER}), etcd_data_dir=data)
    assert [host.name for host in list_etcd_hosts((*cluster_hosts, other))] == ["cp"]
    external = Host("etcd1", (), plane, etcd_data_dir=data)
    assert [host.name for host in list_etcd_hosts((*cluster_hosts, external))] == ["etcd1"]


def test_unattended_recovery_needs_an_inventory_setting() -> None:
    assert not can_recover_unattended(Inventory("prod", ()))
    assert can_recover_unattended(Inventory("staging", (), recover_unattended=True))
    assert can_recover_unattended(Inventory("lab", (), disposable=True))
