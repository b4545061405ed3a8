"""`pod_rate` against planted limits and a healthy control, and its plan."""

from collections import Counter
from dataclasses import replace

import pytest

from stressor.common.search_results import SearchLimit, TrialPurpose
from stressor.controller import events as ev
from stressor.controller.schedule import validate_plan
from stressor.errors import ExitCode
from stressor.model import RampRange, Verdict
from stressor.preflight.checks.rbac import list_run_permissions
from stressor.report.phases import collect_evidence
from stressor.workloads.base.search_result import FEW_POD_STARTS, find_limit_trial
from stressor.workloads.pod_rate import spec
from stressor.workloads.registry import POD_WATCH_KINDS, TRAITS_BY_KIND, evaluate_phase
from tests.support.journals import build_journal
from tests.support.paced_cluster import ClusterModel, PacedRun, plan_paced_phase
from tests.support.param_errors import list_messages
from tests.support.phase_evidence import build_series
from tests.support.plan_inputs import INVENTORY

SEARCH = {"hold_s": 120.0, "deadline_s": 240.0, "ramp_range": RampRange(growth="25%")}


def search(model, start, ceiling=None):
    run = PacedRun("pod_rate", model, **{**SEARCH, "ramp_range": RampRange(start, ceiling, growth="25%")}).run_to_end()
    result = run.evaluate()
    assert (run.finish.exit_code, result.verdict) == (0, Verdict.PASS), result.reasons
    return run, result


@pytest.mark.parametrize("truth", [1.0, 3.0])
@pytest.mark.slow
def test_search_finds_the_rate_of_a_slow_network_plugin(truth):
    _, result = search(ClusterModel(setups_per_s=truth / 2), 0.8 * truth)
    capacity = result.capacity
    assert 0.75 * truth <= capacity.carried <= 1.05 * truth < 1.1 * capacity.exceeded
    assert (capacity.scope, capacity.search.ended_by) == ("on 2 workers", SearchLimit.OBJECTIVE)
    assert "network plug-in" in capacity.search.component


@pytest.mark.slow
def test_slow_worker_gets_an_answer_with_its_count_of_starts():
    model = ClusterModel(setups_per_s=0.36, start_s=0.0)
    result = PacedRun("pod_rate", model, nodes=("n1",), **SEARCH).run_to_end().evaluate()
    capacity = result.capacity
    assert 0.27 <= capacity.carried <= 0.38
    assert (capacity.scope, capacity.search.confirmed_s) == ("per worker (n1)", pytest.approx(120.0, abs=3))
    assert capacity.search.pod_starts == pytest.approx(120 * capacity.carried, abs=1)
    assert FEW_POD_STARTS in [finding.code for finding in result.findings]
    assert not any(finding.settings for finding in result.findings)


@pytest.mark.slow
def test_node_that_is_late_with_a_single_pod_fails_and_gets_its_rate_with_the_advised_limit():
    model = ClusterModel(setups_per_s=0.36, start_s=2.5)
    first = PacedRun("pod_rate", model, nodes=("n1",), **SEARCH).run_to_end().evaluate()
    assert (first.verdict, first.findings[-1].settings) == (Verdict.FAIL, ("params.ready_within_s=10",))
    run = PacedRun("pod_rate", model, nodes=("n1",), params={"ready_within_s": 10}, **SEARCH)
    capacity = run.run_to_end().evaluate().capacity
    assert 0.27 <= capacity.carried <= 0.38
    assert capacity.scope == "per worker (n1), each within 10 s instead of 5 s"


@pytest.mark.slow
def test_299_starts_support_the_claim_of_99_percent():
    _, result = search(ClusterModel(), 1.25, 1.25)
    assert result.capacity.search.pod_starts == 300
    assert FEW_POD_STARTS not in [finding.code for finding in result.findings]


@pytest.mark.parametrize(("rate", "holds"), [(0.1, 1), (1.24, 1), (1.25, 2), (2.49, 2), (2.5, 1)])
def test_second_hold_runs_only_if_it_completes_299_starts(rate, holds):
    assert spec.count_confirm_steps(rate, 120.0) == holds


@pytest.mark.parametrize("hold_s", [20.0, 120.0])
def test_trials_at_the_lowest_rate_are_valid(hold_s):
    changes = {**SEARCH, "hold_s": hold_s, "ramp_range": RampRange(0.1, 0.1, growth="25%")}
    trials = PacedRun("pod_rate", nodes=("n1",), **changes).run_to_end().evaluate().capacity.search.trials
    assert (trials[1].purpose, trials[1].value) == (TrialPurpose.RISE, 0.1)
    assert all(trial.is_good and not trial.shortfall for trial in trials)


@pytest.mark.parametrize(("workers", "lowest"), [(1, 0.1), (3, 0.14), (8, 0.48)])
def test_search_goes_only_as_low_as_gives_every_worker_a_pod(monkeypatch, workers, lowest):
    monkeypatch.setattr("tests.support.paced_cluster.NODES", tuple(f"n{number}" for number in range(workers)))
    plan = plan_paced_phase("pod_rate", **SEARCH)
    ramp = plan.ramps["p"]
    assert (ramp.levels[0].value, ramp.levels[ramp.rules.first_level].value) == (lowest, 0.5)
    assert list(spec.validate_plan(plan, INVENTORY)) == []


@pytest.mark.slow
def test_search_that_fails_at_its_lowest_rate_names_the_component():
    run = PacedRun("pod_rate", ClusterModel(setups_per_s=0.1), **SEARCH).run_to_end()
    result = run.evaluate()
    assert (result.verdict, result.capacity.carried) == (Verdict.FAIL, None)
    assert "network plug-in" in result.findings[0].advice


