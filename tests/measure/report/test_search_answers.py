"""The words for each kind of answer of a capacity search, and the command that raises a ceiling."""

from dataclasses import replace

import pytest

from stressor.base.common.request_results import RequestType
from stressor.base.common.results import Capacity, PhaseResult
from stressor.base.common.search_results import SearchLimit, SearchSummary, SearchTrial, TrialOutcome, TrialPurpose
from stressor.base.model.outcomes import Verdict
from stressor.engine.journal.records import JournalRecord, RecordKind
from stressor.engine.journal.writer import encode_value
from stressor.measure.report.formats.headline_text import render_resource
from stressor.measure.report.formats.markdown import render_markdown_report
from stressor.measure.report.formats.screen import render_screen_report
from stressor.measure.report.results.advice import add_advice
from stressor.measure.report.results.search.headline import build_resource_line
from stressor.measure.report.results.search.text import describe_trial
from stressor.measure.workloads.base.pod_fill import MAX_JOBS_PER_S
from stressor.safety.cluster.config_snapshot import ConfigTopic, SettingsGroup
from stressor.safety.cluster.node_hardware import count_like_nodes
from tests.support.fitting_cluster import FittingCluster
from tests.support.search_runs import build_search_journal, build_search_report


def build_answer(unit, held, exceeded, ended_by, **fields):
    summary = SearchSummary(ended_by, RequestType.WRITES, (), 120.0, 220, 1, 0.24, total_sent=660, total_missed=2)
    capacity = Capacity("Load", unit, "on cp-1", held, exceeded, search=replace(summary, **fields))
    return PhaseResult("load", "cpu", Verdict.PASS, "", capacity=capacity)


def render_answer(phase):
    return " ".join(" ".join(render_resource(build_resource_line(phase))).split())


@pytest.mark.parametrize(
    ("before", "after", "reached"),
    [(235, 280, "reached 235 before and 280 after; "), (None, 280, "reached 280 after; "), (None, None, "")],
)
def test_api_rate_gives_its_hold_throughput_and_all_writes(before, after, reached):
    writes = {"probe_writes_per_s": 5.52, "total_writes_per_s": 68.52, "load_p99_s": 0.31}
    phase = build_answer(
        "requests/s", 210, 298, SearchLimit.SATURATED, reached_before=before, reached_after=after, **writes
    )
    assert render_answer(phase) == (
        f"Load 210 requests/s on cp-1; the server cannot keep up with more held 210 requests/s for 120 s; "
        f"{reached}"
        "2 of 660 missed, p99 240 ms; the load's own p99 310 ms; 68.5 writes/s, including the probe's 5.5; "
        "298 requests/s not served in full"
    )


@pytest.mark.parametrize("unit", ["cores", "bytes", "requests/s", "IOPS"])
def test_row_says_that_the_ceiling_ended_the_search(unit):
    row = render_answer(build_answer(unit, 200, None, SearchLimit.CEILING))
    assert "at least 200 " in row
    assert "; stressor's ceiling ended the search" in row
    assert "ceiling" not in render_answer(build_answer(unit, 200, 300, SearchLimit.OBJECTIVE))


@pytest.mark.parametrize(
    ("available", "row"),
    [(1.0, "0.503 cores on cp-1; that is all the CPU that was free"), (2.0, "at least 0.503 cores on cp-1; stressor")],
)
def test_cpu_row_starts_with_what_the_load_got(available, row):
    trial = SearchTrial(TrialPurpose.CONFIRM, 9, 1.0, TrialOutcome.GOOD, achieved=0.503)
    phase = build_answer("cores", 0.503, None, SearchLimit.CEILING, trials=(trial,))
    assert render_answer(replace(phase, capacity=replace(phase.capacity, available=available))).startswith(
        f"Load {row}"
    )


def build_node(name, cores):
    return SettingsGroup(ConfigTopic.NODE, (name,), (("allocatable cpu", cores), ("allocatable memory", "8GiB")))


