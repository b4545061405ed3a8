"""Route order, the OpenSSH fallback and detours."""

from dataclasses import replace

import pytest

from stressor.engine.reach import (
    AROUND,
    DETOURS,
    Reach,
    Way,
    detours,
    own_ways,
    twin,
)
from stressor.model import Host, Route, Transport
from stressor.remote.base import UnreachableReason as Why
from stressor.remote.fallback import FALLS_BACK

GATE = Route("192.0.2.1", user="ops", key_path="/k/gate", host_key="ssh-ed25519 GATE")


def host(name: str, *addresses: str, jumps: tuple[Route, ...] = ()) -> Host:
    routes = (Route(a, host_key=f"ssh-ed25519 {name}", jumps=jumps) for a in addresses)
    return Host(name, tuple(routes))


def plain(one: Host, route: int = 0) -> Way:
    return Way(one, one, route)


TWO = host("n1", "10.0.0.1", "10.9.0.1")
NEAR = host("n2", "10.0.0.2", jumps=(GATE,))


def by_openssh(way: Way) -> Way:
    found = twin(way, Why.AUTH)
    assert found is not None
    return found


def test_routes_are_tried_in_their_order_by_the_hosts_transport() -> None:
    assert own_ways(TWO) == (plain(TWO), plain(TWO, 1))


def test_the_way_that_is_known_to_work_comes_first_and_once() -> None:
    assert own_ways(TWO, plain(TWO, 1)) == (plain(TWO, 1), plain(TWO))
    fallen = by_openssh(plain(TWO, 1))
    assert own_ways(TWO, fallen) == (fallen, plain(TWO))


def test_what_worked_for_the_host_as_it_was_says_nothing_of_it_now() -> None:
    assert own_ways(TWO, plain(replace(TWO, become=True), 1)) == (plain(TWO), plain(TWO, 1))


def test_a_detour_that_worked_does_not_replace_the_hosts_own_routes() -> None:
    (detour,) = detours(TWO, (plain(NEAR),), 1)[:1]
    assert own_ways(TWO, detour) == (plain(TWO), plain(TWO, 1), detour)


@pytest.mark.parametrize("why", list(Why))
def test_openssh_is_tried_where_it_may_do_better(why: Why) -> None:
    other = twin(plain(TWO, 1), why)
    if why not in {Why.AUTH, Why.PROTOCOL, Why.LOST}:
        assert other is None
        return
    assert other is not None
    assert (other.host.transport, other.route, other.of) == (Transport.OPENSSH, 1, TWO)
    assert other.fell_back == why.value


def test_openssh_has_no_fall_back_and_neither_has_a_detour() -> None:
    (detour,) = detours(TWO, (plain(NEAR),), 1)[:1]
    for why in FALLS_BACK:
        assert twin(by_openssh(plain(TWO)), why) is None
        assert twin(plain(replace(TWO, transport=Transport.LOCAL)), why) is None
        assert twin(detour, why) is None


def test_a_changed_key_and_a_refused_login_are_no_reason_to_go_around() -> None:
    assert not {Why.KEY_CHANGED, Why.KEY_UNKNOWN, Why.AUTH, Why.SUDO} & AROUND


def test_a_detour_leads_over_the_whole_way_of_another_host_and_keeps_the_pin() -> None:
    target = host("far", "10.0.0.9", jumps=(Route("192.0.2.7"),))
    (way,) = detours(target, (plain(NEAR),), 1)
    end = way.host.routes[way.route]
    assert end == replace(target.routes[0], jumps=end.jumps)
    assert end.host_key == "ssh-ed25519 far"
    assert end.jumps == (GATE, replace(NEAR.routes[0], jumps=()))
    assert way.host.routes[:-1] == target.routes
    assert (way.over, way.note()) == ("n2", "via jump host n2")


@pytest.mark.parametrize(
    "answered",
    [
        (),
        (plain(TWO),),
        (plain(replace(NEAR, transport=Transport.LOCAL)),),
        (Way(NEAR, NEAR, 0, over="n7"),),
    ],
)
def test_who_leads_nowhere_is_no_detour(answered: tuple[Way, ...]) -> None:
    assert detours(TWO, answered, 1) == ()


def test_this_machine_needs_no_detour() -> None:
    assert detours(replace(TWO, transport=Transport.LOCAL), (plain(NEAR),), 1) == ()


def test_detours_are_few_and_turn_until_all_were_tried() -> None:
    others = tuple(plain(host(f"o{at}", f"10.0.1.{at}")) for at in range(5))
    seen = set()
    for attempt in range(1, 6):
        found = detours(TWO, others, attempt)
        assert len(found) == DETOURS
        seen |= {(way.over, way.host.routes[way.route].address) for way in found}
    assert seen == {(way.of.name, route.address) for way in others for route in TWO.routes}


def test_silent_hosts_do_not_all_go_over_the_same_one() -> None:
    others = tuple(plain(host(f"o{at}", f"10.0.1.{at}")) for at in range(8))
    silent = [host(f"silent{at}", f"10.0.2.{at}") for at in range(16)]
    over = {way.over for one in silent for way in detours(one, others, 1)}
    assert len(over) > len(others) / 2


def test_a_host_that_only_openssh_reached_is_passed_by_openssh() -> None:
    (way, *_) = detours(TWO, (by_openssh(plain(NEAR)),), 1)
    assert way.host.transport is Transport.OPENSSH


@pytest.mark.parametrize(
    ("way", "note", "facts"),
    [
        (plain(TWO), "", ("transport=paramiko", "route=1")),
        (plain(TWO, 1), "via route 2, 10.9.0.1", ("transport=paramiko", "route=2")),
        (
            by_openssh(plain(TWO)),
            "using openssh",
            ("transport=openssh", "route=1", "fell-back=auth"),
        ),
        (
            by_openssh(plain(TWO, 1)),
            "via route 2, 10.9.0.1, using openssh",
            ("transport=openssh", "route=2", "fell-back=auth"),
        ),
    ],
)
def test_a_way_says_how_it_differs(way: Way, note: str, facts: tuple[str, ...]) -> None:
    assert (way.note(), way.facts()) == (note, facts)


def test_reach_remembers_what_worked_until_it_fails() -> None:
    reach = Reach()
    assert reach.proven(TWO) is None
    reach.worked(plain(TWO, 1))
    reach.worked(plain(NEAR))
    assert reach.proven(TWO) == plain(TWO, 1)
    assert reach.proven(replace(TWO, become=True)) is None
    assert reach.answered() == (plain(TWO, 1), plain(NEAR))
    reach.failed(TWO)
    assert reach.proven(TWO) is None
    assert reach.answered() == (plain(NEAR),)
