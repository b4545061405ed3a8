"""A closed host port, from iperf3's output through the controller to the report's exit code."""

import json
from dataclasses import replace
from pathlib import Path
from types import SimpleNamespace

import pytest

from stressor.base.model.outcomes import LoadResult, Verdict
from stressor.base.model.plans import DEFAULT_OBJECTIVE
from stressor.engine.controller import events as ev
from stressor.engine.controller.state import Stage
from stressor.engine.journal.reader import parse_journal
from stressor.engine.journal.writer import encode_value
from stressor.lab.simulation.incident import to_journal_records
from stressor.lab.simulation.scenarios import make_plan, make_step
from stressor.measure.registry import evaluate_phase
from stressor.measure.report.builder import build_report
from stressor.measure.report.results import phases
from stressor.measure.workloads.base.analysis import StepFact
from stressor.measure.workloads.network import spec
from tests.measure.workloads.network.test_analysis import ABBA
from tests.measure.workloads.network.test_capacity import HEALTHY, build_pairs
from tests.support.controller_scenario import ControllerScenario
from tests.support.journals import HEADER
from tests.support.probe_windows import add_probe
from tests.support.search_evidence import change_step

FIXTURES = Path(__file__).parents[3] / "fixtures" / "iperf3"
IDLE_SERVER = spec.parse_result("", 0, 11.0, "n1")
CLIENT = spec.parse_result((FIXTURES / "debian13" / "refused.txt").read_text(), 1, 11.0, "n2")


class RecordedScenario(ControllerScenario):
    def __post_init__(self):
        super().__post_init__()
        self.history = []

    def send_events(self, *events):
        for event in events:
            super().send_events(event)
            self.history += [("event", event), *(("effect", effect) for effect in self.last_effects)]
        return self


def play_blocked_step(scenario, index, firewall):
    """A rejected client ends before its guard sees it, so the controller must wait for a late pod."""
    if firewall == "DROP":
        scenario.report_load_seen("n2").run_healthy(spec.CONNECT_TIMEOUT_S)
    scenario.send_events(ev.LoadFinished(scenario.at_s, index, CLIENT)).run_healthy(spec.SERVER_IDLE_TIMEOUT_S)
    scenario.send_events(ev.LoadFinished(scenario.at_s, index, IDLE_SERVER))
    if firewall == "REJECT":
        assert scenario.report_proofs().is_at(Stage.PROVING)
        scenario.run_healthy(34)


def run_phase(blocked, firewall):
    steps = []
    for index, path in enumerate(ABBA):
        steps.append(make_step(index, phase="network", kind="network", params={"path": path}, hold_s=10.0))
    scenario = RecordedScenario(make_plan(*steps, objectives={"network": DEFAULT_OBJECTIVE})).advance_to_starting()
    for index in range(len(steps)):
        scenario.report_created(index).report_load_seen("n1")
        if index in blocked:
            play_blocked_step(scenario, index, firewall)
        else:
            scenario.report_load_seen("n2").run_healthy(10)
            for node in ("n1", "n2"):
                result = LoadResult(node, Verdict.PASS, {"received_bps": 8e8})
                scenario.send_events(ev.LoadFinished(scenario.at_s, index, result))
        scenario.report_proofs().run_healthy(2.5)
    scenario.report_cleaned()
    lines = [{"kind": "header", **encode_value(HEADER)}]
    for record in to_journal_records(SimpleNamespace(plan=scenario.plan, history=scenario.history)):
        lines.append({"t": record.t, "kind": record.kind, "data": record.data})
    return build_report(parse_journal("".join(json.dumps(line) + "\n" for line in lines).encode(), "journal"))


def add_healthy_probe(_journal, evidence):
    return tuple(add_probe(phase, lambda *_: 1.0) for phase in evidence)


@pytest.mark.slow
@pytest.mark.parametrize("firewall", ["DROP", "REJECT"])
@pytest.mark.parametrize(
    ("blocked", "exit_code", "gbit"),
    [
        ((), 0, 0.8),
        ((0, 3), 0, 0.8),
        ((0,), 0, 0.8),
        ((3,), 0, 0.8),
        ((1, 2), 7, None),
        ((0, 1, 3), 7, None),
        ((0, 1, 2, 3), 7, None),
    ],
)
def test_run_passes_only_if_the_pod_path_works(monkeypatch, firewall, blocked, exit_code, gbit):
    monkeypatch.setattr(phases, "add_probe_evidence", add_healthy_probe)
    report = run_phase(blocked, firewall)
    assert (report.exit_code, report.phases[0].capacity.carried) == (exit_code, gbit)


def block_host_steps(phase, client=CLIENT, server=IDLE_SERVER):
    for index in (0, 3):
        phase = change_step(phase, index, results=(server, client))
    return phase


def test_answer_names_the_port_and_gives_no_share():
    result = evaluate_phase(block_host_steps(HEALTHY))
    assert result.measured == "8.7 Gbit/s between pods, share of host throughput unknown (port 5201 closed)"


@pytest.mark.parametrize(
    ("phase", "verdict"),
    [
        (block_host_steps(build_pairs(8.7, 8.7, slowdown=30.0)), Verdict.FAIL),
        (block_host_steps(replace(HEALTHY, is_objective_written=False)), Verdict.UNKNOWN),
        (block_host_steps(HEALTHY, spec.parse_result("", 137, 11.0, "n2")), Verdict.UNKNOWN),
        (block_host_steps(HEALTHY, server=spec.parse_result("", 1, 11.0, "n1")), Verdict.UNKNOWN),
        (change_step(block_host_steps(HEALTHY), 3, stopped=True), Verdict.UNKNOWN),
    ],
)
def test_other_failures_are_not_excused(phase, verdict):
    assert evaluate_phase(phase).verdict is verdict


@pytest.mark.parametrize(
    ("server", "policies", "verdict", "code"),
    [
        (IDLE_SERVER, None, Verdict.FAIL, "pod-network-unreachable"),
        (IDLE_SERVER, [], Verdict.FAIL, "pod-network-unreachable"),
        (IDLE_SERVER, ["default-deny"], Verdict.UNKNOWN, "pod-network-policy"),
        (spec.parse_result("", 1, 11.0, "n1"), [], Verdict.UNKNOWN, None),
    ],
)
def test_pods_that_cannot_connect_fail_unless_a_policy_or_a_crash_explains_it(server, policies, verdict, code):
    phase, facts = HEALTHY, () if policies is None else (StepFact(1.0, "network_policies", {"names": policies}),)
    for index in (1, 2):
        phase = change_step(phase, index, results=(server, CLIENT), facts=facts)
    result = evaluate_phase(phase)
    findings = [finding for finding in result.findings if finding.code.startswith("pod-network-")]
    assert (result.verdict, [finding.code for finding in findings]) == (verdict, [code] if code else [])
    assert all("n1" in finding.text and "n2" in finding.text for finding in findings)
