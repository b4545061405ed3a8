"""Classifying the rerun of a suspected regression."""

import re
from collections import Counter
from random import Random

import pytest

from stressor.core.again import Repeat, repeat, suite_again, suspects
from stressor.core.changepoint import Change, Night, Rules, Standing, Worse, judge

HIGHER = Rules(5.0, Worse.HIGHER)


def nights(last: float, scatter: float = 3.0, seed: int = 7) -> list[Night]:
    """Forty points around 100, followed by `last`."""
    chance = Random(f"nights {seed}")
    values = [*(100 + chance.gauss(0, scatter) for _ in range(40)), last]
    return [Night(86400.0 * at, value) for at, value in enumerate(values)]


def suspected(history: list[Night], rules: Rules) -> Change:
    found = suspects({"m": judge(history, rules)}, len(history) - 1)
    return found["m"]


@pytest.mark.parametrize(
    ("scatter", "first", "second", "said"),
    [
        (3.0, 150.0, 148.0, Repeat.SHOWN),
        (3.0, 150.0, 131.0, Repeat.SHOWN),
        (3.0, 150.0, 101.0, Repeat.GONE),
        (3.0, 150.0, 60.0, Repeat.GONE),
        # With this much noise, 150 would not be suspected.
        (18.0, 180.0, 150.0, Repeat.BETWEEN),
        (18.0, 180.0, 130.0, Repeat.BETWEEN),
        (18.0, 180.0, 110.0, Repeat.GONE),
        (3.0, 150.0, None, Repeat.UNKNOWN),
    ],
)
def test_what_a_second_run_says(scatter: float, first: float, second: float | None, said: Repeat) -> None:
    history = nights(first, scatter)
    assert repeat(history, HIGHER, suspected(history, HIGHER), second) is said


def test_a_change_that_lasts_is_hardly_ever_called_gone() -> None:
    """Even though a suspect's first run tends to overstate the change."""
    said: Counter[Repeat] = Counter()
    for seed in range(1000):
        chance = Random(seed)
        history = nights(130 + chance.gauss(0, 10), 10.0, seed)
        for suspect in suspects({"": judge(history, HIGHER)}, 40).values():
            said[repeat(history, HIGHER, suspect, 130 + chance.gauss(0, 10))] += 1
    assert said.total() > 100
    assert said[Repeat.GONE] < 0.05 * said.total()


def test_what_is_odd_the_other_way_is_not_the_same_again() -> None:
    either = Rules(5.0, Worse.EITHER)
    history = nights(150.0)
    assert repeat(history, either, suspected(history, either), 50.0) is Repeat.GONE


def test_only_what_the_newest_run_shows_first_is_run_again() -> None:
    """Confirmed changes and improvements need no rerun."""
    for values, count in (((150.0,), 1), ((150.0, 151.0), 0), ((50.0,), 0), ((101.0,), 0)):
        history = nights(100.0)
        start_s = history[-1].at_s
        history += [Night(start_s + at, value) for at, value in enumerate(values, 1)]
        found = judge(history, HIGHER)
        assert len(suspects({"m": found}, len(history) - 1)) == count, values
    assert found.changes == ()


def test_a_second_run_never_confirms() -> None:
    history = nights(150.0)
    assert suspected(history, HIGHER).standing is Standing.SUSPECT
    assert judge(history, HIGHER).verdict().value == "pass"


def test_the_suite_of_second_runs_has_a_name_that_a_phase_file_may_have() -> None:
    name = re.compile(r"^[a-z0-9]([-a-z0-9]{0,38}[a-z0-9])?$")
    assert suite_again("smoke") == "smoke-again"
    assert name.fullmatch(suite_again("a" * 40))
    assert name.fullmatch(suite_again(33 * "a" + "-bcdefg"))
