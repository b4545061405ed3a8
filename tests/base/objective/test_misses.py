"""Periods, outages, windows and their compaction, against planted faults."""

from random import Random

import pytest

from stressor.base.common.request_results import RequestSummary, RequestType, ServerRequests
from stressor.base.model.outcomes import Verdict
from stressor.base.model.plans import Objective
from stressor.base.model.signals import ProbeVerb
from stressor.base.objective.compaction import compact_windows
from stressor.base.objective.misses import find_miss_periods, select_outages
from stressor.base.objective.render import describe_misses
from stressor.base.objective.windows import count_requests, evaluate_server, split_hold
from stressor.engine.controller.outage_log import OutageLog
from stressor.measure.soak.join import join_summaries
from tests.base.objective.requests import ERROR, SILENT, SKIPPED, TIMEOUT, plant, record_requests

OBJECTIVE = Objective()


@pytest.mark.parametrize("from_s", [20.0, 20.2, 20.5, 20.9])
@pytest.mark.parametrize(("length_s", "is_outage"), [(8, False), (9, False), (10, True), (75, True)])
def test_outage_is_measured_wherever_it_starts_within_a_second(from_s, length_s, is_outage):
    (period,) = find_miss_periods(record_requests(plant(TIMEOUT, from_s, length_s), 100), OBJECTIVE, 1000.0)
    assert (period.server, period.from_unix_s, period.slow, period.outage_s) == ("n2", 1020, 6 * length_s, length_s)
    assert bool(select_outages([period])) is is_outage


@pytest.mark.parametrize(("between", "outage_s"), [(SKIPPED, 13), (SILENT, 13), (0.02, 1)])
def test_only_a_success_ends_an_outage(between, outage_s):
    windows = record_requests(lambda _, at_s: TIMEOUT if int(at_s) % 4 == 0 else between, 13, ["n1"])
    assert [period.outage_s for period in find_miss_periods(windows, OBJECTIVE)] == [outage_s]


@pytest.mark.parametrize(("within_s", "latency_s", "slow"), [(1.0, 0.4, 0), (1.0, 0.999, 0), (0.3, 0.4, 30)])
def test_slow_answer_is_a_miss_only_beyond_the_objective(within_s, latency_s, slow):
    periods = find_miss_periods(record_requests(plant(latency_s, 2, 5), 10), Objective(within_s))
    assert sum(period.slow for period in periods) == slow


@pytest.mark.parametrize(
    ("sent", "failed", "unknown", "verdict"),
    [
        (1800, 18, 0, Verdict.PASS),
        (1800, 19, 0, Verdict.FAIL),
        (1790, 8, 10, Verdict.PASS),
        (1790, 9, 10, Verdict.UNKNOWN),
        (900, 18, 900, Verdict.UNKNOWN),
        (900, 19, 900, Verdict.FAIL),
        (0, 0, 0, Verdict.UNKNOWN),
    ],
)
def test_i11_unknown_requests_decide_nothing(sent, failed, unknown, verdict):
    assert evaluate_server(ServerRequests("n1", sent, failed, 0, unknown, None, None), OBJECTIVE) is verdict


@pytest.mark.parametrize(
    ("hold_s", "lengths_s"), [(60, [60]), (450, [450]), (598, [300, 298]), (1000, [300, 300, 400])]
)
def test_remainder_joins_the_last_window(hold_s, lengths_s):
    assert [to_s - from_s for from_s, to_s in split_hold(7, 7 + hold_s)] == lengths_s


@pytest.mark.parametrize("seed", range(20))
def test_compacted_windows_give_the_same_counts_and_periods(seed):
    rng = Random(seed)
    results = (ERROR, TIMEOUT, SKIPPED, SILENT, 1.5)
    faults = [plant(rng.choice(results), rng.uniform(0, 200), rng.uniform(0, 15)) for _ in range(8)]

    def get_result(server, at_s):
        scattered = rng.choice(results) if rng.random() < seed / 400 else None
        return next(filter(None, (fault(server, at_s) for fault in faults)), scattered)

    raw = record_requests(get_result, 200, ["n2"], tuple(ProbeVerb))
    compacted = [*compact_windows((window for window in raw if window.from_s < 100), OBJECTIVE)]
    compacted += compact_windows((window for window in raw if window.from_s >= 100), OBJECTIVE)
    assert len(compacted) < len(raw) / 3
    assert find_miss_periods(compacted, OBJECTIVE) == find_miss_periods(raw, OBJECTIVE)
    for judged in RequestType:
        arguments = ([(0, 100), (100, 200)], judged, OBJECTIVE)
        assert count_requests("n2", compacted, *arguments) == count_requests("n2", raw, *arguments)


def test_i12_short_description_keeps_the_worst_period_and_totals_the_others():
    outage = plant(ERROR, 100, 15, ("n1", "n2"))
    windows = record_requests(lambda server, at_s: outage(server, at_s) or plant(TIMEOUT, 0, 1)(server, at_s % 70), 200)
    assert describe_misses(find_miss_periods(windows, OBJECTIVE), OBJECTIVE, 2) == [
        "00:01:40 UTC for 15 s on n1, n2: 180 of 180 writes failed; first error: HTTP 500 at 100",
        "at 3 other times on n2: 18 requests missed the limit of 1 s",
    ]


def test_i12_joined_summary_adds_the_counts_and_claims_writes_only_if_every_run_had_them():
    first = RequestSummary(OBJECTIVE, RequestType.READS, (ServerRequests("n1", 100, 1, 2, 3, 0.02, None),), (), ())
    second = RequestSummary(OBJECTIVE, RequestType.WRITES, (ServerRequests("n1", 200, 4, 5, 6, 0.01, 0.5),), (), ())
    joined = join_summaries([first, second])
    assert (joined.judged, joined.servers) == (RequestType.READS, (ServerRequests("n1", 300, 5, 7, 9, 0.02, None),))


@pytest.mark.parametrize(("step_s", "has_outage"), [(16, True), (20, False)])
def test_outage_counts_for_a_step_only_if_it_reaches_into_it(step_s, has_outage):
    windows = record_requests(plant(TIMEOUT, 10, 10), 30)
    log = OutageLog().add_windows([window for window in windows if window.from_s < step_s], OBJECTIVE)
    log = log.begin_step(step_s + 0.5)
    log = log.add_windows([window for window in windows if window.from_s >= step_s], OBJECTIVE)
    assert bool(log.outage) is has_outage
