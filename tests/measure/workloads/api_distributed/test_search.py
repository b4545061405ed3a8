"""The API rate search: its plan, its limits, its budget of writes and its fallback."""

import json
from dataclasses import replace

import pytest

from stressor.access.kube.api_reader_role import list_writer_role_permissions
from stressor.base.common.search_results import IDLE_LEVEL, SearchLimit, SearchTrial, TrialOutcome, TrialPurpose
from stressor.base.model.hosts import Role
from stressor.base.model.outcomes import LoadResult, Termination, Verdict
from stressor.base.model.plans import (
    DEFAULT_OBJECTIVE,
    ApiVerb,
    Objective,
    Phase,
    RampRange,
    RampStop,
    RampStopReason,
    Suite,
)
from stressor.base.model.signals import Comparison, Sample
from stressor.engine.controller import schedule
from stressor.engine.controller.capacity.rule import NextTrial, choose_next_trial
from stressor.engine.controller.gate_margin import build_margin_monitors, check_margins
from stressor.engine.controller.persistent import PersistentMap
from stressor.load.plan.overview import render_risks
from stressor.load.plan.phase_file import load_suite
from stressor.load.plan.service import make_plan
from stressor.measure.registry import TRAITS_BY_KIND, get_workload, list_unmet_requirements
from stressor.measure.report.results.search.text import describe_confirmation, describe_search_end
from stressor.measure.workloads.api import search as api_search
from stressor.measure.workloads.api.client import ApiReply, ClientStats
from stressor.measure.workloads.api.driver import build_api_result
from stressor.measure.workloads.api.spec import build_verb_sequence
from stressor.measure.workloads.api_distributed import budget, parse, search, spec
from stressor.measure.workloads.api_distributed.analysis import evaluate_phase
from stressor.measure.workloads.api_distributed.histogram import BOUNDS_US, estimate_quantile_s
from stressor.measure.workloads.base.search_result import evaluate_search
from stressor.track.manifests.rbac import ExtraPermissions, RbacProfile, list_permissions
from tests.load.run.test_launcher import LauncherHarness
from tests.measure.workloads.api_distributed.test_workload import FAST_US, READY, build_load_step, build_report
from tests.support.param_errors import list_messages
from tests.support.phase_evidence import HOLD_S, build_phase, build_step
from tests.support.plan_inputs import INVENTORY, NODE3
from tests.support.search_evidence import CONFIRM_STEP, LIMIT_STEP, build_search, change_step, change_trial

MIB, QUOTA = 2**20, 2 * 2**30
PARAMS = {"writes": "30%", "pods": 1}
PHASE = Phase("api", spec.KIND, ("node4",), 120.0, 180.0, params=PARAMS, ramp_range=RampRange())
OVER_1_S_US = BOUNDS_US[92]


def plan_phase(phase=PHASE, inventory=INVENTORY):
    suite = Suite("s", 2.0, (phase,), probe_rate_per_s=10.0)
    return make_plan(suite, inventory, run="r1", image="i", election_timeout_s=1.0)


def list_errors(phase, inventory=INVENTORY):
    plan = plan_phase(phase, inventory)
    return [*list_unmet_requirements(plan, inventory), *schedule.validate_plan(plan, TRAITS_BY_KIND)]


def run_search(phase, capacity_per_s):
    """Return the evaluated search, and its requests, on a server that misses above `capacity_per_s`."""
    plan, trials = plan_phase(phase), []
    ramp = plan.ramps[phase.name]
    while isinstance(choice := choose_next_trial(ramp, phase.hold_s, trials), NextTrial):
        value = ramp.levels[choice.level].value
        outcome = TrialOutcome.GOOD if value <= capacity_per_s else TrialOutcome.MISSED
        trial = SearchTrial(choice.purpose, choice.level, value, outcome, achieved=value, step=len(trials))
        trials.append(replace(trial, held_s=choice.length_s, credit={"cp-1": choice.length_s}))
    requests = sum(trial.value * trial.held_s for trial in trials)
    trials.append(SearchTrial(TrialPurpose.IDLE_AFTER, IDLE_LEVEL, 0.0, TrialOutcome.GOOD))
    evidence = build_phase(phase.kind, [build_step(0, phase.nodes, plan.steps[0].params)])
    evidence = replace(evidence, ramp=ramp, ramp_stop=choice, trials=tuple(trials))
    return evaluate_search(evidence, get_workload(phase.kind).search), requests, choice


