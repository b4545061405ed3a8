"""The headline: the capacity statement, or how a run was stopped."""

import json
from dataclasses import replace

import pytest

from stressor.base.common.results import Capacity, CurvePoint, Finding, PhaseResult
from stressor.base.model.outcomes import StopReason, Verdict
from stressor.base.model.signals import Sample
from stressor.engine.controller import effects as fx
from stressor.engine.controller import events as ev
from stressor.engine.controller.dependencies import ResumedRun
from stressor.engine.controller.trip_reasons import describe_trip_reason
from stressor.load.run.evaluation import evaluate_run
from stressor.load.run.subcommand import SubcommandResult
from stressor.measure.report.builder import build_report
from stressor.measure.report.formats.json import render_json_report
from stressor.measure.report.formats.markdown import render_markdown_report
from stressor.measure.report.formats.text import render_text_report
from stressor.measure.report.model import Headline, LeaderOutcome, Outcome
from stressor.measure.report.results.capacity import (
    build_capacity_line,
    build_capacity_lines,
    describe_capacity,
    find_first_bottleneck,
    rank_fixes,
    select_fixes,
)
from stressor.measure.report.results.headline import build_headline
from tests.support import journals

PASS, FAIL, UNKNOWN = Verdict.PASS, Verdict.FAIL, Verdict.UNKNOWN
CORES = Capacity("CPU", "cores", "per control-plane node", 2.5, 3.0, 4.0, "API writes took twice as long")
CPU = PhaseResult("cpu", "cpu", PASS, "knee", capacity=CORES, curve=(CurvePoint("cp-a", 1.0, 0.01, 0.009, 0.012),))


def get_headline(items: list[journals.Item]) -> Headline:
    return build_headline(build_report(journals.build_journal(items)))


def build_sample(at_s: float, signal: str, value: float | None, source: str = "node1", **more) -> journals.Item:
    return journals.build_event_item(ev.SampleTaken(at_s, Sample(at_s, signal, source, value, **more)))


def add_to_aborted_run(*items: journals.Item) -> list[journals.Item]:
    return sorted([*journals.build_aborted_run(), *items], key=lambda item: item[0])


@pytest.mark.parametrize(
    ("carried", "exceeded", "unit", "expected"),
    [
        (2.5, 3.0, "cores", "between 2.5 and 3 cores"),
        (1.0, None, "cores", "at least 1 core"),
        (None, 50.0, "requests/s", "less than 50 requests/s"),
        (0.0, 10.0, "pods", "less than 10 pods"),
        (2.0**29, 1.5 * 2**30, "bytes", "between 512 MiB and 1.5 GiB"),
        (None, None, "cores", "unknown"),
    ],
)
def test_capacity_in_words(carried: float | None, exceeded: float | None, unit: str, expected: str) -> None:
    assert describe_capacity(Capacity("", unit, "", carried, exceeded)) == expected


def test_phase_without_capacity_shows_its_measurement_and_unknown_stays_unknown() -> None:
    assert build_capacity_line(replace(CPU, capacity=None)).amount == "knee"
    line = build_capacity_line(replace(CPU, verdict=UNKNOWN, reasons=("no baseline",)))
    assert (line.amount, line.detail) == ("unknown", "no baseline")


def test_phases_that_measured_the_same_resource_are_named() -> None:
    lines = build_capacity_lines([CPU, replace(CPU, phase="workers")])
    assert [line.resource for line in lines] == ["CPU (cpu)", "CPU (workers)"]


def test_every_format_starts_with_the_capacity_of_a_resumed_run() -> None:
    earlier = (0.0, "note.Continued", ResumedRun("r0", (CPU,), ()))
    report = build_report(journals.build_journal([earlier, *journals.build_passed_run()]))
    assert report.continued is not None
    assert report.continued.phases == (CPU,)
    for output in (render_text_report(report), render_markdown_report(report).replace("*", "")):
        start = " ".join(output.split())[:150]
        assert "Result: all 2 phases passed" in start
        assert "CPU: between 2.5 and 3 cores (per control-plane node, of 4 cores available)" in start
    document = render_json_report(report).encode()
    assert json.loads(document)["headline"]["bottleneck"].startswith("CPU, at 3 cores per control-plane node: API")
    evaluation = evaluate_run("r1", fx.Finish(0, ""), lambda *_: SubcommandResult(0, document))
    assert evaluation.headline == build_headline(report)


