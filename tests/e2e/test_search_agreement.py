"""With nothing planted, the searches agree with stand-alone vegeta and with a plain script."""

import time
from statistics import mean

import pytest

from scripts.pages.searches import compute_vegeta_share, evaluate_pod_start_rate, is_near_vegeta
from stressor.lab.paths import resolve_lab_paths
from tests.e2e.access import CONTROL_PLANE, WORKERS, start_stock_lab
from tests.e2e.attempts import install_commit, record_attempt, resolve_commit
from tests.e2e.capacity import limit_cpu
from tests.e2e.cpu_speed import sample_loop_times
from tests.e2e.plain_fill import measure_plain_rate
from tests.e2e.searches import SEARCH_LIMIT_S, get_api_load, run_search, wait_until_settled
from tests.e2e.vegeta_alone import MAX_MISS_SHARE, find_highest_rate, meets_objective, open_vegeta

TEST_LIMIT_S = SEARCH_LIMIT_S + 1200
pytestmark = [pytest.mark.lab(profile="stock"), pytest.mark.evidence, pytest.mark.timeout(TEST_LIMIT_S, func_only=True)]

QUOTA_CORES = 0.75
"""For each control-plane node. With 0.5, the loaded server stalls for a second now and then, far below its limit."""
API_HOLD_S, THROUGHPUT_S = 60, 8
ALONE_HOLD_S, ALONE_PAUSE_S = 30, 5
"""In this hold, a rate that is 4% too high builds a queue of over 1 s."""
TRACKING_HOLDS, TRACKING_START_PER_S, TRACKING_STEP, TRACKING_PAUSE_S = 20, 250, 1.12, 10
WRITE_SHARE = 0.3
FILL_PODS = 87
"""80% of the pod slots that kube-proxy leaves free."""


@pytest.fixture
def stock():
    lab = start_stock_lab()
    with limit_cpu(lab, CONTROL_PLANE, QUOTA_CORES):
        yield lab


def measure_vegeta_limit(lab, folder):
    """Return the highest rate at which vegeta alone meets the objective on one API server, and every hold."""
    wait_until_settled(lab)
    holds = []
    with open_vegeta(lab, folder) as vegeta:
        servers = vegeta.servers[:1]

        def is_rate_met(rate_per_s):
            time.sleep(ALONE_PAUSE_S)
            hold = vegeta.send_load(servers, WRITE_SHARE, rate_per_s, ALONE_HOLD_S)
            print(f"vegeta: {hold}", flush=True)
            holds.append(hold)
            return hold["load_miss_ratio"] <= MAX_MISS_SHARE and hold["sent_per_s"] >= 0.98 * rate_per_s

        throughput_per_s = vegeta.measure_throughput(servers, WRITE_SHARE, THROUGHPUT_S)
        highest_per_s = find_highest_rate(is_rate_met, throughput_per_s)
    return {"highest_per_s": round(highest_per_s, 1), "servers": servers, "holds": holds}


def test_evidence_api_rate(tmp_path, record):
    commit = resolve_commit()
    program = install_commit(commit)
    lab = start_stock_lab()
    with record_attempt(record, "api-rate", commit) as attempt:
        attempt["before"] = measure_vegeta_limit(lab, tmp_path)
        wait_until_settled(lab)
        search = run_search(lab.make_env(), "api", {}, folder=tmp_path, program=program)
        servers, write_share = get_api_load(search)
        attempt["search"] = {**search.summarize(), "servers": servers}
        assert (len(servers), write_share) == (1, WRITE_SHARE)
        attempt["after"] = measure_vegeta_limit(lab, tmp_path)
    assert is_near_vegeta(attempt), f"the answer is {compute_vegeta_share(attempt):.0%} of vegeta's rate"


def test_evidence_pod_start_rate(tmp_path, record):
    lab = start_stock_lab()

    def measure_plain_fill():
        wait_until_settled(lab)
        return measure_plain_rate(resolve_lab_paths().kubeconfig, WORKERS[0], lab.inventory.load_image, FILL_PODS)

    with record_attempt(record, "pod-start-rate", resolve_commit()) as attempt:
        attempt["before"] = measure_plain_fill()
        wait_until_settled(lab)
        search = run_search(lab.make_env(), "pod-starts", {}, after=("pods-held",), folder=tmp_path)
        assert (search.first_step["nodes"], search.capacity.search.pod_starts) == ([WORKERS[0]], FILL_PODS)
        attempt["search"] = search.summarize()
        attempt["after"] = measure_plain_fill()
    text, is_met = evaluate_pod_start_rate({"attempts": [attempt]})
    assert is_met, text


def test_evidence_api_limit_over_time(stock, tmp_path, record):
    """Follow the lab's limit without stressor: the rate rises after a hold that meets the objective, and else falls."""
    wait_until_settled(stock)
    holds, rate_per_s = [], TRACKING_START_PER_S
    with open_vegeta(stock, tmp_path) as vegeta:
        for _ in range(TRACKING_HOLDS):
            with sample_loop_times() as loop_times_s:
                hold = vegeta.hold_rate(vegeta.servers[:1], WRITE_SHARE, rate_per_s, API_HOLD_S)
            hold |= {"is_met": meets_objective(hold), "loop_s": round(mean(loop_times_s), 5)}
            print(f"vegeta: {hold}", flush=True)
            holds.append(hold)
            rate_per_s = rate_per_s * TRACKING_STEP if hold["is_met"] else rate_per_s / TRACKING_STEP
            # As between a search's trials: the queue that an overload leaves must not fail the next hold.
            time.sleep(TRACKING_PAUSE_S)
    assert {hold["is_met"] for hold in holds} == {True, False}, "the rates never crossed the limit"
    record({"quota_cores": QUOTA_CORES, "holds": holds})
