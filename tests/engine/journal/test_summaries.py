"""A long soak's report from its summaries says what the report from its rows says. All events are synthetic."""

import math
import random
from dataclasses import replace
from itertools import product

import pytest

from stressor.base.model.outcomes import LoadResult, StopReason, Verdict
from stressor.base.model.plans import Objective
from stressor.base.model.signals import ProbeVerb
from stressor.engine.controller import effects as fx
from stressor.engine.controller import events as ev
from stressor.engine.journal import sections, summarizing
from stressor.engine.journal.packing import PackingJournal
from stressor.engine.journal.reader import PACKED_SCHEMA, read_journal
from stressor.engine.journal.readings import Readings
from stressor.engine.journal.records import RecordKind
from stressor.engine.journal.unpacking import DAMAGE_ERRORS, unpack_groups
from stressor.engine.journal.writer import JournalWriter, get_record_kind
from stressor.load.run.execution import RULES_VERSION
from stressor.measure.report.builder import build_report
from stressor.measure.report.formats.html.charts import Timeline
from stressor.measure.report.model import LeaderOutcome
from stressor.measure.report.results.phases import collect_evidence
from stressor.measure.workloads.base.readiness import find_flaps
from tests.scale.controller_cost import build_plan, build_probe_event, generate_events, list_scrapes
from tests.support.journals import HEADER

SHORT_S, LONG_S = 1000, 4500


@pytest.fixture
def early_summaries(monkeypatch):
    monkeypatch.setattr(sections, "MIN_SUMMARIES", 1)


def keep(item):
    return item


def write_soak(path, length_s, change_sample=keep, change_window=keep, *, extra=None, is_stopped=False):
    """Probe results arrive 3 s late. A change that returns None drops the item. `extra` has records by second."""
    plan = replace(build_plan(3, length_s), objectives={"p": Objective(within_s=0.5)})
    writer = JournalWriter(path, replace(HEADER, schema=PACKED_SCHEMA), clock=float, queue_limit=10**6)
    journal = PackingJournal(writer, summarizing.SoakHold(plan, {"soak"}))
    scrapes, rng = list_scrapes(plan), random.Random(1)

    def append(at_s, item):
        journal.append(get_record_kind("effect" if isinstance(item, fx.Effect) else "event", item), at_s, item)

    journal.append("note.Plan", 0.0, plan)
    journal.append(RecordKind.VERDICT_RULES, 0.0, {"version": RULES_VERSION})
    extra = {1: fx.StartLoad(replace(plan.steps[0], warm_up_s=7.0), 1.0), **(extra or {})}
    for second in range(length_s):
        if second in extra:
            append(second, extra[second])
        if second > 3:
            windows = map(change_window, build_probe_event(second - 3, rng).windows)
            append(second, ev.ProbeMeasured(second, tuple(filter(None, windows))))
        for event in generate_events(plan, scrapes, second):
            if isinstance(event, ev.Tick):
                journal.flush_if_due(event.at_s)
            elif not isinstance(event, ev.SampleTaken):
                append(event.at_s, event)
            elif sample := change_sample(event.sample):
                append(event.at_s, ev.SampleTaken(event.at_s, sample))
    if is_stopped:
        append(length_s, fx.StopLoad(StopReason.OPERATOR, "Ctrl-C", None))
    for host in plan.guarded:
        append(length_s, ev.LoadFinished(length_s, 0, LoadResult(host, Verdict.PASS)))
    assert writer.close(30)
    return path


def read_both_ways(path):
    summarized, raw = read_journal(path, 0), read_journal(path, 0, use_summaries=False)
    key = "psi_cpu_some_ratio", "cp0"
    assert len(summarized.digest.series[key].values) < len(raw.digest.series[key].values)
    return summarized, raw


def compare_reports(path):
    """Return the report from the summaries, after checking that only medians and the latency line differ."""
    report, expected = map(build_report, read_both_ways(path))
    assert replace(report, phases=()) == replace(expected, phases=())
    phase, expected_phase = report.phases[0], expected.phases[0]
    assert replace(phase.requests, latency=()) == replace(expected_phase.requests, latency=())
    assert (phase.verdict, list_failures(phase)) == (expected_phase.verdict, list_failures(expected_phase))
    assert (phase.events, phase.soak) == (expected_phase.events, expected_phase.soak)
    for measurement, exact in zip(phase.measurements, expected_phase.measurements, strict=True):
        # The API servers' own metrics come every 10 s, so their groups have only six samples.
        tolerance = 0.2 if exact.name.startswith("apiserver_") and exact.name.endswith("_s") else 0.05
        assert measurement.value == (exact.value and pytest.approx(exact.value, rel=tolerance)), exact.name
    return report


