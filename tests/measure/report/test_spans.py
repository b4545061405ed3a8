"""Wall-clock load times of phases."""

from stressor.access.prometheus.query import TimeSpan
from stressor.engine.journal.reader import Journal
from stressor.measure.report.results.phases import get_phase_spans
from tests.support.journals import (
    HEADER,
    build_aborted_run,
    build_armed_run,
    build_journal,
    build_passed_run,
    build_truncated_journal,
)

ANCHOR_S = HEADER.anchor_unix_s


def test_span_starts_when_last_node_has_load() -> None:
    """The load is on every node at 7.5 s, with a hold of 60 s."""
    assert get_phase_spans(build_journal(build_passed_run())) == (TimeSpan("disk", ANCHOR_S + 7.5, ANCHOR_S + 67.0),)


def test_a_phase_that_was_stopped_ends_with_the_stop() -> None:
    assert get_phase_spans(build_journal(build_aborted_run())) == (TimeSpan("disk", ANCHOR_S + 7.5, ANCHOR_S + 12.102),)


def test_i4_phase_without_load_has_a_problem() -> None:
    assert get_phase_spans(build_journal(build_armed_run())) == (TimeSpan("disk", 0.0, 0.0, "not run"),)
    (cut,) = get_phase_spans(build_truncated_journal())
    assert cut.problem == "the load never reached its hold, or the journal ends during it"


def test_run_without_plan_has_no_spans() -> None:
    assert get_phase_spans(Journal(None, (), is_truncated=True)) == ()
