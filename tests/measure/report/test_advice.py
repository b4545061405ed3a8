"""Advice to change a phase comes with a command, and that command plans."""

import shlex
from dataclasses import replace

import pytest
from click.testing import CliRunner

from stressor.base.common.phase_change import PhaseChange
from stressor.base.common.results import Finding, PhaseResult
from stressor.base.common.run_options import RunOptions, parse_command_line
from stressor.base.model.outcomes import Verdict
from stressor.base.model.plans import StepPart
from stressor.engine.journal.reader import read_journal
from stressor.load.plan.service import load_plan_source
from stressor.load.plan.suites import resolve_phase_file
from stressor.main import stressor
from stressor.measure.report.builder import build_report
from stressor.measure.report.formats.screen import render_screen_report
from stressor.measure.report.results.advice import add_advice, add_inherited_options, choose_change
from stressor.measure.report.results.next_step import read_run_options
from stressor.measure.soak.light_load import HEAVIER_LOAD
from stressor.measure.workloads.base import fio
from tests.support import journals
from tests.support.assessed_runs import build_soak
from tests.support.paths import ROOT

INVENTORY = str(ROOT / "inventories/example.yaml")
SETTINGS = {
    "fsync-probe-intrusive": ("params.rate_iops=2",),
    "soak-light-load": HEAVIER_LOAD,
    "cpu-leader-too-few-rounds": ("placement.turns=6",),
}


@pytest.mark.parametrize(
    ("suite", "code", "expected"),
    [
        ("soak", "soak-too-short", "--for 6h"),
        ("soak", "soak-light-load", "soak.params.cpu=50%"),
        ("soak", "api-recovery-unconfirmed", "soak.cool_down=1m"),
        ("soak-full", "soak-requests-failed", "soak.params.requests_per_s=3"),
        ("soak-full", "soak-throughput-low", "soak.params.network_mbps=10"),
        ("smoke", "ramp-level-undecided", "cpu-ramp.hold=1m"),
        ("cpu-placement", "measurement-inconclusive", "cpu-placement.hold=1m"),
        ("cpu-placement", "cpu-leader-too-few-rounds", "cpu-placement.placement.turns=6"),
        ("control-plane", "measurement-inconclusive", "api-requests.hold=1m"),
        ("control-plane", "api-load-generator-limit", "api-requests.params.clients="),
        ("api-distributed", "measurement-inconclusive", "api-reads.hold=1m"),
        ("api-distributed", "api-load-generator-limit", "api-reads.params.pods=4"),
        ("api-distributed", "api-distributed-saturated", "api-reads.params.connections=40"),
        ("disk", "fsync-probe-intrusive", "fsync.params.rate_iops=2"),
        ("network", "overlay-share-uncertain", "network.steps=[{"),
        ("network", "api-recovery-unconfirmed", "network.cool_down=1m"),
    ],
)
def test_advised_command_plans(suite, code, expected):
    options = RunOptions(inventory=INVENTORY, image="load:1")
    step = load_plan_source(resolve_phase_file(suite), options, {}).plan.steps[0]
    finding = Finding(Verdict.PASS, "", code=code, settings=SETTINGS.get(code, ()))
    change = choose_change(finding, PhaseResult(step.phase, step.kind, Verdict.PASS, ""), [step])
    command = replace(options, phasefile=suite).format_rerun_command(change)
    assert expected in command
    result = CliRunner().invoke(stressor, ["plan", *shlex.split(command)[2:]])
    assert result.exit_code == 0, result.exception


@pytest.mark.parametrize("code", ["soak-too-short", "soak-stages-too-short"])
def test_staged_soak_is_advised_no_length_for_each_stage(code):
    soak = build_soak(Verdict.PASS, Verdict.PASS, Verdict.PASS)
    assert choose_change(Finding(Verdict.PASS, "", code=code), soak, [journals.STEP]) is None


def test_command_keeps_the_cluster_and_drops_the_options_that_it_replaces():
    typed = "stressor -c a.yaml run soak --inventory 'my hosts' --for=5m --resume r1"
    options = parse_command_line(shlex.split(f"{typed} --set soak.hold=1m --set soak.warm_up=1s"))
    command = options.format_rerun_command(PhaseChange("soak", soak_for_s=3600))
    assert command == "stressor --config a.yaml run soak --for 1h --set soak.warm_up=1s --inventory 'my hosts'"


def test_command_after_a_resumed_soak_still_excludes_the_operators_nodes():
    soak = {"excluded_nodes": [{"name": "w1", "reason": "operator"}, {"name": "w2", "reason": "not_ready"}]}
    options = add_inherited_options(RunOptions(phasefile="soak", resume="r1"), soak)
    command = options.format_rerun_command(PhaseChange("soak", soak_for_s=3600))
    assert command == "stressor run soak --for 1h --exclude-node w1"


