"""The reports of `readiness`, and of `staging-full` in 0.5.0, on a healthy cluster, and faults to plant in them."""

from dataclasses import MISSING, fields, replace

from stressor.access.kube.capacity import FreeResources
from stressor.base.common.need import Delivery, NeedHold, NeedLoad, PodStarts
from stressor.base.common.request_results import RequestSummary, RequestType, ServerRequests
from stressor.base.common.results import BurstStage, BurstStartup, Capacity, Finding, PhaseResult
from stressor.base.common.search_results import SearchLimit, SearchSummary, StartTimes
from stressor.base.common.soak_results import LoadAmounts, SoakLoad, SoakSegment, SoakStage, SoakSummary
from stressor.base.model.outcomes import HostState, Verdict
from stressor.base.model.plans import DEFAULT_OBJECTIVE
from stressor.engine.controller.dependencies import ResumedRun
from stressor.measure.report.model import (
    ClusterFacts,
    ClusterFinding,
    ClusterNodeFacts,
    ClusterTopic,
    FindingState,
    HealthFact,
    IdleFsyncFact,
    ProofFact,
    RunReport,
)

GIB = 2**30
PASS, FAIL, UNKNOWN = Verdict.PASS, Verdict.FAIL, Verdict.UNKNOWN


def build_node(name, free_cores=2.0, *, free_bytes=4 * GIB, free_pods=100, is_schedulable=True):
    free = FreeResources(free_cores, free_bytes, free_pods)
    versions = {"kubelet": "v1.31.1"}
    return ClusterNodeFacts(name, not is_schedulable, is_schedulable, 4.0, 8 * GIB, 110, free, versions, movable=())


def build_facts(*findings, **changes):
    """Every topic without one of `findings` is fine."""
    topics = {ClusterTopic.OTHER, *(finding.topic for finding in findings)}
    fine = [ClusterFinding(topic, FindingState.FINE, "checked") for topic in ClusterTopic if topic not in topics]
    nodes = (build_node("cp", is_schedulable=False), build_node("w1"), build_node("w2", 3.0))
    facts = ClusterFacts("uid-1", "k3s", ("v1.31.1",), ("3.5.16",), nodes, (*findings, *fine), ("health",))
    return replace(facts, **changes)


_CODES = {
    ClusterTopic.QUORUM: "quorum-on-one-hypervisor",
    ClusterTopic.MEMORY_EVICTION: "eviction-hard-unsafe",
    ClusterTopic.DISK_EVICTION: "eviction-disk-missing",
    ClusterTopic.SHARED_STORAGE: "storage-shared-with-etcd",
    ClusterTopic.OVERCOMMIT: "vm-overcommit-strict",
    ClusterTopic.STORAGE_CLASS: "no-storage-classes",
}


def build_fault(topic=ClusterTopic.OTHER, code="", state=FindingState.FAULTY):
    code, check = code or _CODES[topic], "health" if topic is ClusterTopic.OTHER else ""
    return ClusterFinding(topic, state, f"planted {code}", f"repair {topic}", code, check=check)


UNDECLARED = ClusterFinding(ClusterTopic.QUORUM, FindingState.UNKNOWN, "not declared", "declare", "hypervisor-unknown")


