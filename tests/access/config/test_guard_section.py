"""Tests for the `guard` section of a phase file."""

from pathlib import Path

import pytest

from stressor.access.config.schema import parse_heartbeat_timeout, parse_trip_limits
from stressor.base.errors import ConfigError
from stressor.base.model.hosts import Inventory
from stressor.base.model.plans import Suite
from stressor.base.model.signals import TRIP_LIMITS, GuardRules, Trip, TripLimit
from stressor.engine.controller.schedule import build_plan
from stressor.load.plan.phase_file import load_suite

FILE = """\
suite: one
{guard}
phases:
  - {{name: a, kind: cpu, placement: {{nodes: [n1]}}, hold: 10s, deadline: 60s,
     params: {{workers: 1}}}}
"""


def load_with_guard(tmp_path: Path, guard: str) -> Suite:
    path = tmp_path / "phase.yaml"
    path.write_text(FILE.format(guard=guard))
    return load_suite(path, inventory=None)


def test_default_limits_apply_unless_overridden(tmp_path: Path) -> None:
    assert load_with_guard(tmp_path, "").guard == GuardRules(5.0, TRIP_LIMITS)
    rules = load_with_guard(
        tmp_path,
        "guard: {beat: 30s, limits: {psi_io_full: off, flush: {above: 250ms}, psi_cpu_some: {above: 90%, window: 1m}}}",
    ).guard
    assert rules.beat_timeout_s == 30.0
    assert {limit.trip: (limit.above, limit.window_s) for limit in rules.limits} == {
        Trip.PSI_MEMORY_FULL: (0.6, 30.0),
        Trip.FLUSH: (0.25, 5.0),
        Trip.ETCD_FSYNC: (None, 30.0),
        Trip.PSI_CPU_SOME: (0.9, 60.0),
    }


def test_no_limit_on_the_cpu_by_default() -> None:
    """A CPU phase is meant to saturate the CPU."""
    assert not [limit for limit in TRIP_LIMITS if limit.trip is Trip.PSI_CPU_SOME]


@pytest.mark.parametrize("beat", ["1s", "31s", 5, "soon"])
def test_out_of_range_heartbeat_timeout_is_rejected(beat: object) -> None:
    with pytest.raises(ValueError, match="is not"):
        parse_heartbeat_timeout(beat)


@pytest.mark.parametrize(
    ("limits", "expected"),
    [
        ([], "must be a mapping"),
        ({"psi_io_ful": "off"}, "unknown limit `psi_io_ful`"),
        ({"flush": "on"}, "`flush` must be `off`, or a mapping"),
        ({"flush": {"above": 500}}, "`flush`: `500` is not a duration"),
        ({"psi_io_full": {"above": "120%"}}, "`psi_io_full`: `above` must be between"),
        ({"psi_io_full": {"above": "0%"}}, "`psi_io_full`: `above` must be between"),
        ({"flush": {"window": "10m"}}, "`flush`: `window` must be 1s to 300s"),
        ({"etcd_fsync": {"window": "10s"}}, "`etcd_fsync`: `window` must be 15s to 300s"),
        ({"psi_cpu_some": {"above": "90%"}}, "`psi_cpu_some`: this limit has no default"),
    ],
)
def test_invalid_limit_is_rejected(limits: object, expected: str) -> None:
    with pytest.raises(ValueError, match=expected):
        parse_trip_limits(limits)


def test_errors_are_reported_with_their_line(tmp_path: Path) -> None:
    with pytest.raises(ConfigError) as error:
        load_with_guard(tmp_path, "guard: {beat: 1s, limits: {nope: off, flush: {above: 5}}, x: 1}")
    errors = "\n".join(error.value.problems)
    assert errors.count("phase.yaml:2:") == 3
    assert "`beat`: 1s is not between 2s and 30s" in errors
    assert "unknown limit `nope`" in errors
    assert "unknown key `x`" in errors


def test_plan_gets_the_limits_and_the_etcd_fsync_threshold(tmp_path: Path) -> None:
    result = build_plan(
        load_with_guard(tmp_path, "guard: {beat: 2s, limits: {flush: off}}"),
        Inventory("c", ()),
        run="r",
        image="i",
        signals=(),
        safety_gates=(),
        slow_fsync_s=2.5,
    )
    assert result.beat_timeout_s == 2.0
    assert result.limits[-1] == TripLimit(Trip.ETCD_FSYNC, 2.5, 30.0)
    assert [limit.trip for limit in result.limits][:-1] == [Trip.PSI_IO_FULL, Trip.PSI_MEMORY_FULL]
