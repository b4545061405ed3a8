"""Route order, the OpenSSH fallback and detours."""

from dataclasses import replace

import pytest

from stressor.access.ssh.backend_choice import FALLBACK_REASONS
from stressor.access.ssh.base import UnreachableReason as Why
from stressor.access.ssh.routing import (
    DETOUR_REASONS,
    MAX_DETOURS,
    RouteCache,
    RouteCandidate,
    get_openssh_fallback,
    list_detours,
    list_direct_routes,
)
from stressor.base.model.hosts import Host, Route, Transport

GATE = Route("192.0.2.1", user="ops", key_path="/k/gate", host_key="ssh-ed25519 GATE")


def make_host(name: str, *addresses: str, jumps: tuple[Route, ...] = ()) -> Host:
    routes = (Route(a, host_key=f"ssh-ed25519 {name}", jumps=jumps) for a in addresses)
    return Host(name, tuple(routes))


def make_direct(target: Host, route: int = 0) -> RouteCandidate:
    return RouteCandidate(target, target, route)


TWO = make_host("n1", "10.0.0.1", "10.9.0.1")
NEAR = make_host("n2", "10.0.0.2", jumps=(GATE,))


def make_openssh_fallback(candidate: RouteCandidate) -> RouteCandidate:
    result = get_openssh_fallback(candidate, Why.AUTH)
    assert result is not None
    return result


def test_routes_are_tried_in_their_order_by_the_hosts_transport() -> None:
    assert list_direct_routes(TWO) == (make_direct(TWO), make_direct(TWO, 1))


def test_working_route_comes_first_without_duplicate() -> None:
    assert list_direct_routes(TWO, make_direct(TWO, 1)) == (make_direct(TWO, 1), make_direct(TWO))
    fallback = make_openssh_fallback(make_direct(TWO, 1))
    assert list_direct_routes(TWO, fallback) == (fallback, make_direct(TWO))


def test_cached_route_is_ignored_after_host_changes() -> None:
    assert list_direct_routes(TWO, make_direct(replace(TWO, become=True), 1)) == (make_direct(TWO), make_direct(TWO, 1))


def test_working_detour_does_not_replace_direct_routes() -> None:
    (detour,) = list_detours(TWO, (make_direct(NEAR),), 1)[:1]
    assert list_direct_routes(TWO, detour) == (make_direct(TWO), make_direct(TWO, 1), detour)


@pytest.mark.parametrize("reason", list(Why))
def test_openssh_fallback_only_for_fallback_reasons(reason: Why) -> None:
    other = get_openssh_fallback(make_direct(TWO, 1), reason)
    if reason not in {Why.AUTH, Why.PROTOCOL, Why.LOST}:
        assert other is None
        return
    assert other is not None
    assert (other.host.transport, other.route, other.inventory_host) == (Transport.OPENSSH, 1, TWO)
    assert other.fallback_reason == reason.value


def test_no_fallback_for_openssh_local_or_detour() -> None:
    (detour,) = list_detours(TWO, (make_direct(NEAR),), 1)[:1]
    for reason in FALLBACK_REASONS:
        assert get_openssh_fallback(make_openssh_fallback(make_direct(TWO)), reason) is None
        assert get_openssh_fallback(make_direct(replace(TWO, transport=Transport.LOCAL)), reason) is None
        assert get_openssh_fallback(detour, reason) is None


def test_key_and_login_failures_do_not_cause_detours() -> None:
    assert not {Why.KEY_CHANGED, Why.KEY_UNKNOWN, Why.AUTH, Why.SUDO} & DETOUR_REASONS


def test_detour_uses_full_jump_chain_and_keeps_pinned_key() -> None:
    target = make_host("far", "10.0.0.9", jumps=(Route("192.0.2.7"),))
    (candidate,) = list_detours(target, (make_direct(NEAR),), 1)
    end = candidate.host.routes[candidate.route]
    assert end == replace(target.routes[0], jumps=end.jumps)
    assert end.host_key == "ssh-ed25519 far"
    assert end.jumps == (GATE, replace(NEAR.routes[0], jumps=()))
    assert candidate.host.routes[:-1] == target.routes
    assert (candidate.via, candidate.describe_route()) == ("n2", "via jump host n2")


@pytest.mark.parametrize(
    "responsive",
    [
        (),
        (make_direct(TWO),),
        (make_direct(replace(NEAR, transport=Transport.LOCAL)),),
        (RouteCandidate(NEAR, NEAR, 0, via="n7"),),
    ],
)
def test_unusable_jump_hosts_give_no_detour(responsive: tuple[RouteCandidate, ...]) -> None:
    assert list_detours(TWO, responsive, 1) == ()


def test_local_host_gets_no_detour() -> None:
    assert list_detours(replace(TWO, transport=Transport.LOCAL), (make_direct(NEAR),), 1) == ()


def test_detours_are_limited_and_rotate() -> None:
    others = tuple(make_direct(make_host(f"o{index}", f"10.0.1.{index}")) for index in range(5))
    seen = set()
    for attempt in range(1, 6):
        result = list_detours(TWO, others, attempt)
        assert len(result) == MAX_DETOURS
        seen |= {(candidate.via, candidate.host.routes[candidate.route].address) for candidate in result}
    assert seen == {(candidate.inventory_host.name, route.address) for candidate in others for route in TWO.routes}


def test_detours_spread_across_jump_hosts() -> None:
    others = tuple(make_direct(make_host(f"o{index}", f"10.0.1.{index}")) for index in range(8))
    silent = [make_host(f"silent{index}", f"10.0.2.{index}") for index in range(16)]
    jump_hosts = {candidate.via for target in silent for candidate in list_detours(target, others, 1)}
    assert len(jump_hosts) > len(others) / 2


def test_detour_keeps_openssh_of_jump_host() -> None:
    (candidate, *_) = list_detours(TWO, (make_openssh_fallback(make_direct(NEAR)),), 1)
    assert candidate.host.transport is Transport.OPENSSH


@pytest.mark.parametrize(
    ("candidate", "note", "facts"),
    [
        (make_direct(TWO), "", ("transport=paramiko", "route=1")),
        (make_direct(TWO, 1), "via route 2, 10.9.0.1", ("transport=paramiko", "route=2")),
        (make_openssh_fallback(make_direct(TWO)), "using openssh", ("transport=openssh", "route=1", "fell-back=auth")),
        (
            make_openssh_fallback(make_direct(TWO, 1)),
            "via route 2, 10.9.0.1, using openssh",
            ("transport=openssh", "route=2", "fell-back=auth"),
        ),
    ],
)
def test_candidate_describes_its_route(candidate: RouteCandidate, note: str, facts: tuple[str, ...]) -> None:
    assert (candidate.describe_route(), candidate.list_facts()) == (note, facts)


def test_cache_keeps_route_until_failure() -> None:
    cache = RouteCache()
    assert cache.get_working_route(TWO) is None
    cache.record_success(make_direct(TWO, 1))
    cache.record_success(make_direct(NEAR))
    assert cache.get_working_route(TWO) == make_direct(TWO, 1)
    assert cache.get_working_route(replace(TWO, become=True)) is None
    assert cache.list_working_routes() == (make_direct(TWO, 1), make_direct(NEAR))
    cache.record_failure(TWO)
    assert cache.get_working_route(TWO) is None
    assert cache.list_working_routes() == (make_direct(NEAR),)