def build_fsyncs(p99_s=0.008, mean_s=0.003, count=500):
    """Each scrape has ten fsyncs."""
    means, p99s = ((mean_s, 10),) * (count // 10), ((p99_s, 10),) * (count // 10)
    members = ("cp-a", "cp-b", "cp-c")
    return tuple(IdleFsyncFact(member, mean_s, count, 0, mean_s, p99_s, means, p99s) for member in members)


def build_search(name, kind, resource, unit, carried, exceeded=None, **changes):
    ended_by = SearchLimit.CEILING if exceeded is None else SearchLimit.SATURATED
    search = replace(SearchSummary(ended_by, RequestType.WRITES, ()), **changes)
    capacity = Capacity(resource, unit, "on w1", carried, exceeded, search=search)
    return PhaseResult(name, kind, PASS, "confirmed", capacity=capacity)


def build_api(carried=300.0, exceeded=500.0, **changes):
    return build_search("api", "api_distributed", "API rate", "requests/s", carried, exceeded, **changes)


def build_pod_starts(timely_pods=88, rate=1.5, **changes):
    times = StartTimes(88, timely_pods, 5.0, 3.0, 4.8 if timely_pods == 88 else 5.1)
    return build_search("pod-starts", "pod_rate", "Pod starts", "pods/s", rate, rate, start_times=times, **changes)


def build_network(gbit=10.0, *findings):
    capacity = Capacity("Network", "Gbit/s", "between pods", gbit, None)
    verdict = FAIL if findings else PASS
    return PhaseResult(
        "network", "network", verdict, "measured", findings=findings, capacity=capacity, is_objective_judged=True
    )


def build_soak(*verdicts, code="", stage_s=300.0):
    """Stages after `verdicts` never started. The last of them has a finding with `code`."""
    stages = tuple(
        SoakStage("soak", share, verdict)
        for share, verdict in zip(("25%", "50%", "75%"), (*verdicts, None, None), strict=False)
    )
    findings = [Finding(PASS, "levels from the searches", code="soak-level-derived")]
    if code:
        findings.insert(0, Finding(verdicts[-1], f"planted {code}", "repair it", code))
    if stage_s < 1800:
        findings.append(Finding(PASS, "too short to detect a leak", code="soak-too-short"))
    verdict = next((verdict for verdict in verdicts if verdict is not PASS), PASS)
    requests = RequestSummary(DEFAULT_OBJECTIVE, RequestType.WRITES, (), (), ())
    segments = tuple(
        SoakSegment("r", at * stage_s, (at + 1) * stage_s, "completed", stages[at].share) for at in range(len(verdicts))
    )
    soak = SoakSummary(3 * stage_s, segments, stages=stages)
    return PhaseResult("soak", "soak", verdict, "", findings=tuple(findings), requests=requests, soak=soak)


def build_hold(*deliveries, codes=(), length_s=300.0, **changes):
    """A hold of the default need. `deliveries` replace those of their loads, and `codes` are its failures."""
    amounts = dict(zip(NeedLoad, (60, 20.0, 0.2, 1.0, 2 * GIB, 2), strict=True))
    by_load = {load: Delivery(load, amount, amount, amount) for load, amount in amounts.items()}
    by_load |= {delivery.load: delivery for delivery in deliveries}
    need = replace(NeedHold(2, tuple(by_load.values()), starts=PodStarts(60, 0, 2.0)), **changes)
    load = SoakLoad(2, LoadAmounts(1.0, 2 * GIB, 30, by_load[NeedLoad.API].planned), None, {}, need)
    soak = SoakSummary(max(300.0, length_s), (SoakSegment("", 0.0, length_s, "completed", load=load),))
    servers = (ServerRequests("cp-a", 3000, 0, 0, 0, 0.01, 0.05),)
    requests = RequestSummary(DEFAULT_OBJECTIVE, RequestType.WRITES, servers, (), ())
    findings = tuple(Finding(FAIL, f"planted {code}", "repair it", code) for code in codes)
    return PhaseResult("soak", "soak", FAIL if codes else PASS, "", findings=findings, requests=requests, soak=soak)


def build_readiness_run(number, *phases, **changes):
    """A run of a release that holds the need."""
    run = build_run(number, **{"release": "0.6.0"} | changes)
    own = []
    for phase in phases:
        segments = tuple(replace(segment, run=run.run) for segment in phase.soak.segments) if phase.soak else ()
        own.append(replace(phase, soak=replace(phase.soak, segments=segments)) if segments else phase)
    return replace(run, phases=tuple(own))


def build_burst(verdict=PASS, pods_per_node=20, limit_s=5.0):
    burst = BurstStartup(pods_per_node, 2, limit_s, BurstStage(PASS, 0.1), BurstStage(verdict, 4.0))
    slow = Finding(FAIL, "kubelet: p50 18 s (limit 5 s)", "check the kubelet", "kubelet-startup-slow")
    findings = (slow,) if verdict is FAIL else ()
    return PhaseResult("density", "density", verdict, "scheduler p50 100 ms", findings=findings, burst=burst)


def build_run(number, *phases, **changes):
    """A completed run that started `number` hours after the first."""
    required = [field for field in fields(RunReport) if field.default is MISSING]
    values = {field.name: {str: "", bool: False}.get(field.type, ()) for field in required}
    values |= dict.fromkeys(("last_s", "plan", "stop", "cleanup", "recovery", "continued"))
    values |= {"run": f"r00000{number}", "cluster": "staging", "started_unix_s": 1e9 + 3600 * number}
    values |= {"verdict": PASS, "exit_code": 0, "phases": phases, "cluster_facts": build_facts()}
    values |= {"idle_fsyncs": build_fsyncs(), "health_checks": (HealthFact("shop", 1000, 0, None),)}
    values["proofs"] = (ProofFact("w1", HostState.CLEAN, 1.0, 0, (), "", False),)
    return RunReport(**(values | changes))


def build_staging_runs(*planted, **changes):
    """`planted` replace the phases with their names, or are added. `changes` apply to the follow-up run."""
    phases = (build_search("cpu", "cpu", "CPU", "cores", 1.0), build_api(), build_pod_starts(), build_network())
    later = {phase.phase: phase for phase in (build_soak(PASS, PASS, PASS), build_burst())}
    earlier = {phase.phase: phase for phase in phases}
    for phase in planted:
        (later if phase.phase in later else earlier)[phase.phase] = phase
    first = build_run(1, *earlier.values())
    return [first, build_run(2, *later.values(), continued=ResumedRun(first.run, first.phases), **changes)]
