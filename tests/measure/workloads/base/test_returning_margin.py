"""A margin that returns at a higher level is the limit of a search. A single one may be chance."""

from dataclasses import replace

import pytest

from stressor.base.common.search_results import TrialOutcome, TrialPurpose
from stressor.base.model.plans import RampStop, RampStopReason
from stressor.measure.registry import evaluate_phase
from tests.support.search_evidence import CONFIRM_STEP, LIMIT_STEP, RISE_STEP, build_search, change_trial

MARGIN = {"outcome": TrialOutcome.MARGIN, "margin_signal": "etcd_wal_fsync_p99_s", "is_transient": True}


def build_lowered_search(kind, stride, **highest):
    """300 and then 200 reach a margin that one slow fsync explains, and 100 is confirmed."""
    phase = build_search(kind)
    phase = change_trial(phase, RISE_STEP, purpose=TrialPurpose.CONFIRM, level=2, value=300.0, **MARGIN | highest)
    phase = change_trial(phase, LIMIT_STEP, purpose=TrialPurpose.CONFIRM, level=1, value=200.0, **MARGIN)
    phase = change_trial(phase, CONFIRM_STEP, level=0, value=100.0, achieved=100.0)
    stop = RampStop(RampStopReason.NEAR_GATE, "", 0, LIMIT_STEP)
    return replace(phase, ramp=replace(phase.ramp, stride=stride), ramp_stop=stop)


def find_limit(phase):
    capacity = evaluate_phase(phase).capacity
    assert capacity.carried == 100
    return capacity.exceeded, capacity.search.component


@pytest.mark.parametrize(("kind", "stride"), [("cpu", 5), ("api", 5), ("memory", 1)])
def test_margin_that_returns_at_a_higher_level_is_the_limit(kind, stride):
    assert find_limit(build_lowered_search(kind, stride)) == (200, "etcd's disk (fsync)")


@pytest.mark.parametrize(
    "highest",
    [{"outcome": TrialOutcome.MISSED, "margin_signal": ""}, {"margin_signal": "apiserver_ready"}],
    ids=["miss", "another margin"],
)
def test_margin_that_does_not_return_is_no_limit(highest):
    assert find_limit(build_lowered_search("api", 5, **highest)) == (None, "")


def test_i12_margins_are_no_limit_of_memory_if_the_api_also_stalls_below_them():
    phase = change_trial(build_lowered_search("memory", 1), CONFIRM_STEP, has_stall=True)
    assert find_limit(phase) == (None, "")
