"""Each status transition of a regression is reported once."""

from stressor.track.regression.ack_matching import Ack
from tests.support.regression_history import FIXED, OUTLIER, READY, SLOWER, iter_nightly_runs
from tests.track.regression.nights import list_updates

NIGHTS = list(iter_nightly_runs(FIXED + 6, without=()))


def test_a_regression_is_suspected_confirmed_and_resolved_once_each():
    expected = [(OUTLIER, "suspect"), (SLOWER, "suspect"), (SLOWER + 1, "confirmed"), (FIXED + 1, "resolved")]
    assert list_updates(NIGHTS) == expected


def test_acknowledged_regression_is_not_notified_until_ack_expires():
    ack = Ack(READY, f"r{SLOWER}", "issue 12", NIGHTS[SLOWER + 4].started_unix_s)
    assert list_updates(NIGHTS, [ack]) == [(OUTLIER, "suspect"), (SLOWER + 4, "expired"), (FIXED + 1, "resolved")]
