"""A healthy night passes and a bad one fails: late leaks, small drifts, bystanders and gaps."""

from dataclasses import replace

import pytest

from stressor.base.common.codes import Code, Trait
from stressor.base.common.soak_results import EventKind
from stressor.base.model.outcomes import Verdict
from stressor.base.model.plans import DEFAULT_OBJECTIVE
from stressor.engine.journal.records import RecordKind
from stressor.measure.registry import evaluate_phase
from stressor.measure.report.results.capacity import select_fixes
from stressor.measure.soak import trends
from stressor.measure.workloads.base.analysis import Silence, find_invalid_reasons
from tests.measure.soak.test_analysis import build_drift, build_noisy_series, build_ready_series, build_soak
from tests.measure.soak.test_leaks_and_pressure import build_long_soak
from tests.measure.soak.test_probe_drift import build_probed_soak
from tests.support import soak_parts
from tests.support.phase_evidence import build_series
from tests.support.soak_nights import BYSTANDER, evaluate_night, evaluate_parts, plan_night

SEEDS = range(10_000, 10_100)
"""Tune the rules on other seeds."""
STAGES = ("25%", "50%", "75%")
FIVE_STAGES = ("10%", "20%", *STAGES)
CONTEXT = frozenset({BYSTANDER})


@pytest.fixture
def plan(tmp_path):
    return plan_night(tmp_path)


def count_cleared(results):
    return sum(result.verdict is Verdict.PASS and "no leak" in result.limit for result in results)


def collect_codes(result, severity):
    return {finding.code for finding in result.findings if finding.severity is severity}


@pytest.mark.slow
@pytest.mark.timeout(600)
@pytest.mark.parametrize(
    ("shares", "has_dip"),
    [((), False), ((), True), (STAGES, False), (FIVE_STAGES, False)],
    ids=["one level", "one dip", "three stages", "five stages"],
)
def test_98_of_100_healthy_nights_pass(tmp_path, shares, has_dip):
    plan = plan_night(tmp_path, shares)
    results = [evaluate_night(plan, seed, has_dip=has_dip) for seed in SEEDS]
    passed, cleared = [item.verdict for item in results].count(Verdict.PASS), count_cleared(results)
    print(f"{passed} healthy nights passed, {cleared} with no leak")
    assert passed >= 98
    assert cleared >= 95 or shares or has_dip


@pytest.mark.slow
def test_98_of_100_healthy_nights_in_parts_pass():
    passed = sum(evaluate_parts(seed) == {Verdict.PASS} for seed in SEEDS)
    leaks_passed = sum(evaluate_parts(seed, has_leak=True) == {Verdict.PASS} for seed in SEEDS)
    print(f"{passed} healthy nights passed, and {leaks_passed} leaks")
    assert passed >= 98 > leaks_passed


@pytest.mark.slow
@pytest.mark.timeout(600)
def test_i12_no_leak_with_a_dip_is_ruled_out(plan):
    assert count_cleared(evaluate_night(plan, seed, has_leak=True, has_dip=True) for seed in SEEDS) == 0


@pytest.mark.slow
@pytest.mark.timeout(600)
def test_97_of_100_leaks_fail(plan):
    failed = 0
    for seed in SEEDS:
        result = evaluate_night(plan, seed, has_leak=True)
        failed += result.verdict is Verdict.FAIL and collect_codes(result, Verdict.FAIL) == {"memory-leak"}
    print(f"{failed} leaks failed")
    assert failed >= 97


@pytest.mark.slow
@pytest.mark.timeout(600)
def test_90_of_100_leaks_do_not_pass_in_stages(tmp_path):
    plan = plan_night(tmp_path, STAGES)
    passed = sum(evaluate_night(plan, seed, has_leak=True).verdict is Verdict.PASS for seed in SEEDS)
    print(f"{passed} leaks passed")
    assert passed <= 10


def test_leak_that_is_below_the_limit_in_each_stage_does_not_pass(tmp_path):
    plan = plan_night(tmp_path, STAGES)
    assert evaluate_night(plan, 0).verdict is Verdict.PASS
    result = evaluate_night(plan, 0, steady_leak=("scheduler", 300, 540))
    assert [stage.verdict for stage in result.stages] == [Verdict.PASS, Verdict.PASS, Verdict.UNKNOWN]
    assert "within 3 periods of constant load" in result.first_cause


@pytest.mark.parametrize("shares", [STAGES, FIVE_STAGES])
def test_i12_stages_of_a_night_rule_out_no_leak(tmp_path, shares):
    result = evaluate_night(plan_night(tmp_path, shares), 0)
    assert (result.verdict, count_cleared([result])) == (Verdict.PASS, 0)
    assert [item.has_trait(Trait.CAVEAT) for item in result.findings if item.code == Code.SOAK_STAGES_TOO_SHORT] == [
        True
    ]


