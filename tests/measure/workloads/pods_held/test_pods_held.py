"""`pods_held` against planted limits and a healthy control, and its plan."""

import io
from dataclasses import replace
from itertools import pairwise

import pytest
from click.testing import CliRunner

from stressor.base.common.search_results import SearchLimit, TrialOutcome
from stressor.base.errors import ExitCode
from stressor.base.model.outcomes import Verdict
from stressor.base.model.plans import RampRange
from stressor.engine.controller import effects as fx
from stressor.engine.controller import events as ev
from stressor.engine.controller.capacity.duration import estimate_trial_s
from stressor.engine.controller.machine import start_run
from stressor.load.plan.cli import plan as plan_command
from stressor.load.run.progress import ProgressPrinter
from stressor.measure.registry import TRAITS_BY_KIND
from stressor.measure.report.replay.searches import SearchTracker
from stressor.measure.report.results.phases import collect_evidence
from stressor.measure.report.results.search.progress import describe_answer
from stressor.measure.report.results.search.text import describe_search_end
from stressor.measure.workloads.base import pod_fill
from stressor.measure.workloads.base.pod_fill import MAX_PODS_IN_PROGRESS
from stressor.measure.workloads.pods_held import spec
from tests.load.plan.test_overview import INVENTORY
from tests.support.fake_kube import ApiFault, make_quota_conflict
from tests.support.journals import build_journal
from tests.support.paced_cluster import NO_ADDRESS, ClusterModel, PacedRun, plan_paced_phase

SEARCH = {"ramp_range": RampRange(ceiling="80%")}


def search(model, denied=()):
    run = PacedRun("pods_held", model, **SEARCH)
    run.api.denied.update(denied)
    result = run.run_to_end().evaluate()
    assert (run.finish.exit_code, result.verdict) == (0, Verdict.PASS), result.reasons
    return run, result.capacity


def hold_pods():
    run = PacedRun("pods_held", params={"held_pods": 3})
    return run.run_until(lambda: len(run.api.starts_s) == 6).run_for(5.0)


def fill_one_node(hold_s=20.0, **model):
    return PacedRun("pods_held", ClusterModel(**model), nodes=("n1",), hold_s=hold_s, deadline_s=hold_s + 120, **SEARCH)


def miss_during_fill():
    """Return a search that has begun to drain most of its 40 pods."""
    run = fill_one_node(slots=50)
    run.run_until(lambda: len(run.api.starts_s) == 30)
    healthy_s, run.writes_s = run.writes_s, [2.0] * 3 + run.writes_s[3:]
    run.run_until(lambda: run.state.is_draining)
    run.writes_s = healthy_s
    return run


def list_kills(run):
    return [end for _, end in run.list_effects(fx.EndStep) if end.hosts]


def find_shortest_gap_s(times_s):
    return min(later - earlier for earlier, later in pairwise(times_s))


def test_healthy_nodes_hold_the_ceiling():
    run, capacity = search(ClusterModel(slots=10))
    assert (capacity.carried, capacity.exceeded, capacity.search.ended_by) == (8, None, SearchLimit.CEILING)
    assert (run.api.most_on_a_node, capacity.scope) == (8, "of 1m CPU and 16 MiB on each of n1, n2")


@pytest.mark.parametrize(
    ("params", "pods", "scope"),
    [
        ({"cpu_request": "250m"}, 5, "of 250m CPU and 16 MiB on n1, where 7 fit because of CPU requests"),
        ({"memory_request": "1GiB"}, 3, "of 1m CPU and 1024 MiB on n1, where 4 fit because of memory requests"),
    ],
)
def test_larger_pods_lower_the_answer_and_its_scope_names_the_limit(params, pods, scope):
    run = PacedRun("pods_held", nodes=("n1",), params=params, **SEARCH).run_to_end()
    capacity = run.evaluate().capacity
    assert (capacity.carried, capacity.scope) == (pods, scope)
    (container,) = run.api.created_jobs[0][1]["spec"]["template"]["spec"]["containers"]
    assert container["resources"]["requests"]["cpu"] == params.get("cpu_request", "1m")


