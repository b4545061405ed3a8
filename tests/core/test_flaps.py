"""Readiness flaps from /readyz polls."""

from stressor.core.evidence import Series, Window
from stressor.core.flaps import Flap, begun_in, flaps


def ready(*values: float | None) -> Series:
    seconds = tuple(float(second) for second in range(len(values)))
    return Series("apiserver_ready", "n1", 2.0, seconds, values)


def test_a_flap_lasts_from_the_first_no_to_the_next_yes() -> None:
    (flap,) = flaps(ready(1, 1, 0, 0, 0, 1, 1))
    assert flap == Flap("n1", 2.0, 5.0, unready_count=3, silent_count=0)
    assert (flap.told, flap.length_s) == (True, 3.0)


def test_a_server_that_stays_ready_has_none() -> None:
    assert flaps(ready(1, 1, 1)) == ()
    assert flaps(ready()) == ()


def test_i4_silence_is_no_flap_and_does_not_end_one() -> None:
    (silent,) = flaps(ready(1, None, None, 1))
    assert (silent.told, silent.silent_count) == (False, 2)
    (one,) = flaps(ready(1, 0, None, 0, 1))
    assert (one.unready_count, one.silent_count, one.length_s) == (2, 1, 3.0)


def test_a_flap_that_no_good_answer_has_ended_has_no_length() -> None:
    (flap,) = flaps(ready(1, 0, 0))
    assert (flap.until_s, flap.length_s) == (None, None)


def test_two_flaps_are_told_apart_and_belong_to_the_time_in_which_they_began() -> None:
    found = flaps(ready(0, 1, 0, 0, 1, 0, 1))
    assert [flap.from_s for flap in found] == [0.0, 2.0, 5.0]
    assert [flap.from_s for flap in begun_in(found, [Window(1.0, 3.0)])] == [2.0]
