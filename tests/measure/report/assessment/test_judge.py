"""Planted faults and healthy controls for the judge."""

import gzip
import re
import shlex
from dataclasses import replace

import pytest

from stressor.base.common.request_results import MissPeriod, RequestSummary, RequestType
from stressor.base.common.results import NOT_RUN, Finding, PhaseResult
from stressor.base.common.search_results import SearchTrial, TrialOutcome, TrialPurpose
from stressor.base.errors import ConfigError
from stressor.base.model.plans import Objective, UnmeasuredPhase
from stressor.engine.controller.dependencies import ResumedRun
from stressor.engine.journal.reader import parse_journal
from stressor.measure.report.builder import build_report
from stressor.measure.report.model import (
    BreachFact,
    ClusterFinding,
    ClusterTopic,
    FindingState,
    GuardFact,
    HealthFact,
    HealthFailure,
    PlanFact,
    PodRequirement,
    Requirements,
    ResultFact,
    StepFact,
    StopFact,
)
from stressor.measure.report.results.assessment.judge import assess_runs
from stressor.measure.report.results.assessment.model import Readiness, Status
from stressor.measure.report.results.search.bottleneck import find_p99_s
from tests.support.assessed_runs import (
    FAIL,
    GIB,
    PASS,
    UNDECLARED,
    UNKNOWN,
    build_api,
    build_burst,
    build_facts,
    build_fault,
    build_fsyncs,
    build_network,
    build_node,
    build_pod_starts,
    build_run,
    build_search,
    build_soak,
    build_staging_runs,
)
from tests.support.paths import ROOT
from tests.support.staged_soak import write_staged_soak