@pytest.mark.parametrize("addresses", [3, 13])
def test_answer_is_the_ready_count_if_addresses_run_out(addresses):
    run, capacity = search(ClusterModel(addresses=addresses, slots=110 if addresses == 3 else 40))
    assert (capacity.carried, capacity.exceeded) == (addresses, addresses + 1)
    assert capacity.search.ended_by is SearchLimit.OBJECTIVE
    assert capacity.search.component.startswith("network plug-in")
    assert capacity.limited_by.endswith(f"FailedCreatePodSandBox: {NO_ADDRESS}")
    last_decision = [decision for _, decision in run.list_effects(fx.RecordDecision) if decision.stop][-1]
    assert "pods was not reached: Ready pods on n1" in last_decision.text
    assert run.api.most_on_a_node <= addresses + MAX_PODS_IN_PROGRESS
    assert run.evaluate().has_finding("pod-addresses-exhausted")


@pytest.mark.parametrize("harm", ["none", "eviction", "unready node"])
def test_search_that_goes_on_after_a_fault_reports_it(harm):
    run = fill_one_node(slots=10)
    run.run_until(lambda: len(run.api.starts_s) == 8).run_for(3.0)
    ready = run.api.objects["/api/v1/nodes/n1"]["status"]["conditions"][1]
    if harm == "eviction":
        run.api.end_pod(run.api.pods[-1], 137, reason="Evicted", message="low on memory")
    elif harm == "unready node":
        ready["status"] = "Unknown"
        run.run_until(lambda: run.list_events(ev.LoadMissed))
        ready["status"] = "True"
    result = run.run_to_end().evaluate()
    assert (result.verdict, result.has_finding("pods-not-held")) == (Verdict.PASS, harm != "none")


@pytest.mark.parametrize("slots", [45, *(pytest.param(slots, marks=pytest.mark.slow) for slots in (95, 250))])
@pytest.mark.timeout(240)
@pytest.mark.slow
def test_slow_node_reaches_its_ceiling_in_one_fill(slots):
    run = fill_one_node(slots=slots, setups_per_s=0.36, start_s=0.0).run_to_end()
    capacity = run.evaluate().capacity
    assert (capacity.carried, capacity.search.ended_by) == (0.8 * slots, SearchLimit.CEILING)
    assert len(run.api.created_jobs) == capacity.carried


@pytest.mark.slow
def test_slow_node_is_drained_slowly():
    run = fill_one_node(slots=30, setups_per_s=0.36, start_s=0.0).run_to_end()
    assert find_shortest_gap_s(run.api.ends_s) >= 2.0


def miss_writes(run, counts):
    """Let so many writes miss within a second, every five seconds."""
    healthy_s = run.writes_s
    for count in counts:
        run.writes_s = [2.0] * count + healthy_s[count:]
        run.run_for(1.0)
        run.writes_s = healthy_s
        run.run_for(4.0)


@pytest.mark.parametrize(
    ("in_fill", "in_hold", "outcome"),
    [
        ((4,), (), TrialOutcome.GOOD),
        ((4,), (4, 1), TrialOutcome.GOOD),
        ((), (1, 1, 1), TrialOutcome.GOOD),
        ((), (6, 6), TrialOutcome.MISSED),
        ((), (1,) * 9, TrialOutcome.MISSED),
    ],
)
@pytest.mark.slow
def test_held_pods_stay_through_a_stall_and_pay_for_it(in_fill, in_hold, outcome):
    run = fill_one_node(120.0, slots=25)
    run._start_plan(replace(run.plan, search_probe_rate_per_s=9.2), run.api.model, ("n1", "n2"))
    run.run_until(lambda: len(run.api.starts_s) == 3)
    miss_writes(run, in_fill)
    run.run_until(lambda: run.state.filled_s is not None or run.state.is_draining).run_for(5.0)
    miss_writes(run, in_hold)
    (phase,) = collect_evidence(build_journal(run.run_to_end().items))
    first, *_ = (trial for trial in phase.trials if trial.step is not None)
    assert (first.outcome, first.total_missed) == (outcome, sum(in_fill) + sum(in_hold))
    assert first.held_s == 120.0
    assert sum(first.credit.values()) == pytest.approx(20 + 120 - 18.1 * first.total_missed, abs=5)


