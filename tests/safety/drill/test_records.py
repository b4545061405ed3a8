"""Drill dates are tied to the access settings, stored separately, and revoked by a failure."""

from dataclasses import replace
from pathlib import Path

from stressor.access.state import lifeline
from stressor.access.state.lifeline import Lifeline, compute_access_digest, compute_route_digest, record_drills
from stressor.base.model.hosts import Host, Role, Route, Transport
from stressor.base.model.outcomes import HostState
from stressor.safety.drill.model import Backstop, BackstopResult, DrillVerdict, KillMethod, KillResult
from stressor.safety.drill.records import (
    build_drill_entries,
    collect_failed_backstops,
    format_route,
    list_expected_backstops,
)

ROUTES = (Route("10.0.0.1"), Route("fd00::1", user="ops", jumps=(Route("10.9.9.9", port=2222),)))
HOST = Host("n1", ROUTES, frozenset({Role.WORKER}))
ALL_METHODS_PROVEN = tuple(KillResult("n1", method, True, HostState.STOPPED, 2, 0.5) for method in KillMethod)


def build_result(backstop: Backstop, evidence: DrillVerdict = DrillVerdict.PROVEN, route: str = "") -> BackstopResult:
    return BackstopResult("n1", backstop, evidence, 1.0, route=route)


def test_expected_backstops_depend_on_role_routes_and_fence() -> None:
    names = [name for name, _ in list_expected_backstops(HOST)]
    assert names[:2] == ["route root@10.0.0.1:22", "route root@10.9.9.9:2222 > ops@[fd00::1]:22"]
    assert {"dead-man", "deadline", "timer", "console", "late", "job", "entry"} < set(names)
    plain = Host("n2", ROUTES[:1])
    assert not any(name.startswith("route") for name, _ in list_expected_backstops(plain))
    assert {"job", "entry", "fence"}.isdisjoint(name for name, _ in list_expected_backstops(plain))
    assert "fence" in dict(list_expected_backstops(replace(plain, fence=("off",))))
    assert not any(n.startswith("route") for n, _ in list_expected_backstops(replace(HOST, transport=LOCAL)))


LOCAL = Transport.LOCAL


def test_route_date_covers_its_route_and_backstop_date_all_routes() -> None:
    second = build_result(Backstop.ROUTE, route=format_route(ROUTES[1]))
    (entry,) = build_drill_entries((HOST,), ALL_METHODS_PROVEN, (second, build_result(Backstop.TIMER)), 7.0)
    assert [(item.mechanism, item.at_unix_s) for item in entry.verified] == [
        (f"route {format_route(ROUTES[1])}", 7.0),
        ("timer", 7.0),
    ]
    assert [item.access for item in entry.verified] == [compute_route_digest(HOST, 1), compute_access_digest(HOST)]
    moved = replace(HOST, routes=(replace(ROUTES[0], port=2200), ROUTES[1]))
    assert compute_route_digest(moved, 1) == compute_route_digest(HOST, 1)
    assert compute_access_digest(moved) != compute_access_digest(HOST)


def test_i4_untested_backstop_gets_no_date() -> None:
    (entry,) = build_drill_entries(
        (HOST,), ALL_METHODS_PROVEN, (build_result(Backstop.JOB, DrillVerdict.UNKNOWN),), 7.0
    )
    assert entry.verified == ()
    assert collect_failed_backstops((build_result(Backstop.JOB, DrillVerdict.UNKNOWN),)) == {}


def record_drill(state: Path, kills: tuple[KillResult, ...], *results: BackstopResult, at_unix_s: float) -> None:
    record_drills(
        state, "c", build_drill_entries((HOST,), kills, results, at_unix_s), collect_failed_backstops(results)
    )


def test_backstop_dates_survive_other_drills_until_a_failure(tmp_path: Path) -> None:
    lifeline.write_lifeline(tmp_path, Lifeline("c", 1.0, (HOST,)))
    path = lifeline.get_lifeline_path(tmp_path, "c")
    both = (build_result(Backstop.TIMER), build_result(Backstop.LATE))
    record_drill(tmp_path, ALL_METHODS_PROVEN, *both, at_unix_s=10.0)
    record_drill(tmp_path, ALL_METHODS_PROVEN, at_unix_s=20.0)
    (stored,) = lifeline.read_lifeline(path).drills
    assert stored.at_unix_s == 20.0
    assert [(item.mechanism, item.at_unix_s) for item in stored.verified] == [("timer", 10.0), ("late", 10.0)]
    # A partial drill keeps the complete one's date, and revokes the failed timer's.
    record_drill(tmp_path, (), build_result(Backstop.TIMER, DrillVerdict.FAILED), at_unix_s=30.0)
    (stored,) = lifeline.read_lifeline(path).drills
    assert (stored.at_unix_s, stored.mechanisms) == (20.0, tuple(sorted(KillMethod)))
    assert [item.mechanism for item in stored.verified] == ["late"]


def test_backstops_without_proven_methods_are_not_a_complete_drill(tmp_path: Path) -> None:
    lifeline.write_lifeline(tmp_path, Lifeline("c", 1.0, (HOST,)))
    record_drill(tmp_path, ALL_METHODS_PROVEN[:2], build_result(Backstop.TIMER), at_unix_s=10.0)
    (stored,) = lifeline.read_lifeline(lifeline.get_lifeline_path(tmp_path, "c")).drills
    assert (stored.mechanisms, stored.at_unix_s) == ((), 0.0)
    assert [item.mechanism for item in stored.verified] == ["timer"]
