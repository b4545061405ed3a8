"""The capacity search of a disk."""

from dataclasses import replace

import pytest

from stressor.base.common.search_results import SearchTrial, TrialOutcome
from stressor.base.errors import ConfigError
from stressor.base.model.outcomes import LoadResult, Verdict
from stressor.base.model.plans import DEFAULT_OBJECTIVE, RampStop, RampStopReason
from stressor.base.model.signals import Comparison, GateAction, Sample
from stressor.engine.controller.capacity.rule import NextTrial, choose_next_trial
from stressor.engine.controller.gate_margin import build_margin_monitors, check_margins
from stressor.measure.registry import evaluate_phase
from stressor.measure.report.results.search.headline import build_resource_line
from stressor.measure.workloads.base import disk_job, fio
from stressor.measure.workloads.base.search_result import find_limit_trial
from stressor.measure.workloads.base.spec import STORAGE_GATES
from stressor.measure.workloads.disk import search
from tests.load.plan.test_levels import plan_phase  # noqa: F401
from tests.support.inventories import load_inventory
from tests.support.paths import FIXTURE_DIR
from tests.support.phase_evidence import build_series
from tests.support.search_evidence import LIMIT_STEP, build_search, change_step

PHASE = "name: disk, kind: disk, placement: {role: worker, count: 1}, hold: 120s, deadline: 180s"
SEARCH = build_search("disk", "w1")


def test_plan_shows_the_ceiling_to_the_storage_checks(plan_phase):  # noqa: F811
    _, plan = plan_phase(f"{PHASE}, ramp: true, params: {{host_path: /scratch}}")
    ramp = plan.ramps["disk"]
    assert (ramp.levels[ramp.rules.first_level].value, ramp.levels[-1].value) == (20, 1000)
    needs = {disk_job.get_requirements(step.params) for step in plan.steps}
    assert [(entry.ios_per_s, entry.host_path) for entry in needs] == [(1000, "/scratch")]
    assert [(gate.limit, gate.action) for gate in ramp.rules.margins] == [(0.016, GateAction.WARN)]


@pytest.mark.parametrize(("params", "errors"), [("profile: sync", 0), ("profile: fsync", 1), ("jobs: 2", 1)])
def test_search_needs_one_synced_writer(plan_phase, tmp_path, params, errors):  # noqa: F811
    _, plan = plan_phase(f"{PHASE}, ramp: true, params: {{{params}}}")
    assert len(list(search.validate_plan(plan, load_inventory(tmp_path / "inventory.yaml")))) == errors


@pytest.mark.parametrize("ramp", ["{to: 50%}", "{to: 0}", "{step: 10}"])
def test_bad_range_is_refused(plan_phase, ramp):  # noqa: F811
    with pytest.raises(ConfigError, match=r"`(to|step)`"):
        plan_phase(f"{PHASE}, ramp: {ramp}")


@pytest.mark.parametrize("name", ["normal.txt", "debian13/fsync.txt"])
def test_fio_reports_every_metric_of_the_limits(name):
    metrics = fio.parse_result((FIXTURE_DIR / "fio" / name).read_text(), 0, 1.0, "w1").metrics
    assert {limit.metric for limit in search.SEARCH.build_limits({}, DEFAULT_OBJECTIVE)} <= metrics.keys()


@pytest.mark.parametrize("true_iops", [110, 150, 333, 600, 850])
def test_throttled_device_is_found_from_below(plan_phase, true_iops):  # noqa: F811
    """A paced writer gets its rate or the device's, whichever is lower."""
    ramp = plan_phase(f"{PHASE}, ramp: true")[1].ramps["disk"]
    (rate_limit,) = (limit for limit in ramp.rules.limits if limit.comparison is Comparison.BELOW)
    trials = []
    while isinstance(choice := choose_next_trial(ramp, 120.0, trials), NextTrial):
        offered = ramp.levels[choice.level].value
        outcome = TrialOutcome.GOOD if true_iops >= rate_limit.limit * offered else TrialOutcome.MISSED
        trial = SearchTrial(choice.purpose, choice.level, offered, outcome, achieved=min(offered, true_iops))
        trials.append(replace(trial, credit={"cp-a": choice.length_s}))
    assert choice.reason is RampStopReason.BRACKETED
    assert trials[-1].level == choice.confirmed_level
    assert 0.85 * true_iops <= trials[-1].achieved <= true_iops
    assert ramp.rules.achieved_metric == rate_limit.metric