def judge(limits, metrics, level):
    """Return "miss", "shortfall" or "good". A missing metric raises KeyError."""
    broken = []
    for limit in limits:
        bound, value = limit.limit * (level if limit.is_share_of_level else 1), metrics[limit.metric]
        if value > bound if limit.comparison is Comparison.ABOVE else value < bound:
            broken.append(limit)
    if any(not limit.is_shortfall for limit in broken):
        return "miss"
    return "shortfall" if broken else "good"


def build_output(reads, writes):
    return f'{reads}\n{{"percent":30,"writes":{writes}}}\n'


def test_suites_phase_plans_an_open_loop_from_10_to_2000_requests(tmp_path):
    path = tmp_path / "suite.yaml"
    path.write_text(
        "suite: s\nphases:\n  - {name: api, kind: api_distributed, placement: {role: worker, count: 1}, hold: 120s,"
        " deadline: 180s, objective: {within: 500ms}, ramp: {growth: 25%}, params: {writes: 30%, pods: 1}}\n"
    )
    (phase,) = load_suite(path, inventory=INVENTORY).phases
    plan = plan_phase(phase)
    ramp = plan.ramps["api"]
    assert list_errors(phase) == []
    assert [ramp.levels[index].value for index in (0, ramp.rules.first_level, -1)] == [10, 98, 2000]
    assert {limit.limit for limit in ramp.rules.limits if limit.metric.endswith("p99_s")} == {0.5}
    command = " ".join(spec.build_command(plan.steps[0].params, 120.0))
    assert "-rate=140000/100s -max-workers=2800 -max-connections=29 " in command
    assert "-rate=60000/100s -max-workers=1200 -max-connections=13 " in command


@pytest.mark.parametrize(("written", "reads", "writes"), [({}, 10, 4), ({"connections": 50}, 35, 15)])
def test_generator_obeys_the_controllers_bound_unless_one_is_written(written, reads, writes):
    command = " ".join(
        spec.build_command({**PARAMS, **spec.SCALE.build_params(62), "max_in_flight": 13, **written}, 15)
    )
    assert f"-rate=4340/100s -max-workers={reads} " in command
    assert f"-rate=1860/100s -max-workers={writes} " in command


@pytest.mark.parametrize(("has_probe_writes", "probe", "total"), [(True, 5.5, 65.5), (False, 0.0, 60.0)])
def test_answer_adds_the_probes_successful_writes_to_those_of_the_load(has_probe_writes, probe, total):
    phase = build_search(spec.KIND, params=PARAMS)
    phase = change_trial(phase, CONFIRM_STEP, held_s=120.0, total_sent=662, total_missed=2)
    capacity = evaluate_search(replace(phase, has_probe_writes=has_probe_writes), search.SEARCH).capacity
    assert (capacity.carried, capacity.search.probe_writes_per_s, capacity.search.total_writes_per_s) == (
        200,
        probe,
        total,
    )


def test_i12_stall_that_was_not_repeated_is_neither_a_bound_nor_a_cause():
    margin = {"outcome": TrialOutcome.MARGIN, "margin_signal": "etcd_wal_fsync_p99_s"}
    phase = change_trial(build_search(spec.KIND, params=PARAMS), LIMIT_STEP, **margin)
    sustained = evaluate_search(phase, search.SEARCH).capacity
    single = evaluate_search(change_trial(phase, LIMIT_STEP, is_transient=True), search.SEARCH).capacity
    assert (sustained.exceeded, sustained.search.component) == (300, "etcd's disk (fsync)")
    assert (single.carried, single.exceeded, single.search.component) == (200, None, "")
    assert describe_search_end(single, single.search).startswith("a stall or slow fsync ended the search")


