"""The scorecard: phases, findings and overridden rules."""

import json as stdjson
from dataclasses import replace

import pytest
from syrupy.assertion import SnapshotAssertion

from stressor.base.common.results import Finding, Measurement, PhaseResult
from stressor.base.common.text import RULE
from stressor.base.model.hosts import Inventory
from stressor.base.model.outcomes import StopReason, Verdict
from stressor.base.model.plans import AcceptedFailure
from stressor.engine.controller import effects as fx
from stressor.engine.controller.dependencies import ResumedRun
from stressor.engine.controller.effects import SkipPhase
from stressor.measure.report.builder import build_report
from stressor.measure.report.formats import json, markdown, text
from stressor.measure.report.formats.scorecard import (
    list_overrides,
    rank_findings,
    render_scorecard,
    summarize_overrides,
)
from stressor.measure.report.formats.screen import render_screen_report
from stressor.measure.report.model import RunReport
from stressor.measure.report.replay.records import decode_fields
from stressor.safety.storage.isolation import Isolation, IsolationFinding, decide_storage_load
from tests.support.journals import (
    PLAN,
    STEP,
    build_aborted_run,
    build_armed_run,
    build_effect_item,
    build_journal,
    build_loading_run,
    build_passed_run,
)

PASS, FAIL, UNKNOWN = Verdict.PASS, Verdict.FAIL, Verdict.UNKNOWN
CPU = PhaseResult(
    "cpu", "cpu", PASS, "API twice as slow at 3 of 6 workers", "2 x baseline",
    "the leader's node", "6 of 6 steps",
    measurements=(
        Measurement("knee_workers", 3.0, "hinge fit", 30, 36, 2.5, 3.5),
        Measurement("api_p50_s", None, "apiserver's histogram"),
    ),
    findings=(
        Finding(PASS, "at two workers the API is as fast as without load"),
        Finding(FAIL, "load beside etcd's leader is 59 % worse than load that is spread",
                "keep CPU-hungry pods off the leader's node"),
    ),
)  # fmt: skip
DISK = PhaseResult(
    "disk", "disk", FAIL, "an fsync takes 43 ms (p99)", "10 ms", "two spinning disks", "n 1823",
    findings=(
        Finding(FAIL, "the storage is too slow for etcd", "a disk of its own for each etcd"),
    ),
)  # fmt: skip
INVALID = PhaseResult(
    "network", "network", UNKNOWN, "0 of 2 steps carried",
    reasons=("step 1: no result from node2", "step 2: etcd's leader changed", "step 2: x"),
)  # fmt: skip
SKIPPED = PhaseResult("density", "density", UNKNOWN, "skipped: network was not valid")
PHASES = (CPU, DISK, INVALID, SKIPPED)
MEMORY = PhaseResult("memory", "memory", PASS, "4 GiB held for 10 min, no eviction")


@pytest.fixture(scope="module")
def report() -> RunReport:
    """A resumed run with results."""
    return replace(
        build_report(build_journal(build_passed_run())),
        phases=PHASES,
        exit_code=7,
        verdict=FAIL,
        continued=ResumedRun("6e2e", (MEMORY, replace(DISK, verdict=PASS))),
    )


def test_text_scorecard_matches_snapshot(report: RunReport, snapshot: SnapshotAssertion) -> None:
    output = list(render_scorecard(report))
    assert "\n".join(output) == snapshot
    assert max(map(len, output)) <= 80


def test_markdown_scorecard_matches_snapshot(report: RunReport, snapshot: SnapshotAssertion) -> None:
    assert markdown.render_markdown_report(report) == snapshot


def test_the_last_lines_of_a_report_have_each_phase_and_the_verdict(report: RunReport) -> None:
    """However many findings there are, the end must fit a phone screen."""
    many = tuple(replace(phase, findings=(*phase.findings,) * 20) for phase in PHASES)
    end = text.render_text_report(replace(report, phases=many)).rpartition(f"{RULE}\n")[2]
    assert len(end.splitlines()) <= 40
    assert end.startswith("VERDICT")
    for answer in (f"{PHASES[0].phase}: {PHASES[0].measured}", "disk: FAIL", "network: unknown", "density: unknown"):
        assert answer in " ".join(end.split())


def test_long_finding_is_truncated_only_in_scorecard(report: RunReport) -> None:
    long = Finding(FAIL, "word " * 200 + "end", "deed " * 200 + "done")
    output = list(render_scorecard(replace(report, phases=(replace(CPU, findings=(long,)),))))
    assert sum("word" in line for line in output) == 4
    assert sum("deed" in line for line in output) == 4
    assert [line for line in output if line.endswith(" ...") and len(line) <= 80]
    assert " end\n" in text.render_text_report(replace(report, phases=(replace(CPU, findings=(long,)),)))