@pytest.mark.slow
def test_69_pods_are_filled_held_in_full_and_drained_within_five_minutes():
    run = fill_one_node(120.0, slots=87, setups_per_s=1.0, teardown_s=2.0)
    run.run_until(lambda: any(item.trial and item.trial.step == 0 for _, item in run.list_effects(fx.RecordDecision)))
    (phase,) = collect_evidence(build_journal(run.items))
    trial = next(trial for trial in phase.trials if trial.step is not None)
    assert (trial.achieved, trial.held_s) == (69, 120.0)
    held = phase.steps[0].held
    assert max(run.api.starts_s) <= held.from_s == trial.to_s - 120.0
    assert held.to_s == trial.to_s <= min(run.api.ends_s)
    assert find_shortest_gap_s([at_s for at_s, _ in run.api.created_jobs]) >= 1.0
    assert find_shortest_gap_s(run.api.ends_s) >= 1.0
    took_s = run.list_effects(fx.ProveClean)[0][0] - trial.from_s
    assert took_s < 300.0
    estimate_s = estimate_trial_s(phase.ramp, run.plan.steps[0], trial.purpose, trial.level)
    assert estimate_s == pytest.approx(took_s, rel=0.1)


def test_i12_fill_that_outlasts_its_warm_up_is_only_a_lower_bound(monkeypatch):
    # A plan saved by 0.2 has this warm-up.
    monkeypatch.setattr(pod_fill, "SLOW_NODE_RATE_PER_S", 0.5)
    run = fill_one_node(slots=45, setups_per_s=0.36, start_s=0.0).run_to_end()
    capacity = run.evaluate().capacity
    assert (capacity.carried, capacity.exceeded) == (len(run.api.starts_s), None)
    assert "within the warm-up of 92 s" in capacity.limited_by


@pytest.mark.slow
def test_miss_drains_the_pods_in_turn_and_reports_the_ready_count():
    run = miss_during_fill()
    jobs, started = len(run.api.created_jobs), len(run.api.starts_s)
    run.run_until(lambda: run.list_events(ev.LoadFinished))
    assert (len(run.api.created_jobs), list_kills(run)) == (jobs, [])
    # A pod that no list had shown as Ready goes at once.
    assert find_shortest_gap_s(run.api.ends_s[2:]) >= 1.0
    phase = collect_evidence(build_journal(run.run_to_end().items))[0]
    trial = next(trial for trial in phase.trials if trial.step == 0)
    assert (trial.outcome, trial.achieved) == (TrialOutcome.MISSED, pytest.approx(started, abs=1))
    assert (trial.held_s, trial.sent) == (0.0, pytest.approx(6 * started, rel=0.1))
    assert phase.steps[0].is_cut_short


@pytest.mark.parametrize("harm", ["eviction", "unready node", "slow writes", "gate"])
def test_margin_or_gate_during_a_drain_kills_the_pods(harm):
    run = miss_during_fill().run_for(2.0)
    if harm == "eviction":
        run.api.end_pod(run.api.pods[-1], 137, reason="Evicted", message="low on memory")
    elif harm == "unready node":
        run.api.objects["/api/v1/nodes/n1"]["status"]["conditions"][1]["status"] = "Unknown"
    elif harm == "slow writes":
        run.writes_s = [0.8] * 6
    else:
        run.fsync_s = 1.0
    run.run_for(12.0)
    assert run.list_effects(fx.StopLoad) if harm == "gate" else list_kills(run)
    assert run.api.list_running("n1") == []