def test_late_pod_does_not_hide_a_leader_change():
    run = PacedRun("pod_rate", ClusterModel(setups_per_s=0.1), **SEARCH).run_to_end()
    (phase,) = collect_evidence(build_journal(run.items))
    limit = find_limit_trial(phase)
    signal = "etcd_leader_changes_count"
    changes = build_series(signal, "cp-a", {limit.from_s: 0.0, limit.to_s: 1.0})
    result = evaluate_phase(replace(phase, series={**phase.series, (signal, "cp-a"): changes}))
    for text in ("`stressor diagnose`", "network plug-in", "etcd's leader"):
        assert text in result.findings[0].advice


@pytest.mark.slow
def test_healthy_cluster_reaches_the_ceiling():
    _, result = search(ClusterModel(), 2.5, 3)
    assert (result.capacity.carried, result.capacity.search.ended_by) == (3, SearchLimit.CEILING)


@pytest.mark.slow
def test_slow_job_controller_gives_at_least_the_rate_at_which_pods_started():
    _, result = search(ClusterModel(creations_per_s=3.0), 3)
    capacity = result.capacity
    assert 2.5 <= capacity.carried <= 3.0 * 1.02
    assert (capacity.exceeded, capacity.search.ended_by) == (None, SearchLimit.GENERATOR)
    assert "--kube-api-qps" in capacity.limited_by


def test_pods_never_use_more_than_four_fifths_of_the_free_slots():
    run = PacedRun("pod_rate", ClusterModel(slots=5), params={"starts_per_s": 2}).run_to_end()
    result = run.evaluate()
    assert (run.api.most_on_a_node, result.verdict) == (4, Verdict.UNKNOWN)
    assert "80% of its free slots" in result.reasons[0]


@pytest.mark.parametrize(("start_s", "verdict"), [(4.75, Verdict.PASS), (5.25, Verdict.FAIL)])
def test_fixed_rate_fails_if_a_start_takes_over_five_seconds(start_s, verdict):
    run = PacedRun("pod_rate", ClusterModel(start_s=start_s)).run_to_end()
    assert run.evaluate().verdict is verdict


def test_pod_without_an_address_is_a_miss_after_five_seconds_and_no_stop():
    run = PacedRun("pod_rate", ClusterModel(addresses=0)).run_to_end()
    (miss,) = run.list_events(ev.LoadMissed)
    assert miss.at_s - run.api.created_jobs[0][0] == pytest.approx(5.25)
    assert (run.finish.exit_code, run.state.stop) == (ExitCode.FAILED, None)


def test_pod_that_is_created_late_is_a_miss():
    run = PacedRun("pod_rate", ClusterModel(creations_per_s=0.18)).run_for(12.0)
    assert "was not created within 5 s" in run.list_events(ev.LoadMissed)[0].detail


@pytest.mark.parametrize(("reason", "is_margin"), [("Evicted", True), ("OutOfpods", False)])
def test_eviction_of_a_starting_pod_bars_the_level(reason, is_margin):
    run = PacedRun("pod_rate", ClusterModel(addresses=0))
    run.run_until(lambda: run.list_objects("Pod"))
    run.list_objects("Pod")[0]["status"] = {"phase": "Failed", "reason": reason}
    (miss,) = run.run_to_end().list_events(ev.LoadMissed)
    assert (miss.detail.endswith(reason), miss.is_margin) == (True, is_margin)


def test_missing_image_is_no_miss():
    run = PacedRun("pod_rate", ClusterModel(addresses=0))
    run.run_until(lambda: run.list_objects("Pod"))
    run.list_objects("Pod")[0]["status"]["containerStatuses"][0]["state"]["waiting"]["reason"] = "ErrImageNeverPull"
    result = run.run_to_end().evaluate()
    assert (result.verdict, run.list_events(ev.LoadMissed)) == (Verdict.UNKNOWN, [])
    assert "stressor image load" in result.reasons[0]


def test_every_level_loads_its_nodes_evenly_and_stays_within_the_quota_of_the_ceiling():
    plan = plan_paced_phase("pod_rate", **SEARCH)
    assert validate_plan(plan, TRAITS_BY_KIND) == ()
    levels, ceiling = plan.ramps["p"].levels, spec.build_schedule(plan.steps[0])
    assert (levels[0].value, levels[0].confirm_steps, levels[-1].value) == (0.1, 1, 20)
    for level in levels:
        schedule = spec.build_schedule(replace(plan.steps[0], params=level.params))
        pods = Counter()
        for number in range(schedule.jobs):
            pods[schedule.get_node(number)] += schedule.count_job_pods(number)
        assert level.value * 120 - 1e-6 <= pods.total() == schedule.count_pods() <= ceiling.count_pods()
        assert schedule.jobs <= ceiling.jobs
        assert abs(pods["n1"] - pods["n2"]) <= 1


def test_plan_is_refused_if_a_short_trial_cannot_reach_every_node(monkeypatch):
    monkeypatch.setattr("tests.support.paced_cluster.NODES", tuple(f"n{number}" for number in range(9)))
    crowded = plan_paced_phase("pod_rate", **SEARCH)
    assert "only 8 of its 9 nodes" in next(spec.validate_plan(crowded, INVENTORY))


@pytest.mark.parametrize("rate", [0.09, 21, True, "2/s", "50%", float("nan")])
def test_invalid_rate_names_its_parameter(rate):
    (error,) = list_messages(spec.validate_params({"starts_per_s": rate}))
    assert error.startswith("`starts_per_s` ")


def test_preflight_requires_the_permission_to_watch_pods():
    permissions = list_run_permissions("n", storage_class=False, cluster_quotas=False, needs_pod_watch=True)
    assert [query.is_optional for query in permissions if query.verb == "watch"] == [False]
    assert {"pod_rate"} == POD_WATCH_KINDS
