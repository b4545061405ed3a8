"""A soak's stages under the real controller, launcher and pacer, in virtual time, and their judge."""

import queue
import threading
from dataclasses import replace

import pytest

from stressor.base.model.outcomes import LoadResult, StopReason, Verdict
from stressor.engine.controller import effects as fx
from stressor.engine.controller import events as ev
from stressor.engine.controller.state import Stage
from stressor.load.run.stage_judge import StageJudge
from stressor.measure.registry import WORKLOADS_BY_KIND
from stressor.measure.report.live.duration import estimate_phases_s
from stressor.measure.report.results.phases import collect_evidence
from tests.support.fake_clock import ManualClock
from tests.support.journals import build_journal
from tests.support.paced_cluster import NODES, ClusterModel, PacedRun, plan_paced_phase
from tests.support.simulated_services import add_churn
from tests.support.simulated_stages import add_stages
from tests.support.staged_soak import write_staged_soak

HOLD_S = 60.0


class StagedRun(PacedRun):
    """Stages of 5, 10 and 15 pods on each node, with churn. The judge passes every stage."""

    def __init__(self, model=None, pods=20, hold_s=HOLD_S):
        plan = add_stages(add_churn(plan_paced_phase("soak"), 0.2), hold_s, pods)
        self._start_plan(plan, model or ClusterModel(), NODES)
        self.launcher.halted.wait = self._wait_for_kubelets

    def _wait_for_kubelets(self, _timeout_s):
        self.clock.advance(0.5)
        self.api.advance()

    def _execute_one(self, effect, now_s):
        if isinstance(effect, fx.JudgeStage):
            self.events.put(ev.StageJudged(now_s + 0.1, effect.step, Verdict.PASS, ""))
        is_added = isinstance(effect, fx.AddLoad)
        super()._execute_one(fx.StartLoad(effect.step, now_s) if is_added else effect, now_s)

    def count_running(self):
        return [len(self.api.list_running(node)) for node in NODES]

    def run_to_stage(self, index, stage):
        return self.run_until(lambda: (self.state.step.index, self.state.stage) == (index, stage))

    def list_started(self):
        return [start.step.index for _, start in self.list_effects(fx.StartLoad)]


@pytest.fixture(autouse=True)
def pass_stress_ng(monkeypatch):
    workload = replace(WORKLOADS_BY_KIND["soak"], parse_result=lambda *args: LoadResult(args[-1], Verdict.PASS))
    monkeypatch.setitem(WORKLOADS_BY_KIND, "soak", workload)


@pytest.mark.slow
def test_each_stage_fills_holds_and_drains_in_turn():
    run = StagedRun().run_to_stage(1, Stage.LOADING)
    assert run.count_running() == [11, 11]
    assert run.run_for(HOLD_S - 3).count_running() == [11, 11]
    run.run_to_end()
    assert (run.finish.exit_code, run.list_started(), run.list_effects(fx.EndStep)) == (0, [0, 1, 2], [])
    assert run.api.pods == []
    last_ends_s = run.api.ends_s[-30:]
    assert last_ends_s[-1] - last_ends_s[0] == pytest.approx(15, abs=2)
    (phase,) = collect_evidence(build_journal(run.items))
    for step, (added_s, _) in zip(phase.steps, run.list_effects(fx.AddLoad), strict=True):
        assert (step.held.from_s - added_s, step.held.length_s) == pytest.approx((1, HOLD_S), abs=1.5)
        results = {result.node: result for result in step.results}
        assert results["n1/pods_held"].metrics == {"pods_ready_count": step.params["held_pods"]}


@pytest.mark.slow
def test_the_planned_time_is_right_within_15_percent():
    run = StagedRun(ClusterModel(setups_per_s=1.2), pods=60, hold_s=120.0).run_to_end()
    assert run.finish.exit_code == 0
    assert sum(estimate_phases_s(run.plan).values()) == pytest.approx(run.clock.now_s(), rel=0.15)


@pytest.mark.parametrize("after_s", [0.0, 0.5, 3.0])
def test_i3_a_stop_in_a_fill_is_proven_and_adds_no_load(after_s):
    run = StagedRun().run_to_stage(1, Stage.FILLING).run_for(after_s)
    run.events.put(ev.StopRequested(run.clock.now_s(), StopReason.OPERATOR, "^C"))
    assert run.run_to_end().finish.exit_code == 130
    assert (run.list_started(), len(run.list_effects(fx.AddLoad)), run.count_running()) == ([0, 1], 1, [0, 0])
    assert collect_evidence(build_journal(run.items))[0].steps[1].held is None