NOT_READY, CANNOT_TELL, READY = Readiness.NOT_READY, Readiness.CANNOT_TELL, Readiness.READY
DEFAULTS = Requirements()
EVERYTHING = Requirements((PodRequirement(8, 250, GIB // 4, True),), 300, 1.5, 40, 10, None, ("shop",), True)
BREACH = BreachFact(9.0, "etcd_wal_fsync_p99_s", "cp-a", 0.5, "above", 0.128, 1.0, False, "stop")
GATE_STOP = StopFact(9.0, "breach", "planted", BREACH, 9.0, ())
OPERATOR_STOP = StopFact(9.0, "operator", "planted", None, None, ())
SHOP_DOWN = (HealthFact("shop", 1000, 4, HealthFailure(1e9, 4, 503, False)),)
OVERLAY = Finding(FAIL, "13% of the host's", "route natively", "overlay-cause-offload")
UNREAD = ClusterFinding(ClusterTopic.MEMORY_EVICTION, FindingState.UNKNOWN, "unread", "", "kubelet-unknown")
NO_ANSWER = replace(build_api(None, None), verdict=UNKNOWN, reasons=("the API stalled",))
CORRUPT_MEMORY = StepFact(0, "m", "memory", ("w1",), {}, FAIL, results=(ResultFact("w1", FAIL, {}, ("bit errors",)),))
JARGON = re.compile(
    r"stressor |`|\br[0-9a-f]{6}\b|\b(phase|step|gate|guard|preflight|journal|bystander|soak|knee|quorum|ceiling)s?\b",
    re.IGNORECASE,
)


def build_failure(name, kind, code):
    return PhaseResult(name, kind, FAIL, "failed", findings=(Finding(FAIL, "planted", "repair it", code),))


def with_fault(topic):
    return build_staging_runs(cluster_facts=build_facts(build_fault(topic)))


def with_fsyncs(fsyncs):
    return [replace(run, idle_fsyncs=fsyncs) for run in build_staging_runs()]


def with_finding(code, state=FindingState.FAULTY):
    return build_staging_runs(cluster_facts=build_facts(build_fault(code=code, state=state)))


def with_misses(phase, outage_s, *, is_expected=False):
    period = MissPeriod("cp-a", RequestType.WRITES, 1e9, 1e9 + outage_s, 43, 0, 29, "timeout", outage_s)
    periods = {"expected_periods" if is_expected else "periods": (period,)}
    requests = replace(RequestSummary(Objective(), RequestType.WRITES, (), (), ()), **periods)
    return build_staging_runs(replace(phase, requests=requests))


def search_memory(number, node, *findings):
    phase = replace(build_search("memory", "memory", "Memory", "bytes", GIB), findings=findings)
    return build_run(number, phase, steps=(StepFact(0, "memory", "memory", (node,), {}, PASS),))


def get_worst_row(assessment):
    return min(assessment.requirements, key=lambda row: list(Status).index(row.status))


def with_newer(*phases, **changes):
    return [*build_staging_runs(), build_run(3, *phases, **changes)]


def require_pods(count, *, lost=False):
    return Requirements(pods=(PodRequirement(count, 250, 0, lost),))


def get_row(assessment, code):
    return next(row for row in assessment.requirements if row.code == code)


def assert_plain_first_screen(assessment):
    rows = [text for row in assessment.requirements for text in (row.title, row.needed, row.found)]
    texts = [assessment.sentence, assessment.scope, *rows, *(fix.problem for fix in assessment.fixes)]
    assert [text for text in texts if JARGON.search(text)] == []


HEALTHY = build_staging_runs()
LATER_SUITE = [build_run(3, *HEALTHY[0].phases), build_run(4, *HEALTHY[1].phases, continued=ResumedRun("r000003", ()))]
ELECTION = Finding(FAIL, "etcd on cp-a lost its leader", "read its log", "etcd-leader-changed")
OUT_OF_MEMORY = Finding(FAIL, "w1 killed a program", "reserve memory", "node-out-of-memory")
TRIAL_AT_500 = SearchTrial(TrialPurpose.RISE, 3, 500.0, TrialOutcome.MISSED)
FEW_FAST = build_fsyncs(count=110)
ONE_SLOW_FSYNC = tuple(
    replace(fact, scrape_means=(*fact.scrape_means, (0.4, 5)), scrape_p99s=(*fact.scrape_p99s, (2.048, 5)))
    for fact in build_fsyncs(count=60)
)
UPGRADED = build_facts(apiserver_versions=("v1.32.0",))
GOOD_NIGHT = build_soak(PASS, PASS, PASS, stage_s=9600)
LEAKING_NIGHT = build_soak(PASS, PASS, FAIL, code="memory-leak", stage_s=9600)
UNDECIDED_NIGHT = build_soak(PASS, PASS, UNKNOWN, code="memory-growth-undecided", stage_s=9600)
FAULTS = {
    "slow etcd disk": (
        with_fsyncs(build_fsyncs(0.032)),
        DEFAULTS,
        "etcd-disk",
        "etcd's disk limits",
    ),
    "one hypervisor": (with_fault(ClusterTopic.QUORUM), DEFAULTS, "quorum", "single host"),
    "no memory eviction": (with_fault(ClusterTopic.MEMORY_EVICTION), DEFAULTS, "memory_eviction", "for memory"),
    "no disk eviction": (with_fault(ClusterTopic.DISK_EVICTION), DEFAULTS, "disk_eviction", "for disks"),
    "slow writes at idle": (
        build_staging_runs(build_failure("api", "api_distributed", "idle-objective-missed")),
        *(DEFAULTS, "writes", "take too long"),
    ),
    "slow writes at half": (
        build_staging_runs(build_soak(PASS, FAIL, code="objective-missed")),
        *(DEFAULTS, "hold", "take too long, at 50%"),
    ),
    "leak": (build_staging_runs(build_soak(FAIL, code="memory-leak")), DEFAULTS, "hold", "keeps growing"),
    "leak in the last stage": (build_staging_runs(LEAKING_NIGHT), DEFAULTS, "failures", "keeps growing"),
    "leftovers in the last stage": (
        build_staging_runs(build_soak(PASS, PASS, FAIL, code="pod-leftovers-growing")),
        *(DEFAULTS, "failures", "Ended pods leave"),
    ),
    "leak, then a shorter soak": (
        [*build_staging_runs(LEAKING_NIGHT), build_run(3, build_soak(PASS, PASS, PASS, stage_s=3600))],
        *(DEFAULTS, "failures", "keeps growing"),
    ),
    "leftovers, then a shorter soak": (
        [
            *build_staging_runs(build_soak(FAIL, code="pod-leftovers-growing", stage_s=9600)),
            build_run(3, build_soak(PASS, PASS, PASS)),
        ],
        *(DEFAULTS, "hold", "Ended pods leave"),
    ),
    "failed service at half": (
        build_staging_runs(build_soak(PASS, FAIL, code="health-check-missed")),
        *(DEFAULTS, "hold", "health check"),
    ),
    "stage that fails without a finding": (build_staging_runs(build_soak(FAIL)), DEFAULTS, "hold", "at 25%"),
    "OOM kill": (with_newer(build_failure("m", "memory", "node-out-of-memory")), DEFAULTS, "failures", "out of memory"),
    "outage in the burst": (
        build_staging_runs(build_failure("density", "density", "api-outage")),
        *(DEFAULTS, "writes", "stopped answering"),
    ),
    "unknown failure": (with_newer(build_failure("c", "cpu", "of-a-later-version")), DEFAULTS, "failures", "failed"),
    "failed tool in an inconclusive phase": (
        with_newer(PhaseResult("m", "memory", UNKNOWN, ""), steps=(CORRUPT_MEMORY,)),
        *(DEFAULTS, "failures", "'Memory'"),
    ),
    "slow pod starts": (build_staging_runs(build_pod_starts(86)), DEFAULTS, "pod-startup", "start too slowly"),
    "too many pods": (HEALTHY, require_pods(21), "pods", "too little room"),
    "too many pods for one worker": (HEALTHY, require_pods(9, lost=True), "pods", "too little room"),
    "API rate": (HEALTHY, Requirements(api_requests_per_s=500), "api", "API requests"),
    "pod start rate": (HEALTHY, Requirements(pod_starts_per_s=3), "pod-starts", "Pod starts"),
    "network": (HEALTHY, Requirements(network_gbit_per_s=11), "network", "Network speed"),
    "disk": (
        build_staging_runs(build_search("disk", "disk", "Disk", "IOPS", 50.0, 80.0)),
        *(Requirements(disk_iops=100), "disk", "Disk writes"),
    ),
    "burst": (build_staging_runs(build_burst(FAIL)), Requirements(burst_pods=60), "burst", "burst of 60"),
    "service": (build_staging_runs(health_checks=SHOP_DOWN), Requirements(health_checks=("shop",)), "health", "shop"),
    "newer worse rate": (
        with_newer(build_api(100.0, 200.0)),
        Requirements(api_requests_per_s=200),
        "api",
        "API requests",
    ),
    "newer slow disk": (with_newer(idle_fsyncs=build_fsyncs(0.064, count=30)), DEFAULTS, "etcd-disk", "etcd's disk"),
    "failure, then no answer": (
        [*build_staging_runs(build_soak(FAIL, code="memory-leak")), build_run(3, build_soak(UNKNOWN))],
        *(DEFAULTS, "hold", "keeps growing"),
    ),
    "outage at 75%": (build_staging_runs(build_soak(PASS, PASS, FAIL, code="api-outage")), DEFAULTS, "writes", "75%"),
    "restart at 75%": (
        build_staging_runs(build_soak(PASS, PASS, FAIL, code="apiserver-restarted")),
        *(DEFAULTS, "failures", "restarted"),
    ),
    "outage that ended a search": (
        with_misses(build_api(), 12, is_expected=True),
        DEFAULTS,
        "writes",
        "stopped answering",
    ),
    "lost leader in the first run": (
        [replace(HEALTHY[0], incidents=(ELECTION,)), HEALTHY[1]],
        *(DEFAULTS, "failures", "lost its leader"),
    ),
    "lost leader, then one search again": (
        [replace(HEALTHY[0], incidents=(ELECTION,)), HEALTHY[1], build_run(3, build_api())],
        *(DEFAULTS, "failures", "lost its leader"),
    ),
    "reboot": (build_staging_runs(guards=(GuardFact("w1", has_rebooted=True),)), DEFAULTS, "failures", "rebooted"),
    "NotReady node": (with_finding("node-not-ready"), DEFAULTS, "idle-health", "not Ready"),
    "undeclared check": (with_finding("of-a-later-version"), DEFAULTS, "idle-health", "found a fault"),
    "drift in eight hours, then five minutes": (
        [*build_staging_runs(build_soak(PASS, FAIL, code="latency-drift", stage_s=9600)), *LATER_SUITE],
        *(DEFAULTS, "hold", "slower and slower"),
    ),
    "failure, then a search with a lower ceiling": (
        [*with_misses(build_api(trials=(TRIAL_AT_500,)), 12), build_run(3, build_api(100.0, None))],
        *(DEFAULTS, "writes", "stopped answering"),
    ),
    "outage, then a search that met its limit far below": (
        [*with_misses(build_api(trials=(TRIAL_AT_500,)), 12), build_run(3, build_api(6.0, 12.0))],
        *(DEFAULTS, "writes", "stopped answering"),
    ),
    "OOM kill, then the same search on another worker": (
        [*HEALTHY, search_memory(3, "w1", OUT_OF_MEMORY), search_memory(4, "w2")],
        *(DEFAULTS, "failures", "out of memory"),
    ),
    "fault, then a check that could not tell": (
        [*with_fault(ClusterTopic.QUORUM), build_run(3, cluster_facts=build_facts(UNDECLARED))],
        *(DEFAULTS, "quorum", "single host"),
    ),
    "mean fsync of 12 ms": (with_fsyncs(build_fsyncs(0.016, 0.012)), DEFAULTS, "etcd-disk", "etcd's disk"),
    "slow disk, then a follow-up with few fast fsyncs": (
        [replace(HEALTHY[0], idle_fsyncs=build_fsyncs(0.064, count=900)), replace(HEALTHY[1], idle_fsyncs=FEW_FAST)],
        *(DEFAULTS, "etcd-disk", "etcd's disk"),
    ),
    "slow disk, then a run with few fast fsyncs": (
        [*with_fsyncs(build_fsyncs(0.064)), build_run(3, idle_fsyncs=FEW_FAST)],
        *(DEFAULTS, "etcd-disk", "etcd's disk"),
    ),
    "outage, although slow writes are accepted": (
        with_misses(build_api(), 12),
        *(Requirements(accept={"slow-writes": "known"}), "writes", "stopped answering"),
    ),
}
GAPS = {
    "possible leak in the last stage": (build_staging_runs(UNDECIDED_NIGHT), DEFAULTS, "leaks"),
    "possible leak, then a shorter soak": (
        [*build_staging_runs(UNDECIDED_NIGHT), build_run(3, build_soak(PASS, PASS, PASS))],
        *(DEFAULTS, "leaks"),
    ),
    "no soak": (HEALTHY[:1], DEFAULTS, "hold"),
    "no answer at half": (build_staging_runs(build_soak(PASS, UNKNOWN)), DEFAULTS, "hold"),
    "soak without measured levels": (
        build_staging_runs(replace(build_soak(PASS, PASS, PASS), findings=())),
        *(DEFAULTS, "hold"),
    ),
    "rate without an answer": (build_staging_runs(NO_ANSWER), Requirements(api_requests_per_s=100), "api"),
    "need between two levels": (HEALTHY, Requirements(api_requests_per_s=301), "api"),
    "more starts than one node's limit": (HEALTHY, Requirements(pod_starts_per_s=2), "pod-starts"),
    "newer soak without an answer": (
        [*HEALTHY, build_run(3, build_soak(UNKNOWN))],
        *(DEFAULTS, "failures"),
    ),
    "reads only": (build_staging_runs(build_api(judged=RequestType.READS)), EVERYTHING, "api"),
    "looser objective": (build_staging_runs(build_api(objective=Objective(2.0))), EVERYTHING, "api"),
    "etcd not watched": ([replace(run, idle_fsyncs=()) for run in HEALTHY], DEFAULTS, "etcd-disk"),
    "mean fsync of 9 ms": (with_fsyncs(build_fsyncs(0.016, 0.009)), DEFAULTS, "etcd-disk"),
    "follow-up run alone": (HEALTHY[1:], DEFAULTS, "run-incomplete"),
    "network test without an answer": (
        build_staging_runs(replace(build_network(), verdict=UNKNOWN, reasons=("no data",))),
        *(DEFAULTS, "failures"),
    ),
    "burst that never ran": (
        build_staging_runs(PhaseResult("density", "density", UNKNOWN, NOT_RUN)),
        *(DEFAULTS, "failures"),
    ),
    "system pods not read": (with_finding("system-pods-unknown", FindingState.UNKNOWN), DEFAULTS, "idle-health"),
    "soak before an upgrade": (
        [*HEALTHY, build_run(3, *HEALTHY[0].phases, cluster_facts=UPGRADED)],
        *(DEFAULTS, "hold"),
    ),
    "one late pod of 88": (build_staging_runs(build_pod_starts(87)), DEFAULTS, "pod-startup"),
    "unread kubelet": (build_staging_runs(cluster_facts=build_facts(UNREAD)), DEFAULTS, "memory_eviction"),
    "older runs": ([replace(run, cluster_facts=None) for run in HEALTHY], DEFAULTS, "quorum"),
    "undeclared hypervisors": (build_staging_runs(cluster_facts=build_facts(UNDECLARED)), EVERYTHING, "quorum"),
    "lower bound": (build_staging_runs(build_api(300.0, None)), Requirements(api_requests_per_s=400), "api"),
    "no disk load": (HEALTHY, Requirements(disk_iops=100), "disk"),
    "smaller burst": (HEALTHY, Requirements(burst_pods=41), "burst"),
    "larger burst that failed": (build_staging_runs(build_burst(FAIL)), Requirements(burst_pods=10), "burst"),
    "burst with a looser limit": (build_staging_runs(build_burst(limit_s=30.0)), Requirements(burst_pods=10), "burst"),
    "missing health check": (HEALTHY, Requirements(health_checks=("cart",)), "health"),
    "unknown node": (
        build_staging_runs(cluster_facts=build_facts(nodes=(build_node("w1"), build_node("w2", None)))),
        *(require_pods(9), "pods"),
    ),
}
CONTROLS = {
    "published requirements": (HEALTHY, DEFAULTS, None),
    "every requirement, just met": (HEALTHY, EVERYTHING, None),
    "one more worker": (
        with_newer(cluster_facts=build_facts(nodes=(*build_facts().nodes, build_node("w3")))),
        DEFAULTS,
        None,
    ),
    "search without an answer": (build_staging_runs(NO_ANSWER), DEFAULTS, None),
    "lighter soak afterwards": (with_newer(build_soak(PASS, stage_s=60)), DEFAULTS, None),
    "repaired setting": ([*with_finding("node-not-ready"), build_run(3)], DEFAULTS, None),
    "lost leader, then the whole suite again": (
        [replace(HEALTHY[0], incidents=(ELECTION,)), HEALTHY[1], *LATER_SUITE],
        *(DEFAULTS, None),
    ),
    "OOM kill, then the same search again": (
        [*HEALTHY, search_memory(3, "w1", OUT_OF_MEMORY), search_memory(4, "w1")],
        *(DEFAULTS, None),
    ),
    "lost leader, then the suite with the same slow burst": (
        [
            *build_staging_runs(build_burst(FAIL), incidents=(ELECTION,)),
            LATER_SUITE[0],
            replace(LATER_SUITE[1], phases=(build_soak(PASS, PASS, PASS), build_burst(FAIL))),
        ],
        *(DEFAULTS, "not for the scheduler"),
    ),
    "restart at 75%, then only slowness there": (
        [
            *build_staging_runs(build_soak(PASS, PASS, FAIL, code="apiserver-restarted")),
            build_run(3, build_soak(PASS, PASS, FAIL, code="latency-drift")),
        ],
        *(DEFAULTS, "at 75%"),
    ),
    "node of another size added within the suite": (
        build_staging_runs(
            cluster_facts=build_facts(nodes=(*build_facts().nodes, replace(build_node("w3"), cpu_cores=64.0)))
        ),
        *(DEFAULTS, None),
    ),
    "new disk": ([*with_fsyncs(build_fsyncs(0.064)), *LATER_SUITE], DEFAULTS, None),
    "one slow fsync": (
        [replace(HEALTHY[0], idle_fsyncs=ONE_SLOW_FSYNC), replace(HEALTHY[1], idle_fsyncs=build_fsyncs(count=60))],
        DEFAULTS,
        None,
    ),
    "p99 within 16 ms": (with_fsyncs(build_fsyncs(0.016, 0.004)), DEFAULTS, "close to its limit"),
    "stall in a burst": (with_misses(build_burst(), 4), DEFAULTS, "API requests failed or were slow"),
    "no inode threshold": (
        build_staging_runs(
            cluster_facts=build_facts(build_fault(ClusterTopic.DISK_EVICTION, "eviction-inodes-missing"))
        ),
        *(DEFAULTS, "inodes"),
    ),
    "undeclared hypervisors": (build_staging_runs(cluster_facts=build_facts(UNDECLARED)), DEFAULTS, None),
    "newer run with few fsyncs": (with_newer(idle_fsyncs=build_fsyncs(count=30)), DEFAULTS, None),
    "repaired": ([*build_staging_runs(build_soak(FAIL)), build_run(3, build_soak(PASS, PASS, PASS))], DEFAULTS, None),
    "repaired leak": (
        [*build_staging_runs(LEAKING_NIGHT), build_run(3, GOOD_NIGHT), build_run(4, build_soak(PASS, PASS, PASS))],
        *(DEFAULTS, None),
    ),
    "failure above half": (build_staging_runs(build_soak(PASS, PASS, FAIL, code="latency-drift")), DEFAULTS, "at 75%"),
    "slow burst": (build_staging_runs(build_burst(FAIL)), DEFAULTS, "not for the scheduler"),
    "slow overlay": (build_staging_runs(build_network(1.0, OVERLAY)), DEFAULTS, "network between pods"),
    "slow worker disk": (with_newer(build_failure("fsync", "disk", "fsync-p99-above-limit")), DEFAULTS, "node's disk"),
    "service that is not required": (build_staging_runs(health_checks=SHOP_DOWN), DEFAULTS, "service failed"),
    "no StorageClass": (with_fault(ClusterTopic.STORAGE_CLASS), DEFAULTS, "StorageClass"),
}


@pytest.mark.parametrize(("runs", "requirements", "code", "cause"), FAULTS.values(), ids=FAULTS)
def test_planted_fault_is_not_ready_and_is_named_first(runs, requirements, code, cause):
    assessment = assess_runs(runs, requirements)
    assert (assessment.verdict, assessment.exit_code) == (NOT_READY, 7)
    assert (get_worst_row(assessment).code, get_worst_row(assessment).status) == (code, Status.NOT_MET)
    fix = assessment.fixes[0]
    assert cause in assessment.sentence
    assert (fix.problem, fix.is_blocking, bool(fix.evidence), bool(fix.remedy)) == (assessment.sentence, *[True] * 3)
    assert fix.command.startswith("stressor ")
    assert_plain_first_screen(assessment)
    assert assess_runs(runs[::-1], requirements) == assessment


@pytest.mark.parametrize(("runs", "requirements", "code"), GAPS.values(), ids=GAPS)
def test_planted_gap_cannot_be_told_and_is_named_first(runs, requirements, code):
    assessment = assess_runs(runs, requirements)
    row = get_worst_row(assessment)
    assert (assessment.verdict, assessment.exit_code) == (CANNOT_TELL, 6)
    assert (row.code, row.status) == (code, Status.NOT_MEASURED)
    assert row.title in assessment.sentence
    assert row.command.startswith("stressor ")
    assert_plain_first_screen(assessment)


@pytest.mark.parametrize(("stage_h", "advised_h"), [(2, 12), (6, 18)])
def test_soak_that_is_advised_for_a_possible_leak_can_rule_it_out(stage_h, advised_h):
    runs = build_staging_runs(build_soak(PASS, PASS, UNKNOWN, code="memory-growth-undecided", stage_s=stage_h * 3600))
    assert get_row(assess_runs(runs, DEFAULTS), "leaks").command == f"stressor run readiness --for {advised_h}h"
    runs.append(build_run(3, build_soak(PASS, PASS, PASS, stage_s=advised_h * 3600 / 3)))
    assert assess_runs(runs, DEFAULTS).verdict is READY


@pytest.mark.parametrize(("runs", "requirements", "finding"), CONTROLS.values(), ids=CONTROLS)
def test_i12_healthy_cluster_is_ready_and_lists_what_was_found(runs, requirements, finding):
    assessment = assess_runs(runs, requirements)
    assert (assessment.verdict, assessment.exit_code) == (READY, 0)
    assert [finding in fix.problem for fix in assessment.fixes] == ([True] if finding else [])
    assert ("do not rule out READY" in assessment.scope) == bool(finding)
    assert_plain_first_screen(assessment)


def test_i12_scope_names_what_is_not_required():
    runs = build_staging_runs(cluster_facts=build_facts(UNDECLARED))
    assert assess_runs(runs, DEFAULTS).scope.startswith("Not required: disk load, network throughput, a burst")
    assert assess_runs(build_staging_runs(GOOD_NIGHT), EVERYTHING).scope.startswith("Not required: disk load. ")


@pytest.mark.parametrize(
    ("stage_s", "code", "scope"),
    [
        (300, "", "Memory leaks were not checked: to check them, run readiness with --for 8h."),
        (1200, "", "Memory leaks were not checked: to check them, run readiness with --for 8h."),
        (9600, "", "Memory leaks were not checked: to check them, run readiness with --for 8h."),
        (21600, "memory-not-steady", "Memory leaks were not checked"),
        (21600, "memory-trend-unknown", "Some programs were not checked for memory leaks"),
        (21600, "control-plane-not-watched", "The provider's control plane was not checked for memory leaks."),
    ],
)
def test_i12_scope_names_the_leaks_that_were_not_checked(stage_s, code, scope):
    assessment = assess_runs(build_staging_runs(build_soak(PASS, PASS, PASS, code=code, stage_s=stage_s)), EVERYTHING)
    assert assessment.verdict is READY
    assert scope in assessment.scope


@pytest.mark.parametrize(
    ("stop", "run_code", "verdict", "exit_code"),
    [
        (GATE_STOP, 99, NOT_READY, 99),
        (GATE_STOP, 98, NOT_READY, 98),
        (OPERATOR_STOP, 99, CANNOT_TELL, 99),
        (OPERATOR_STOP, 130, CANNOT_TELL, 130),
        (None, None, CANNOT_TELL, 6),
        (None, 1, CANNOT_TELL, 1),
    ],
)
def test_stopped_run_is_never_ready_and_keeps_its_exit_code(stop, run_code, verdict, exit_code):
    runs = build_staging_runs(build_burst(FAIL), stop=stop, exit_code=run_code)
    for reports in (runs, [*runs, build_run(3)]):
        assessment = assess_runs(reports, DEFAULTS)
        assert (assessment.verdict, assessment.exit_code) == (verdict, exit_code)
        assert get_worst_row(assessment).code == "completed"
        assert "In a burst" in assessment.fixes[-1].problem
        assert ("not proven dead" in assessment.sentence) == (run_code == 98)


def test_slow_etcd_disk_is_named_before_the_stop_that_it_explains():
    runs = build_staging_runs(stop=GATE_STOP, exit_code=99, idle_fsyncs=build_fsyncs(0.064))
    assessment = assess_runs(runs, DEFAULTS)
    assert (assessment.exit_code, [fix.code for fix in assessment.fixes]) == (99, ["etcd-disk", "completed"])
    assert assessment.sentence.startswith("etcd's disk limits this cluster")


@pytest.mark.parametrize("component", ["scheduler", "kubelet"])
def test_remedy_for_slow_starts_names_the_part_that_was_slow(component):
    runs = build_staging_runs(build_pod_starts(5, component=component))
    fixes = assess_runs(runs, Requirements(pod_starts_per_s=3)).fixes
    assert [component in fix.remedy for fix in fixes] == [True, True]


def list_burst_steps(*counts):
    return tuple(StepFact(at, "density", "density", ("w1",), {"pods": pods}, PASS) for at, pods in enumerate(counts))


def test_i12_smoke_test_does_not_replace_a_burst_that_failed():
    runs = build_staging_runs(build_burst(FAIL), steps=list_burst_steps(20))
    smoke = build_run(3, build_burst(PASS, 6, 30.0), steps=list_burst_steps(6))
    assessment = assess_runs([*runs, smoke], Requirements(burst_pods=40))
    assert (assessment.verdict, assessment.changes) == (NOT_READY, ())
    assert [fix.code for fix in assessment.fixes] == ["burst", "kubelet-startup-slow"]


def test_run_that_passes_the_failed_step_replaces_it():
    runs = build_staging_runs(build_burst(FAIL), steps=list_burst_steps(10, 20))
    repeated = build_run(3, build_burst(PASS, 30), steps=list_burst_steps(10, 20, 30))
    assessment = assess_runs([*runs, repeated], Requirements(burst_pods=40))
    assert (assessment.verdict, assessment.fixes) == (READY, ())
    assert assessment.changes == ("density failed in run r000002, and passed in run r000003.",)


def test_resumed_run_is_judged_by_its_successor():
    first, second = HEALTHY
    assert assess_runs([replace(first, stop=OPERATOR_STOP, exit_code=130), second], DEFAULTS).exit_code == 0


def test_managed_cluster_is_ready_without_its_etcd():
    unwatched = build_fault(ClusterTopic.QUORUM, "etcd-not-watched", FindingState.UNKNOWN)
    changes = {"idle_fsyncs": (), "cluster_facts": build_facts(unwatched)}
    for workers_only, verdict in ((True, READY), (False, CANNOT_TELL)):
        plan = PlanFact((), 0, None, "", (), (), (), workers_only=workers_only)
        assessment = assess_runs([replace(run, plan=plan, **changes) for run in HEALTHY], DEFAULTS)
        assert (assessment.verdict, "provider" in assessment.scope) == (verdict, workers_only)


@pytest.mark.parametrize(
    ("fault", "code"),
    [
        ("NotReady node", "node-not-ready"),
        ("one hypervisor", "quorum"),
        ("one hypervisor", "quorum-on-one-hypervisor"),
        ("slow etcd disk", "etcd-disk"),
        ("slow pod starts", "pod-startup"),
        ("restart at 75%", "apiserver-restarted"),
    ],
)
def test_accepted_fault_is_ready_and_is_named(fault, code):
    runs = FAULTS[fault][0]
    assessment = assess_runs(runs, Requirements(accept={code: "we know", "memory-leak": "does not apply"}))
    assert (assessment.verdict, assessment.accepted) == (READY, (f"{code}: we know",))
    assert [(fix.is_blocking, fix.accepted) for fix in assessment.fixes] == [(False, "we know")]


def test_accepting_a_failure_below_half_does_not_show_that_half_holds():
    runs = build_staging_runs(build_soak(FAIL, code="latency-drift"))
    assert assess_runs(runs, Requirements(accept={"latency-drift": "we know"})).verdict is not READY


def test_stop_and_damage_cannot_be_accepted():
    accept = Requirements(accept=dict.fromkeys(("completed", "load-stopped", "run-incomplete"), "we know"))
    assert assess_runs(build_staging_runs(stop=GATE_STOP, exit_code=99), accept).verdict is NOT_READY
    assert assess_runs(HEALTHY, accept, damaged={"r000001": "it is cut"}).verdict is CANNOT_TELL


def test_users_requirement_leads_unless_another_fault_explains_it():
    for code, first in (("server-certificate-expiring", "pods"), ("node-not-ready", "node-not-ready")):
        assessment = assess_runs(with_finding(code), require_pods(21))
        assert (assessment.requirements[0].code, assessment.fixes[0].code) == ("pods", first)


def test_advised_commands_keep_the_inventory_and_the_requirements():
    argv = ("stressor", "run", "staging-full", "--inventory=my hosts.yaml", "--requirements", "old.yaml")
    runs = [replace(run, argv=argv) for run in build_staging_runs(build_burst(FAIL))]
    assessment = assess_runs(runs, replace(require_pods(21), disk_iops=1), requirements_file="new.yaml")
    commands = [entry.command for entry in (*assessment.fixes, get_row(assessment, "disk"))]
    assert [command.endswith(" --requirements new.yaml --inventory 'my hosts.yaml'") for command in commands] == [
        True
    ] * 3


def test_advised_run_keeps_what_the_operator_accepted():
    accepted = ("--accept", "snapshot=none needed", "--accept", "unwatched-etcd=agreed")
    runs = [replace(run, argv=("stressor", "run", "staging-full", *accepted)) for run in HEALTHY]
    assessment = assess_runs(runs, replace(require_pods(21), disk_iops=1))
    assert tuple(shlex.split(get_row(assessment, "disk").command)[-4:]) == accepted
    assert assessment.fixes[0].command == "stressor preflight --assess"


def test_deferred_test_that_the_next_plan_left_out_is_no_gap():
    first = replace(HEALTHY[0], phases=(*HEALTHY[0].phases, PhaseResult("density", "density", UNKNOWN, NOT_RUN)))
    for left_out, verdict in (((), CANNOT_TELL), ((UnmeasuredPhase("density", "density", "no room", ""),), READY)):
        plan = PlanFact((), 0, None, "", (), (), (), unmeasured=left_out)
        second = replace(HEALTHY[1], phases=HEALTHY[1].phases[:1], plan=plan)
        assert assess_runs([first, second], DEFAULTS).verdict is verdict


def test_lower_bound_gives_the_command_that_goes_higher():
    runs, requirements, _ = GAPS["lower bound"]
    row = get_row(assess_runs(runs, requirements), "api")
    assert row.found == "at least 300 requests/s"
    assert row.command == "stressor run capacity --phases api --set api.ramp.to=500"


@pytest.mark.parametrize(
    ("pods", "found"),
    [
        (PodRequirement(1, 250, 0), "20 pods"),
        (PodRequirement(1, 250, 0, True), "8 pods"),
        (PodRequirement(1, 1600, 0), "2 pods"),  # Their total of 5 cores would hold three.
        (PodRequirement(1, 100, 3 * GIB), "2 pods"),
        (PodRequirement(1, 1, 0), "200 pods"),
    ],
)
def test_pods_that_fit_are_computed_for_each_schedulable_node(pods, found):
    assert get_row(assess_runs(HEALTHY, Requirements(pods=(pods,))), "pods").found == f"{found} (computed)"


@pytest.mark.parametrize(
    "changes", [{"cluster_facts": build_facts(uid="uid-2")}, {"cluster_facts": None, "cluster": "production"}]
)
def test_runs_of_different_clusters_are_refused(changes):
    with pytest.raises(ConfigError, match="r000001 and r000003 are of different clusters"):
        assess_runs(with_newer(**changes), DEFAULTS)


def test_changed_version_and_size_are_named():
    facts = build_facts(apiserver_versions=("v1.32.0",), nodes=(build_node("w1"),))
    version, size = assess_runs(with_newer(cluster_facts=facts, cluster="renamed"), DEFAULTS).changes
    assert "from v1.31.1 in run r000002 to v1.32.0 in run r000003" in version
    assert "from 2 with 4 CPU, 8 GiB and 110 pods" in size
    assert assess_runs(HEALTHY, DEFAULTS).changes == ()


@pytest.mark.parametrize(
    ("scrapes", "p99_s"),
    [
        ([(0.008, 10)] * 45 + [(0.032, 10)] * 5, 0.008),
        ([(0.008, 10)] * 44 + [(0.032, 10)] * 6, 0.032),
        ([(0.004, 10)] * 5 + [(0.064, 10)] * 2, 0.004),
        ([(0.02, 500)] * 10, 0.02),
        ([], None),
    ],
)
def test_idle_p99_is_what_over_one_percent_of_the_fsyncs_are_known_to_reach(scrapes, p99_s):
    assert find_p99_s(scrapes, sum(count for _, count in scrapes)) == p99_s


def load_stored_run(release, run):
    path = ROOT / "tests/compat" / release / "state/runs" / run / "journal.jsonl.gz"
    return build_report(parse_journal(gzip.decompress(path.read_bytes()), "journal"))


@pytest.mark.slow
def test_capacity_run_alone_cannot_tell_about_a_required_burst():
    report = replace(load_stored_run("82dea3a3", "r7fe15f"), cluster_facts=build_facts())
    assessment = assess_runs([report], Requirements(burst_pods=60))
    assert (assessment.verdict, assessment.exit_code) == (CANNOT_TELL, 6)
    assert [fix.code for fix in assessment.fixes if fix.is_blocking] == []
    row = get_row(assessment, "burst")
    assert (row.status, row.command.startswith("stressor run readiness")) == (Status.NOT_MEASURED, True)
    assert get_row(assessment, "etcd-disk").status is Status.MET
    assert "Tests that the plan left out: Disk." in assessment.scope
    assert any("to search higher" in remark for remark in assessment.remarks)


@pytest.mark.slow
def test_storage_bound_run_lists_each_finding_of_the_field_report():
    topics = (
        ClusterTopic.QUORUM,
        ClusterTopic.MEMORY_EVICTION,
        ClusterTopic.SHARED_STORAGE,
        ClusterTopic.STORAGE_CLASS,
    )
    report = replace(load_stored_run("6897d6e3", "r61908c"), cluster_facts=build_facts(*map(build_fault, topics)))
    assessment = assess_runs([replace(report, phases=(*report.phases, build_burst(FAIL)))], DEFAULTS)
    assert assessment.verdict is NOT_READY
    assert assessment.sentence.startswith("etcd's disk limits this cluster")
    assert "mean of 34 ms to 41.9 ms" in assessment.fixes[0].evidence
    others = {"storage-shared-with-etcd", "kubelet-startup-slow", "overlay-cost", "no-storage-classes"}
    assert {fix.code for fix in assessment.fixes if not fix.is_blocking} >= others
    assert [fix.code for fix in assessment.fixes if fix.is_blocking] == [
        *("etcd-disk", "quorum-on-one-hypervisor", "eviction-hard-unsafe", "pod-startup"),
    ]
    assert_plain_first_screen(assessment)


@pytest.mark.parametrize(
    ("options", "status", "found"),
    [
        ({"cpu_ratio": 0.5}, Status.MET, "only"),
        ({"started": 1, "failing": range(100, 130)}, Status.NOT_MET, "does not hold at 25%"),
    ],
)
def test_evaluated_soak_decides_the_load_at_half(tmp_path, options, status, found):
    (soak,) = build_report(write_staged_soak(tmp_path, **options)).phases
    soak = replace(soak, findings=(*soak.findings, Finding(PASS, "levels", code="soak-level-derived")))
    assessment = assess_runs(build_staging_runs(soak), DEFAULTS)
    row = get_row(assessment, "hold")
    assert row.status is status
    assert found in row.found
    assert "Memory leaks were not checked" in assessment.scope
    assert_plain_first_screen(assessment)


@pytest.mark.parametrize(
    ("need", "carried", "found"), [(728.4, 728.0, "728"), (728, 727.6, "727.6"), (728.2, 728.4, "728.4")]
)
def test_rounding_does_not_contradict_the_status(need, carried, found):
    runs = build_staging_runs(build_api(carried, 900.0))
    row = get_row(assess_runs(runs, Requirements(api_requests_per_s=need)), "api")
    assert (row.needed, row.found) == (f"{need} requests/s", f"{found} requests/s")
