"""Resolution of `--without NAME` when host and member names differ."""

from dataclasses import replace

import pytest

from stressor.safety.etcd.model.facts import MemberFacts
from stressor.safety.etcd.model.readings import ListedMember
from stressor.safety.etcd.recover.cluster_view import ExcludedMembers, resolve_exclusions
from stressor.safety.etcd.recover.model import RecoveryLevel, RecoveryPlan, RecoveryRefusal
from tests.support import etcd_clusters

LIST = tuple(ListedMember(f"{n}{n}", f"etcd-{n}", (f"https://10.0.0.{n}:2380",)) for n in (1, 2, 3))


def make_identified(host: str) -> MemberFacts:
    """Return a member that reports its id."""
    return etcd_clusters.leaderless(host, members=LIST)


def resolve_names(*names: str, facts: tuple[MemberFacts, ...]) -> ExcludedMembers:
    return resolve_exclusions(facts, names)


ONE_UNREACHABLE = (make_identified("n1"), make_identified("n2"), etcd_clusters.unreachable("n3"))
TWO_UNREACHABLE = (make_identified("n1"), etcd_clusters.unreachable("n2"), etcd_clusters.unreachable("n3"))


@pytest.mark.parametrize("names", [["n3"], ["etcd-3"], ["33"], ["n3", "etcd-3"]])
def test_host_name_member_name_and_id_exclude_the_same_member(names: list[str]) -> None:
    """The other two report their ids, so the remaining entry is the third host's."""
    assert resolve_names(*names, facts=ONE_UNREACHABLE) == ExcludedMembers(frozenset({"n3"}))
    facts = (etcd_clusters.stopped("n1", member_name="etcd-1"), make_identified("n2"), etcd_clusters.unreachable("n3"))
    decisions = etcd_clusters.decide(*facts, without=frozenset(names))
    assert RecoveryLevel.RESTART_ALL in [decision.level for decision in decisions if isinstance(decision, RecoveryPlan)]


def test_address_identifies_one_of_two_unreachable_hosts() -> None:
    known = replace(etcd_clusters.unreachable("n3"), addresses=("10.0.0.3",))
    assert resolve_names("etcd-3", facts=(*TWO_UNREACHABLE[:2], known)).hosts == {"n3"}


def test_a_member_that_may_be_on_either_of_two_hosts_is_refused() -> None:
    (decision,) = etcd_clusters.decide(*TWO_UNREACHABLE, without=frozenset({"etcd-3"}))
    assert isinstance(decision, RecoveryRefusal)
    assert decision.reasons == ("--without etcd-3 may mean n2, n3: name the host, or the member's id",)


def test_name_that_matches_two_hosts_is_refused() -> None:
    """n1 runs the member named n2, and vice versa."""
    crossed = (replace(LIST[0], name="n2"), replace(LIST[1], name="n1"), LIST[2])
    facts = tuple(etcd_clusters.leaderless(host, members=crossed) for host in etcd_clusters.HOSTS)
    assert resolve_names("n2", facts=facts).errors
    assert resolve_names("11", facts=facts).hosts == {"n1"}


def test_member_without_a_known_host_can_be_excluded() -> None:
    grown = (*LIST, ListedMember("44", "etcd-4", ("https://10.0.0.4:2380",)))
    facts = tuple(etcd_clusters.leaderless(host, members=grown) for host in etcd_clusters.HOSTS)
    assert resolve_names("etcd-4", facts=facts) == ExcludedMembers(member_ids=frozenset({"44"}))