def test_summary_shows_worst_findings_and_counts_the_rest(report: RunReport) -> None:
    phases = [
        replace(CPU, phase=name, findings=(Finding(FAIL, f"{name}1"), Finding(FAIL, f"{name}2"))) for name in "abcd"
    ]
    output = " ".join(render_screen_report(replace(report, phases=tuple(phases), continued=None)).split())
    assert "FIX 1 a: a1 FIX 2 b: b1 FIX 3 c: c1 5 more to fix not shown" in output


def test_findings_are_ranked_and_include_invalid_phases() -> None:
    findings = [(phase, item.severity, item.text) for phase, item in rank_findings(PHASES)]
    assert [(phase, severity) for phase, severity, _ in findings] == [
        ("cpu", FAIL),
        ("disk", FAIL),
        ("network", UNKNOWN),
        ("cpu", PASS),
    ]
    assert findings[2][2] == "invalid: step 1: no result from node2 (and 2 more)"
    assert rank_findings(PHASES)[2][1].code == "measurement-invalid"


def test_repeated_phase_appears_once(report: RunReport) -> None:
    rows = [line.split()[0] for line in render_scorecard(report) if line[:1].islower()]
    assert [name for name in rows if name in ("memory", "disk")] == ["memory", "disk"]


def test_shared_storage_override_is_listed_once() -> None:
    reason = "allowed because the inventory says disposable: true"
    notes = tuple(f"storage of load on n{n} and of etcd on n1: shared (x); {reason}" for n in (1, 2))
    plan = replace(PLAN, storage_notes=notes)
    run_report = build_report(build_journal([(0.0, "note.Plan", plan)]))
    first, second = list_overrides(run_report)
    assert first == f"load on storage that etcd may share (2 pairs): {reason}"
    assert second.startswith("preflight failed: node2: free-disk")


def test_isolated_storage_is_not_an_override() -> None:
    pair = "storage of load on n1 and of etcd on n2"
    reason = "allowed by the operator: storage of a: disjoint (they say)"
    notes = (f"{pair}: disjoint (by Ceph's CRUSH rules)", f"{pair}: unknown (x); {reason}")
    run_report = build_report(build_journal([(0.0, "note.Plan", replace(PLAN, storage_notes=notes, accepted=()))]))
    assert list_overrides(run_report) == [f"load on storage that etcd may share (1 pair): {reason}"]


def test_tool_output_is_escaped_in_markdown(report: RunReport) -> None:
    hostile = replace(CPU, measured="a|b <script> *x* `y` [z](u) sync_p99_s _w_")
    output = markdown.render_markdown_report(replace(report, phases=(hostile,)))
    assert r"a\|b \<script\> \*x\* \`y\` \[z\](u) sync_p99_s \_w\_" in output


OTHERS = tuple(replace(STEP, index=at, phase=name) for at, name in ((1, "late"), (2, "late")))
LONGER = replace(PLAN, steps=(STEP, *OTHERS))


def use_longer_plan(items: list[tuple[float, str, object]]) -> list[tuple[float, str, object]]:
    return [(t, kind, LONGER if kind == "note.Plan" else data) for t, kind, data in items]


def summarize_phases(report: RunReport) -> list[tuple[str, Verdict, str]]:
    return [(item.phase, item.verdict, item.measured) for item in report.phases]


@pytest.mark.parametrize(("measured", "is_pending"), [("not run", True), ("skipped: cpu failed", False), ("", False)])
def test_pending_phase_is_recognised_in_a_released_record(measured: str, is_pending: bool) -> None:
    phase = decode_fields(PhaseResult, {"phase": "soak", "kind": "soak", "verdict": "unknown", "measured": measured})
    assert phase.is_pending is is_pending


def test_unreached_phase_is_listed_and_can_be_resumed() -> None:
    report = build_report(build_journal(use_longer_plan(build_aborted_run())))
    assert summarize_phases(report)[1] == ("late", UNKNOWN, "not run")
    assert "      stressor run phases/demo.yaml --resume 7f3a" in render_scorecard(report)
    still_on = build_report(build_journal(use_longer_plan(build_loading_run())))
    assert summarize_phases(still_on)[1] == ("late", UNKNOWN, "not run")
    assert not [line for line in render_scorecard(still_on) if "--resume" in line]


def test_skipped_phase_has_a_reason_and_prevents_a_pass() -> None:
    skip = build_effect_item(67.8, SkipPhase("late", "disk", "disk was not valid"))
    report = build_report(build_journal(use_longer_plan([*build_passed_run()[:-3], skip, *build_passed_run()[-3:]])))
    carried, late = summarize_phases(report)
    assert carried[:2] == ("disk", PASS)
    assert late == ("late", UNKNOWN, "skipped: disk was not valid")
    assert (report.exit_code, report.verdict, report.unknown_kinds) == (6, UNKNOWN, ())


