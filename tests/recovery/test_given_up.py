"""Resolution of `--without NAME` when host and member names differ."""

from dataclasses import replace

import pytest

from stressor.core.given_up import GivenUp, given_up
from stressor.core.ladder import Plan, Refusal, Rung
from stressor.core.member import ListedMember, MemberFacts
from tests.recovery import clusters as c

LIST = tuple(ListedMember(f"{n}{n}", f"etcd-{n}", (f"https://10.0.0.{n}:2380",)) for n in (1, 2, 3))


def seen(host: str) -> MemberFacts:
    """Return a member that reports its id."""
    return c.leaderless(host, members=LIST)


def meant(*names: str, facts: tuple[MemberFacts, ...]) -> GivenUp:
    return given_up(facts, names)


LEFT = (seen("n1"), seen("n2"), c.away("n3"))
TWO_LEFT = (seen("n1"), c.away("n2"), c.away("n3"))


@pytest.mark.parametrize("names", [["n3"], ["etcd-3"], ["33"], ["n3", "etcd-3"]])
def test_a_host_and_its_member_are_one(names: list[str]) -> None:
    """The other two report their ids, so the remaining entry is the third host's."""
    assert meant(*names, facts=LEFT) == GivenUp(frozenset({"n3"}))
    facts = (c.stopped("n1", member_name="etcd-1"), seen("n2"), c.away("n3"))
    decisions = c.decided(*facts, without=frozenset(names))
    assert Rung.RESTART_ALL in [one.rung for one in decisions if isinstance(one, Plan)]


def test_of_two_lost_hosts_an_address_says_which_is_meant() -> None:
    known = replace(c.away("n3"), addresses=("10.0.0.3",))
    assert meant("etcd-3", facts=(*TWO_LEFT[:2], known)).hosts == {"n3"}


def test_a_member_that_may_be_on_either_of_two_hosts_is_refused() -> None:
    (decision,) = c.decided(*TWO_LEFT, without=frozenset({"etcd-3"}))
    assert isinstance(decision, Refusal)
    assert decision.reasons == ("--without etcd-3 may mean n2, n3: name the host, or the member's id",)


def test_a_name_that_two_hosts_bear_is_refused() -> None:
    """n1 runs the member named n2, and vice versa."""
    crossed = (replace(LIST[0], name="n2"), replace(LIST[1], name="n1"), LIST[2])
    facts = tuple(c.leaderless(host, members=crossed) for host in c.HOSTS)
    assert meant("n2", facts=facts).mistakes
    assert meant("11", facts=facts).hosts == {"n1"}


def test_a_member_on_no_known_host_is_given_up_all_the_same() -> None:
    grown = (*LIST, ListedMember("44", "etcd-4", ("https://10.0.0.4:2380",)))
    facts = tuple(c.leaderless(host, members=grown) for host in c.HOSTS)
    assert meant("etcd-4", facts=facts) == GivenUp(others=frozenset({"44"}))