def test_i12_answer_names_a_margin_that_its_recheck_reached():
    recheck = {"purpose": TrialPurpose.RECHECK, "outcome": TrialOutcome.MARGIN, "detail": "etcd's leader changed"}
    phase = change_trial(build_search(spec.KIND, params=PARAMS), LIMIT_STEP, **recheck)
    capacity = evaluate_search(phase, search.SEARCH).capacity
    assert "afterwards at 300 units, etcd's leader changed" in describe_confirmation(capacity, capacity.search)


def test_search_behind_a_load_balancer_has_a_connection_for_each_request():
    params = {
        **spec.SCALE.build_params(100),
        "pods": 1,
        spec.LOAD_BALANCER_REASON: "it has only this cluster's servers",
    }
    assert "-max-workers=200 -max-connections=200 " in " ".join(spec.build_command(params, 120.0))


@pytest.mark.parametrize("writes", ["5%", "100%", "many"])
def test_invalid_share_of_writes_is_named(writes):
    assert list_messages(spec.validate_params({"writes": writes}))[0].startswith("`writes`")


@pytest.mark.parametrize(
    ("changes", "message"),
    [
        ({"ramp_range": RampRange(ceiling=5001)}, "use --set api.params.pods=2"),
        ({"ramp_range": None, "params": {"writes": "30%", "pods": 8}}, "28,800 writes (limit 25,000)"),
        ({"ramp_range": None, "steps": ({"requests_per_s": 400},) * 2}, "28,800 writes (limit 25,000)"),
    ],
)
def test_unsafe_or_misleading_phase_is_refused_once(changes, message):
    (error,) = list_errors(replace(PHASE, **changes))
    assert message in error


@pytest.mark.parametrize("changes", [{"params": {}}, {"ramp_range": None}])
def test_search_or_writes_on_two_nodes_are_refused(changes):
    errors = list_errors(replace(PHASE, nodes=("node3", "node4"), **changes))
    assert any("need one node, not 2" in error for error in errors)


def test_pods_of_a_search_share_its_rate_and_its_requests_in_flight():
    phase = replace(PHASE, params={**PARAMS, "pods": 4}, ramp_range=RampRange(ceiling=8000))
    step = plan_phase(phase).steps[0]
    command = " ".join(spec.build_command({**step.params, "max_in_flight": 1600}, 120.0))
    assert list_errors(phase) == []
    assert "-rate=140000/100s -max-workers=280 " in command
    assert "-rate=60000/100s -max-workers=120 " in command
    description = next(iter(get_workload(spec.KIND).planning.describe_step(step)))
    assert description == "ceiling: 8000 requests/s to the cluster, 2000 from each of 4 pods"


@pytest.mark.parametrize(("spread_s", "carried"), [(2.0, 200), (60.0, None)])
def test_i12_pods_that_did_not_send_together_confirm_nothing(spread_s, carried):
    phase = change_trial(build_search(spec.KIND, params={**PARAMS, "pods": 4}), CONFIRM_STEP, held_s=120.0)
    phase = change_step(phase, CONFIRM_STEP, results=(LoadResult("w1", Verdict.PASS, {parse.START_SPREAD: spread_s}),))
    assert evaluate_search(phase, search.SEARCH).capacity.carried == carried


@pytest.mark.parametrize(("spread_s", "has_throughput"), [(2.0, True), (12.0, False)])
def test_i12_pods_that_hardly_overlapped_in_a_rise_show_no_throughput(spread_s, has_throughput):
    phase = change_trial(build_search(spec.KIND, params={**PARAMS, "pods": 4}), 0, held_s=15.0, achieved=220.0)
    phase = replace(phase, ramp=replace(phase.ramp, rules=replace(phase.ramp.rules, is_rate=True)))
    phase = change_step(phase, 0, results=(LoadResult("w1", Verdict.PASS, {parse.START_SPREAD: spread_s}),))
    assert (evaluate_search(phase, search.SEARCH).capacity.search.reached_before is not None) is has_throughput


