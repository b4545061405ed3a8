"""Quorum at the end of a run holds only on fresh samples from a majority."""

import pytest

from stressor.core.quorum import LEADER, WRITES, Quorum, etcd_hosts, may_recover, sight
from stressor.model import Host, Inventory, Role, Sample

PERIODS_S = {LEADER: 2.0, WRITES: 2.0}
MEMBERS = ("n1", "n2", "n3")
END_S = 100.0


def said(
    host: str, leader: float | None = 1.0, *, writes: bool = True, at_s: float = 99.0
) -> dict[tuple[str, str], Sample]:
    """Return a member's latest samples. With `leader` None it has no has_leader sample."""
    words = {LEADER: leader, WRITES: 0.003 if writes else None}
    return {(signal, host): Sample(at_s, signal, host, value) for signal, value in words.items() if value is not None}


WELL, LOST = said("n1") | said("n2") | said("n3"), Quorum.LOST


@pytest.mark.parametrize(
    ("newest", "quorum", "reason"),
    [
        (WELL, Quorum.HOLDS, ""),
        (said("n1") | said("n2"), Quorum.HOLDS, "n3 not responding"),
        (said("n1") | said("n2") | said("n3", 0.0), Quorum.HOLDS, "n3 without a leader"),
        (said("n1") | said("n2", 0.0) | said("n3", 0.0), LOST, "n2, n3 without a leader"),
        (said("n1", 0.0), Quorum.UNKNOWN, "n1 without a leader; n2, n3 not responding"),
        ({}, Quorum.UNKNOWN, "n1, n2, n3 not responding"),
    ],
)
def test_a_majority_has_to_know_a_leader(newest: dict[tuple[str, str], Sample], quorum: Quorum, why: str) -> None:
    seen = sight(MEMBERS, newest, PERIODS_S, END_S)
    assert (seen.quorum, seen.why) == (quorum, why)


def test_i4_an_old_word_is_no_word() -> None:
    newest = said("n1") | said("n2", at_s=93.9) | said("n3", at_s=93.9)
    assert sight(MEMBERS, newest, PERIODS_S, END_S).quorum is Quorum.UNKNOWN
    newest = said("n1") | said("n2", at_s=94.0)
    assert sight(MEMBERS, newest, PERIODS_S, END_S).quorum is Quorum.HOLDS


def test_a_leader_whose_disk_hangs_is_believed_by_everybody_but_us() -> None:
    newest = said("n1", writes=False) | said("n2", writes=False) | said("n3")
    seen = sight(MEMBERS, newest, PERIODS_S, END_S)
    assert (seen.quorum, seen.why) == (Quorum.UNKNOWN, "n1, n2 not completing writes")


def test_i4_no_member_at_all_is_no_quorum() -> None:
    assert sight((), WELL, PERIODS_S, END_S).quorum is Quorum.UNKNOWN


def test_members_are_those_whose_etcd_is_known_and_never_a_bystander() -> None:
    plane, data = frozenset({Role.CONTROL_PLANE}), "/var/lib/etcd"
    own = (Host("cp", (), plane), Host("w", (), frozenset({Role.WORKER})))
    other = Host("b", (), frozenset({Role.BYSTANDER}), etcd_data_dir=data)
    assert [host.name for host in etcd_hosts((*own, other))] == ["cp"]
    apart = Host("etcd1", (), plane, etcd_data_dir=data)
    assert [host.name for host in etcd_hosts((*own, apart))] == ["etcd1"]


def test_nobody_recovers_a_cluster_unattended_that_is_not_marked_for_it() -> None:
    assert not may_recover(Inventory("prod", ()))
    assert may_recover(Inventory("staging", (), recover_unattended=True))
    assert may_recover(Inventory("lab", (), disposable=True))
