"""The nightly and `compare` find the regression of kubelet 1.33.4, and nothing in the releases around it."""

from collections.abc import Callable

import pytest

from scripts.pages import regression as page
from tests.e2e.regression.attempts import list_remaining_runs, locate_directory
from tests.e2e.regression.recording import LIMIT_S, NIGHT_TIMEOUT_S, record_nights
from tests.e2e.regression.replay import evaluate_directory

pytestmark = [pytest.mark.lab(profile="stock"), pytest.mark.evidence]
EVALUATION_LIMIT_S = 3600


@pytest.mark.timeout(LIMIT_S + NIGHT_TIMEOUT_S + EVALUATION_LIMIT_S)
def test_evidence_regression(record: Callable[[object], None]) -> None:
    directory = locate_directory()
    record_nights(directory)
    assert not list_remaining_runs(directory), "more nights are needed: run the experiment again"

    data = evaluate_directory(directory)
    record(data)

    results = [case.evaluate(data) for case in page.CASES]
    assert [text for text, is_met in results if is_met is False] == []