def list_memory_facts(first_mib, last_mib, hold_s):
    for at_s in range(0, hold_s, 60):
        sizes = {("etcd", "n1"): 2**20 * (first_mib + (last_mib - first_mib) * at_s / hold_s)}
        fact = {"step": 0, "topic": trends.RESIDENT_BYTES_TOPIC, "data": trends.build_resident_bytes_fact(sizes)}
        yield soak_parts.START_S + at_s, RecordKind.FACT, fact


@pytest.mark.parametrize(("second_mib", "codes"), [((600, 700), {"memory-leak"}), ((900, 900), set())])
def test_leak_is_added_up_over_the_parts_of_a_resumed_soak(tmp_path, monkeypatch, second_mib, codes):
    monkeypatch.setenv("STRESSOR_STATE", str(tmp_path))
    soak = soak_parts.ImitatedSoak(tmp_path)
    soak.run(soak_for="4h", end=soak_parts.CUT, after_s=7200, extra=list_memory_facts(500, 600, 7200))
    (result,) = soak.run("r1", extra=list_memory_facts(*second_mib, 7200)).phases
    assert collect_codes(result, Verdict.FAIL) == codes


@pytest.mark.slow
@pytest.mark.parametrize("first_s", [3600, 23400])
def test_i12_a_short_part_keeps_a_resumed_soak_from_ruling_out_a_leak(tmp_path, monkeypatch, first_s):
    monkeypatch.setenv("STRESSOR_STATE", str(tmp_path))
    soak = soak_parts.ImitatedSoak(tmp_path)
    soak.run(soak_for="7h30m", end=soak_parts.CUT, after_s=first_s, extra=list_memory_facts(500, 500, first_s))
    (result,) = soak.run("r1", extra=list_memory_facts(500, 500, 27000 - first_s)).phases
    assert (result.verdict, count_cleared([result])) == (Verdict.PASS, 0)


@pytest.mark.slow
@pytest.mark.parametrize("seed", SEEDS[:10])
@pytest.mark.parametrize("leak", [("kubelet", 55, 175), ("scheduler", 40, 340)], ids=["kubelet", "scheduler"])
def test_steady_leak_of_a_small_process_fails(plan, leak, seed):
    findings = evaluate_night(plan, seed, steady_leak=leak).findings
    (failure,) = [finding for finding in findings if finding.severity is Verdict.FAIL]
    assert (failure.code, f"the {leak[0]} on" in failure.text) == ("memory-leak", True)


@pytest.mark.slow
@pytest.mark.parametrize("seed", SEEDS[:3])
def test_leak_fails_a_night_in_stages(tmp_path, seed):
    result = evaluate_night(plan_night(tmp_path, STAGES), seed, steady_leak=("scheduler", 40, 340))
    assert collect_codes(result, Verdict.FAIL) == {"memory-leak"}


@pytest.mark.slow
def test_busy_bystander_counts_only_in_a_stored_run_with_disk_load_or_without_members(plan):
    result = evaluate_night(plan, 0)
    assert result.verdict is Verdict.PASS
    assert {event.kind for event in result.events if event.is_context} == {EventKind.OOM_KILL, EventKind.LEADER_CHANGE}
    assert [finding.code for finding in result.findings].count("bystander-context") == 3
    with_disk = replace(plan, steps=(replace(plan.steps[0], kind="soak_disk"),))
    without_members = replace(plan, sources={**plan.sources, "etcd_db_size_bytes": ()})
    expected = {"latency-drift", "etcd-leader-changed", "pressure-rising", "node-out-of-memory"}
    for result in (evaluate_night(with_disk, 0), evaluate_night(without_members, 0)):
        assert collect_codes(result, Verdict.FAIL) >= expected


@pytest.mark.parametrize(("host", "counts"), [(BYSTANDER, False), ("n1", True)])
def test_election_and_outage_count_only_in_the_tested_cluster(host, counts):
    election = build_series("etcd_leader_changes_count", host, {100.0: 1.0})
    phase = replace(build_soak(election, build_ready_series(host, 100.0, 101.0, 102.0)), context_hosts=CONTEXT)
    result = evaluate_phase(phase)
    assert collect_codes(result, Verdict.FAIL) == ({"etcd-leader-changed", "apiserver-not-ready"} if counts else set())
    assert [event.is_context for event in result.events] == [not counts] * 2
    assert bool(find_invalid_reasons(phase, phase.steps[0])) is counts


