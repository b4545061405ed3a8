"""Evaluating a memory phase, from evidence with a known answer."""

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import replace

import pytest

from stressor.base.common.results import PhaseResult
from stressor.base.model.outcomes import LoadResult, Termination, Verdict
from stressor.base.model.plans import Ramp, RampLevel, RampStop, RampStopReason
from stressor.measure.registry import evaluate_phase
from stressor.measure.workloads.base.analysis import PhaseEvidence, SignalSeries, StepEvidence, StepFact, TimeWindow
from tests.support.phase_evidence import BASELINE_S, GAP_S, HOLD_S, build_phase, build_series, build_step
from tests.support.probe_windows import add_probe

GIB = 2**30
NODES = ("n1", "n2")
END_S = BASELINE_S + HOLD_S + GAP_S + BASELINE_S
Data = Mapping[str, object]


def build_node_facts(node: str, after: Data | None = None, before: Data | None = None) -> Iterable[StepFact]:
    """Build the facts of a healthy node. `before` and `after` override them."""
    healthy = {"ready": True, "memory_pressure": False, "oom_kills": 3, "killed": []}
    available = {"before": 6 * GIB, "held": 2 * GIB, "after": 6 * GIB}
    changes = {"before": before or {}, "held": {}, "after": after or {}}
    for when, at_s in (("before", 30.0), ("held", 40.0), ("after", 51.0)):
        state = {**healthy, "available_bytes": available[when], **changes[when]}
        yield StepFact(at_s, "node", {"when": when, "node": node, **state})


FACTS = (
    StepFact(30.0, "load", {"held_bytes": 4 * GIB}),
    *build_node_facts("n1"),
    *build_node_facts("n2"),
    StepFact(51.0, "events", {"when": "after", "found": []}),
)


def build_memory_step(facts: Sequence[StepFact] = FACTS, written_bytes: float = 40 * GIB) -> StepEvidence:
    return replace(build_step(0, NODES, metrics={"written_bytes": written_bytes}), facts=tuple(facts))


def build_latency_series(during_s: float = 0.1, after_s: float = 0.1, source: str = "n1") -> SignalSeries:
    """Build API latency of 0.1 s ± 10 % at baseline, and as given under and after load."""
    load = TimeWindow(BASELINE_S, BASELINE_S + HOLD_S)
    readings = {}
    for second in range(int(END_S)):
        latency_s = 0.1 if second < load.from_s else during_s if second <= load.to_s else after_s
        readings[float(second)] = latency_s * (1 + (second % 3 - 1) / 10)
    return build_series("apiserver_readyz_s", source, readings)


def build_memory_phase(facts: Sequence[StepFact] = FACTS, *signals: SignalSeries) -> PhaseEvidence:
    phase = build_phase("memory", [build_memory_step(facts)], signals or [build_latency_series()])
    return phase if signals else add_probe(phase, lambda *_: 1.0)


def omit_topics(*topics: str) -> tuple[StepFact, ...]:
    return tuple(fact for fact in FACTS if fact.topic not in topics)


def get_values(result: PhaseResult) -> dict[str, float | None]:
    return {entry.name: entry.value for entry in result.measurements}


def test_held_memory_without_kill_or_eviction_passes() -> None:
    result = evaluate_phase(build_memory_phase())
    assert (result.verdict, result.reasons) == (Verdict.PASS, ())
    assert result.measured == "4 GiB held on 2 nodes for 20 s"
    assert result.findings == ()
    values = get_values(result)
    assert values["at 4 GiB: held_s"] == HOLD_S
    assert (values["at 4 GiB: oom_kills_count"], values["at 4 GiB: evictions_count"]) == (0, 0)
    assert values["at 4 GiB: available_held_bytes"] == 2 * GIB
    for at in ("quiet", "at 4 GiB"):
        assert values[f"{at}: apiserver_readyz_p50_s"] == 0.1