def test_i2_a_hung_controller_adds_no_pod_and_the_pods_end_by_the_deadline():
    run = StagedRun().run_to_stage(0, Stage.FILLING).run_for(2.0)
    run.is_hung, jobs = True, len(run.api.created_jobs)
    run.run_for(run.plan.steps[0].deadline_s)
    assert (len(run.api.created_jobs), run.count_running()) == (jobs, [0, 0])


def test_an_evicted_idle_pod_ends_the_stage_and_fails_it():
    run = StagedRun().run_to_stage(0, Stage.LOADING).run_for(20.0)
    run.api.end_pod(run.api.list_running("n1")[0], 137, reason="Evicted", message="low on memory")
    run.run_to_end()
    assert (run.list_started(), run.count_running()) == ([0], [0, 0])
    assert "did not stay ready" in run.list_effects(fx.EndStep)[0][1].reason
    result = run.evaluate()
    assert result.verdict is Verdict.FAIL
    assert "soak-pods-lost" in [finding.code for finding in result.findings]


def test_a_stop_in_the_drain_keeps_the_failure_of_an_idle_pod():
    run = StagedRun().run_to_stage(0, Stage.LOADING).run_for(20.0)
    run.events.put(ev.LoadMissed(run.clock.now_s(), 0, "a pod on n1 did not stay ready"))
    run.run_for(15.0)
    run.events.put(ev.StopRequested(run.clock.now_s(), StopReason.OPERATOR, "^C"))
    assert run.run_to_end().evaluate().measured.startswith("does not hold at 25%: a pod on n1 did not stay ready")
    assert collect_evidence(build_journal(run.items))[0].steps[0].held.length_s < 22


def test_the_churn_has_only_the_slots_that_its_stage_leaves():
    run = StagedRun().run_to_stage(1, Stage.LOADING)
    first, second = (paced.ledger.free_slots["n1"] for paced in run.steps if paced.ledger.free_slots)
    assert first - second == 5


@pytest.mark.parametrize(
    ("model", "answer"),
    [
        (ClusterModel(addresses=0), "does not hold at 25%: no pod on n1 was ready"),
        (ClusterModel(addresses=12), "does not hold at 25%: n1 started only 12 of 15 pods"),
    ],
)
def test_i12_a_stage_with_too_few_pods_fails_and_gets_no_other_load(model, answer):
    run = StagedRun(model, pods=60).run_to_end()
    assert (run.list_started(), run.list_effects(fx.AddLoad), run.count_running()) == ([0], [], [0, 0])
    assert run.evaluate().measured.startswith(answer)


def judge_stage(path, *, is_synced=True, is_halted=False):
    events, halted = queue.SimpleQueue(), threading.Event()
    if is_halted:
        halted.set()
    StageJudge(path, lambda _limit_s: is_synced, ManualClock(), events, halted).start(fx.JudgeStage(1, 100.0))
    event = events.get(timeout=100.0)
    return event.step, event.verdict, event.cause


@pytest.mark.slow
def test_the_judge_gives_the_verdict_of_the_report(tmp_path):
    write_staged_soak(tmp_path, started=2, ends=False)
    assert judge_stage(tmp_path / "r1.jsonl") == (1, Verdict.PASS, "")
    (folder := tmp_path / "slow").mkdir()
    write_staged_soak(folder, started=2, ends=False, slow=range(400, 430))
    _, verdict, cause = judge_stage(folder / "r1.jsonl")
    assert (verdict, "failed or were too slow" in cause) == (Verdict.FAIL, True)


@pytest.mark.parametrize(
    ("options", "cause"),
    [({}, "could not be evaluated: "), ({"is_synced": False}, "not be synced"), ({"is_halted": True}, "did not end")],
)
def test_i11_a_judge_that_fails_gives_no_pass(tmp_path, options, cause):
    _, verdict, text = judge_stage(tmp_path / "missing.jsonl", **options)
    assert (verdict, cause in text) == (Verdict.UNKNOWN, True)
