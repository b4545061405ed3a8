"""Any one failure, added to a READY history, rules out READY or is declared harmless and shown (I12)."""

import random
import re
from dataclasses import replace

import pytest
from hypothesis import given
from hypothesis import strategies as st

from scripts.pages.findings import SOURCE, find_codes, load_table
from stressor.base.common.codes import KINDS_BY_CODE, Code, Trait, get_finding_kind
from stressor.base.common.results import Finding
from stressor.base.errors import ExitCode
from stressor.lab.simulation.capacity_cluster import CapacityCluster
from stressor.lab.simulation.capacity_runs import make_cpu_search
from stressor.lab.simulation.cluster import SimFault
from stressor.measure.report.builder import build_report
from stressor.measure.report.formats.assessment_text import render_assessment_lines
from stressor.measure.report.model import ClusterFinding, ClusterTopic, FindingState, Requirements
from stressor.measure.report.results.assessment.judge import assess_runs
from stressor.measure.report.results.assessment.model import Readiness
from tests.support.assessed_runs import (
    FAIL,
    PASS,
    UNKNOWN,
    build_burst,
    build_facts,
    build_run,
    build_soak,
    build_staging_runs,
)
from tests.support.capacity_plans import SHORT_HOLD_S, make_short_plan
from tests.support.seeded_clusters import to_journal

CLASSES = Trait.BLOCKS | Trait.FIX | Trait.REMARK
CODES = [*sorted(KINDS_BY_CODE), "of-a-later-version"]
MARK = "planted-observation"
LIGHTER_RUN = build_run(3, build_soak(PASS, stage_s=60), build_burst(PASS, 6, 30.0))
HISTORY = (*build_staging_runs(), LIGHTER_RUN)
PLACES = [(run, phase) for run, report in enumerate(HISTORY) for phase in range(len(report.phases))]


def assert_not_lost(runs, code):
    assessment = assess_runs(runs, Requirements())
    if assessment.verdict is Readiness.READY:
        kind = get_finding_kind(code)
        assert kind.traits & (Trait.FIX | Trait.REMARK | Trait.SLOWNESS), code
    text = "".join(map(str.strip, render_assessment_lines(assessment, verbose=True)))
    assert MARK in text, code
    return assessment


def test_history_is_ready():
    assert assess_runs(HISTORY, Requirements()).verdict is Readiness.READY


def test_every_code_declares_exactly_one_class_and_why_it_does_not_block():
    for code, kind in KINDS_BY_CODE.items():
        assert len(kind.traits & CLASSES) == 1, code
        assert bool(kind.reason) == (Trait.BLOCKS not in kind.traits), code
    assert get_finding_kind("of-a-later-version").traits is Trait.BLOCKS


@pytest.mark.slow
@pytest.mark.ci
def test_every_code_of_preflight_and_of_the_phases_is_declared():
    codes = set()
    for path in SOURCE.rglob("*.py"):
        if re.search(
            r"\b(Check|CheckFinding|ClusterFinding|Finding|make_unknown_finding)\(", source := path.read_text()
        ):
            codes |= find_codes(source)
    undeclared = codes - set(load_table().not_codes) - set(KINDS_BY_CODE)
    assert " ".join(sorted(code for code in undeclared if "*" not in code)) == ""
    assert len(codes) > 300


@given(st.sampled_from(CODES), st.sampled_from(PLACES), st.sampled_from((FAIL, UNKNOWN)), st.booleans())
def test_finding_of_any_phase_is_never_lost(code, place, severity, decides_phase):
    run, at = place
    phases = list(HISTORY[run].phases)
    findings = (Finding(severity, MARK, "repair it", code), *phases[at].findings)
    phases[at] = replace(phases[at], findings=findings, verdict=severity if decides_phase else PASS)
    runs = [*HISTORY[:run], replace(HISTORY[run], phases=tuple(phases)), *HISTORY[run + 1 :]]
    assessment = assert_not_lost(runs, code)
    is_lost_headroom = severity is UNKNOWN and phases[at].search is not None
    if (
        decides_phase
        and not is_lost_headroom
        and (severity is UNKNOWN or Trait.REMARK in get_finding_kind(code).traits)
    ):
        assert assessment.verdict is not Readiness.READY or code.startswith("overlay-cause-")


@pytest.mark.parametrize("state", [FindingState.FAULTY, FindingState.UNKNOWN])
@pytest.mark.parametrize("from_run", range(len(HISTORY)))
def test_result_of_any_preflight_check_is_never_lost(state, from_run):
    for code in CODES:
        facts = build_facts(ClusterFinding(ClusterTopic.OTHER, state, MARK, "repair it", code, check="health"))
        runs = [*HISTORY[:from_run], *(replace(run, cluster_facts=facts) for run in HISTORY[from_run:])]
        is_ready = assert_not_lost(runs, code).verdict is Readiness.READY
        assert is_ready == (Trait.BLOCKS not in get_finding_kind(code).traits), code


@pytest.mark.parametrize("code", [Code.ETCD_LEADER_CHANGED, Code.ETCD_RESTARTED])
@pytest.mark.parametrize("run", range(len(HISTORY)))
def test_incident_of_any_run_blocks(code, run):
    runs = list(HISTORY)
    runs[run] = replace(runs[run], incidents=(Finding(FAIL, MARK, "read the log", code),))
    assert assert_not_lost(runs, code).verdict is Readiness.NOT_READY


def assess_with_search(hour, faults=(), **model):
    """Add a simulated CPU search to the history, `hour` hours after its first run. The real code evaluates it."""
    plan = make_short_plan(make_cpu_search(4, SHORT_HOLD_S, start="60%"))
    sim = CapacityCluster(1, random.Random(1), plan, dict(faults), **model)
    sim.run()
    started_unix_s = HISTORY[0].started_unix_s + 3600 * hour
    report = replace(build_report(to_journal(sim)), cluster_facts=build_facts(), started_unix_s=started_unix_s)
    return report, assess_runs([*HISTORY, report], Requirements())


@pytest.mark.slow
@pytest.mark.parametrize("hour", [0.5, 2.5])
def test_healthy_simulated_search_is_ready(hour):
    report, assessment = assess_with_search(hour)
    assert (report.exit_code, assessment.verdict) == (ExitCode.PASS, Readiness.READY)


@pytest.mark.slow
@pytest.mark.parametrize("fault", SimFault)
def test_simulated_fault_that_the_run_saw_is_never_ready(fault):
    for at_s, hour in ((0.0, 2.5), (15.0, 2.5), (20.0, 0.5), (40.0, 1.5)):
        report, assessment = assess_with_search(hour, {fault: at_s})
        # A search without an answer loses only its headroom, and a later run repeats one that started no load.
        has_ended_well = report.exit_code in (ExitCode.PASS, ExitCode.INCONCLUSIVE) and report.stop is None
        is_repeated = not report.steps and hour < 2
        assert has_ended_well or is_repeated or assessment.verdict is not Readiness.READY, (at_s, report.summary)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("model", "code"),
    [({"leader_change_load": 0.9}, Code.ETCD_LEADER_CHANGED), ({"unhealthy_s": 40.0}, Code.API_OUTAGE)],
)
def test_election_or_outage_in_a_simulated_search_is_not_ready(model, code):
    _, assessment = assess_with_search(0.5, **model)
    assert assessment.verdict is Readiness.NOT_READY
    assert code in [fix.code for fix in assessment.fixes if fix.is_blocking]
