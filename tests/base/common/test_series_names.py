"""The names and sources that released histories hold. A change here would start new series."""

import pytest

from stressor.base.common.series_names import (
    find_step,
    format_cores_prefix,
    format_step_reason,
    format_step_source,
    parse_cores,
    split_condition,
)


def test_step_of_a_source_or_reason_is_stored_as_released_and_read_back():
    source, reason = format_step_source("vegeta", 12), format_step_reason(0, "no load was held")
    assert (source, reason) == ("vegeta, step 12", "step 0: no load was held")
    assert (find_step(source), find_step(reason)) == (12, 0)


@pytest.mark.parametrize("text", ["fio", "the journal lacks the trial of step 3", "step 3 did not reach its rate"])
def test_other_text_names_no_step(text):
    assert find_step(text) is None


@pytest.mark.parametrize(
    ("cores", "prefix", "stored_cores"),
    [(0.0, "at 0 cores: ", 0.0), (0.414, "at 0.41 cores: ", 0.41), (128.0, "at 1.3e+02 cores: ", 130.0)],
)
def test_load_in_a_name_is_stored_as_released_and_read_back(cores, prefix, stored_cores):
    assert format_cores_prefix(cores) == prefix
    assert parse_cores(f"{prefix}read_s", "read_s") == stored_cores
    assert parse_cores(f"{prefix}write_s", "read_s") is None
    assert split_condition(f"{prefix}read_s") == (prefix, "read_s")


def test_name_without_a_condition_has_no_load():
    assert parse_cores("read_s", "read_s") is None
    assert split_condition("read_s") == ("", "read_s")