def test_first_bottleneck_is_a_failure_or_else_the_smallest_share_of_a_node() -> None:
    memory = replace(CPU, phase="memory", capacity=Capacity("Memory", "GiB", "per node", 6.0, 8.0, 16.0))
    disk = PhaseResult("disk", "disk", FAIL, "slow", bottleneck="the disk")
    assert find_first_bottleneck([CPU, memory]) == "Memory, at 8 GiB per node"
    assert find_first_bottleneck([CPU, memory, disk]) == "the disk (phase disk)"
    assert find_first_bottleneck([replace(CPU, capacity=None)]) == "none found at the loads tested"
    assert find_first_bottleneck([replace(CPU, verdict=UNKNOWN)]) == "unknown"


def test_fixes_are_the_three_worst_and_never_filler() -> None:
    filler = (Finding(PASS, "short", "raise cool_down", "api-recovery-unconfirmed"), Finding(UNKNOWN, "?", "retry"))
    note = Finding(PASS, "knee", "reserve CPU", "cpu-knee-found")
    failures = tuple(Finding(FAIL, "bad", advice) for advice in ("a", "a", "b", "c"))
    disk, network = (PhaseResult(name, name, FAIL, "", findings=failures) for name in ("disk", "network"))
    assert select_fixes([replace(CPU, findings=filler)]) == ()
    assert [fix.action for fix in select_fixes([replace(CPU, findings=(*filler, note))])] == ["reserve CPU"]
    phases = [replace(CPU, findings=(note,)), disk, replace(network, findings=(Finding(FAIL, "bad", "n"),))]
    assert [fix.action for fix in select_fixes(phases)] == ["a", "n", "b"]


def test_i5_safely_needs_proof_from_every_host() -> None:
    items = journals.build_aborted_run()
    assert get_headline(items).title == "Stopped safely"
    without_far1 = [item for item in items if not (isinstance(item[2], ev.HostProven) and item[2].proof.host == "far1")]
    for unproven in (journals.build_unproven_run(), journals.build_stopping_run(), without_far1):
        report = build_report(journals.build_journal(unproven))
        assert build_headline(report).outcome is Outcome.NOT_PROVEN_DEAD
        assert "safely" not in render_text_report(report) + render_markdown_report(report)


@pytest.mark.parametrize(
    ("reason", "title"),
    [
        (StopReason.OPERATOR, "Stopped by the operator"),
        (StopReason.ABORTED_ELSEWHERE, "Stopped by the operator"),
        (StopReason.TERMINATED, "Aborted on request"),
        (StopReason.START_FAILED, "Stopped by an error"),
    ],
)
def test_a_stop_without_a_breach_has_its_own_title_and_no_bottleneck(reason: StopReason, title: str) -> None:
    stop = fx.StopLoad(reason, "Ctrl-C")
    items = [(t, kind, stop if kind == "effect.StopLoad" else data) for t, kind, data in journals.build_aborted_run()]
    headline = get_headline(items)
    assert (headline.title, headline.sentences[0], headline.bottleneck, headline.fixes) == (title, "Ctrl-C.", "", ())


def test_slow_fsync_is_stated_in_milliseconds() -> None:
    slow = build_sample(12.1, "etcd_wal_fsync_slow_count", 7.0, detail="7 of 9 fsyncs took more than 0.512 s")
    report = build_report(
        journals.build_journal(add_to_aborted_run(slow, build_sample(12.1, "etcd_wal_fsync_p99_s", 1.024, n=9)))
    )
    assert build_headline(report).sentences == (
        "etcd fsync p99 on node1 reached up to 1.02 s, and 7 fsyncs took longer than the limit of 512 ms.",
        "The load was proven dead on the run's 3 hosts 700 ms after the breach was seen.",
        "Whether etcd kept its leader is unknown.",
    )