def test_drain_waits_for_a_node_that_is_slow_to_stop_pods():
    run = fill_one_node(slots=20, teardown_s=15.0)
    run.run_until(lambda: run.api.ends_s).run_for(14.0)
    assert len(run.api.ends_s) == MAX_PODS_IN_PROGRESS


def test_drain_catches_up_after_a_slow_deletion_with_four_requests_at_once():
    run = PacedRun("pods_held", params={"held_pods": 10})
    run.run_until(lambda: run.api.ends_s)
    run.holds_requests = True
    run.run_for(5.0)
    while run.held:
        run.held.pop()()
    assert len(run.run_for(0.25).held) == 4


def test_job_that_was_left_out_is_made_up_for():
    run = PacedRun("pods_held", params={"held_pods": 3})
    run.api.inject_fault(make_quota_conflict("/jobs", times=3))
    assert (run.run_to_end().evaluate().verdict, len(run.api.starts_s)) == (Verdict.PASS, 6)


def test_pods_are_listed_every_second_except_during_the_hold():
    run = fill_one_node(slots=10)
    needs_regular_lists = run.watcher.monitor.needs_regular_lists
    run.run_until(lambda: len(run.api.starts_s) == 6)
    assert needs_regular_lists()
    run.run_until(lambda: run.list_events(ev.PodsFilled))
    assert not needs_regular_lists()
    run.run_for(20.0)
    assert needs_regular_lists()


def test_provisional_answer_is_that_of_the_report():
    run, capacity = search(ClusterModel(addresses=3, slots=20))
    tracker = SearchTracker()
    for record in build_journal(run.items).digest.records:
        tracker.apply_record(record)
    answer = describe_answer(tracker.searches["p"])
    assert answer.startswith(f"3 pods; {describe_search_end(capacity, capacity.search)};")
    assert "4 pods not confirmed" in answer


def test_progress_line_has_the_answer_of_the_report():
    run, _ = search(ClusterModel(addresses=3, slots=20))
    output = io.StringIO()
    printer = ProgressPrinter(0.0, screen=output)
    facts = [(at_s, data) for at_s, kind, data in run.items if kind == "note.Fact"]
    state, _ = start_run(run.plan, TRAITS_BY_KIND)
    for effect_s, effect in run.effects:
        while facts and facts[0][0] < effect_s:
            at_s, fact = facts.pop(0)
            printer.observe_fact(fact["step"], fact["topic"], fact["data"], at_s)
        printer.observe_event(state, ev.Tick(effect_s, 0.0), (effect,))
    assert "ANSWER p (provisional): 3 pods; more load failed" in output.getvalue()


def test_i12_too_few_pods_without_a_reason_are_only_a_lower_bound():
    _, capacity = search(ClusterModel(addresses=3, slots=20), denied={("list", "events")})
    assert (capacity.carried, capacity.exceeded, capacity.search.ended_by) == (3, None, SearchLimit.GENERATOR)


def test_fixed_level_answers_with_the_pods_that_it_held():
    result = PacedRun("pods_held", ClusterModel(), params={"held_pods": 15}).run_to_end().evaluate()
    assert result.measured.startswith("15 Ready pods held per worker (")


@pytest.mark.parametrize("addresses", [0, 2])
def test_fixed_level_fails_if_pods_cannot_start(addresses):
    run = PacedRun("pods_held", ClusterModel(addresses=addresses), params={"held_pods": 15}).run_to_end()
    assert (run.evaluate().verdict, run.state.stop) == (Verdict.FAIL, None)


