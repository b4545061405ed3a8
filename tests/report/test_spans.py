"""Wall-clock load times of phases."""

from stressor.core.over_time import Span
from stressor.journal import Journal
from stressor.report.spans import spans
from tests.report.journals import (
    HEADER,
    build_aborted_run,
    build_armed_run,
    build_journal,
    build_passed_run,
    build_truncated_journal,
)

ANCHOR_S = HEADER.anchor_unix_s


def test_a_phase_counts_from_the_last_nodes_load_to_its_end() -> None:
    """The load is on every node at 7.5 s, with a hold of 60 s."""
    assert spans(build_journal(build_passed_run())) == (Span("disk", ANCHOR_S + 7.5, ANCHOR_S + 67.0),)


def test_a_phase_that_was_stopped_ends_with_the_stop() -> None:
    assert spans(build_journal(build_aborted_run())) == (Span("disk", ANCHOR_S + 7.5, ANCHOR_S + 12.102),)


def test_i4_a_phase_without_load_is_there_and_says_so() -> None:
    assert spans(build_journal(build_armed_run())) == (Span("disk", 0.0, 0.0, "not run"),)
    (cut,) = spans(build_truncated_journal())
    assert cut.problem == "the load never reached its hold, or the journal ends during it"


def test_a_run_that_planned_nothing_has_none() -> None:
    assert spans(Journal(None, (), is_truncated=True)) == ()
