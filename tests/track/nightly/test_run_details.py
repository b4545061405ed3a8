"""What a night says after a refusal, a stop and a recovery."""

import json
import shlex
from dataclasses import replace
from typing import Any

import pytest

from stressor.base.common.phase_change import PhaseChange
from stressor.base.common.results import Finding, PhaseResult
from stressor.base.common.run_options import RunOptions, parse_arguments, parse_command_line
from stressor.base.model.outcomes import Verdict
from stressor.load.run.child_output import RunOutput, decode_output
from stressor.measure.notify.messages import render_json_notification, render_slack_messages
from stressor.measure.report.builder import build_report
from stressor.measure.report.formats.json import render_json_report
from stressor.measure.report.results.advice import add_advice
from stressor.track.nightly.cli import nightly_command
from stressor.track.nightly.notifications import build_notifications
from stressor.track.nightly.notifier import build_source
from stressor.track.nightly.result import NightlyResult, format_rerun_headline, render_nightly_json, render_nightly_text
from stressor.track.nightly.run_details import build_advised_command, build_other_phases_command, suggest_after_refusal
from tests.support import journals


def build_document(items: list[journals.Item]) -> dict[str, Any]:
    document: dict[str, Any] = json.loads(render_json_report(build_report(journals.build_journal(items))))
    return document


def render_notification(nightly: NightlyResult) -> dict[str, Any]:
    (notification,) = build_notifications(nightly, "phases.yaml", "")
    message: dict[str, Any] = json.loads(render_json_notification(build_source(nightly), notification))
    return message


def test_notification_describes_the_stop_the_proof_and_the_recovery() -> None:
    document = build_document(journals.build_recovered_run())
    nightly = NightlyResult(99, 60.0, "r1", report=decode_output(RunOutput, document))
    message = render_notification(nightly)
    assert (message["event"], message["title"]) == ("not_measured", "Nightly run was stopped")
    (chat,) = render_slack_messages(build_source(nightly), build_notifications(nightly, "phases.yaml", ""))
    for text in (message["text"], json.loads(chat)["text"]):
        assert f"stopped: {document['stop']['detail']}" in text
        assert "load proven dead over SSH on all 3 hosts, 0.7 s after the stop" in text
        assert "Kubernetes API: the Jobs were not cleaned up" in text
        assert f"etcd lost its quorum: {document['recovery']['why']}" in text
        assert "automatic recovery restored the quorum: " in text
        assert document["recovery"]["rungs"][0] in text


@pytest.mark.parametrize("change", [{"exit_code": 7}, {"exit_code": 4}, {"exit_code": None}, {"budget_s": None}])
def test_unfinished_recovery_is_not_called_restored_and_gives_the_next_command(change: dict[str, object]) -> None:
    document = build_document(journals.build_recovered_run())
    document["recovery"] |= {**change, "next_command": "stressor recover --cluster lab"}
    text = render_notification(NightlyResult(99, 60.0, "r1", report=decode_output(RunOutput, document)))["text"]
    assert "restored" not in text
    assert "next: stressor recover --cluster lab" in text


def test_rerun_with_unproven_load_is_notified() -> None:
    rerun = NightlyResult(
        98, 60.0, "r2", report=decode_output(RunOutput, build_document(journals.build_unproven_run()))
    )
    *_, notification = build_notifications(NightlyResult(0, 60.0, "r1", rerun=rerun), "phases.yaml", "")
    assert notification.event == "load_may_be_alive"
    assert "next: stressor abort --run r2" in notification.lines
    assert any(line.startswith("load NOT proven dead on node") for line in notification.lines)


def test_cancelled_rerun_names_the_abort() -> None:
    rerun = NightlyResult(3, 1.0, refusal_code="follow-up-aborted")
    assert "an abort arrived" in format_rerun_headline(NightlyResult(0, 60.0, "r1", rerun=rerun))


@pytest.mark.parametrize(
    ("code", "next_command", "command"),
    [
        ("preflight-failed", "stressor preflight --prepare cpu", "stressor preflight --prepare cpu"),
        ("preflight-failed", "stressor run cpu", "stressor preflight cpu --inventory i"),
        ("plan-out-of-date", "stressor plan cpu --out p --force", "stressor plan cpu --out p --force"),
        ("max-duration-exceeded", "", "stressor plan cpu --max-duration 2h --inventory i"),
        ("storage-not-isolated", "", "stressor preflight cpu --inventory i"),
    ],
)
def test_refused_night_ends_with_a_command_for_its_own_suite(code: str, next_command: str, command: str) -> None:
    refused = NightlyResult(
        3, 1.0, report=RunOutput(code=code, message="REFUSED: the reason", next_command=next_command)
    )
    refused = replace(refused, options=RunOptions(phasefile="cpu", inventory="i", max_duration="2h"))
    assert render_nightly_text(refused).endswith(f"NEXT      {command}\n")
    assert "REFUSED: the reason" in render_notification(refused)["text"]


