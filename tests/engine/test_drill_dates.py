"""Drill dates are tied to the access settings, stored separately, and revoked by a failure."""

from dataclasses import replace
from pathlib import Path

from stressor import lifeline
from stressor.engine.drill_dates import entries, expected, failed
from stressor.engine.drill_routes import label
from stressor.engine.drill_trial import Backstop, Evidence, Rehearsal, Trial, Way
from stressor.lifeline import Lifeline, compute_access_digest, compute_route_digest, record_drills
from stressor.model import Host, HostState, Role, Route, Transport

TWO = (Route("10.0.0.1"), Route("fd00::1", user="ops", jumps=(Route("10.9.9.9", port=2222),)))
HOST = Host("n1", TWO, frozenset({Role.WORKER}))
WHOLE = tuple(Trial("n1", way, True, HostState.STOPPED, 2, 0.5) for way in Way)


def rehearsed(what: Backstop, evidence: Evidence = Evidence.PROVEN, of: str = "") -> Rehearsal:
    return Rehearsal("n1", what, evidence, 1.0, of=of)


def test_what_a_host_should_have_rehearsed_depends_on_what_it_is() -> None:
    names = [name for name, _ in expected(HOST)]
    assert names[:2] == [
        "route root@10.0.0.1:22",
        "route root@10.9.9.9:2222 > ops@[fd00::1]:22",
    ]
    assert {"dead-man", "deadline", "timer", "console", "late", "job", "entry"} < set(names)
    plain = Host("n2", TWO[:1])
    assert not any(name.startswith("route") for name, _ in expected(plain))
    assert {"job", "entry", "fence"}.isdisjoint(name for name, _ in expected(plain))
    assert "fence" in dict(expected(replace(plain, fence=("off",))))
    assert not any(n.startswith("route") for n, _ in expected(replace(HOST, transport=LOCAL)))


LOCAL = Transport.LOCAL


def test_a_routes_date_is_bound_to_that_route_and_a_backstops_to_all_of_them() -> None:
    second = rehearsed(Backstop.ROUTE, of=label(TWO[1]))
    (entry,) = entries((HOST,), WHOLE, (second, rehearsed(Backstop.TIMER)), 7.0)
    assert [(one.mechanism, one.at_unix_s) for one in entry.verified] == [
        (f"route {label(TWO[1])}", 7.0),
        ("timer", 7.0),
    ]
    assert [one.access for one in entry.verified] == [compute_route_digest(HOST, 1), compute_access_digest(HOST)]
    moved = replace(HOST, routes=(replace(TWO[0], port=2200), TWO[1]))
    assert compute_route_digest(moved, 1) == compute_route_digest(HOST, 1)
    assert compute_access_digest(moved) != compute_access_digest(HOST)


def test_i4_what_could_not_be_tried_gets_no_date() -> None:
    (entry,) = entries((HOST,), WHOLE, (rehearsed(Backstop.JOB, Evidence.UNKNOWN),), 7.0)
    assert entry.verified == ()
    assert failed((rehearsed(Backstop.JOB, Evidence.UNKNOWN),)) == {}


def record(state: Path, trials: tuple[Trial, ...], *found: Rehearsal, at_unix_s: float) -> None:
    record_drills(state, "c", entries((HOST,), trials, found, at_unix_s), failed(found))


def test_a_drill_without_backstops_keeps_their_dates_and_a_failure_takes_its_own(
    tmp_path: Path,
) -> None:
    lifeline.write_lifeline(tmp_path, Lifeline("c", 1.0, (HOST,)))
    path = lifeline.get_lifeline_path(tmp_path, "c")
    both = (rehearsed(Backstop.TIMER), rehearsed(Backstop.LATE))
    record(tmp_path, WHOLE, *both, at_unix_s=10.0)
    record(tmp_path, WHOLE, at_unix_s=20.0)
    (known,) = lifeline.read_lifeline(path).drills
    assert known.at_unix_s == 20.0
    assert [(one.mechanism, one.at_unix_s) for one in known.verified] == [
        ("timer", 10.0),
        ("late", 10.0),
    ]
    # A partial drill keeps the complete one's date, and revokes the failed timer's.
    record(tmp_path, (), rehearsed(Backstop.TIMER, Evidence.FAILED), at_unix_s=30.0)
    (known,) = lifeline.read_lifeline(path).drills
    assert (known.at_unix_s, known.mechanisms) == (20.0, tuple(sorted(Way)))
    assert [one.mechanism for one in known.verified] == ["late"]


def test_the_backstops_of_a_host_whose_ways_were_never_proven_are_no_whole_drill(
    tmp_path: Path,
) -> None:
    lifeline.write_lifeline(tmp_path, Lifeline("c", 1.0, (HOST,)))
    record(tmp_path, WHOLE[:2], rehearsed(Backstop.TIMER), at_unix_s=10.0)
    (known,) = lifeline.read_lifeline(lifeline.get_lifeline_path(tmp_path, "c")).drills
    assert (known.mechanisms, known.at_unix_s) == ((), 0.0)
    assert [one.mechanism for one in known.verified] == ["timer"]
