"""With nothing planted, capacity searches repeat, and stand-alone vegeta and kubectl confirm their answers."""

import time
from statistics import mean, median

import pytest

from stressor.common.search_results import SearchLimit, TrialOutcome
from stressor.lab.paths import resolve_lab_paths
from stressor.lab.state import LabState
from tests.e2e import paced_kubectl
from tests.e2e.access import CONTROL_PLANE, WORKERS, Operator, start_profile, start_stock_lab
from tests.e2e.capacity import limit_cpu
from tests.e2e.cpu_speed import sample_loop_times
from tests.e2e.searches import LIGHT_PROBE_SUITE, SEARCH_LIMIT_S, get_api_load, run_search, wait_until_settled
from tests.e2e.vegeta_alone import SLOW_SECONDS, meets_objective, open_vegeta, summarize_probe

TEST_LIMIT_S = 2 * SEARCH_LIMIT_S + 900
"""The longest test runs two searches of its own, and prepares the bastion."""
pytestmark = [pytest.mark.lab(profile="stock"), pytest.mark.evidence, pytest.mark.timeout(TEST_LIMIT_S, func_only=True)]

QUOTA_CORES = 0.75
"""For each control-plane node. With 0.5, the loaded server stalls for a second now and then, far below its limit."""
API_HOLD_S, POD_HOLD_S, THROUGHPUT_S = 60, 120, 15
API_SETTINGS = {"hold": f"{API_HOLD_S}s", "ramp.from": 100}
POD_SETTINGS = {"hold": f"{POD_HOLD_S}s", "ramp.from": 0.5}
OVERLOAD, MAX_SPREAD = 1.5, 0.2
TRACKING_HOLDS, TRACKING_START_PER_S, TRACKING_STEP, TRACKING_PAUSE_S = 20, 250, 1.12, 10
WRITE_SHARE = 0.3


@pytest.fixture(scope="module")
def stock():
    lab = start_stock_lab()
    with limit_cpu(lab, CONTROL_PLANE, QUOTA_CORES):
        yield lab


@pytest.fixture(scope="module")
def api_search(stock):
    return search_directly(stock, "api", API_SETTINGS)


def search_directly(lab, phase, settings, suite="capacity"):
    wait_until_settled(lab)
    return check_search(run_search(lab.make_env(), phase, settings, suite=suite))


def search_through_bastion(lab, folder):
    wait_until_settled(lab)
    try:
        operator = Operator(start_profile("bastion"), folder)
        operator.env["STRESSOR_IMAGE"] = lab.inventory.load_image
        operator.succeed("init", "--no-bystanders", "the stock lab has no other cluster")
        operator.succeed("preflight", "--prepare")
        return check_search(run_search(operator.env, "api", API_SETTINGS, folder=folder))
    finally:
        start_profile("stock")


def check_search(search):
    """An answer of "at least" could be neither compared nor refuted."""
    assert search.capacity.search.ended_by in (SearchLimit.OBJECTIVE, SearchLimit.MARGIN), search.summarize()
    search.check_safety()
    return search


def check_confirmation(search, at_answer, above, record):
    """Of the safety margins, a stand-alone tool sees only that of slow writes. After another, it must see misses."""
    record({"quota_cores": QUOTA_CORES, "search": search.summarize(), "at_answer": at_answer, "above": above})
    assert meets_objective(at_answer)
    margins = [trial for trial in search.trials if trial.outcome is TrialOutcome.MARGIN]
    is_slow_margin = search.capacity.search.ended_by is SearchLimit.MARGIN and not margins[-1].margin_signal
    has_reached_margin = is_slow_margin and above["slow_seconds"] >= SLOW_SECONDS
    assert has_reached_margin or not meets_objective(above), f"the search ended at: {search.capacity.limited_by}"


def compute_spread(values):
    return round((max(values) - min(values)) / median(values), 3)


def test_evidence_api_rate_against_vegeta(stock, api_search, tmp_path, record):
    servers, write_share = get_api_load(api_search)

    def hold_rate(rate_per_s):
        wait_until_settled(stock)
        with open_vegeta(stock, tmp_path) as vegeta:
            measurements = vegeta.hold_rate(servers, write_share, rate_per_s, API_HOLD_S)
        print(f"vegeta: {measurements}", flush=True)
        return measurements

    answer = api_search.capacity.carried
    at_answer, above = hold_rate(answer), hold_rate(OVERLOAD * answer)
    check_confirmation(api_search, at_answer, above, record)
    assert at_answer["sent_per_s"] >= 0.98 * answer


def test_evidence_api_rate_repeats(stock, api_search, tmp_path, record):
    """vegeta's highest rate, measured after each search, shows how much the machine's own speed varies."""
    servers, write_share = get_api_load(api_search)
    throughputs_per_s = []

    def measure_throughput():
        wait_until_settled(stock)
        with open_vegeta(stock, tmp_path) as vegeta:
            throughputs_per_s.append(vegeta.measure_throughput(servers, write_share, THROUGHPUT_S))
        print(f"vegeta without a rate limit: {throughputs_per_s[-1]} requests/s", flush=True)

    measure_throughput()
    (folder := tmp_path / "operator").mkdir()
    searches = {"first": api_search}
    try:
        searches["bastion"] = search_through_bastion(stock, folder)
        measure_throughput()
        searches["second"] = search_directly(stock, "api", API_SETTINGS)
        measure_throughput()
    finally:
        # A search that fails is a result too, and must replace the evidence of an earlier run.
        spread = compute_spread([search.capacity.carried for search in searches.values()])
        vegeta_spread = compute_spread(throughputs_per_s)
        record(
            {
                "quota_cores": QUOTA_CORES,
                "searches": {name: search.summarize() for name, search in searches.items()},
                "spread_ratio": spread,
                "vegeta_per_s": throughputs_per_s,
                "vegeta_spread_ratio": vegeta_spread,
            }
        )
    assert spread <= max(MAX_SPREAD, vegeta_spread)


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


def test_evidence_pod_rate_against_kubectl(stock, tmp_path, record):
    suite = tmp_path / "pods.yaml"
    suite.write_text(LIGHT_PROBE_SUITE)
    search = search_directly(stock, "pod-starts", POD_SETTINGS, str(suite))
    probe_rate_per_s = round(search.plan["probe_rate_per_s"])
    assert sorted(search.first_step["nodes"]) == WORKERS
    paths = resolve_lab_paths()
    program = LabState.load(paths.state_file).record.facts["programs"]["kubectl"]

    def hold_rate(rate_per_s):
        wait_until_settled(stock)
        with open_vegeta(stock, tmp_path) as vegeta, vegeta.probe(POD_HOLD_S, probe_rate_per_s) as probe:
            kubectl = (program, f"--kubeconfig={paths.kubeconfig}", f"--namespace={vegeta.namespace}")
            starts = paced_kubectl.start_pods(kubectl, stock.inventory.load_image, WORKERS, rate_per_s, POD_HOLD_S)
        measurements = starts | summarize_probe(probe)
        print(f"kubectl: {measurements}", flush=True)
        return measurements

    answer = search.capacity.carried
    check_confirmation(search, hold_rate(answer), hold_rate(OVERLOAD * answer), record)