def test_partly_started_phase_is_unknown() -> None:
    both = replace(PLAN, steps=(STEP, replace(STEP, index=1)))
    items = [(t, k, both if k == "note.Plan" else d) for t, k, d in build_passed_run()]
    stop = build_effect_item(67.9, fx.StopLoad(StopReason.OPERATOR, "Ctrl-C"))
    (phase,) = build_report(build_journal([*items[:-4], stop])).phases
    assert (phase.verdict, phase.reasons) == (UNKNOWN, ("only 1 of 2 steps started",))


def test_breach_fails_phase_and_manual_stop_makes_it_unknown() -> None:
    (phase,) = build_report(build_journal(build_aborted_run())).phases
    assert phase.verdict is FAIL
    assert phase.findings == (Finding(FAIL, "load was stopped: slow fsyncs 7 above 0", code="load-stopped"),)
    manual_stop = build_effect_item(12.102, fx.StopLoad(StopReason.OPERATOR, "Ctrl-C"))
    (phase,) = build_report(build_journal([*build_loading_run(), manual_stop])).phases
    assert (phase.verdict, phase.findings[0].severity) == (UNKNOWN, UNKNOWN)


def test_resumed_run_includes_earlier_phases() -> None:
    before = ResumedRun("6e2e", (CPU,), (SkipPhase("density", "density", "cpu was not valid"),))
    report = build_report(
        build_journal([*build_armed_run()[:1], (0.0, "note.Continued", before), *build_passed_run()[1:]])
    )
    assert report.continued == before
    assert summarize_phases(report)[-1] == ("density", UNKNOWN, "skipped: cpu was not valid")
    assert stdjson.loads(json.render_json_report(report))["continued"]["phases"][0]["phase"] == "cpu"
    output = text.render_text_report(report)
    assert "resumes   run 6e2e" in output
    assert "  cpu: measured by run 6e2e" in output.splitlines()


@pytest.mark.parametrize(("verdict", "code"), [(PASS, 0), (UNKNOWN, 6), (FAIL, 7)])
def test_resumed_run_inherits_worst_earlier_verdict(verdict: Verdict, code: int) -> None:
    """A repeated phase counts with its new result."""
    before = ResumedRun("6e2e", (replace(CPU, verdict=verdict), replace(DISK, verdict=FAIL)))
    report = build_report(
        build_journal([*build_armed_run()[:1], (0.0, "note.Continued", before), *build_passed_run()[1:]])
    )
    assert (report.verdict, report.exit_code) == (verdict, code)
    assert report.summary.endswith(f"before, in run 6e2e: {verdict}") == (code != 0)


@pytest.mark.parametrize("is_old_journal", [False, True])
def test_storage_override_keeps_a_reason_with_a_semicolon(is_old_journal: bool) -> None:
    pairs = [IsolationFinding("n1", "n2", isolation, "a; b") for isolation in (Isolation.UNKNOWN, Isolation.DISJOINT)]
    decision = decide_storage_load(pairs, Inventory("c", ()), unknown_reason="separate arrays; ticket 42")
    overrides = None if is_old_journal else decision.overrides
    plan = replace(PLAN, storage_notes=decision.notes, storage_overrides=overrides, accepted=())
    assert list_overrides(build_report(build_journal([(0.0, "note.Plan", plan)]))) == [
        "load on storage that etcd may share (1 pair): allowed by the operator: separate arrays; ticket 42"
    ]


def test_overrides_do_not_depend_on_the_wording_of_notes() -> None:
    plan = replace(PLAN, storage_notes=("the disks are apart",), storage_overrides=(), accepted=())
    plan = plan.add_accepted_failures(tuple(AcceptedFailure("clock", "no NTP", f"n{n} is late") for n in (1, 2)))
    run_report = build_report(build_journal([(0.0, "note.Plan", plan)]))
    assert summarize_overrides(run_report) == ["preflight failed: clock, 2 times; accepted: no NTP"]


def test_accepted_failures_of_an_old_journal_are_grouped_by_check() -> None:
    notes = ("n1: clock: 3 s off; accepted: no NTP; ticket 7", "n2: clock: 4 s off; accepted: no NTP; ticket 7", "odd")
    plan = replace(PLAN, storage_notes=(), accepted=notes)
    assert summarize_overrides(build_report(build_journal([(0.0, "note.Plan", plan)]))) == [
        "preflight failed: clock, 2 times; accepted: no NTP; ticket 7",
        "preflight failed: odd",
    ]


def test_startup_limit_of_a_stored_result_is_read_from_its_field_or_else_from_old_text() -> None:
    old = {"limit": "every pod starts, p99 under 2.5 s"}
    note = (0.0, "note.Continued", {"phases": [old, {**old, "startup_limit_s": 4}, "damaged"]})
    assert [phase.startup_limit_s for phase in build_report(build_journal([note])).continued.phases] == [2.5, 4.0]