@pytest.mark.parametrize(
    ("after", "message"),
    [
        ({"memory_pressure": True}, "n1 came under MemoryPressure"),
        ({"oom_kills": 4, "killed": ["node etcd[9]"]}, "n1: out of memory: the kernel killed etcd[9]"),
    ],
)
def test_a_node_that_ran_out_fails_the_phase(after: Data, message: str) -> None:
    result = evaluate_phase(build_memory_phase((*FACTS, *build_node_facts("n1", after))))
    assert (result.verdict, result.bottleneck) == (Verdict.FAIL, "memory")
    assert [entry.text for entry in result.findings] == [f"step 0: {message}"]
    assert result.findings[0].code == "node-out-of-memory"


def test_not_ready_node_fails_but_is_no_memory_exhaustion():
    result = evaluate_phase(build_memory_phase((*FACTS, *build_node_facts("n1", {"ready": False}))))
    assert (result.verdict, result.bottleneck) == (Verdict.FAIL, "")
    assert [(entry.code, entry.text) for entry in result.findings] == [
        ("node-not-ready", "step 0: n1 is no longer ready")
    ]


def test_victim_comes_before_the_condition():
    after = {"memory_pressure": True, "oom_kills": 4, "killed": ["node java[9]"]}
    result = evaluate_phase(build_memory_phase((*FACTS, *build_node_facts("n1", after))))
    assert [entry.text.split()[-1] for entry in result.findings] == ["java[9]", "MemoryPressure"]


def test_conditions_present_before_load_are_ignored() -> None:
    unhealthy = {"memory_pressure": True, "ready": False}
    facts = (
        *FACTS,
        *build_node_facts("n3", {**unhealthy, "killed": ["node a[1]"]}, {**unhealthy, "killed": ["node a[1]"]}),
    )
    assert evaluate_phase(build_memory_phase(facts)).verdict is Verdict.PASS


@pytest.mark.parametrize(
    ("reason", "message", "verdict"),
    [
        ("Evicted", "The node was low on resource: memory.", Verdict.FAIL),
        ("Evicted", "The node was low on resource: ephemeral-storage.", Verdict.PASS),
        ("SystemOOM", "System OOM encountered, victim process: java, pid: 7", Verdict.FAIL),
        ("NodeHasSufficientMemory", "Node n1 status is now: NodeHasSufficientMemory", Verdict.PASS),
    ],
)
def test_memory_events_on_any_node_fail_phase(reason: str, message: str, verdict: Verdict) -> None:
    event = {"reason": reason, "name": "shop/web", "message": message, "count": 1}
    fact = StepFact(51.0, "events", {"when": "after", "found": [event]})
    assert evaluate_phase(build_memory_phase((*omit_topics("events"), fact))).verdict is verdict


def test_load_that_was_evicted_fails_the_phase_and_not_only_its_step() -> None:
    problem = "Evicted: The node was low on resource: memory."
    memory_step = build_memory_step()
    ended = LoadResult("n1", Verdict.UNKNOWN, {}, (problem,), Termination.MEMORY_EVICTION)
    result = evaluate_phase(
        build_phase("memory", [replace(memory_step, results=(ended, memory_step.results[1]))], [build_latency_series()])
    )
    assert result.verdict is Verdict.FAIL
    assert result.reasons == (f"step 0: n1: {problem}",)
    assert result.measured == "0 of 1 steps completed, API latency not judged"


def test_stopped_run_reports_only_the_stop() -> None:
    memory_step = replace(build_memory_step(omit_topics("events")), stopped=True)
    result = evaluate_phase(build_phase("memory", [memory_step], [build_latency_series()]))
    assert (result.verdict, result.reasons) == (Verdict.UNKNOWN, ("step 0: the run was stopped during this step",))


def test_oom_killed_load_is_unknown() -> None:
    memory_step = build_memory_step()
    killed = LoadResult("n1", Verdict.UNKNOWN, {}, ("OOMKilled",), Termination.OOM_KILL)
    result = evaluate_phase(
        build_phase(
            "memory", [replace(memory_step, results=(killed, memory_step.results[1]))], [build_latency_series()]
        )
    )
    assert (result.verdict, result.reasons) == (Verdict.UNKNOWN, ("step 0: n1: OOMKilled",))


