"""The strict and the lenient decoder of stored records."""

from dataclasses import replace

import pytest

from stressor.base import wire
from stressor.base.common.results import CurvePoint, PhaseResult
from stressor.base.decoding import LenientDecoder, decode_record, try_decode_record
from stressor.base.model.outcomes import HostProof, HostState, LoadResult, Verdict
from stressor.base.model.plans import StepPart
from stressor.base.model.signals import ProbeVerb, ProbeWindow

WINDOW = ProbeWindow("cp", ProbeVerb.GET, 1.0, 2.0, ((3, 4),), timeouts=1)
PART = StepPart("cpu", ("node1",), {"workers": 2, "share": 0.5, "method": "all", "is_pinned": True}, 30.0)


@pytest.mark.parametrize("record", [WINDOW, PART, LoadResult("node1", Verdict.PASS, {"iops": 2.0})])
def test_written_record_is_read_back_with_the_same_types(record):
    data = {**wire.to_dict(record), "added_later": 1}
    assert repr(decode_record(type(record), data)) == repr(record)


@pytest.mark.parametrize(
    "damage",
    [
        *({"timeouts": value} for value in (None, True, "1", 1.5, 10**400)),
        *({"from_s": value} for value in (None, False, float("inf"), float("nan"))),
        *({"counts": value} for value in ("34", [[3]], [[3, 4, 5]], [[3, None]])),
        {"verb": ["get"]},
        {"server": 7},
    ],
)
def test_strict_decoder_refuses_any_damage(damage):
    data = wire.to_dict(WINDOW) | damage
    with pytest.raises(ValueError, match=r"expected|not a valid|zip"):
        decode_record(ProbeWindow, data)
    assert try_decode_record(ProbeWindow, data) is None


def test_strict_decoder_needs_each_field_without_a_default():
    assert try_decode_record(CurvePoint, {"series": "s", "load": 1}) is None
    assert try_decode_record(CurvePoint, {"series": "s", "load": 1, "value_s": 2}) == CurvePoint("s", 1.0, 2.0)


def test_damaged_item_loses_only_itself_and_a_damaged_name_still_counts():
    data = {"node": 7, "verdict": "fine", "metrics": {"iops": 2, "p99_s": "slow"}, "problems": ["late", None]}
    result = LenientDecoder({}).decode_fields(LoadResult, data)
    assert result == LoadResult("", Verdict.UNKNOWN, {"iops": 2.0}, ("late", "None"))


def test_damaged_parameter_does_not_read_as_its_default():
    data = wire.to_dict(PART) | {"params": {"workers": None}}
    assert LenientDecoder({}).decode_fields(StepPart, data).params == {"workers": "None"}


def test_i4_damaged_number_or_state_needs_a_declared_stand_in():
    damaged = wire.to_dict(PART) | {"duration_s": "long"}
    for cls, data in ((StepPart, damaged), (HostProof, {"host": "node1", "state": "FINE"})):
        with pytest.raises(ValueError, match="has no valid"):
            LenientDecoder({}).decode_fields(cls, data)
    decoder = LenientDecoder({StepPart: {"duration_s": len}, HostProof: {"state": HostState.UNVERIFIED}})
    assert decoder.decode_fields(StepPart, damaged) == replace(PART, duration_s=4)
    assert decoder.decode_fields(HostProof, None) == HostProof("", HostState.UNVERIFIED)


def test_nested_class_is_left_out_whole_unless_it_is_listed():
    data = {"phase": "cpu", "curve": [{"series": "s", "load": 1, "value_s": 2, "low_s": "low"}]}
    assert LenientDecoder({}).decode_fields(PhaseResult, data).curve == ()
    assert LenientDecoder({CurvePoint: {}}).decode_fields(PhaseResult, data).curve == (CurvePoint("s", 1.0, 2.0),)
