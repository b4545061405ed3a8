"""The scorecard: phases, findings and overridden rules."""

import json as stdjson
from dataclasses import replace

import pytest
from syrupy.assertion import SnapshotAssertion

from stressor.core import effects as fx
from stressor.core.effects import Finish, SkipPhase
from stressor.core.findings import Finding, Measurement, PhaseResult
from stressor.core.needs import ResumedRun
from stressor.model import StopReason, Verdict
from stressor.report import json, markdown, text
from stressor.report.ending import ending
from stressor.report.facts import RunReport
from stressor.report.fold import fold
from stressor.report.scorecard import overridden, ranked, scorecard
from tests.report.journals import (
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
VOID = PhaseResult(
    "network", "network", UNKNOWN, "0 of 2 steps carried",
    reasons=("step 1: no result from node2", "step 2: etcd's leader changed", "step 2: x"),
)  # fmt: skip
SKIPPED = PhaseResult("density", "density", UNKNOWN, "skipped: network was not valid")
PHASES = (CPU, DISK, VOID, SKIPPED)
MEMORY = PhaseResult("memory", "memory", PASS, "4 GiB held for 10 min, no eviction")


@pytest.fixture(scope="module")
def report() -> RunReport:
    """A resumed run with results."""
    return replace(
        fold(build_journal(build_passed_run())),
        phases=PHASES,
        exit_code=7,
        verdict=FAIL,
        continued=ResumedRun("6e2e", (MEMORY, replace(DISK, verdict=PASS))),
    )


def test_text(report: RunReport, snapshot: SnapshotAssertion) -> None:
    shown = list(scorecard(report))
    assert "\n".join(shown) == snapshot
    assert max(map(len, shown)) <= 80


def test_markdown(report: RunReport, snapshot: SnapshotAssertion) -> None:
    assert markdown.render(report) == snapshot


def test_the_last_lines_of_a_run_have_its_short_form(snapshot: SnapshotAssertion) -> None:
    shown = list(ending("r1", Finish(7, "all steps ended by themselves"), None, PHASES))
    assert "\n".join(shown) == snapshot
    assert max(map(len, shown)) <= 80


def test_the_last_lines_of_a_report_have_each_phase_and_the_verdict(report: RunReport) -> None:
    """However many findings there are, the end must fit a phone screen."""
    many = tuple(replace(phase, findings=(*phase.findings,) * 20) for phase in PHASES)
    *_, rule, cpu, disk, network, density, _, verdict, _ = text.render(replace(report, phases=many)).splitlines()
    assert set(rule) == {"-"}
    assert [line.split()[1] for line in (cpu, disk, network, density)] == [
        "PASS", "FAIL", "UNKNOWN", "UNKNOWN"
    ]  # fmt: skip
    assert verdict.startswith("VERDICT")


def test_a_long_finding_is_cut_in_the_scorecard_and_whole_above_it(report: RunReport) -> None:
    long = Finding(FAIL, "word " * 200 + "end", "deed " * 200 + "done")
    shown = list(scorecard(replace(report, phases=(replace(CPU, findings=(long,)),))))
    assert sum("word" in line for line in shown) == 4
    assert sum("deed" in line for line in shown) == 4
    assert [line for line in shown if line.endswith(" ...") and len(line) <= 80]
    assert " end\n" in text.render(replace(report, phases=(replace(CPU, findings=(long,)),)))


def test_the_end_of_a_run_has_the_worst_of_each_phase_and_counts_the_rest() -> None:
    bad = [Finding(FAIL, f"finding {n}") for n in (1, 2)]
    phases = [replace(CPU, phase=name, findings=tuple(bad)) for name in "abcd"]
    shown = [line for line in ending("r1", Finish(7, "x"), None, phases) if "finding" in line]
    assert shown == [
        *(f"FAIL      {name}: finding 1" for name in "abc"),
        "          5 more FAIL findings are in the report",
    ]


def test_the_worst_findings_come_first_and_an_invalid_phase_is_one() -> None:
    found = [(phase, one.severity, one.text) for phase, one in ranked(PHASES)]
    assert [(phase, severity) for phase, severity, _ in found] == [
        ("cpu", FAIL),
        ("disk", FAIL),
        ("network", UNKNOWN),
        ("cpu", PASS),
    ]
    assert found[2][2] == "invalid: step 1: no result from node2 (and 2 more)"
    assert ranked(PHASES)[2][1].code == "measurement-invalid"


def test_what_was_done_again_counts_as_it_is_now(report: RunReport) -> None:
    rows = [line.split()[0] for line in scorecard(report) if line[:1].islower()]
    assert [name for name in rows if name in ("memory", "disk")] == ["memory", "disk"]


def test_a_reason_that_holds_for_many_disks_is_told_once() -> None:
    why = "allowed because the inventory says disposable: true"
    notes = tuple(f"storage of load on n{n} and of etcd on n1: shared (x); {why}" for n in (1, 2))
    plan = replace(PLAN, storage_notes=notes)
    shown = fold(build_journal([(0.0, "note.Plan", plan)]))
    first, second = overridden(shown)
    assert first == f"load on storage that etcd may share (2 pairs): {why}"
    assert second.startswith("preflight failed: node2: free-disk")


def test_storage_that_is_proven_apart_overrides_no_rule() -> None:
    pair = "storage of load on n1 and of etcd on n2"
    why = "allowed by the operator: storage of a: disjoint (they say)"
    notes = (f"{pair}: disjoint (by Ceph's CRUSH rules)", f"{pair}: unknown (x); {why}")
    shown = fold(build_journal([(0.0, "note.Plan", replace(PLAN, storage_notes=notes, accepted=()))]))
    assert overridden(shown) == [f"load on storage that etcd may share (1 pair): {why}"]


def test_what_a_tool_said_is_no_markup(report: RunReport) -> None:
    hostile = replace(CPU, measured="a|b <script> *x* `y` [z](u) sync_p99_s _w_")
    shown = markdown.render(replace(report, phases=(hostile,)))
    assert r"a\|b \<script\> \*x\* \`y\` \[z\](u) sync_p99_s \_w\_" in shown


OTHERS = tuple(replace(STEP, index=at, phase=name) for at, name in ((1, "late"), (2, "late")))
LONGER = replace(PLAN, steps=(STEP, *OTHERS))


def planned(items: list[tuple[float, str, object]]) -> list[tuple[float, str, object]]:
    return [(t, kind, LONGER if kind == "note.Plan" else data) for t, kind, data in items]


def told(report: RunReport) -> list[tuple[str, Verdict, str]]:
    return [(one.phase, one.verdict, one.measured) for one in report.phases]


def test_a_phase_that_was_not_reached_is_a_line_and_can_be_gone_on_with() -> None:
    report = fold(build_journal(planned(build_aborted_run())))
    assert told(report)[1] == ("late", UNKNOWN, "not run")
    assert "      stressor run PHASEFILE --resume 7f3a" in scorecard(report)
    still_on = fold(build_journal(planned(build_loading_run())))
    assert told(still_on)[1] == ("late", UNKNOWN, "not run")
    assert not [line for line in scorecard(still_on) if "--resume" in line]


def test_a_skipped_phase_says_why_and_no_run_passes_without_it() -> None:
    skip = build_effect_item(67.8, SkipPhase("late", "disk", "disk was not valid"))
    report = fold(build_journal(planned([*build_passed_run()[:-3], skip, *build_passed_run()[-3:]])))
    carried, late = told(report)
    assert carried[:2] == ("disk", PASS)
    assert late == ("late", UNKNOWN, "skipped: disk was not valid")
    assert (report.exit_code, report.verdict, report.unknown_kinds) == (6, UNKNOWN, ())


def test_a_phase_of_which_some_steps_never_began_is_not_valid() -> None:
    both = replace(PLAN, steps=(STEP, replace(STEP, index=1)))
    items = [(t, k, both if k == "note.Plan" else d) for t, k, d in build_passed_run()]
    stop = build_effect_item(67.9, fx.StopLoad(StopReason.OPERATOR, "Ctrl-C"))
    (phase,) = fold(build_journal([*items[:-4], stop])).phases
    assert (phase.verdict, phase.reasons) == (UNKNOWN, ("only 1 of 2 steps started",))


def test_a_phase_in_which_a_limit_broke_has_failed_and_says_which() -> None:
    (phase,) = fold(build_journal(build_aborted_run())).phases
    assert phase.verdict is FAIL
    assert phase.findings == (Finding(FAIL, "load was stopped: slow fsyncs 7 above 0", code="load-stopped"),)
    by_hand = build_effect_item(12.102, fx.StopLoad(StopReason.OPERATOR, "Ctrl-C"))
    (phase,) = fold(build_journal([*build_loading_run(), by_hand])).phases
    assert (phase.verdict, phase.findings[0].severity) == (UNKNOWN, UNKNOWN)


def test_a_run_that_goes_on_tells_what_it_knows_of_the_one_before() -> None:
    before = ResumedRun("6e2e", (CPU,), (SkipPhase("density", "density", "cpu was not valid"),))
    report = fold(build_journal([*build_armed_run()[:1], (0.0, "note.Continued", before), *build_passed_run()[1:]]))
    assert report.continued == before
    assert told(report)[-1] == ("density", UNKNOWN, "skipped: cpu was not valid")
    assert stdjson.loads(json.render(report))["continued"]["phases"][0]["phase"] == "cpu"
    shown = text.render(report)
    assert "resumes   run 6e2e" in shown
    assert "  cpu: measured by run 6e2e" in shown.splitlines()


@pytest.mark.parametrize(("verdict", "code"), [(PASS, 0), (UNKNOWN, 6), (FAIL, 7)])
def test_a_run_that_goes_on_is_no_better_than_the_one_before(verdict: Verdict, code: int) -> None:
    """A repeated phase counts with its new result."""
    before = ResumedRun("6e2e", (replace(CPU, verdict=verdict), replace(DISK, verdict=FAIL)))
    report = fold(build_journal([*build_armed_run()[:1], (0.0, "note.Continued", before), *build_passed_run()[1:]]))
    assert (report.verdict, report.exit_code) == (verdict, code)
    assert report.summary.endswith(f"before, in run 6e2e: {verdict}") == (code != 0)
