"""The words for each kind of answer of a capacity search, and the command that raises a ceiling."""

from dataclasses import replace

import pytest

from stressor.common.request_results import RequestType
from stressor.common.results import Capacity, Finding, PhaseResult
from stressor.common.search_results import SearchLimit, SearchSummary, SearchTrial, TrialOutcome, TrialPurpose
from stressor.journal.records import JournalRecord, RecordKind
from stressor.journal.writer import encode_value
from stressor.model import Verdict
from stressor.report.headline_text import render_resource
from stressor.report.markdown import render_markdown_report
from stressor.report.screen import render_screen_report
from stressor.report.search.advice import add_search_advice
from stressor.report.search.headline import build_resource_line
from stressor.report.search.text import describe_trial
from stressor.workloads.base.search_result import FEW_POD_STARTS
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
        f"Load 210 requests/s on cp-1; 298 not served in full held 210 requests/s for 120 s; {reached}"
        "2 of 660 missed, p99 240 ms; the load's own p99 310 ms; 68.5 writes/s, including the probe's 5.5"
    )


def test_few_pod_starts_are_counted_and_the_next_level_is_not_confirmed():
    phase = build_answer("pods/s", 0.2, 0.25, SearchLimit.OBJECTIVE, pod_starts=48)
    text = render_answer(replace(phase, findings=(Finding(Verdict.PASS, "", code=FEW_POD_STARTS),)))
    assert "; 0.25 not confirmed" in text
    assert text.endswith("48 pods started; too few pod starts to claim 99%")


def test_full_node_gives_its_level_and_what_the_load_got():
    trial = SearchTrial(TrialPurpose.CONFIRM, 9, 1.0, TrialOutcome.GOOD, achieved=0.503)
    text = render_answer(build_answer("cores", 0.503, None, SearchLimit.CEILING, trials=(trial,)))
    assert text.startswith("Load filled to 1 core on cp-1; the objective held")
    assert text.endswith("the load got 0.503 cores")


@pytest.mark.parametrize("purpose", TrialPurpose)
def test_saturated_trial_of_any_purpose_is_not_called_good(purpose):
    trial = SearchTrial(purpose, 3, 298, TrialOutcome.GOOD, step=4, is_saturated=True)
    assert describe_trial(trial, "requests/s").endswith("at 298 requests/s: not served in full")


def build_report_at_ceilings(plan):
    """Return a report in which every search of the plan held its ceiling."""
    kinds, phases = {step.phase: step.kind for step in plan.steps}, []
    for name, ramp in plan.ramps.items():
        answer = build_answer(ramp.unit, ramp.levels[-1].value, None, SearchLimit.CEILING)
        phases.append(replace(answer, phase=name, kind=kinds[name]))
    journal = build_search_journal("reads", records=[JournalRecord(0.0, RecordKind.PLAN, encode_value(plan))])
    return add_search_advice(replace(build_search_report("reads"), phases=tuple(phases)), journal)


def list_advised_settings(plan):
    report = build_report_at_ceilings(plan)
    return {phase.phase: finding.settings[0] for phase in report.phases for finding in phase.findings}


@pytest.fixture
def cluster(tmp_path, monkeypatch):
    return FittingCluster(tmp_path).install(monkeypatch)


@pytest.mark.slow
def test_advised_settings_raise_each_ceiling_until_none_is_advised(cluster):
    overrides = {"cpu": "ramp.to=50%", "pod-starts": "ramp.to=8"}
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


@pytest.mark.parametrize(("overrides", "setting"), [((), "ramp.to=2000"), (("accepted as unknown",), None)])
def test_disk_ceiling_is_raised_only_on_separate_storage(cluster, overrides, setting):
    plan = replace(cluster.fit().source.plan, storage_apart={"cp-1": "proof"}, storage_overrides=overrides)
    assert list_advised_settings(plan).get("disk") == setting


@pytest.mark.parametrize("render", [render_screen_report, render_markdown_report])
def test_answer_at_a_ceiling_prints_the_command_and_nothing_to_fix(cluster, render):
    text = render(build_report_at_ceilings(cluster.fit().source.plan))
    assert "stressor run capacity -i lab.yaml --phases memory --set memory.ramp.to=90%" in text
    assert "fix" not in text.lower()