def test_run_of_a_saved_plan_is_repeated_from_its_phase_file(monkeypatch, tmp_path):
    header = replace(journals.HEADER, argv=("stressor", "run", "plan.json"))
    assert read_run_options(header) is None
    monkeypatch.setattr(journals, "HEADER", replace(header, saved_plan_args=("soak", "--inventory", "a.yaml")))
    path = tmp_path / "journal.jsonl"
    path.write_bytes(journals.encode_journal([]))
    assert read_run_options(read_journal(path).header) == RunOptions(phasefile="soak", inventory="a.yaml")


def test_value_at_its_limit_gets_no_command():
    step = replace(journals.STEP, kind="api", params={"clients": 50}, hold_s=23 * 3600)
    for kind, code in (("api", "api-load-generator-limit"), ("soak", "soak-leak-resolution")):
        phase = PhaseResult(step.phase, kind, Verdict.PASS, "")
        assert choose_change(Finding(Verdict.PASS, "", code=code), phase, [step]) is None


@pytest.mark.parametrize("build", [journals.build_passed_run, journals.build_aborted_run, journals.build_unproven_run])
def test_only_a_completed_run_is_advised_to_run_for_longer(build):
    journal = journals.build_journal(build())
    too_short = Finding(Verdict.PASS, "too short", "soak for longer", code="soak-too-short")
    soak = PhaseResult(journals.STEP.phase, "soak", Verdict.PASS, "stable", findings=(too_short,))
    report = add_advice(replace(build_report(journal), phases=(soak,)), journal)
    assert ("--for 6h" in render_screen_report(report)) == (build is journals.build_passed_run)


@pytest.mark.parametrize(("code", "is_advised"), [("latency-not-judged", False), ("other", True)])
def test_phase_without_the_probe_is_not_advised_to_measure_for_longer(code, is_advised):
    journal = journals.build_journal(journals.build_passed_run())
    cpu = PhaseResult(
        journals.STEP.phase, "cpu", Verdict.UNKNOWN, "", findings=(Finding(Verdict.UNKNOWN, "", "", code),)
    )
    (phase,) = add_advice(replace(build_report(journal), phases=(cpu,)), journal).phases
    assert (phase.findings[0].code == "measurement-inconclusive") is is_advised


@pytest.mark.parametrize(("suite", "name", "kind"), [("disk", "fsync", "disk"), ("soak-full", "soak", "soak_disk")])
def test_full_storage_is_advised_a_smaller_file(suite, name, kind, monkeypatch):
    argv = ("stressor", "run", suite, "--inventory", INVENTORY, "--image", "load:1")
    monkeypatch.setattr(journals, "HEADER", replace(journals.HEADER, argv=argv))
    journal = journals.build_journal(journals.build_passed_run())
    report = build_report(journal)
    full = fio.parse_result('{"jobs": [{"error": 28}]}', 1, 2.0, "node1")
    (step,) = report.steps
    step = replace(step, results=(replace(step.results[0], metrics=full.metrics),))
    phase = PhaseResult(step.phase, kind, Verdict.UNKNOWN, "no valid measurement")
    report = add_advice(replace(report, steps=(step,), phases=(phase,)), journal)
    command = next(f.command for f in report.phases[0].findings if f.code == "fio-out-of-space")
    setting = f"{step.phase}.params.size=SIZE"
    assert setting in render_screen_report(report)
    command = command.replace(setting, f"{name}.params.size=4MiB")
    result = CliRunner().invoke(stressor, ["plan", *shlex.split(command)[2:]])
    assert result.exit_code == 0, result.exception


def test_repeated_soak_has_its_churn_and_stages_once():
    settings = ["soak.params.churn_per_s=0.2", "soak.stages=[25%,50%]"]
    options = add_inherited_options(RunOptions(stages="25%,50%", churn=0.2), {"overrides": settings})
    assert options == RunOptions(overrides=tuple(settings))


@pytest.mark.parametrize(
    ("code", "expected"),
    [("soak-requests-failed", "params.requests_per_s=20"), ("soak-part-left-out", "placement={nodes: [node1, NAME]}")],
)
def test_advice_uses_the_parameters_and_parts_that_the_journal_has(code, expected, monkeypatch):
    monkeypatch.setattr(journals, "HEADER", replace(journals.HEADER, argv=("stressor", "run", "soak")))
    left_out = StepPart("network", (), {}, 0.0, "it needs two nodes")
    step = replace(journals.STEP, kind="soak", params={"requests_per_s": 40}, parts=(left_out,))
    plan = (0.0, "note.Plan", replace(journals.PLAN, steps=(step,)))
    journal = journals.build_journal([plan, *journals.build_passed_run()[1:]])
    soak = PhaseResult(step.phase, "soak", Verdict.PASS, "", findings=(Finding(Verdict.PASS, "", code=code),))
    (phase,) = add_advice(replace(build_report(journal), phases=(soak,)), journal).phases
    assert expected in phase.findings[0].command