def set_limit_result(phase, iops, mean_s, tail_s):
    metrics = {"write_iops": iops, "fdatasync_mean_s": mean_s, fio.SYNC_TAIL_METRIC: tail_s}
    return change_step(phase, LIMIT_STEP, results=(LoadResult("w1", Verdict.PASS, metrics),))


@pytest.mark.parametrize(
    ("metrics", "component"),
    [
        ((250, 0.0039, 0.005), "the load's disk on w1"),
        ((300, 0.001, 0.08), "the load's disk on w1"),
        ((250, 0.0005, 0.001), ""),
        ((300, 0.003, 0.004), ""),
    ],
)
def test_disk_is_named_only_if_the_writer_waited_for_it(metrics, component):
    capacity = evaluate_phase(set_limit_result(SEARCH, *metrics)).capacity
    assert (capacity.resource, capacity.carried, capacity.search.component) == ("Disk", 200, component)
    assert capacity.scope == "on w1, synced 4KiB writes by one writer"


def test_disk_that_is_slow_at_the_lowest_level_fails_with_advice():
    stop = RampStop(RampStopReason.BRACKETED, "sync p99", None, LIMIT_STEP)
    result = evaluate_phase(replace(set_limit_result(SEARCH, 300, 0.001, 0.04), ramp_stop=stop))
    assert result.verdict is Verdict.FAIL
    assert "faster" in result.findings[0].advice


@pytest.mark.parametrize("ceiling", [10, 50, 1000])
def test_slow_disk_fails_with_its_latency_and_rate(plan_phase, ceiling):  # noqa: F811
    ramp = plan_phase(f"{PHASE}, ramp: {{to: {ceiling}}}")[1].ramps["disk"]
    trials = []
    while isinstance(choice := choose_next_trial(ramp, 120.0, trials), NextTrial):
        offered = ramp.levels[choice.level].value
        trials.append(SearchTrial(choice.purpose, choice.level, offered, TrialOutcome.MISSED, step=LIMIT_STEP))
    phase = replace(set_limit_result(SEARCH, trials[-1].value, 0.043, 0.061), ramp_stop=choice)
    killed = LoadResult("w1", Verdict.UNKNOWN, {})
    line = build_resource_line(evaluate_phase(change_step(phase, LIMIT_STEP + 1, results=(killed,))))
    assert line.verdict is Verdict.FAIL
    assert "43 ms, which allows one writer 23.3 syncs/s; p99 61 ms (etcd's guideline: p99 < 10 ms)" in line.detail


def test_slow_disk_does_not_hide_a_leader_change():
    stop = RampStop(RampStopReason.BRACKETED, "sync p99", None, LIMIT_STEP)
    phase = replace(set_limit_result(SEARCH, 300, 0.001, 0.04), ramp_stop=stop)
    limit, signal = find_limit_trial(phase), "etcd_leader_changes_count"
    changes = build_series(signal, "cp-a", {limit.from_s: 0.0, limit.to_s: 1.0})
    result = evaluate_phase(replace(phase, series={**phase.series, (signal, "cp-a"): changes}))
    assert result.capacity.search.component == "the load's disk on w1; etcd's leader"
    assert "`stressor diagnose`" in result.findings[0].advice


def test_io_error_is_no_limit():
    failed = LoadResult("w1", Verdict.FAIL, {}, ("the storage is full",))
    result = evaluate_phase(change_step(SEARCH, LIMIT_STEP, results=(failed,)))
    assert (result.verdict, result.capacity.carried, result.measurements) == (Verdict.UNKNOWN, None, ())
    assert "the storage is full" in result.reasons[0]


@pytest.mark.parametrize(("idle_p99_s", "is_ended"), [(0.064, False), (0.008, True)])
def test_etcd_that_is_slow_at_idle_lets_fio_finish(plan_phase, idle_p99_s, is_ended):  # noqa: F811
    plan, signal = plan_phase(f"{PHASE}, ramp: true")[1], STORAGE_GATES[0].signal
    plan = replace(plan, sources={signal: ("cp",)})
    margins = build_margin_monitors(plan, plan.steps[0], (), {(signal, "cp"): (idle_p99_s,)})
    for second in range(1, 16):
        margins, reached = check_margins(margins, Sample(float(second), signal, "cp", 0.064, 200))
    assert (reached is not None) is is_ended
