"""Planted faults and healthy controls for the verdict on a hold of the need."""

from dataclasses import replace

import pytest

from stressor.base.common.need import Delivery, NeedLoad, PodStarts, RequiredPods
from stressor.base.common.request_results import RequestType
from stressor.base.common.soak_results import LoadAmounts, SoakLoad
from stressor.measure.report.formats.assessment_text import render_assessment_lines
from stressor.measure.report.model import PlanFact, PodRequirement, Requirements
from stressor.measure.report.results.assessment.judge import assess_runs
from stressor.measure.report.results.assessment.model import Readiness, Status
from tests.support.assessed_runs import (
    FAIL,
    GIB,
    PASS,
    UNKNOWN,
    build_api,
    build_facts,
    build_fsyncs,
    build_hold,
    build_node,
    build_readiness_run,
    build_soak,
    build_staging_runs,
)

PODS, API, STARTS, CPU, MEMORY, TRAFFIC = NeedLoad
DEFAULTS, API_100 = Requirements(), Requirements(api_requests_per_s=100)
EIGHT_PODS = Requirements((PodRequirement(8, 250, GIB // 4),))
LOST_WORKER = Requirements((PodRequirement(8, 250, GIB // 4, True),))
FULL_API, EIGHT = Delivery(API, 100, 100, 100), Delivery(PODS, 8, 8, 8)
SIZES = (RequiredPods(8, 250, GIB // 4),)
SLOW_CPU = Delivery(CPU, 1, 1, 0.5, "the workers are busy", is_cluster_limit=True)
NO_ANSWER = replace(build_api(None, None), verdict=UNKNOWN, reasons=("the API stalled",))
READS_ONLY = replace(build_hold(), requests=replace(build_hold().requests, judged=RequestType.READS))


def assess(phases, requirements=DEFAULTS, **changes):
    """Each phase has a run of its own."""
    runs = [build_readiness_run(number, phase, **changes) for number, phase in enumerate(phases, 1)]
    return assess_runs(runs, requirements)


def list_rows(assessment, status):
    return {row.code: row for row in assessment.requirements if row.status is status}


def build_slow_stage(requests_per_s):
    soak = build_soak(FAIL, code="latency-drift")
    load = SoakLoad(2, LoadAmounts(None, None, None, requests_per_s), None, {})
    stages = (replace(soak.stages[0], load=load), *soak.stages[1:])
    return replace(soak, soak=replace(soak.soak, stages=stages))


READY = {
    "default need": ([build_hold()], DEFAULTS),
    "least that is enough": ([build_hold(Delivery(API, 100, 100, 99), Delivery(CPU, 1, 1, 0.9))], API_100),
    "heavier hold": ([build_hold(FULL_API)], replace(DEFAULTS, cpu_in_use="10%", memory_in_use="1024Mi")),
    "required pods": ([build_hold(EIGHT, pods=SIZES, lost_worker="w2")], LOST_WORKER),
    "sample": ([build_hold(Delivery(PODS, 60, 30, 30, is_sample=True))], DEFAULTS),
    "search without an answer": ([build_hold(), NO_ANSWER], DEFAULTS),
    "one late start of 120": ([build_hold(starts=PodStarts(120, 1, 2.0))], DEFAULTS),
    "accepted": ([build_hold(codes=["dns-lookups-slow"])], Requirements(accept={"dns-lookups-slow": "known"})),
    "repaired": (
        [build_hold(SLOW_CPU, codes=["service-unreachable"]), build_hold(Delivery(CPU, 0.9, 0.9, 0.9))],
        DEFAULTS,
    ),
    "lighter hold afterwards": ([build_hold(FULL_API), build_hold()], API_100),
    "slow stage above the need": ([build_hold(), build_slow_stage(21)], DEFAULTS),
    "health check": ([build_hold()], Requirements(health_checks=("shop",))),
}
NOT_READY = {
    "slow CPU": ([build_hold(SLOW_CPU)], DEFAULTS, "cpu"),
    "slow API": ([build_hold(Delivery(API, 100, 100, 98, is_cluster_limit=True))], API_100, "api"),
    "one pod too few": ([build_hold(Delivery(PODS, 60, 60, 59, is_cluster_limit=True))], DEFAULTS, "pods"),
    "no fit": ([build_hold(EIGHT, pods=SIZES)], Requirements((PodRequirement(21, 250, 0),)), "pods"),
    "more than a worker has": ([build_hold()], Requirements(cpu_in_use="5000m"), "cpu"),
    "late starts": ([build_hold(starts=PodStarts(60, 2, 2.0))], DEFAULTS, "pod-startup"),
    "DNS": ([build_hold(SLOW_CPU, codes=["soak-pods-lost", "dns-lookups-failed"])], DEFAULTS, "dns-lookups-failed"),
    "addresses": ([build_hold(codes=["soak-pods-lost", "need-pod-addresses"])], DEFAULTS, "need-pod-addresses"),
    "slow writes": ([build_hold(codes=["need-margin", "objective-missed"], margin="at 50")], DEFAULTS, "slow-writes"),
    "margin": ([build_hold(SLOW_CPU, codes=["need-margin"], length_s=0, margin="at 50")], DEFAULTS, "need-margin"),
    "failure, then a lighter hold": (
        [build_hold(FULL_API, codes=["need-margin"]), build_hold()],
        API_100,
        "need-margin",
    ),
    "long failure, then five minutes": ([build_hold(SLOW_CPU, length_s=3600), build_hold()], DEFAULTS, "cpu"),
    "failure, then no answer": (
        [replace(build_api(), findings=build_hold(codes=["api-outage"]).findings), NO_ANSWER],
        DEFAULTS,
        "api-outage",
    ),
    "slow stage at the need": ([build_hold(), build_slow_stage(20)], DEFAULTS, "latency-drift"),
    "level that a search failed": ([build_api(50.0, 100.0)], API_100, "api"),
}
CANNOT_TELL = {
    "short hold": ([build_hold(length_s=200)], DEFAULTS, "hold"),
    "lighter rate": ([build_hold(Delivery(API, 99.5, 99.5, 99.5))], API_100, "api"),
    "lighter share": ([build_hold()], Requirements(memory_in_use="52%"), "memory"),
    "lighter amount": ([build_hold()], Requirements(cpu_in_use="1050m"), "cpu"),
    "pods without requests": ([build_hold()], EIGHT_PODS, "pods"),
    "smaller pods": ([build_hold(EIGHT, pods=(RequiredPods(8, 250, GIB // 8),))], EIGHT_PODS, "pods"),
    "no worker lost": ([build_hold(EIGHT, pods=SIZES)], LOST_WORKER, "pods"),
    "fewer pods than the default": ([build_hold(EIGHT, pods=SIZES)], DEFAULTS, "pods"),
    "two holds with a part each": (
        [build_hold(FULL_API), build_hold(cpu_in_use="80%")],
        replace(API_100, cpu_in_use="80%"),
        "api",
    ),
    "left out": ([build_hold(Delivery(TRAFFIC, 2, 0, None, "a NetworkPolicy"))], DEFAULTS, "traffic"),
    "short for another reason": ([build_hold(Delivery(CPU, 1, 1, 0.5))], DEFAULTS, "cpu"),
    "reads only": ([READS_ONLY], DEFAULTS, "writes"),
    "one late start of 60": ([build_hold(starts=PodStarts(60, 1, 2.0))], DEFAULTS, "pod-startup"),
    "search alone": ([build_api()], API_100, "api"),
    "staged soak alone": ([build_soak(PASS, PASS, PASS)], DEFAULTS, "hold"),
}


@pytest.mark.parametrize(("phases", "requirements"), READY.values(), ids=READY)
def test_hold_that_meets_the_need_is_ready(phases, requirements):
    assessment = assess(phases, requirements)
    assert (assessment.verdict, assessment.exit_code) == (Readiness.READY, 0)
    assert list_rows(assessment, Status.MET).keys() >= {*NeedLoad, "hold"}


@pytest.mark.parametrize(("phases", "requirements", "code"), NOT_READY.values(), ids=NOT_READY)
def test_planted_fault_is_not_ready_and_its_cause_is_first(phases, requirements, code):
    assessment = assess(phases, requirements)
    assert (assessment.verdict, assessment.load, assessment.fixes[0].code) == (Readiness.NOT_READY, "", code)
    assert assessment.sentence.startswith(assessment.fixes[0].problem)


@pytest.mark.parametrize(("phases", "requirements", "code"), CANNOT_TELL.values(), ids=CANNOT_TELL)
def test_i12_load_that_was_not_held_cannot_be_told(phases, requirements, code):
    assessment = assess(phases, requirements)
    assert assessment.verdict is Readiness.CANNOT_TELL
    advised = "stressor run readiness" + (" --for 10m" if code == "pod-startup" else "")
    # A second run would leave out the same load.
    is_left_out = phases is CANNOT_TELL["left out"][0]
    assert list_rows(assessment, Status.NOT_MEASURED)[code].command == ("" if is_left_out else advised)


def test_first_line_names_the_load_and_a_search_gives_the_headroom():
    assessment = assess([build_hold(FULL_API), build_api(280.0)], API_100)
    assert "READY for 60 pods, 100 requests/s and " in render_assessment_lines(assessment)[0]
    assert "2.8 times the need" in list_rows(assessment, Status.MET)["api"].found


def test_slow_etcd_disk_is_named_before_the_margin_that_it_explains():
    hold = build_hold(codes=["need-margin", "objective-missed"], length_s=0, margin="it rose to 50 requests/s")
    assessment = assess([hold], idle_fsyncs=build_fsyncs(0.064))
    assert [fix.code for fix in assessment.fixes] == ["etcd-disk", "slow-writes", "need-margin"]
    assert "it rose to 50 requests/s" in assessment.sentence


def test_need_that_stressor_cannot_generate_has_no_command():
    hold = build_hold(Delivery(STARTS, 4.2, 4, 4, is_generator_limit=True))
    rows = list_rows(assess([hold], Requirements(pod_starts_per_s=4.2)), Status.NOT_MEASURED)
    assert {code: row.command for code, row in rows.items()} == {"pod-starts": ""}


def test_health_check_must_have_run_during_the_hold():
    runs = [build_readiness_run(1, build_hold(), health_checks=()), build_readiness_run(2, build_api())]
    assessment = assess_runs(runs, Requirements(health_checks=("shop",)))
    assert list(list_rows(assessment, Status.NOT_MEASURED)) == ["health"]


def test_limit_of_one_api_server_refutes_only_what_all_could_not_serve():
    facts = build_facts(nodes=(*build_facts().nodes, build_node("cp2", is_schedulable=False)))
    for need, verdict in ((999, Readiness.CANNOT_TELL), (1000, Readiness.NOT_READY)):
        assert assess([build_api()], Requirements(api_requests_per_s=need), cluster_facts=facts).verdict is verdict


def test_advice_on_a_managed_cluster_accepts_its_unwatched_etcd():
    plan = PlanFact((), 0, None, "", (), (), (), workers_only=True)
    argv = ("stressor", "run", "readiness", "--accept", "snapshot=none")
    command = list_rows(assess([READS_ONLY], plan=plan, argv=argv), Status.NOT_MEASURED)["writes"].command
    assert command == "stressor run readiness --accept snapshot=none --accept unwatched-etcd=REASON"


@pytest.mark.parametrize(("release", "verdict"), [("0.5.0", Readiness.READY), ("0.10.0", Readiness.CANNOT_TELL)])
def test_only_an_old_run_meets_the_default_need_with_a_stage(release, verdict):
    assert assess_runs([replace(run, release=release) for run in build_staging_runs()], DEFAULTS).verdict is verdict