def test_kill_at_cgroup_limit_is_reported_and_passes() -> None:
    facts = (*FACTS, *build_node_facts("n1", {"oom_kills": 5, "killed": ["own java[7]", "own java[8]"]}))
    result = evaluate_phase(build_memory_phase(facts))
    assert result.verdict is Verdict.PASS
    assert result.findings[0].text == "n1: java[7] was OOM-killed at its memory limit"
    assert get_values(result)["at 4 GiB: oom_kills_count"] == 2


def test_unidentified_oom_kill_is_unknown() -> None:
    result = evaluate_phase(build_memory_phase((*FACTS, *build_node_facts("n1", {"oom_kills": 5}))))
    assert result.verdict is Verdict.UNKNOWN
    assert result.reasons == ("step 0: n1: the kernel OOM-killed 2 unidentified processes",)
    assert result.has_finding("oom-kill-unidentified")


@pytest.mark.parametrize(("members", "code"), [(("n1",), "control-plane-oom-kill"), ((), "cgroup-oom-kill")])
def test_etcd_killed_at_its_own_limit_is_harmless_only_on_a_worker(members, code) -> None:
    facts = (*FACTS, *build_node_facts("n1", {"oom_kills": 4, "killed": ["own etcd[7]"]}))
    assert evaluate_phase(replace(build_memory_phase(facts), etcd_members=members)).findings[0].code == code


def test_less_memory_written_than_requested_is_unknown() -> None:
    result = evaluate_phase(build_phase("memory", [build_memory_step(written_bytes=3 * GIB)], [build_latency_series()]))
    assert result.verdict is Verdict.UNKNOWN
    assert result.reasons[0] == "step 0: n1: only 3 GiB of 4 GiB were written"


@pytest.mark.parametrize(
    ("facts", "reason"),
    [
        (omit_topics("load"), "the requested amount of memory is unknown"),
        (omit_topics("events"), "evictions are unknown: events were not queried"),
        (
            (*omit_topics("events"), StepFact(51.0, "events", {"found": None, "problem": "403"})),
            "evictions are unknown: 403",
        ),
        (
            tuple(f for f in FACTS if (f.data.get("node"), f.data.get("when")) != ("n2", "after")),
            "OOM kills on n2 are unknown: the query timed out",
        ),
        (
            tuple(replace(f, at_s=31.0) if f.data.get("when") == "before" else f for f in FACTS),
            "OOM kills on n1 are unknown: the query timed out",
        ),
        ((*FACTS, *build_node_facts("n1", {"oom_kills": 0})), "OOM kills on n1 are unknown: the query timed out"),
    ],
    ids=["load", "events", "forbidden", "silent", "late", "rebooted"],
)
def test_missing_facts_give_unknown(facts: Sequence[StepFact], reason: str) -> None:
    result = evaluate_phase(build_memory_phase(facts))
    assert result.verdict is Verdict.UNKNOWN
    assert f"step 0: {reason}" in result.reasons


@pytest.mark.parametrize("during_s", [0.1, 0.26])
def test_i12_without_the_probe_the_verdict_says_that_latency_was_not_judged(during_s: float) -> None:
    result = evaluate_phase(build_memory_phase(FACTS, build_latency_series(during_s)))
    assert (result.verdict, result.limit) == (Verdict.PASS, "no OOM kill or eviction")
    assert result.measured == "4 GiB held on 2 nodes for 20 s, API latency not judged"
    assert [finding.code for finding in result.findings] == ["latency-not-compared"]
    assert "apiserver_readyz_ratio" not in get_values(result)


@pytest.mark.parametrize(("during_s", "verdict"), [(0.1, Verdict.PASS), (0.26, Verdict.FAIL)])
def test_stored_run_keeps_its_ratio_and_its_verdict(during_s: float, verdict: Verdict) -> None:
    result = evaluate_phase(replace(build_memory_phase(FACTS, build_latency_series(during_s)), has_readyz_figures=True))
    assert result.verdict is verdict
    assert get_values(result)["apiserver_readyz_ratio"] == pytest.approx(during_s / 0.1, abs=0.1)