def test_pods_get_no_loopback_address_from_the_inventory():
    hosts = tuple(replace(host, internal_ip="127.0.0.1") for host in INVENTORY.hosts)
    phase = replace(
        PHASE, params={**PHASE.params, "servers": "https://x:6443", "pod_servers": "https://127.0.0.1:6443"}
    )
    assert "stressor_internal_ip" in " ".join(list_errors(phase, replace(INVENTORY, hosts=hosts)))


def test_search_without_a_budget_is_refused():
    plan = plan_phase()
    ramp = replace(plan.ramps["api"], rules=replace(plan.ramps["api"].rules, load_budget=None))
    assert "no budget" in list_unmet_requirements(replace(plan, ramps={"api": ramp}), INVENTORY)[0]


@pytest.mark.parametrize(("writes", "does_write"), [("30%", True), ("0%", False)])
def test_only_writes_need_bystanders_a_caution_and_the_right_to_write(writes, does_write):
    phase = replace(PHASE, ramp_range=None, params={"writes": writes, "pods": 1})
    assert bool(list_errors(phase, replace(INVENTORY, bystanders_none_reason=None))) is does_write
    assert ("writes to etcd" in " ".join(render_risks(plan_phase(phase), INVENTORY))) is does_write
    harness = LauncherHarness(plan=plan_phase(phase))
    harness.start()
    (role,) = [resource for resource in harness.kube.api.objects.values() if resource["kind"] == "Role"]
    assert role["rules"][0]["verbs"] == (["get", "create", "patch"] if does_write else ["get", "list"])


def test_printed_role_can_grant_the_right_to_write():
    granted = list_permissions(RbacProfile.RUN, ExtraPermissions(api_pods=True))
    assert set(list_writer_role_permissions("")) <= set(granted)


@pytest.mark.parametrize(
    ("reads", "writes", "outcome"),
    [
        (build_report({"200": 1400}), build_report({"200": 450, "201": 150}), "good"),
        (build_report({"200": 1400}), build_report({"200": 600}, OVER_1_S_US), "miss"),
        (build_report({"200": 1400}), build_report({"200": 590, "500": 10}), "miss"),
        (build_report({"200": 1400}), build_report({"0": 600}), "miss"),
        (build_report({"200": 1370, "429": 30}), build_report({"200": 600}), "miss"),
        (build_report({"200": 700}), build_report({"200": 300}), "shortfall"),
        (build_report({"200": 700}, OVER_1_S_US), build_report({"200": 600}), "miss"),
    ],
    ids=["healthy", "slow-writes", "failed-writes", "hung-writes", "throttled", "slow-generator", "slow-server"],
)
def test_load_is_judged_by_its_own_requests(reads, writes, outcome):
    result = parse.parse_result(build_output(reads, writes), 0, HOLD_S, "n")
    assert result.verdict is Verdict.PASS
    assert judge(search.build_limits(PARAMS, DEFAULT_OBJECTIVE), parse.add_up_pods([result]).metrics, 100) == outcome


def test_failed_and_slow_writes_share_one_allowance():
    counts = {FAST_US: 992, OVER_1_S_US: 8}
    assert estimate_quantile_s(counts, 0.99) < 1.0 < estimate_quantile_s(counts, 0.99, failed=8)


def test_reads_do_not_make_up_for_missing_writes():
    output = build_output(build_report({"200": 1400}), build_report({"200": 540}))
    metrics = parse.add_up_pods([parse.parse_result(output, 0, HOLD_S, "n")]).metrics
    assert metrics[search.SEARCH.achieved_metric] == pytest.approx(90)
    assert judge(search.build_limits(PARAMS, DEFAULT_OBJECTIVE), metrics, 100) == "shortfall"