@pytest.mark.parametrize(
    ("fault", "detail"),
    [("evicted", "Evicted: low on memory"), ("deleted", "it was deleted"), ("unready", "Ready condition is false")],
)
def test_pod_that_does_not_stay_ready_is_a_miss(fault, detail):
    run = hold_pods()
    pod = run.api.pods[0]
    if fault == "evicted":
        run.api.end_pod(pod, 137, reason="Evicted", message="low on memory")
    elif fault == "deleted":
        run.api._remove_pods(pod.job["metadata"]["name"])
    else:
        pod.api_object["status"]["conditions"][0]["status"] = "False"
    miss = run.run_for(1.0).list_events(ev.LoadMissed)[0]
    assert (miss.detail.endswith(detail), miss.is_margin) == (True, fault == "evicted")
    assert run.run_to_end().finish.exit_code == ExitCode.FAILED


def test_node_that_becomes_unready_is_a_margin():
    run = hold_pods()
    run.api.objects["/api/v1/nodes/n2"]["status"]["conditions"][1]["status"] = "Unknown"
    assert run.run_to_end().evaluate().bottleneck == "node n2 is no longer ready"
    assert run.list_events(ev.LoadMissed)[0].is_margin


@pytest.mark.parametrize("missing", ["nodes", "pods"])
def test_i4_hold_whose_end_was_not_observed_does_not_pass(missing):
    run = hold_pods()
    if missing == "nodes":
        run.api.inject_fault(ApiFault("GET", "/nodes", times=1000))
    else:
        run.has_lists = False
    assert run.run_to_end().finish.exit_code == ExitCode.INCONCLUSIVE


def test_warm_up_and_deadline_grow_with_a_fixed_number_of_pods():
    (step,) = plan_paced_phase("pods_held", params={"held_pods": 50}).steps
    assert (step.warm_up_s, step.deadline_s) == (220.0, 460.0)


def test_i2_pods_that_cannot_be_deleted_expire_in_turn():
    # The written deadline leaves 15 s after the hold, and the pods need 30.
    run = PacedRun("pods_held", params={"held_pods": 15}, deadline_s=35.0)
    run.api.inject_fault(ApiFault("DELETE", "/jobs/", 500, times=1000))
    run.run_until(lambda: len(run.api.starts_s) == 30)
    ends_s = sorted(pod.end_s for pod in run.api.list_running("n1"))
    assert ends_s[0] > run.steps[0].ledger.hold_end_s
    assert find_shortest_gap_s(ends_s) == pytest.approx(2.0, abs=0.5)
    assert (run.run_to_end().finish.exit_code, run.evaluate().verdict) == (ExitCode.PASS, Verdict.PASS)


@pytest.mark.slow
def test_search_waits_for_pods_that_are_slow_to_go():
    run, capacity = search(ClusterModel(slots=10, teardown_s=50.0))
    assert (capacity.carried, capacity.search.ended_by) == (8, SearchLimit.CEILING)
    assert all(event.result.verdict is Verdict.PASS for event in run.list_events(ev.LoadFinished))


def test_too_many_nodes_are_refused():
    plan = plan_paced_phase("pods_held")
    crowded = replace(plan, steps=(replace(plan.steps[0], nodes=tuple("abcdefg")),))
    assert "7 nodes (limit 6)" in next(spec.validate_plan(crowded, None))


@pytest.mark.parametrize("options", [(), ("--verbose",), ("-o", "json")])
def test_both_kinds_can_be_planned_without_the_cluster(tmp_path, monkeypatch, options):
    shared = "placement: {role: worker}, hold: 120s, deadline: 240s, objective: {within: 1s, share: 99%}"
    phases = ("name: held, kind: pods_held, ramp: {to: 80%}", "name: starts, kind: pod_rate, ramp: {growth: 25%}")
    (tmp_path / "s.yaml").write_text("suite: s\nphases:\n" + "".join(f"  - {{{p}, {shared}}}\n" for p in phases))
    (tmp_path / "inventory.yaml").write_text(INVENTORY)
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("STRESSOR_STATE", str(tmp_path))
    monkeypatch.setenv("STRESSOR_INVENTORY", "inventory.yaml")
    outcome = CliRunner().invoke(plan_command, ("s.yaml", *options), catch_exceptions=False)
    assert outcome.exit_code == 0, outcome.output
    assert "pod_rate" in outcome.stdout
