"""Which measurements of a phase enter its series."""

from dataclasses import replace

import pytest

from stressor.base.common.results import Capacity, Measurement, PhaseResult
from stressor.base.model.outcomes import Verdict
from stressor.base.stats.changepoint import WorseDirection
from stressor.engine.journal.values import decode_value
from stressor.measure.report.builder import build_report
from stressor.track.history.ingest import build_stored_phase, build_stored_run
from stressor.track.regression.metrics import find_metric
from tests.support.journals import PLAN, build_journal, build_passed_run

REPORT = build_report(build_journal([]))


def store_phase(kind, measurements, reasons=(), params=({}, {}), ramp=None, **fields):
    steps = [{"phase": "p", "index": index, "params": item} for index, item in enumerate(params)]
    result = PhaseResult("p", kind, Verdict.UNKNOWN, "undecided", measurements=tuple(measurements), reasons=reasons)
    plan = decode_value("note.Plan", {"steps": steps, "ramps": {"p": ramp}})
    return build_stored_phase(replace(result, **fields), plan, REPORT, str, plan.steps)


def list_values(phase):
    return None if phase.invalid_reason else [item.measurement.value for item in phase.measurements]


def test_undecided_phase_keeps_its_measurements_unless_they_are_sparse():
    measurements = (Measurement("a_bps", 9e8, "iperf3", 1, 1), Measurement("b_s", 0.1, "polls", 2, 10))
    assert list_values(store_phase("network", measurements, ("1 pair, 2 are needed",))) == [9e8, None]


def test_i4_only_the_measurements_of_invalid_steps_are_dropped():
    measurements = [Measurement("a_s", 0.1, f"clients, step {index}") for index in range(2)]
    reasons = ("step 0: etcd's leader moved", "step 1: no load was held")
    assert list_values(store_phase("api", measurements, reasons[:1])) == [None, 0.1]
    assert list_values(store_phase("api", measurements, reasons)) is None


@pytest.mark.parametrize(("second", "expected"), [("randwrite", [5.0]), ("sync", None)])
def test_i4_no_step_takes_the_place_of_an_invalid_one(second, expected):
    params, reasons = ({"profile": "sync"}, {"profile": second}), ("step 0: no load was held",)
    assert list_values(store_phase("disk", [Measurement("iops", 5.0, "fio")], reasons, params)) == expected


def test_steps_of_a_ramp_are_named_by_their_level():
    ramp = {"unit": "requests/s", "levels": [{"value": rate, "params": {"rate": rate}} for rate in (50, 75, 100)]}
    measurements = [Measurement("a_s", 0.1, f"clients, step {index}") for index in range(2)]
    phase = store_phase("api", measurements, params=({"rate": 100}, {"rate": 75}), ramp=ramp)
    sources = [item.source_pattern for item in phase.measurements]
    assert sources == ["clients, at 100 requests/s", "clients, at 75 requests/s"]


@pytest.mark.parametrize(
    ("carried", "exceeded", "value"), [(80, 90, 80), (80, None, 80), (None, 9, 0), (None, None, None)]
)
def test_capacity_is_a_series_in_which_lower_is_worse(carried, exceeded, value):
    capacity = Capacity("API", "requests/s", "per server", carried, exceeded)
    (stored,) = store_phase("api", (), verdict=Verdict.PASS, capacity=capacity).measurements
    assert (stored.measurement.name, stored.measurement.value) == ("capacity_requests_per_s", value)
    assert find_metric("density", "capacity_pods").worse is WorseDirection.LOWER


def test_conditions_are_stored():
    setup = {"nodes": [""], "groups": [{"topic": "load tool", "on": [0], "settings": {"fio": "3.39"}}]}
    notes = [(0.0, "note.Setup", setup)]
    conditions = build_stored_run(build_journal([*notes, *build_passed_run()])).conditions
    assert (conditions.image, conditions.tools, list(conditions.loads)) == (PLAN.image, {"fio": "3.39"}, ["disk"])