@pytest.mark.parametrize("changes", [{"before": None}, {"after": None}, {"series": {}}], ids=str)
def test_stored_run_that_readyz_left_inconclusive_does_not_pass(changes: dict[str, object]) -> None:
    phase = replace(build_memory_phase(FACTS, build_latency_series(0.1)), has_readyz_figures=True, **changes)
    assert evaluate_phase(phase).verdict is Verdict.UNKNOWN


def test_unrecovered_api_is_reported_without_the_probe() -> None:
    result = evaluate_phase(build_memory_phase(FACTS, build_latency_series(0.1, 0.3)))
    assert result.findings[0].code == "api-latency-not-recovered"


def test_missing_cool_down_is_a_note_with_the_probe() -> None:
    result = evaluate_phase(replace(build_memory_phase(), after=None))
    assert result.verdict is Verdict.PASS
    assert [(entry.code, entry.severity) for entry in result.findings] == [("api-recovery-unconfirmed", Verdict.PASS)]


def test_missing_baseline_gives_unknown() -> None:
    assert evaluate_phase(replace(build_memory_phase(), before=None)).verdict is Verdict.UNKNOWN


def test_i11_planned_probe_without_data_prevents_a_pass() -> None:
    phase = replace(build_memory_phase(FACTS, build_latency_series()), is_probe_planned=True)
    assert evaluate_phase(phase).verdict is Verdict.UNKNOWN


def test_equal_eviction_configs_share_one_finding() -> None:
    reason = "no memory.available: the OOM killer runs first"
    setup = {"severity": "serious", "setting": "evictionHard", "reason": reason, "fix": "do it"}
    facts = [StepFact(30.0, "setup", {"node": node, **setup}) for node in NODES]
    result = evaluate_phase(build_memory_phase((*FACTS, *facts)))
    assert result.verdict is Verdict.PASS
    (finding,) = result.findings
    assert (finding.severity, finding.text) == (Verdict.FAIL, f"n1, n2: {reason}")
    assert finding.advice == "do it"


def test_findings_are_sorted_by_severity() -> None:
    setups = [
        StepFact(30.0, "setup", {"node": node, "severity": severity, "reason": severity, "fix": ""})
        for node, severity in (("n1", "good"), ("n2", "unknown"), ("n3", "serious"))
    ]
    findings = evaluate_phase(build_memory_phase((*FACTS, *setups))).findings
    assert [entry.text for entry in findings] == [
        "n3: serious",
        "n1: good",
        "n2: could not determine the out-of-memory behaviour: unknown",
    ]


def test_leader_change_invalidates_step() -> None:
    moves = build_series("etcd_leader_changes_count", "n1", {40.0: 1.0})
    result = evaluate_phase(build_memory_phase(FACTS, build_latency_series(), moves))
    assert (result.verdict, result.reasons) == (Verdict.UNKNOWN, ("step 0: etcd's leader changed",))


def without_latency(facts=FACTS):
    """A phase that opts out of the latency comparison, with an API that is 3 times slower."""
    opted_out = replace(build_memory_step(facts), params={"compare_latency": False})
    return build_phase("memory", [opted_out], [build_latency_series(during_s=0.3, after_s=0.3)])


def test_latency_is_left_out_of_the_verdict_when_the_phase_opts_out():
    slowed = add_probe(build_memory_phase(FACTS, build_latency_series()), lambda *_: 3.0)
    assert evaluate_phase(slowed).verdict is Verdict.FAIL
    result = evaluate_phase(without_latency())
    assert (result.verdict, result.reasons) == (Verdict.PASS, ())
    assert "API" not in result.limit
    assert [finding.severity for finding in result.findings] == [Verdict.UNKNOWN]


def test_kills_and_missing_answers_still_count_without_the_latency_comparison():
    killed = build_node_facts("n1", {"oom_kills": 4, "killed": ["node etcd[9]"]})
    assert evaluate_phase(without_latency((*FACTS, *killed))).verdict is Verdict.FAIL
    assert evaluate_phase(without_latency(omit_topics("events"))).verdict is Verdict.UNKNOWN


