"""A soak's churn under the real controller, launcher and pacer, on an imitated API in virtual time."""

import re
from dataclasses import replace

import pytest

from stressor.base.common.run_options import RunOptions
from stressor.base.errors import ConfigError
from stressor.base.model.outcomes import StopReason, Verdict
from stressor.engine.controller import effects as fx
from stressor.engine.controller import events as ev
from stressor.load.plan.service import load_plan_source
from stressor.load.plan.suites import resolve_phase_file
from tests.load.plan.test_cli import make_inventory_without_bystanders
from tests.support.fake_kube import ApiFault
from tests.support.paced_cluster import NODES, ClusterModel, PacedRun, plan_paced_phase
from tests.support.simulated_services import add_churn


class ChurnRun(PacedRun):
    def __init__(self, rate_per_s=1.0, hold_s=120.0, model=None):
        plan = add_churn(plan_paced_phase("soak"), rate_per_s, hold_s)
        self._start_plan(replace(plan, deadline_s=hold_s + 200.0), model or ClusterModel(), NODES)

    def count_jobs(self):
        return len(self.list_objects("Job"))

    def find_texts(self, code):
        return [(finding.severity, finding.text) for finding in self.evaluate().findings if finding.code == code]


def plan_soak(folder, suite="soak", inventory=None, **options):
    (folder / "inventory.yaml").write_text(inventory or make_inventory_without_bystanders())
    options = RunOptions(inventory=str(folder / "inventory.yaml"), **options)
    return load_plan_source(resolve_phase_file(suite), options, {}).plan


def test_option_adds_one_part_and_changes_nothing_else(tmp_path):
    (plain,), (step,) = plan_soak(tmp_path).steps, plan_soak(tmp_path, churn=0.2, tolerate_silence="15s").steps
    assert [(part.kind, part.nodes, part.params["starts_per_s"]) for part in step.parts] == [("pod_rate", ("n2",), 0.2)]
    assert replace(step, parts=(), params=plain.params) == plain


@pytest.mark.parametrize(
    ("options", "expected"),
    [
        ({"churn": 2.5}, "--churn must be 0.01 to 2 pods a second"),
        ({"churn": float("nan")}, "--churn must be"),
        ({"churn": 1.0, "suite": "cpu"}, "cpu has no soak"),
    ],
)
def test_bad_option_is_an_error(tmp_path, options, expected):
    with pytest.raises(ConfigError, match=expected):
        plan_soak(tmp_path, **options)


@pytest.mark.parametrize("rate_per_s", [0.05, 0.2, 2.0])
def test_pods_are_replaced_at_the_rate_and_reported(rate_per_s):
    run = ChurnRun(rate_per_s).run_to_end()
    count = len(run.api.starts_s) - len(NODES)
    assert count == pytest.approx(90 * rate_per_s, abs=1)
    ((_, text),) = run.find_texts("soak-churn")
    assert text.startswith(f"churn: {count} pods started; median start 1")
    assert run.find_texts("soak-churn-short") == run.find_texts("soak-churn-failed") == []
    assert run.list_effects(fx.StopLoad) == []


@pytest.mark.slow
def test_neither_the_api_nor_stressor_keeps_finished_jobs():
    run, sizes = ChurnRun(2.0, hold_s=700.0), []
    for _ in range(6):
        run.run_for(100.0)
        sizes.append(
            (run.count_jobs(), len(run.steps[0].ledger.jobs), len(run.watcher.monitor._checker.jobs_with_pods))
        )
    assert len(run.api.starts_s) > 1100
    assert max(max(size) for size in sizes) < 25, sizes


@pytest.mark.slow
def test_jobs_that_cannot_be_deleted_hold_the_churn_back():
    run = ChurnRun(2.0)
    run.api.inject_fault(ApiFault("DELETE", "/jobs", times=10**6))
    assert run.run_for(80.0).count_jobs() < 70
    ((severity, text),) = run.run_to_end().find_texts("soak-churn-short")
    assert (severity, text.endswith("finished Jobs could not be deleted")) == (Verdict.UNKNOWN, True)


def test_one_refused_job_costs_one_pod():
    run = ChurnRun(1.0).run_for(30.0)
    run.api.inject_fault(ApiFault("POST", "/jobs", status=403))
    ((_, text),) = run.run_to_end().find_texts("soak-churn")
    assert text.startswith("churn: 89 pods started, 1 did not")


def test_pods_that_stop_starting_fail_the_soak_without_stopping_it():
    model = ClusterModel()
    run = ChurnRun(0.5, model=model).run_for(40.0)
    model.start_s = 100.0
    run.run_to_end()
    assert [severity for severity, _ in run.find_texts("soak-churn-failed")] == [Verdict.FAIL] * 2
    assert run.list_effects(fx.StopLoad) == []


def test_pods_that_a_dead_job_controller_never_creates_count_as_failed():
    model = ClusterModel()
    run = ChurnRun(1.0, model=model).run_for(20.0)
    model.creations_per_s = 0.0
    run.run_for(48.0)
    model.creations_per_s = ClusterModel().creations_per_s
    ((_, text),) = run.run_to_end().find_texts("soak-churn")
    failed = int(re.search(r"(\d+) did not", text)[1])
    assert 40 <= failed <= 52, text


@pytest.mark.slow
@pytest.mark.parametrize(("last_s", "failures"), [(1.0, 0), (2.0, 0), (5.0, 2)])
def test_slower_starts_fail_by_the_drift_rule(last_s, failures):
    model = ClusterModel()
    run = ChurnRun(1.0, 300.0, model).run_for(150.0)
    model.start_s = last_s
    assert len(run.run_to_end().find_texts("latency-drift")) == failures


def test_i3_no_pod_starts_after_a_stop_was_verified_although_no_job_is_suspended():
    model = ClusterModel()
    run = ChurnRun(2.0, model=model).run_for(30.0)
    model.setups_per_s = 0.2
    stopped_s = run.run_for(10.0).clock.now_s()
    run.events.put(ev.StopRequested(stopped_s, StopReason.OPERATOR, "by hand"))
    assert run.run_to_end().finish.exit_code == 130
    starts = len(run.api.starts_s)
    assert max(run.api.starts_s) > stopped_s
    assert max(at_s for at_s, _ in run.api.created_jobs) <= stopped_s
    for _ in range(120):
        assert [run.api.list_running(node) for node in NODES] == [[], []]
        run.clock.advance(1.0)
        run.api.advance()
    assert len(run.api.starts_s) == starts


def test_i2_hung_controller_creates_no_more_jobs():
    run = ChurnRun(2.0).run_for(30.0)
    run.is_hung, hung_s = True, run.clock.now_s()
    assert max(at_s for at_s, _ in run.run_for(30.0).api.created_jobs) <= hung_s + 1.0