def list_failures(phase):
    return {finding.code for finding in phase.findings if finding.severity is Verdict.FAIL}


BRIEF_FAULTS = {
    **{("apiserver_ready", second): 0.0 for second in (50, 307, 308, 309, 310)},
    ("apiserver_ready", 90): None,
    ("etcd_leader_changes_count", 400): 1.0,
    ("etcd_leader_changes_count", 401): 1.0,
    ("etcd_wal_fsync_mean_s", 120): None,
    ("etcd_wal_fsync_p99_s", 130): 0.9,
    ("apiserver_throttled_count", 200): 7.0,
}


def plant_brief_faults(sample):
    key = sample.signal, int(sample.at_s)
    if sample.signal == "psi_io_some_ratio" and 220 < sample.at_s < 230:
        return None
    return replace(sample, value=BRIEF_FAULTS[key]) if sample.source == "cp1" and key in BRIEF_FAULTS else sample


def plant_misses(window):
    """An outage across the end of the first window, scattered errors, a slow request, skipped ones and a silence."""
    if window.server == "cp0" and window.verb is ProbeVerb.WRITE and 297 <= window.from_s < 315:
        return replace(window, counts=(), timeouts=6, first_error="timed out")
    if window.server == "cp1" and window.from_s % 37 in (0, 4):
        return replace(window, errors=1, first_error=f"HTTP 500 at {window.from_s}")
    if window.from_s == 100:
        return replace(window, counts=((450, 1),), skipped=2)
    return None if window.server == "cp2" and 500 <= window.from_s < 520 else window


@pytest.fixture(scope="module")
def faulty_soak(tmp_path_factory):
    extra = {450: ev.LoadSeen(450.0, "cp2", 9, ("x",))}
    path = tmp_path_factory.mktemp("soak") / "journal"
    return write_soak(path, SHORT_S, plant_brief_faults, plant_misses, extra=extra, is_stopped=True)


@pytest.mark.slow
def test_summaries_keep_every_brief_fault(faulty_soak, early_summaries):
    report = compare_reports(faulty_soak)
    assert list_failures(report.phases[0]) >= {"api-outage", "apiserver-not-ready", "etcd-leader-changed"}
    assert report.stop.leader is LeaderOutcome.CHANGED
    (phase,), (expected,) = map(collect_evidence, read_both_ways(faulty_soak))
    assert phase.steps == expected.steps
    flaps = find_flaps(phase.series["apiserver_ready", "cp1"])
    assert len(flaps) == 3
    assert flaps == find_flaps(expected.series["apiserver_ready", "cp1"])


@pytest.mark.slow
def test_drift_curve_has_a_gap_wherever_requests_were_missed(faulty_soak):
    gaps = build_report(read_journal(faulty_soak, 0)).phases[0].curve_gaps
    assert [(round(gap.load), gap.missed) for gap in gaps if gap.series == "cp0"] == [(124, 1), (289, 108)]


@pytest.mark.slow
def test_charts_keep_peaks_gaps_and_leader_changes(faulty_soak, early_summaries):
    outlines = []
    for journal in read_both_ways(faulty_soak):
        timeline = Timeline()
        timeline.apply_digest(journal.digest)
        outline = {"marks": timeline.marks}
        for signal, by_source in timeline.series.items():
            buckets = by_source["cp1"]
            gaps = [number for number, bucket in buckets.items() if bucket.after_gap]
            outline[signal] = gaps, max(bucket.high for bucket in buckets.values())
        outlines.append(outline)
    assert outlines[0] == outlines[1]
    assert outlines[0]["etcd_wal_fsync_p99_s"] == ([], 0.9)


def count_used_summaries(path):
    with path.open("rb") as file:
        file.readline()
        return sum(section.is_summarized for section in sections.find_sections(file)[0])


def test_soak_of_less_than_an_hour_is_read_from_its_rows(faulty_soak):
    assert count_used_summaries(faulty_soak) == 0


def test_last_summary_before_a_stop_is_not_used(faulty_soak, early_summaries):
    assert (faulty_soak.read_bytes().count(b'"crc32"'), count_used_summaries(faulty_soak)) == (3, 2)


