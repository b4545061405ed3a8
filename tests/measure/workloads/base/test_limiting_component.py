"""A component is named only if its signal rose in the trial that ended the search."""

from dataclasses import replace

import pytest

from stressor.base.common.search_results import TrialOutcome, TrialPurpose
from stressor.base.model.plans import RampStop, RampStopReason
from stressor.measure.registry import evaluate_phase
from stressor.measure.workloads.base.analysis import SignalSeries, StepFact
from stressor.measure.workloads.base.limiting_component import find_limiting_component
from stressor.measure.workloads.base.slowest_webhook import SLOWEST_WEBHOOK_TOPIC
from tests.support.phase_evidence import build_series
from tests.support.probe_windows import add_probe
from tests.support.search_evidence import LIMIT_STEP, add_series, build_search, change_step, change_trial

FSYNC = "etcd_wal_fsync_mean_s"
HEALTHY = add_series(build_search(node="w1"), FSYNC, "cp-b", 0.002)
PLANTED = [
    (FSYNC, 0.002, 0.04, "etcd's disk (fsync) on cp-b"),
    ("psi_cpu_some_ratio", 0.05, 0.8, "CPU pressure on cp-b"),
    ("psi_memory_full_ratio", 0.0, 0.3, "memory pressure on cp-b"),
    ("psi_io_full_ratio", 0.01, 0.5, "I/O pressure on cp-b"),
    ("apiserver_throttled_count", 0.0, 40.0, "API Priority and Fairness (429 responses) on cp-b"),
    ("apiserver_queue_wait_p99_s", 0.005, 1.0, "API Priority and Fairness (queues) on cp-b"),
]


def find_component(phase):
    return evaluate_phase(phase).capacity.search.component


@pytest.mark.parametrize(("signal", "low", "high", "component"), PLANTED)
def test_signal_counts_only_if_it_rose_at_the_limit(signal, low, high, component):
    assert find_component(add_series(HEALTHY, signal, "cp-b", low, low, high)) == component
    controls = {
        "healthy": (low, low, low),
        "doubled, but low": (low, low, 2 * low),
        "as high at the confirmed level": (low, high, high),
        "as high without load": (high, low, high),
        "unknown without load": (None, low, high),
    }
    for name, values in controls.items():
        assert find_component(add_series(HEALTHY, signal, "cp-b", *values)) == "", name


def add_webhook(idle, confirmed, limit):
    """The slowest webhook has another name at the limit."""
    (series,) = add_series(HEALTHY, "means", "cp-b", idle, confirmed, limit).get_series("means")
    facts = []
    for at_s, mean_s in zip(series.at_s, series.values, strict=True):
        name = "policy.example.com" if mean_s == limit else "mesh.example.com"
        data = {"server": "cp-b", "at_s": at_s, "name": name, "mean_s": mean_s}
        facts.append(StepFact(at_s, SLOWEST_WEBHOOK_TOPIC, data))
    return change_step(HEALTHY, LIMIT_STEP, facts=tuple(facts))


def test_webhook_is_named_only_if_it_slowed_down_at_the_limit():
    assert find_component(add_webhook(0.0, 0.05, 0.4)) == "the admission webhook policy.example.com"
    for means_s in ((0.01, 0.01, 0.2), (0.01, 0.4, 0.4), (0.4, 0.01, 0.4), (None, 0.01, 0.4)):
        assert find_component(add_webhook(*means_s)) == "", means_s


@pytest.mark.parametrize(("signal", "low", "high", "component"), PLANTED[:2])
def test_failure_at_the_lowest_level_advises_a_diagnosis_only_for_etcd(signal, low, high, component):
    phase = add_series(HEALTHY, signal, "cp-b", low, low, high)
    stop = replace(phase.ramp_stop, confirmed_level=None)
    (finding,) = evaluate_phase(replace(phase, ramp_stop=stop)).findings
    assert component in finding.advice
    assert ("`stressor diagnose`" in finding.advice) == (signal == FSYNC)


def test_leader_change_is_named():
    assert find_component(add_series(HEALTHY, "etcd_leader_changes_count", "cp-b", 0.0, 0.0, 1.0)) == "etcd's leader"


@pytest.mark.parametrize(("signal", "component"), [("etcd_wal_fsync_p99_s", "etcd's disk (fsync)"), ("other", "")])
def test_margin_names_its_component(signal, component):
    phase = change_trial(HEALTHY, LIMIT_STEP, outcome=TrialOutcome.MARGIN, margin_signal=signal)
    assert find_component(phase) == component


def test_step_that_was_ended_early_is_compared_by_its_last_seconds():
    end_s = HEALTHY.steps[LIMIT_STEP].held.to_s
    readings = {float(at_s): 0.05 if end_s - 7 < at_s <= end_s else 0.002 for at_s in range(150)}
    phase = replace(HEALTHY, series={(FSYNC, "cp-b"): build_series(FSYNC, "cp-b", readings)})
    assert find_component(phase) == ""
    assert find_component(change_step(phase, LIMIT_STEP, is_cut_short=True)) == "etcd's disk (fsync) on cp-b"


