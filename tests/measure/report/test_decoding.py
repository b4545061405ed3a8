"""The lenient decoder of journal records."""

from dataclasses import fields

import pytest

from stressor.base import wire
from stressor.base.common.phase_change import PhaseChange
from stressor.base.common.results import Capacity, Finding, Measurement, PhaseResult
from stressor.base.model.outcomes import Verdict
from stressor.base.model.plans import DeferredPhase, UnmeasuredPhase
from stressor.engine.controller.dependencies import SustainedLoad
from stressor.engine.controller.effects import Effect, SkipPhase, StartLoad
from stressor.engine.controller.events import Event
from stressor.engine.journal.records import JournalRecord
from stressor.engine.journal.values import RECORD_CLASSES, decode_value
from stressor.engine.journal.writer import encode_value
from stressor.measure.report.builder import build_report
from stressor.measure.report.model import CapacityLine, Fix, Headline
from stressor.measure.report.replay import records
from tests.support import journals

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


DAMAGE = [None, 7, "x", [{}], {"x": 1}]


@pytest.mark.parametrize(
    "cls",
    [
        PhaseResult,
        Capacity,
        Measurement,
        Finding,
        PhaseChange,
        Headline,
        CapacityLine,
        Fix,
        SustainedLoad,
        UnmeasuredPhase,
        DeferredPhase,
        SkipPhase,
    ],
)
@pytest.mark.parametrize("value", DAMAGE)
def test_no_value_makes_the_decoder_raise(cls, value):
    record = records.decode_fields(cls, {field.key: value for field in wire.get_fields(cls)} | {"outcome": "error"})
    for field in fields(cls):
        # A required number has no value that means unknown.
        assert field.type not in (int, float), field.name
        assert field.type is not str or isinstance(getattr(record, field.name), str)


@pytest.mark.parametrize("value", DAMAGE)
def test_no_value_makes_a_journal_record_raise(value):
    for kind, cls in RECORD_CLASSES.items():
        decoded = JournalRecord(1.0, kind, {field.key: value for field in wire.get_fields(cls)}).value
        assert decoded is None or isinstance(decoded, cls)


@pytest.mark.parametrize("build", [journals.build_passed_run, journals.build_aborted_run, journals.build_unproven_run])
def test_each_record_gives_the_value_that_was_written(build):
    items = build()
    values = [record.value for record in journals.build_journal(items).records]
    for (_, _, written), value in zip(items, values, strict=True):
        if isinstance(written, Event | Effect):
            assert (type(value), encode_value(value)) == (type(written), encode_value(written))


def test_i5_start_with_a_damaged_count_may_have_created_jobs():
    dropped = (6.2, "event.StartDropped", {"step": 0, "reason": "too old", "created": "none"})
    start = journals.build_effect_item(6.1, StartLoad(journals.STEP, 6.1))
    report = build_report(journals.build_journal([*journals.build_armed_run(), start, dropped]))
    assert (report.steps[0].dropped, report.steps[0].created, report.has_unproven_load) == ("too old", None, True)


def test_breach_of_a_gate_from_a_later_version_still_fails_the_step():
    breach = {"gate": {"signal": "new", "comparison": "outside", "limit": [1, 2], "action": "stop"}, "source": "node1"}
    stop = (12.0, "effect.StopLoad", {"reason": "new_reason", "detail": "", "breach": breach})
    report = build_report(journals.build_journal([*journals.build_loading_run(), stop]))
    assert (report.stop.reason, report.stop.breach.comparison, report.stop.breach.limit) == (
        "new_reason",
        "outside",
        None,
    )
    assert report.steps[0].verdict is Verdict.FAIL


def test_report_decodes_no_record_twice(monkeypatch):
    journal, decoded = journals.build_journal(journals.build_aborted_run()), []

    def decode_and_count(kind, data):
        decoded.append(id(data))
        return decode_value(kind, data)

    monkeypatch.setattr("stressor.engine.journal.records.decode_value", decode_and_count)
    build_report(journal)
    assert len(decoded) == len(set(decoded)) > 0