@pytest.mark.parametrize(
    ("args", "expected"),
    [
        ("nightly s --junit j.xml", "nightly s --phases a,b --junit j.xml"),
        ("nightly --phases=a,b,c s", "nightly s --phases a,b"),
        ("nightly -- s --phases a,b,c --set a.hold=5s", "nightly s --phases a,b -- --set a.hold=5s"),
    ],
)
def test_night_with_refused_phases_ends_with_a_nightly_command_for_the_others(args: str, expected: str) -> None:
    document = {
        "code": "preflight-failed",
        "message": "REFUSED\nNEXT      stressor etcd snapshot",
        "problem": "REFUSED",
        "next_command": "stressor etcd snapshot",
        "other_phases": ["a", "b"],
    }
    report = decode_output(RunOutput, document)
    command = build_other_phases_command(report, parse_command_line(["/bin/stressor", *args.split()], "nightly"))
    lines = render_nightly_text(NightlyResult(3, 1.0, report=report, other_phases_command=command)).splitlines()
    assert (lines[-3], lines[-1].strip()) == ("NEXT      stressor etcd snapshot", f"stressor {expected}")


def build_report_with_fix(verdict):
    fix = {"phase": "memory", "change": {"phase": "memory", "settings": ["hold=2m"]}}
    headline = {"outcome": "completed", "fixes": [fix]}
    return decode_output(RunOutput, {"phases": [{"phase": "memory", "verdict": verdict}], "headline": headline})


@pytest.mark.parametrize(
    ("args", "expected"),
    [
        ("nightly s --junit j.xml", "nightly s --junit j.xml -- --set memory.hold=2m"),
        ("nightly s --set job=etcd", "nightly s --set job=etcd -- --set memory.hold=2m"),
        ("nightly -- s --set memory.hold=1m --set cpu.hold=9s", "nightly s -- --set cpu.hold=9s --set memory.hold=2m"),
    ],
)
def test_inconclusive_night_ends_with_a_nightly_command_that_measures_for_longer(args, expected):
    command = build_advised_command(
        build_report_with_fix("unknown"), parse_command_line(["/bin/stressor", *args.split()], "nightly")
    )

    night = NightlyResult(6, 1.0, advised_command=command)
    assert render_nightly_text(night).splitlines()[-1].strip() == f"stressor {expected}"
    assert json.loads(render_nightly_json(night))["advised_command"] == f"stressor {expected}"
    run_args = nightly_command.make_context("nightly", shlex.split(command)[2:]).params["run_args"]
    assert (run_args[0], run_args[-2:]) == ("s", ("--set", "memory.hold=2m"))


@pytest.mark.parametrize(("verdict", "is_saved_plan"), [("pass", False), ("fail", False), ("unknown", True)])
def test_no_settings_are_advised_for_a_decided_phase_or_a_saved_plan(verdict, is_saved_plan):
    report = replace(build_report_with_fix(verdict), is_saved_plan=is_saved_plan)
    assert build_advised_command(report, parse_command_line(["/bin/stressor", "nightly", "s"], "nightly")) == ""


@pytest.mark.parametrize("saved_plan_args", [(), ("phases/demo.yaml",)], ids=["phase file", "saved plan"])
def test_advised_change_reaches_nightly_through_the_json_report(saved_plan_args, monkeypatch):
    monkeypatch.setattr(journals, "HEADER", replace(journals.HEADER, saved_plan_args=saved_plan_args))
    journal = journals.build_journal(journals.build_passed_run())
    name = journals.STEP.phase
    finding = Finding(Verdict.UNKNOWN, "too few samples", "measure for longer", settings=("hold=2m",))
    phase = PhaseResult(name, journals.STEP.kind, Verdict.UNKNOWN, "no answer", findings=(finding,))
    report = add_advice(replace(build_report(journal), phases=(phase,)), journal)
    output = decode_output(RunOutput, json.loads(render_json_report(report)))

    assert output.all_phases[0].findings[-1].change == PhaseChange(name, ("hold=2m",))
    command = build_advised_command(output, parse_command_line(["/bin/stressor", "nightly", "s"], "nightly"))
    assert command == ("" if saved_plan_args else f"stressor nightly s -- --set {name}.hold=2m")


def test_suggested_preflight_keeps_the_excluded_nodes() -> None:
    args = "cpu --election-timeout 5 --exclude-node w1 --pull-secret ns/login"
    options = parse_arguments("nightly", f"{args} --requirements needs.yaml --junit j.xml".split())
    assert suggest_after_refusal(RunOutput(), options) == f"stressor preflight {args}"


def test_i5_damaged_proof_is_not_left_out_of_the_notification() -> None:
    document = build_document(journals.build_recovered_run())
    document["proofs"][0] |= {"state": 7, "stopped": "many"}
    text = render_notification(NightlyResult(99, 60.0, "r1", report=decode_output(RunOutput, document)))["text"]
    assert f"load NOT proven dead on {document['proofs'][0]['host']}" in text
