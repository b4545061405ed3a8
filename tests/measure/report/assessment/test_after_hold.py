"""The phases after the hold of a need, from their plan and their tools' recorded output to the answer."""

import json
from dataclasses import replace
from pathlib import Path

import pytest

from stressor.base.model.outcomes import Verdict
from stressor.base.model.plans import UnmeasuredPhase
from stressor.load.plan.after_hold import describe_limits, list_phases_after_hold
from stressor.load.plan.phase_file import load_suite
from stressor.measure.registry import evaluate_phase, get_workload
from stressor.measure.report.model import PlanFact, Requirements, ResultFact, StepFact
from stressor.measure.report.results.assessment.after_hold import evaluate_burst, evaluate_disk, evaluate_network
from stressor.measure.report.results.assessment.evidence import select_evidence
from stressor.measure.report.results.assessment.model import Status
from tests.load.plan.test_phase_file import INVENTORY
from tests.measure.workloads.disk.test_analysis import build_etcd_series
from tests.support.assessed_runs import FAIL, PASS, build_burst, build_network, build_run
from tests.support.phase_evidence import build_phase, build_step
from tests.support.probe_windows import add_probe

FIXTURES = Path(__file__).parents[3] / "fixtures"
MET, NOT_MET, NOT_MEASURED = Status.MET, Status.NOT_MET, Status.NOT_MEASURED


def parse_recording(kind, name, node, **metrics):
    result = get_workload(kind).parse_result((FIXTURES / name).read_text(), 0, 2.0, node)
    return replace(result, metrics={**result.metrics, **metrics})


def run_phase(requirements, results, slowdown=1.0, signals=()):
    (written,) = list_phases_after_hold(requirements, INVENTORY)
    name, kind, params = written["name"], written["kind"], written["params"]
    step = replace(build_step(0, [result.node for result in results], params), results=results)
    phase = replace(build_phase(kind, [step], signals, name), is_objective_written=True)
    result = evaluate_phase(add_probe(phase, lambda *_: slowdown))
    facts = tuple(ResultFact(load.node, load.verdict, load.metrics, load.problems) for load in results)
    return build_run(2, result, steps=(StepFact(0, name, kind, step.nodes, params, PASS, results=facts),))


def run_network(planned, delivered, *, slowdown=1.0, cores=0.2):
    server = parse_recording("network", "iperf3/debian13/tcp4_server.txt", "w1", received_bps=delivered * 1e9)
    client = parse_recording("network", "iperf3/debian13/tcp4_client.txt", "w2", cpu_ratio=cores)
    return run_phase(Requirements(network_gbit_per_s=planned), (server, client), slowdown)


def run_disk(planned, *, slowdown=1.0, signals=(), **metrics):
    """The recording has 50 IOPS."""
    results = (parse_recording("disk", "fio/normal.txt", "w1", **metrics),)
    return run_phase(Requirements(disk_iops=planned), results, slowdown, signals)


def leave_out(name, *phases):
    left_out = (UnmeasuredPhase(name, "", "an obstacle", "stressor enable it"),)
    return build_run(2, *phases, plan=PlanFact((), 0, None, "", (), (), (), unmeasured=left_out))


def get_status(answer):
    return None if answer is None else answer.status


@pytest.mark.parametrize("amount", [0.0001, 1, 7, 1_000_000])
def test_phases_are_valid_for_any_need(tmp_path, amount):
    requirements = Requirements(burst_pods=max(1, int(amount)), network_gbit_per_s=amount, disk_iops=amount)
    path = tmp_path / "phases.yaml"
    phases = list_phases_after_hold(requirements, INVENTORY)
    path.write_text(json.dumps({"suite": "need", "baseline": "10s", "phases": phases}))
    suite = load_suite(path, inventory=INVENTORY)
    assert [phase.name for phase in suite.phases if phase.is_optional] == ["need-network", "need-disk", "need-burst"]
    burst, is_too_much = suite.phases[-1], amount == 1_000_000
    assert (len(burst.nodes) * burst.params["pods"] < amount) is is_too_much
    assert len(describe_limits(requirements, INVENTORY)) == (2 if is_too_much else 0)


def test_no_requirement_adds_no_phase():
    assert list_phases_after_hold(Requirements(), INVENTORY) == []


def test_healthy_cluster_passes():
    slower_etcd = build_etcd_series("cp", 0.001, 0.003)
    for run in (run_network(1, 1), run_disk(50), run_disk(50, signals=(slower_etcd,))):
        (result,) = run.phases
        assert (result.verdict, result.is_objective_judged) == (Verdict.PASS, True)
        assert result.capacity.paced_at


@pytest.mark.parametrize(
    ("need", "run", "status"),
    [
        (1, run_network(1, 0.91), MET),
        (1, run_network(1, 0.89), NOT_MET),
        (1, run_network(1, 0.5, cores=3.9), NOT_MEASURED),
        (1, run_network(1, 1, slowdown=30.0), NOT_MET),
        (1.05, run_network(1, 1), None),
        (2, run_network(1, 0.5), NOT_MET),
        (0.5, run_network(1, 0.5), MET),
        (0.5, run_network(1, 1, slowdown=30.0), None),
        (1, build_run(1, build_network()), None),
    ],
)
def test_network(need, run, status):
    assert get_status(evaluate_network(need, select_evidence([run]))) is status


def test_need_beyond_the_generator_has_no_command():
    answer = evaluate_network(105, select_evidence([run_network(105, 100)]))
    assert (answer.status, answer.command) == (NOT_MEASURED, "")


@pytest.mark.parametrize(
    ("need", "run", "status"),
    [
        (50, run_disk(50), MET),
        (51, run_disk(50), None),
        (49.5, run_disk(49.5, slowdown=30.0), NOT_MET),
        (100, run_disk(100, fdatasync_mean_s=0.019), NOT_MET),
        (100, run_disk(100, fdatasync_mean_s=0.001), NOT_MEASURED),
    ],
)
def test_disk(need, run, status):
    assert get_status(evaluate_disk(need, select_evidence([run]))) is status


@pytest.mark.parametrize(
    ("evaluate", "name"),
    [(evaluate_network, "need-network"), (evaluate_disk, "need-disk"), (evaluate_burst, "need-burst")],
)
def test_phase_that_was_left_out_gives_its_command(evaluate, name):
    answer = evaluate(5, select_evidence([leave_out(name)]))
    assert (answer.status, answer.command) == (NOT_MEASURED, "stressor enable it")


def test_capacity_answers_for_a_phase_that_was_left_out():
    run = leave_out("need-network", build_network())
    assert evaluate_network(5, select_evidence([run])) is None


def spread_burst(pods_per_node, node_count):
    result = build_burst(PASS, pods_per_node)
    return replace(result, phase="need-burst", burst=replace(result.burst, node_count=node_count))


@pytest.mark.parametrize(
    ("count", "phases", "status"),
    [
        (40, [build_burst()], MET),
        (41, [build_burst()], NOT_MEASURED),
        (40, [build_burst(FAIL)], NOT_MET),
        (10, [build_burst(FAIL)], NOT_MEASURED),
        (1, [build_burst(FAIL, 2)], NOT_MET),
        (40, [spread_burst(4, 10), build_burst(FAIL)], MET),
        (60, [spread_burst(30, 2), build_burst()], MET),
        (200, [], NOT_MEASURED),
        (201, [], NOT_MET),
    ],
)
def test_burst(count, phases, status):
    assert evaluate_burst(count, select_evidence([build_run(1, *phases)])).status is status