@pytest.mark.parametrize(
    ("damage", "used"),
    [(lambda line: line.replace(b",0.9]", b",0.1]"), 1), (lambda line: line[:500] + b"\n", 1), (lambda line: b"", 0)],
    ids=["changed value", "not JSON", "missing"],
)
def test_damaged_summary_is_replaced_by_its_rows(faulty_soak, early_summaries, tmp_path, damage, used):
    raw = faulty_soak.read_bytes()
    first = next(line for line in raw.splitlines(keepends=True) if b'"crc32"' in line)
    (path := tmp_path / "journal").write_bytes(raw.replace(first, damage(first)))
    assert count_used_summaries(path) == used
    assert read_journal(path, 0).digest.sum_series() == read_journal(faulty_soak, 0).digest.sum_series()


@pytest.mark.parametrize("complete_line", [False, True])
def test_i8_run_killed_at_a_summary_is_reported_to_its_end(faulty_soak, early_summaries, tmp_path, complete_line):
    raw = faulty_soak.read_bytes()
    end = raw.index(b"\n", raw.rindex(b'"crc32"')) + complete_line
    (path := tmp_path / "journal").write_bytes(raw[:end])
    assert compare_reports(path).last_s > 900


@pytest.mark.slow
def test_windows_start_with_the_api_load_if_that_comes_first(tmp_path, early_summaries, monkeypatch):
    monkeypatch.setattr(summarizing, "FINE_PROBE_UNTIL_S", 300.0)
    extra = {0: fx.StartLoad(build_plan(3, SHORT_S).steps[0], 0.0), 1: fx.GrantRequests(0, 2, 2.0, False)}
    path = write_soak(tmp_path / "journal", SHORT_S, keep, plant_misses, extra=extra)
    phase, expected = (build_report(journal).phases[0] for journal in read_both_ways(path))
    assert phase.requests.windows == expected.requests.windows


@pytest.mark.slow
@pytest.mark.parametrize("change", [lambda sample: None, lambda sample: replace(sample, value=None)])
def test_i4_one_scrape_without_an_election_count_leaves_the_leader_unknown(tmp_path, early_summaries, change):
    def plant(sample):
        return change(sample) if (sample.signal, int(sample.at_s)) == ("etcd_leader_changes_count", 400) else sample

    report = compare_reports(write_soak(tmp_path / "journal", SHORT_S, plant, is_stopped=True))
    assert report.stop.leader is LeaderOutcome.UNKNOWN


def raise_signal(signal, by):
    def plant(sample):
        return replace(sample, value=sample.value + by * sample.at_s / LONG_S) if sample.signal == signal else sample

    return plant


def slow_down_requests(window):
    shift = int(80 * window.from_s / LONG_S)
    return replace(window, counts=tuple((bucket + shift, count) for bucket, count in window.counts))


@pytest.mark.slow
@pytest.mark.parametrize(
    ("change_sample", "change_window", "failures"),
    [
        (keep, keep, set()),
        (raise_signal("psi_cpu_some_ratio", 0.5), slow_down_requests, {"pressure-rising", "latency-drift"}),
        (raise_signal("etcd_wal_fsync_mean_s", 0.03), keep, {"latency-drift"}),
    ],
)
def test_shortest_summarized_soak_shows_the_same_trends(tmp_path, change_sample, change_window, failures):
    report = compare_reports(write_soak(tmp_path / "journal", LONG_S, change_sample, change_window))
    assert list_failures(report.phases[0]) == failures


def test_any_slice_of_grouped_and_single_samples_has_one_value_for_each_sample():
    readings = Readings()
    readings.add_groups(unpack_groups([[0, 2000, 3, 5], [3000, 0, 1, None], [4000, 1000, 2, 7, 6, 9]]), 9.0)
    readings.times_s.extend((6.0, 7.0))
    readings.values.extend((1.0, math.nan))
    samples = (5.0, 5.0, 5.0, None, 7.0, 7.0, 1.0, None)
    for start, stop in product(range(len(samples) + 2), repeat=2):
        assert readings[start:stop] == samples[start:stop]
    assert (readings.list_extremes(), readings.count_unknown()) == ([1.0, 9.0], 2)


@pytest.mark.parametrize(
    "rows", [[[0, 0, 0, 1]], [[0, 0, 1]], [[0, 0, 1, 1, 1]], [[0, 0, 1, 1], [0, 0, 1]], [[0, 0, 1, "x"]]]
)
def test_group_of_the_wrong_shape_is_damage(rows):
    with pytest.raises(DAMAGE_ERRORS):
        unpack_groups(rows)