@pytest.mark.parametrize(
    ("others", "words"),
    [
        ({"w2": "4", "w3": "4", "big": "16", "cp": "4"}, "(this node only; 2 others are like it)"),
        ({"w2": "4"}, "(this node only; 1 other is like it)"),
        ({"cp": "4"}, "(this node only; no other is like it)"),
        ({"w2": "4", "unread": ""}, "(this node only);"),
    ],
)
def test_figure_of_one_node_says_how_many_have_its_size_and_role(others, words):
    nodes = [build_node(name, cores) for name, cores in {"w1": "4", **others}.items()]
    like_nodes = count_like_nodes((*nodes, SettingsGroup(ConfigTopic.API_SERVER, ("cp",), ())), "w1")
    assert words in render_answer(build_answer("pods", 88, None, SearchLimit.CEILING, node="w1", like_nodes=like_nodes))


@pytest.mark.parametrize("purpose", TrialPurpose)
def test_saturated_trial_of_any_purpose_is_not_called_good(purpose):
    trial = SearchTrial(purpose, 3, 298, TrialOutcome.GOOD, step=4, is_saturated=True)
    assert describe_trial(trial, "requests/s").endswith("at 298 requests/s: not served in full")


def build_report_at_ceilings(plan):
    """Return a report in which every search of the plan held its ceiling."""
    kinds, phases = {step.phase: step.kind for step in plan.steps}, []
    for name, ramp in plan.ramps.items():
        # A fill at its highest cap is limited by the Job controller.
        is_at_job_limit = ramp.rules.is_self_paced and ramp.levels[-1].value == MAX_JOBS_PER_S
        ended_by = SearchLimit.GENERATOR if is_at_job_limit else SearchLimit.CEILING
        answer = build_answer(ramp.unit, ramp.levels[-1].value, None, ended_by)
        phases.append(replace(answer, phase=name, kind=kinds[name]))
    journal = build_search_journal("reads", records=[JournalRecord(0.0, RecordKind.PLAN, encode_value(plan))])
    return add_advice(replace(build_search_report("reads"), phases=tuple(phases)), journal)


def list_advised_settings(plan):
    report = build_report_at_ceilings(plan)
    return {phase.phase: finding.settings[0] for phase in report.phases for finding in phase.findings}


@pytest.fixture
def cluster(tmp_path, monkeypatch):
    return FittingCluster(tmp_path).install(monkeypatch)


@pytest.mark.slow
def test_advised_settings_raise_each_ceiling_until_none_is_advised(cluster):
    overrides = {"cpu": "ramp.to=50%", "pod-starts": "ramp.to=1"}
    previous, advised, raised = None, {}, set()
    for _ in range(4):
        plan = cluster.fit(*(f"{phase}.{setting}" for phase, setting in overrides.items())).source.plan
        for phase in advised:
            assert plan.ramps[phase].levels[-1].value > previous.ramps[phase].levels[-1].value
            raised.add(phase)
        previous, advised = plan, list_advised_settings(plan)
        overrides |= advised
    assert raised == {"cpu", "memory", "pods-held", "pod-starts"}
    assert not advised


@pytest.mark.slow
@pytest.mark.parametrize(("overrides", "setting"), [((), "ramp.to=2000"), (("accepted as unknown",), None)])
def test_disk_ceiling_is_raised_only_on_separate_storage(cluster, overrides, setting):
    plan = replace(cluster.fit().source.plan, storage_apart={"cp-1": "proof"}, storage_overrides=overrides)
    assert list_advised_settings(plan).get("disk") == setting


@pytest.mark.slow
@pytest.mark.parametrize("render", [render_screen_report, render_markdown_report])
def test_answer_at_a_ceiling_prints_the_command_and_nothing_to_fix(cluster, render):
    text = render(build_report_at_ceilings(cluster.fit().source.plan))
    assert "stressor run capacity --phases memory --set memory.ramp.to=90% --inventory lab.yaml" in text
    assert "fix" not in text.lower()


@pytest.mark.parametrize("has_measured", [False, True])
def test_search_without_an_answer_names_the_problem_of_a_probe_that_never_measured(has_measured):
    note = JournalRecord(17.0, RecordKind.TEXT, {"topic": "probe", "text": "cannot create its ConfigMaps"})
    records = [*(build_search_journal("reads").records if has_measured else ()), note]
    unanswered = replace(build_answer("cores", None, None, None), verdict=Verdict.UNKNOWN)
    report = replace(build_search_report("reads"), phases=(unanswered,))
    (phase,) = add_advice(report, build_search_journal("reads", records=records)).phases
    assert ("cannot create its ConfigMaps" in phase.findings[-1].advice) != has_measured
