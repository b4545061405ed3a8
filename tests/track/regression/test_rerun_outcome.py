"""A rerun of a suspect is judged against the baseline before it."""

from dataclasses import replace

import pytest

from stressor.track.history.model import FillConditions
from stressor.track.nightly.rerun import check_suspects
from stressor.track.nightly.result import RerunOutcome
from stressor.track.regression.overrides import DEFAULT_RULES
from tests.support.simulated_nights import ALLOCATION, CONDITIONS, build_night, build_result
from tests.track.regression.nights import HEALTHY, LEVELS, judge_nights, scale_night


def set_max_pods(run, max_pods):
    return replace(run, conditions=replace(CONDITIONS, fills={"pod-work": FillConditions(max_pods, 3.0)}))


@pytest.mark.parametrize(
    ("rerun", "expected"),
    [
        (scale_night({ALLOCATION: 1.5}), RerunOutcome.REPRODUCED),
        (HEALTHY, RerunOutcome.REFUTED),
        (build_night(0, LEVELS | {ALLOCATION: None}), RerunOutcome.UNKNOWN),
        pytest.param(set_max_pods(HEALTHY, 50), RerunOutcome.UNKNOWN, id="across a break"),
        (None, RerunOutcome.UNKNOWN),
    ],
)
def test_rerun_outcome_follows_its_value(rerun, expected):
    nights = [set_max_pods(run, 110) for run in (HEALTHY, scale_night({ALLOCATION: 1.8}))]
    checks = check_suspects(build_result(judge_nights(nights)[-1]), None, rerun, DEFAULT_RULES)
    assert {name: check.outcome for name, check in checks.items()} == {ALLOCATION: expected}