def build_search(*sizes_gib: int) -> PhaseEvidence:
    """Build a search in which writes are three times as slow from 6 GiB on."""
    steps = [
        replace(
            build_step(index, NODES, {"bytes": size}, {"written_bytes": 40 * GIB}),
            facts=(StepFact(30.0, "load", {"held_bytes": size * GIB}), *omit_topics("load")),
        )
        for index, size in enumerate(sizes_gib)
    ]
    ramp = Ramp("bytes", (RampLevel(8 * GIB, {"bytes": "8GiB"}),), 1, 5, 10 * GIB)
    phase = replace(build_phase("memory", steps), ramp=ramp)
    return add_probe(phase, lambda _, step: 3.0 if int(str(step.params["bytes"])) >= 6 else 1.0)


def test_search_gives_a_capacity_and_the_same_series_whatever_its_levels() -> None:
    result = evaluate_phase(build_search(4, 8, 6, 5))
    assert result.verdict is Verdict.PASS
    assert result.measured.startswith("latency starts to rise between 5 and 6 GiB; median write from 1")
    assert result.capacity is not None
    assert (result.capacity.carried, result.capacity.exceeded, result.capacity.available) == (
        5 * GIB,
        6 * GIB,
        10 * GIB,
    )
    assert get_values(result).keys() == get_values(evaluate_phase(build_search(4, 5))).keys()


@pytest.mark.parametrize(("size_gib", "exceeded"), [(8, 8 * GIB), (5, None)])
def test_level_that_was_not_filled_can_be_bad_but_never_good(size_gib: int, exceeded: int | None) -> None:
    phase = build_search(4, size_gib)
    unfilled = replace(phase.steps[1], results=build_memory_step(written_bytes=4.5 * GIB).results)
    result = evaluate_phase(replace(phase, steps=(phase.steps[0], unfilled)))
    assert result.capacity is not None
    assert (result.capacity.carried, result.capacity.exceeded) == (4 * GIB, exceeded)
    assert result.reasons[0] == f"step 1: n1: only 4.5 GiB of {size_gib} GiB were written"


@pytest.mark.parametrize(("ratio", "verdict"), [(1.0, Verdict.PASS), (1.5, Verdict.UNKNOWN), (3.0, Verdict.FAIL)])
def test_probe_decides_a_written_step(ratio: float, verdict: Verdict) -> None:
    result = evaluate_phase(add_probe(build_memory_phase(FACTS, build_latency_series(0.26)), lambda *_: ratio))
    assert result.verdict is verdict
    assert (result.capacity is not None and result.capacity.carried == 4 * GIB) is (verdict is Verdict.PASS)


def test_probed_latency_that_stays_high_is_a_warning() -> None:
    result = evaluate_phase(add_probe(build_memory_phase(), lambda *_: 1.0, after_ratio=3.0))
    assert result.verdict is Verdict.PASS
    assert (result.findings[0].code, result.findings[0].severity) == ("api-latency-not-recovered", Verdict.UNKNOWN)


def build_ramp_that_ran_out_of_memory(step):
    ramp = Ramp("bytes", (RampLevel(4 * GIB, {"bytes": "4GiB"}),), 1, 1, fills_memory=True)
    stop = RampStop(RampStopReason.OUT_OF_MEMORY, "n1 ran out of memory, and the kernel killed java[7]")
    return replace(build_memory_phase(), steps=(step,), ramp=ramp, ramp_stop=stop)


def test_i12_fault_outside_the_steps_of_a_ramp_prevents_a_pass():
    result = evaluate_phase(build_ramp_that_ran_out_of_memory(build_memory_step()))
    assert (result.verdict, result.capacity) == (Verdict.UNKNOWN, None)
    assert "java[7]" in result.reasons[0]


def test_step_that_was_ended_for_an_oom_kill_fails_and_bounds_the_ramp():
    facts = (*FACTS, *build_node_facts("n1", after={"oom_kills": 4, "killed": ["node java[7]"]}))
    step = replace(build_memory_step(facts), results=(), is_cut_short=True)
    result = evaluate_phase(build_ramp_that_ran_out_of_memory(step))
    assert (result.verdict, result.capacity.carried, result.capacity.exceeded) == (Verdict.FAIL, None, 4 * GIB)
    assert "java[7]" in result.findings[0].text