@pytest.mark.parametrize(("share", "outcome"), [(0.9, "good"), (0.99, "good"), (0.999, "miss")])
@pytest.mark.parametrize("fault", ["failed", "slow"])
def test_stricter_objective_applies_to_the_loads_writes(share, outcome, fault):
    writes = json.loads(build_report({"200": 597, "500": 3} if fault == "failed" else {"200": 600}))
    if fault == "slow":
        writes["buckets"] |= {str(FAST_US * 1000): 597, str(OVER_1_S_US * 1000): 3}
    result = parse.parse_result(build_output(build_report({"200": 1400}), json.dumps(writes)), 0, HOLD_S, "n")
    limits = search.build_limits(PARAMS, Objective(1.0, share))
    assert judge(limits, parse.add_up_pods([result]).metrics, 100) == outcome


@pytest.mark.parametrize("writes", ["{}", build_report({"403": 600}), build_report({"200": 60}, ran_s=2.0)])
def test_i4_incomplete_or_denied_writes_are_unknown(writes):
    output = build_output(build_report({"200": 1400}), writes)
    assert parse.parse_result(output, 0, HOLD_S, "n").verdict is Verdict.UNKNOWN


@pytest.mark.parametrize(("failed", "verdict"), [(0, Verdict.PASS), (10, Verdict.FAIL)])
def test_written_step_fails_if_over_one_percent_of_its_writes_fail(failed, verdict):
    output = build_output(build_report({"200": 1400}), build_report({"200": 600 - failed, "500": failed}))
    result = evaluate_phase(build_phase(spec.KIND, [build_load_step({"a": [output]}, **PARAMS)], READY))
    assert (result.verdict, "write p99" in result.measured) == (verdict, True)


@pytest.mark.parametrize(("size", "ceiling"), [(20 * MIB, None), (QUOTA - 200 * MIB, 237)])
def test_fitted_search_finds_a_limit_near_its_ceiling_within_half_of_the_free_quota(size, ceiling):
    phase = budget.fit_to_etcd_space(PHASE, size, QUOTA)
    assert (phase.ramp_range.ceiling, list_errors(phase)) == (ceiling, [])
    assert phase.ramp_range.load_budget * 0.3 * budget.BYTES_PER_WRITE == pytest.approx((QUOTA - size) / 2)
    capacity_per_s = 0.9 * (ceiling or 2000)
    result, _, _ = run_search(phase, capacity_per_s)
    assert 0.8 * capacity_per_s < result.capacity.carried <= capacity_per_s
    assert (result.capacity.resource, result.capacity.scope) == ("API rate", "on node3, 30% writes")
    assert budget.fit_to_etcd_space(phase, size, QUOTA) == phase


@pytest.mark.parametrize("size", [QUOTA - 30 * MIB, QUOTA, QUOTA + MIB])
def test_no_search_fits_a_nearly_full_database(size):
    assert budget.fit_to_etcd_space(PHASE, size, QUOTA) is None


def test_fitting_never_raises_the_operators_ceiling():
    phase = replace(PHASE, ramp_range=RampRange(ceiling=40))
    assert budget.fit_to_etcd_space(phase, 0, QUOTA).ramp_range.ceiling == 40


def test_i11_search_that_was_not_fitted_stops_at_the_default_budget():
    result, requests, stop = run_search(PHASE, 1500)
    assert (result.verdict, stop.reason) == (Verdict.UNKNOWN, RampStopReason.STEP_LIMIT)
    assert 0.3 * requests <= budget.DEFAULT_MAX_WRITES


@pytest.mark.parametrize(
    ("source", "size", "is_reached"), [("node3", 0.6, True), ("node3", 0.4, False), ("other", 0.9, False)]
)
def test_only_the_clusters_own_database_reaches_the_margin(source, size, is_reached):
    bystander = replace(NODE3, name="other", roles=frozenset({Role.BYSTANDER}), apiserver_url=None)
    inventory = replace(INVENTORY, hosts=(*INVENTORY.hosts, bystander))
    plan = plan_phase(budget.fit_to_etcd_space(PHASE, 0, QUOTA), inventory)
    margins = build_margin_monitors(plan, plan.steps[0], (), PersistentMap())
    _, reason = check_margins(margins, Sample(1.0, "etcd_db_size_bytes", source, size * QUOTA))
    assert bool(reason) is is_reached