def test_pressure_on_a_worker_does_not_explain_the_probes_misses():
    phase = add_series(HEALTHY, "psi_cpu_some_ratio", "w1", 0.0, 0.1, 0.9)
    assert find_component(phase) == "CPU pressure on w1"
    assert find_component(change_trial(phase, LIMIT_STEP, missed=2)) == ""


@pytest.mark.parametrize(("slow", "component"), [({"cp-a"}, "the API server on cp-a"), ({"cp-a", "cp-c"}, "")])
def test_one_server_is_named_only_if_the_others_were_fast(slow, component):
    phase = add_probe(HEALTHY, lambda server, step: 6.0 if server in slow and step.index == LIMIT_STEP else 1.0)
    assert find_component(change_trial(phase, LIMIT_STEP, missed=4)) == component


def test_ceiling_and_invalid_trial_have_no_component():
    phase = add_series(HEALTHY, FSYNC, "cp-b", 0.002, 0.002, 0.04)
    assert find_component(replace(phase, ramp_stop=RampStop(RampStopReason.CEILING, "", 1))) == ""
    assert find_component(change_trial(phase, LIMIT_STEP, outcome=TrialOutcome.INVALID)) == ""


QUEUE_WAIT = "apiserver_queue_wait_p99_s"
SATURATED = {"outcome": TrialOutcome.GOOD, "shortfall": "the API served less", "is_saturated": True}
STALL = {"is_transient": True}
WEBHOOK, QUEUES = "the admission webhook policy", "API Priority and Fairness (queues) on cp-a"


def name_components(signal, high_readings, first, second, *, period_s=25.0):
    """A rise runs from 100 to 115 s and from 120 to 135 s, and the confirmation from 140 s. Scrapes are 20 s apart."""
    idle, _, missed, confirmed, _ = HEALTHY.trials
    rise = replace(missed, purpose=TrialPurpose.RISE)
    limit, confirmed = replace(rise, from_s=120, to_s=135, **second), replace(confirmed, from_s=140, to_s=260)
    trials = (replace(idle, from_s=0, to_s=60), replace(rise, from_s=100, to_s=115, **first), limit, confirmed)
    times_s = range(min(high_readings) % 20, 260, 20)
    values = [high_readings.get(at_s, 0.03) for at_s in times_s]
    series = {}
    for name in (signal, "apiserver_throttled_count"):
        series[name, "cp-a"] = SignalSeries(name, "cp-a", period_s, times_s, values)
    facts = []
    for at_s, value in zip(times_s, values, strict=True):
        facts.append(StepFact(at_s, signal, {"server": "cp-a", "at_s": at_s, "name": "policy", "mean_s": value}))
    phase = change_step(replace(HEALTHY, trials=trials, series=series), LIMIT_STEP, facts=tuple(facts))
    return find_limiting_component(phase, limit, confirmed).names


@pytest.mark.parametrize("first_scrape_s", [101, 107, 113, 119])
def test_saturating_webhook_is_named_whenever_the_scrapes_fall(first_scrape_s):
    means_s = {}
    for at_s in range(first_scrape_s, 160, 20):
        slow_seconds = sum(100 <= second < 115 or 120 <= second < 135 for second in range(at_s - 20, at_s))
        means_s[at_s] = 0.03 + (0.15 - 0.03) * slow_seconds / 20
    assert name_components(SLOWEST_WEBHOOK_TOPIC, means_s, SATURATED, SATURATED) == (WEBHOOK,)
    good = {"outcome": TrialOutcome.GOOD}
    assert name_components(SLOWEST_WEBHOOK_TOPIC, means_s, good, good) == ()


def test_short_queue_wait_must_show_in_two_scrapes():
    assert name_components(QUEUE_WAIT, {110: 0.2, 130: 0.2}, SATURATED, SATURATED) == (QUEUES,)
    assert name_components(QUEUE_WAIT, {130: 0.2}, SATURATED, SATURATED) == ()


def test_scrape_after_the_trial_counts_within_the_runs_own_interval():
    assert name_components(QUEUE_WAIT, {150: 1.0}, {}, {}) == (QUEUES,)
    assert name_components(QUEUE_WAIT, {150: 1.0}, {}, {}, period_s=15.0) == ()


def test_stall_names_a_component_only_if_it_came_again():
    assert name_components(SLOWEST_WEBHOOK_TOPIC, {130: 0.6}, STALL, SATURATED) == ()
    assert name_components(SLOWEST_WEBHOOK_TOPIC, {130: 0.6}, {"outcome": TrialOutcome.GOOD}, STALL) == ()
    assert name_components(SLOWEST_WEBHOOK_TOPIC, {130: 0.6}, STALL, STALL) == (WEBHOOK,)


def test_one_slow_fsync_is_not_named():
    margin = {"outcome": TrialOutcome.MARGIN, "margin_signal": "etcd_wal_fsync_slow_count", "is_transient": True}
    assert name_components(FSYNC, {130: 0.3}, STALL, margin) == ()