def test_limit_of_a_slow_fsync_comes_from_the_sample_and_not_from_its_wording() -> None:
    slow = Sample(12.1, "etcd_wal_fsync_slow_count", "node1", 7.0, 9, "reworded", threshold=2.048)
    items = add_to_aborted_run(journals.build_event_item(ev.SampleTaken(12.1, slow)))
    assert build_report(journals.build_journal(items)).stop.slow_fsync.limit_s == 2.048


def test_slow_fsync_that_a_guard_saw_first_reads_like_a_breach() -> None:
    trip = ev.GuardTripped(12.0, "node2", "etcd_fsync:1")
    detail = f"the guard of {trip.host} killed the load: {describe_trip_reason(trip.reason)}"
    stop = fx.StopLoad(StopReason.GUARD_TRIPPED, detail)
    items = [(t, kind, stop if kind == "effect.StopLoad" else data) for t, kind, data in journals.build_aborted_run()]
    stop_index = [kind for _, kind, _ in items].index("effect.StopLoad")
    items.insert(stop_index, journals.build_event_item(trip))
    items.append(journals.build_event_item(ev.GuardTripped(12.8, "node3", "etcd_fsync:4")))
    assert get_headline(items).sentences[0].startswith("The guard of node2 killed the load")
    later = [build_sample(12.9, f"etcd_wal_fsync_{name}", 1.0, "node2") for name in ("slow_count", "p99_s")]
    headline = get_headline([*items, *later])
    assert headline.sentences[0].startswith("etcd fsync p99 on node2 reached 1 s, and 1 fsync took longer")
    assert headline.bottleneck == "etcd's disk writes on node2 (phase disk)"


def test_a_later_count_of_elections_covers_a_failed_scrape() -> None:
    readings = (("etcd_has_leader", 1.0), ("etcd_leader_changes_count", 0.0))
    samples = [
        item for name, value in readings for item in (build_sample(9.0, name, None), build_sample(13.0, name, value))
    ]
    assert get_headline(add_to_aborted_run(*samples)).sentences[-1] == "etcd kept its leader."


@pytest.mark.parametrize(
    ("at_s", "has_leader", "changes", "expected"),
    [
        (13.0, 1.0, 0.0, LeaderOutcome.KEPT),
        (12.0, 1.0, 0.0, LeaderOutcome.KEPT_UNTIL_STOP),
        (8.0, 1.0, 0.0, LeaderOutcome.UNKNOWN),
        (13.0, 1.0, 1.0, LeaderOutcome.CHANGED),
        (13.0, 0.0, 0.0, LeaderOutcome.LOST),
        (13.0, None, 0.0, LeaderOutcome.UNKNOWN),
        (13.0, 1.0, None, LeaderOutcome.UNKNOWN),
    ],
)
def test_i4_leader_is_kept_only_if_every_member_shows_it(at_s, has_leader, changes, expected) -> None:
    samples = [
        build_sample(13.0, "etcd_has_leader", 1.0),
        build_sample(13.0, "etcd_leader_changes_count", 0.0),
        build_sample(at_s, "etcd_has_leader", has_leader, "node2"),
        build_sample(at_s, "etcd_leader_changes_count", changes, "node2"),
    ]
    stop = build_report(journals.build_journal(add_to_aborted_run(*samples))).stop
    assert stop is not None
    assert stop.leader is expected


def test_what_failed_the_run_comes_before_a_bad_setting_in_a_passed_phase():
    phases = []
    for name, verdict in (("memory", Verdict.PASS), ("network", Verdict.FAIL)):
        phases.append(PhaseResult(name, name, verdict, "", findings=(Finding(Verdict.FAIL, name, code=name),)))
    assert [fix.phase for fix in rank_fixes(phases)] == ["network", "memory"]
