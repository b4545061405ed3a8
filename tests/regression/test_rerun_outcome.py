"""Classifying the rerun of a suspected regression."""

import re
from collections import Counter
from random import Random

import pytest

from stressor.regression.detect import RerunOutcome, classify_rerun, find_suspects, get_rerun_suite_name
from stressor.stats.changepoint import (
    ChangePoint,
    ChangeStatus,
    DataPoint,
    DetectionRules,
    WorseDirection,
    detect_changes,
)

HIGHER = DetectionRules(5.0, WorseDirection.HIGHER)


def build_points(last: float, scatter: float = 3.0, seed: int = 7) -> list[DataPoint]:
    """Forty points around 100, followed by `last`."""
    rng = Random(f"nights {seed}")
    values = [*(100 + rng.gauss(0, scatter) for _ in range(40)), last]
    return [DataPoint(86400.0 * index, value) for index, value in enumerate(values)]


def get_suspect(history: list[DataPoint], rules: DetectionRules) -> ChangePoint:
    actual = find_suspects({"m": detect_changes(history, rules)}, len(history) - 1)
    return actual["m"]


@pytest.mark.parametrize(
    ("scatter", "first", "second", "expected"),
    [
        (3.0, 150.0, 148.0, RerunOutcome.REPRODUCED),
        (3.0, 150.0, 131.0, RerunOutcome.REPRODUCED),
        (3.0, 150.0, 101.0, RerunOutcome.REFUTED),
        (3.0, 150.0, 60.0, RerunOutcome.REFUTED),
        # With this much noise, 150 would not be suspected.
        (18.0, 180.0, 150.0, RerunOutcome.INCONCLUSIVE),
        (18.0, 180.0, 130.0, RerunOutcome.INCONCLUSIVE),
        (18.0, 180.0, 110.0, RerunOutcome.REFUTED),
        (3.0, 150.0, None, RerunOutcome.UNKNOWN),
    ],
)
def test_rerun_outcome_follows_its_value(
    scatter: float, first: float, second: float | None, expected: RerunOutcome
) -> None:
    history = build_points(first, scatter)
    assert classify_rerun(history, HIGHER, get_suspect(history, HIGHER), second) is expected


@pytest.mark.slow
def test_lasting_change_is_rarely_refuted() -> None:
    """Even though a suspect's first run tends to overstate the change."""
    outcomes: Counter[RerunOutcome] = Counter()
    for seed in range(1000):
        rng = Random(seed)
        history = build_points(130 + rng.gauss(0, 10), 10.0, seed)
        for suspect in find_suspects({"": detect_changes(history, HIGHER)}, 40).values():
            outcomes[classify_rerun(history, HIGHER, suspect, 130 + rng.gauss(0, 10))] += 1
    assert outcomes.total() > 100
    assert outcomes[RerunOutcome.REFUTED] < 0.05 * outcomes.total()


def test_deviation_in_opposite_direction_refutes_suspect() -> None:
    either = DetectionRules(5.0, WorseDirection.EITHER)
    history = build_points(150.0)
    assert classify_rerun(history, either, get_suspect(history, either), 50.0) is RerunOutcome.REFUTED


def test_only_regressions_new_in_latest_run_are_suspects() -> None:
    """Confirmed changes and improvements need no rerun."""
    for values, count in (((150.0,), 1), ((150.0, 151.0), 0), ((50.0,), 0), ((101.0,), 0)):
        history = build_points(100.0)
        start_s = history[-1].at_s
        history += [DataPoint(start_s + index, value) for index, value in enumerate(values, 1)]
        actual = detect_changes(history, HIGHER)
        assert len(find_suspects({"m": actual}, len(history) - 1)) == count, values
    assert actual.changes == ()


def test_suspect_passes_until_next_nightly_run() -> None:
    history = build_points(150.0)
    assert get_suspect(history, HIGHER).status is ChangeStatus.SUSPECT
    assert detect_changes(history, HIGHER).get_verdict().value == "pass"


def test_rerun_suite_name_is_a_valid_suite_name() -> None:
    name = re.compile(r"^[a-z0-9]([-a-z0-9]{0,38}[a-z0-9])?$")
    assert get_rerun_suite_name("smoke") == "smoke-again"
    assert name.fullmatch(get_rerun_suite_name("a" * 40))
    assert name.fullmatch(get_rerun_suite_name(33 * "a" + "-bcdefg"))