@pytest.mark.parametrize(
    ("ceiling", "capacity_per_s", "ended_by"),
    [(None, 500, SearchLimit.GENERATOR), (None, 70, SearchLimit.OBJECTIVE), (60, 500, SearchLimit.CEILING)],
)
def test_fallback_blames_the_generator_only_at_its_cap(ceiling, capacity_per_s, ended_by):
    fitted = budget.fit_to_etcd_space(replace(PHASE, ramp_range=RampRange(ceiling=ceiling)), 0, QUOTA)
    phase = replace(budget.build_fallback_phase(fitted), nodes=("node3",))
    assert (phase.kind, phase.ramp_range.margins, list_errors(phase)) == ("api", (), [])
    capacity = run_search(phase, capacity_per_s)[0].capacity
    assert (capacity.search.ended_by, capacity.scope) == (ended_by, "on node3, 30% writes")
    assert capacity.carried <= 100


@pytest.mark.parametrize(
    ("sent", "took_s", "within_s", "outcome"),
    [
        (2000, 0.02, 1.0, "good"),
        (2000, 0.304, 0.3, "miss"),
        (1200, 0.02, 1.0, "shortfall"),
        (1200, 0.8, 1.0, "miss"),
    ],
    ids=["healthy", "slow-writes", "slow-generator", "slow-server"],
)
def test_fallback_tells_a_slow_server_from_a_slow_generator(sent, took_s, within_s, outcome):
    phase = replace(budget.build_fallback_phase(PHASE), nodes=("node3",), hold_s=HOLD_S)
    step, stats = plan_phase(phase).steps[0], ClientStats()
    mix = build_verb_sequence(step.params)
    for number in range(sent):
        stats.record_request(mix[number % 100] or ApiVerb.CREATE, ApiReply(200, took_s), took_s)
    limits = api_search.build_limits(step.params, Objective(within_s))
    assert judge(limits, build_api_result(step, "node3", stats).metrics, 100) == outcome


def evaluate_killed_generator(confirmed_level, **trial_changes):
    phase = build_search(spec.KIND, "w1", {"servers": "https://10.0.0.1:6443"})
    killed = LoadResult("w1", Verdict.UNKNOWN, {}, ("OOMKilled",), Termination.OOM_KILL)
    phase = change_step(phase, LIMIT_STEP, results=(killed,))
    phase = change_trial(phase, LIMIT_STEP, outcome=TrialOutcome.MARGIN, **trial_changes)
    stop = RampStop(RampStopReason.NEAR_GATE, "the load on w1 ran out of memory", confirmed_level, LIMIT_STEP)
    return evaluate_search(replace(phase, ramp_stop=stop), search.SEARCH)


@pytest.mark.parametrize(
    ("changes", "ended_by", "exceeded"),
    [
        ({}, SearchLimit.GENERATOR, None),
        ({"missed": 5}, SearchLimit.MARGIN, 300.0),
        ({"margin_signal": "etcd_has_leader"}, SearchLimit.MARGIN, 300.0),
    ],
)
def test_generator_that_runs_out_of_memory_is_no_limit_of_the_api(changes, ended_by, exceeded):
    capacity = evaluate_killed_generator(1, **changes).capacity
    assert (capacity.carried, capacity.search.ended_by, capacity.exceeded) == (200.0, ended_by, exceeded)


def test_generator_that_runs_out_of_memory_at_the_lowest_level_does_not_fail_the_cluster():
    result = evaluate_killed_generator(None)
    assert (result.verdict, result.reasons) == (Verdict.UNKNOWN, ("the load on w1 ran out of memory",))
    assert evaluate_killed_generator(None, missed=5).verdict is Verdict.FAIL
