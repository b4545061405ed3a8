"""The summary of a real capacity run on the lab profile `storage-bound`, whose idle fsyncs take 34 to 42 ms."""

import gzip

import pytest

from stressor.journal.reader import parse_journal
from stressor.report.builder import build_report
from tests.support.paths import ROOT

JOURNAL = ROOT / "tests/compat/6897d6e3/state/runs/r61908c/journal.jsonl.gz"


@pytest.fixture(scope="module")
def journal():
    return parse_journal(gzip.decompress(JOURNAL.read_bytes()), "journal")


@pytest.fixture(scope="module")
def report(journal):
    return build_report(journal)


def get_phase(report, name):
    return next(phase for phase in report.phases if phase.phase == name)


def test_readyz_margin_at_two_levels_is_the_limit_of_the_api_rate(report):
    capacity = get_phase(report, "api").capacity
    assert (capacity.carried, capacity.exceeded, capacity.search.component) == (74.575, 107, "etcd's disk (fsync)")


def test_misses_of_an_idle_check_belong_to_the_search_before_it(report):
    assert sum(period.missed for period in get_phase(report, "api").requests.periods) == 7
    assert get_phase(report, "pods-held").requests.periods == ()
    assert sum(period.missed for period in get_phase(report, "network").requests.periods) == 11
