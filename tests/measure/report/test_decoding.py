"""The lenient decoder of journal records."""

from dataclasses import fields

import pytest

from stressor.base import wire
from stressor.base.common.results import PhaseResult
from stressor.base.model.outcomes import Verdict
from stressor.measure.report.replay import records

PHASE = {
    "phase": "cpu",
    "verdict": "pass",
    "is_objective_judged": True,
    "figures": [{"name": "a", "value": 2, "n": 3}, "damaged", {"name": "b", "value": "many"}],
    "curve": [{"series": "s", "load": 1.0, "value_s": 0.1, "low_s": None, "high_s": None}, {"series": "s"}],
    "requests": {"sent": "many"},
    "capacity": {"resource": "cpu", "carried": 1.5, "exceeded": True},
}


def test_a_damaged_field_loses_only_itself():
    result = records.decode_fields(PhaseResult, PHASE)
    assert (result.phase, result.verdict, result.is_objective_judged) == ("cpu", Verdict.PASS, True)
    assert [(item.name, item.value, item.n) for item in result.measurements] == [("a", 2.0, 3), ("b", None, None)]
    assert (result.capacity.carried, result.capacity.exceeded) == (1.5, None)


def test_i4_damaged_counts_and_verdicts_are_unknown():
    result = records.decode_fields(PhaseResult, {**PHASE, "verdict": ["pass"]})
    assert (result.verdict, result.requests, len(result.curve)) == (Verdict.UNKNOWN, None, 1)


@pytest.mark.parametrize("cls", sorted(records._LENIENT_CLASSES, key=str))
@pytest.mark.parametrize("value", [None, 7, "x", [{}], {"x": 1}])
def test_no_value_makes_the_decoder_raise(cls, value):
    record = records.decode_fields(cls, {field.key: value for field in wire.get_fields(cls)} | {"outcome": "error"})
    for field in fields(cls):
        # A required number has no value that means unknown.
        assert field.type not in (int, float), field.name
        assert field.type is not str or isinstance(getattr(record, field.name), str)