@pytest.mark.parametrize(
    ("mib", "verdict"),
    [
        pytest.param(lambda part: 1000 + 4000 * max(0, part - 0.75), Verdict.FAIL, id="doubles in the last quarter"),
        pytest.param(lambda part: 1000 + 30000 * max(0, part - 0.9), Verdict.FAIL, id="starts in the last tenth"),
        pytest.param(lambda part: 4000 + 2200 * part, Verdict.FAIL, id="large from the start"),
        pytest.param(lambda part: 4000 if part < 0.1 else max(1000, 3000 * part), Verdict.FAIL, id="starts high"),
        pytest.param(lambda part: 4000 if 0.1 < part < 0.22 else max(1000, 3000 * part), Verdict.FAIL, id="a backup"),
        pytest.param(lambda part: 1000 + 4000 * abs(part - 0.5), Verdict.UNKNOWN, id="busy evening and morning"),
        pytest.param(lambda part: 1000 + 4000 * min(part, 0.6), Verdict.UNKNOWN, id="a cache doubles it"),
        pytest.param(lambda part: 1000 + 1200 * min(part, 0.6), Verdict.PASS, id="a cache fills"),
        pytest.param(lambda part: 1000 if part < 0.9 else 1900, Verdict.PASS, id="one jump"),
        pytest.param(lambda part: 1000 + 4000 * (part % 0.5), Verdict.UNKNOWN, id="a cycle"),
    ],
)
def test_growth_is_in_the_short_report_and_fails_a_new_run_if_it_continues(mib, verdict):
    result = evaluate_phase(build_long_soak(mib, hold_s=7200))
    assert result.verdict is verdict
    assert any("the memory of the API server on n2 grew" in fix.problem for fix in select_fixes([result]))


def test_leak_is_found_although_a_short_interval_has_no_reading():
    phase = build_long_soak(lambda part: None if 0.4 < part < 0.5 else 500 + 900 * part, hold_s=7200)
    assert collect_codes(evaluate_phase(phase), Verdict.FAIL) == {"memory-leak"}


def test_i12_short_report_names_the_checks_that_were_not_made():
    memory, pressure, _ = select_fixes([evaluate_phase(build_long_soak(lambda _: None, lambda _: None))])
    assert "for memory leaks" in memory.problem
    assert "pressure trend is unknown" in pressure.problem
    assert len(select_fixes([evaluate_phase(build_long_soak())])) == 1


@pytest.mark.parametrize(
    ("signal", "first_s", "verdict"),
    [
        ("etcd_wal_fsync_mean_s", 0.0035, Verdict.PASS),
        ("etcd_wal_fsync_mean_s", 0.0045, Verdict.FAIL),
    ],
)
def test_drift_fails_a_new_run_only_above_a_tenth_of_its_limit(signal, first_s, verdict):
    phase = build_soak(build_noisy_series(signal, "n1", build_drift(4.0, first_s)))
    assert evaluate_phase(phase).verdict is verdict


@pytest.mark.parametrize("growth", [1.84, 4.0])
def test_probe_drift_far_below_the_objective_is_a_note(growth):
    result = evaluate_phase(replace(build_probed_soak(growth), objective=DEFAULT_OBJECTIVE))
    assert result.verdict is Verdict.PASS
    assert "latency-drift-minor" in collect_codes(result, Verdict.PASS)


@pytest.mark.parametrize(
    ("last_s", "code"),
    [(0.06, "latency-drift-minor"), (0.2, "latency-drift")],
)
def test_drift_across_parts_fails_only_above_a_tenth_of_the_objective(tmp_path, monkeypatch, last_s, code):
    monkeypatch.setenv("STRESSOR_STATE", str(tmp_path))
    soak = soak_parts.ImitatedSoak(tmp_path)
    soak.run(soak_for="3m", end=soak_parts.CUT, after_s=90)
    (result,) = soak.run("r1", latency_s=last_s).phases
    assert [finding.code for finding in result.findings if finding.code.startswith("latency-drift")] == [code]


@pytest.mark.parametrize(
    ("host", "value", "until_s", "codes"),
    [
        ("n1", None, 105, set()),
        ("n1", None, 115, {"apiserver-readyz-timeout"}),
        ("n2", None, 105, {"apiserver-readyz-timeout"}),
        ("n1", 0.0, 105, {"apiserver-not-ready"}),
    ],
)
def test_gap_is_in_the_timeline_and_explains_only_its_own_timeouts(host, value, until_s, codes):
    phase = build_soak(build_ready_series(host, *range(100, until_s), value=value))
    result = evaluate_phase(replace(phase, silences=(Silence("n1", 99.0, 105.0),)))
    assert collect_codes(result, Verdict.UNKNOWN) | collect_codes(result, Verdict.FAIL) == codes
    assert (result.events[0].kind, result.events[0].is_context) == (EventKind.SILENCE, True)


@pytest.mark.parametrize(
    ("silent_hosts", "peer_count", "is_election"),
    [(["n1"], 0.0, False), (["n1"], 1.0, True), (["n1"], None, True), (["n1", "n2"], 0.0, True), ([], 0.0, True)],
)
def test_follower_that_finds_its_leader_again_is_no_election(silent_hosts, peer_count, is_election):
    follower = build_series("etcd_leader_changes_count", "n1", {100.0: 1.0})
    peer = build_series("etcd_leader_changes_count", "n2", {101.0: peer_count})
    silences = tuple(Silence(host, 92.0, 100.0) for host in silent_hosts)
    result = evaluate_phase(replace(build_soak(follower, peer), silences=silences))
    assert ("etcd-leader-changed" in collect_codes(result, Verdict.FAIL)) is is_election
    assert any(event.kind == "leader_change" for event in result.events) is is_election
