"""Evaluating a memory phase, from evidence with a known answer."""

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import replace

import pytest

from stressor.core.evidence import Fact, PhaseEvidence, Series, StepEvidence, Window
from stressor.core.findings import PhaseResult
from stressor.findings import judge
from stressor.model import LoadResult, Verdict
from tests.findings.phases import GAP_S, HOLD_S, QUIET_S, phase, series, step

GIB = 2**30
NODES = ("n1", "n2")
END_S = QUIET_S + HOLD_S + GAP_S + QUIET_S
Data = Mapping[str, object]


def looks(node: str, after: Data | None = None, before: Data | None = None) -> Iterable[Fact]:
    """Build the facts of a healthy node. `before` and `after` override them."""
    well = {"ready": True, "memory_pressure": False, "oom_kills": 3, "killed": []}
    room = {"before": 6 * GIB, "held": 2 * GIB, "after": 6 * GIB}
    changes = {"before": before or {}, "held": {}, "after": after or {}}
    for when, at_s in (("before", 30.0), ("held", 40.0), ("after", 51.0)):
        own = {**well, "available_bytes": room[when], **changes[when]}
        yield Fact(at_s, "node", {"when": when, "node": node, **own})


FACTS = (
    Fact(30.0, "load", {"held_bytes": 4 * GIB}),
    *looks("n1"),
    *looks("n2"),
    Fact(51.0, "events", {"when": "after", "found": []}),
)


def held(facts: Sequence[Fact] = FACTS, written_bytes: float = 40 * GIB) -> StepEvidence:
    return replace(step(0, NODES, metrics={"written_bytes": written_bytes}), facts=tuple(facts))


def api(during_s: float = 0.1, after_s: float = 0.1, source: str = "n1") -> Series:
    """Build API latency of 0.1 s ± 10 % at baseline, and as given under and after load."""
    load = Window(QUIET_S, QUIET_S + HOLD_S)
    readings = {}
    for second in range(int(END_S)):
        own_s = 0.1 if second < load.from_s else during_s if second <= load.to_s else after_s
        readings[float(second)] = own_s * (1 + (second % 3 - 1) / 10)
    return series("apiserver_readyz_s", source, readings)


def seen(facts: Sequence[Fact] = FACTS, *found: Series) -> PhaseEvidence:
    return phase("memory", [held(facts)], found or [api()])


def without(*topics: str) -> tuple[Fact, ...]:
    return tuple(fact for fact in FACTS if fact.topic not in topics)


def figures(result: PhaseResult) -> dict[str, float | None]:
    return {one.name: one.value for one in result.figures}


def test_memory_that_is_held_without_a_victim_passes() -> None:
    result = judge(seen())
    assert (result.verdict, result.reasons) == (Verdict.PASS, ())
    assert result.measured == "4 GiB held on 2 nodes for 20 s"
    assert result.findings == ()
    found = figures(result)
    assert found["at 4 GiB: held_s"] == HOLD_S
    assert (found["at 4 GiB: oom_kills_count"], found["at 4 GiB: evictions_count"]) == (0, 0)
    assert found["at 4 GiB: available_held_bytes"] == 2 * GIB
    assert found["apiserver_readyz_ratio"] == pytest.approx(1.0, abs=0.05)
    for at in ("quiet", "at 4 GiB"):
        assert found[f"{at}: apiserver_readyz_p50_s"] == 0.1


@pytest.mark.parametrize(
    ("after", "message"),
    [
        ({"memory_pressure": True}, "n1 came under MemoryPressure"),
        ({"ready": False}, "n1 is no longer ready"),
        (
            {"oom_kills": 4, "killed": ["node etcd[9]"]},
            "n1: out of memory: the kernel killed etcd[9]",
        ),
    ],
)
def test_a_node_that_ran_out_fails_the_phase(after: Data, why: str) -> None:
    result = judge(seen((*FACTS, *looks("n1", after))))
    assert (result.verdict, result.binds) == (Verdict.FAIL, "memory")
    assert [one.text for one in result.findings] == [f"step 0: {why}"]
    assert result.findings[0].code == "node-out-of-memory"


def test_what_was_so_before_is_not_due_to_the_load() -> None:
    ill = {"memory_pressure": True, "ready": False}
    facts = (
        *FACTS,
        *looks("n3", {**ill, "killed": ["node a[1]"]}, {**ill, "killed": ["node a[1]"]}),
    )
    assert judge(seen(facts)).verdict is Verdict.PASS


@pytest.mark.parametrize(
    ("reason", "message", "verdict"),
    [
        ("Evicted", "The node was low on resource: memory.", Verdict.FAIL),
        ("Evicted", "The node was low on resource: ephemeral-storage.", Verdict.PASS),
        ("SystemOOM", "System OOM encountered, victim process: java, pid: 7", Verdict.FAIL),
        ("NodeHasSufficientMemory", "Node n1 status is now: NodeHasSufficientMemory", Verdict.PASS),
    ],
)
def test_events_tell_of_victims_anywhere(reason: str, message: str, verdict: Verdict) -> None:
    event = {"reason": reason, "name": "shop/web", "message": message, "count": 1}
    told = Fact(51.0, "events", {"when": "after", "found": [event]})
    assert judge(seen((*without("events"), told))).verdict is verdict


def test_load_that_was_evicted_fails_the_phase_and_not_only_its_step() -> None:
    why = "Evicted: The node was low on resource: memory."
    own = held()
    ended = LoadResult("n1", Verdict.UNKNOWN, {}, (why,))
    result = judge(phase("memory", [replace(own, results=(ended, own.results[1]))], [api()]))
    assert result.verdict is Verdict.FAIL
    assert result.reasons == (f"step 0: n1: {why}",)
    assert result.measured == "0 of 1 steps completed"


def test_a_run_that_was_stopped_says_so_and_no_more() -> None:
    own = replace(held(without("events")), stopped=True)
    result = judge(phase("memory", [own], [api()]))
    assert (result.verdict, result.reasons) == (
        Verdict.UNKNOWN,
        ("step 0: the run was stopped during this step",),
    )


def test_load_that_was_killed_for_memory_is_no_pass_whatever_it_wrote() -> None:
    own = held()
    killed = LoadResult("n1", Verdict.UNKNOWN, {}, ("OOMKilled",))
    result = judge(phase("memory", [replace(own, results=(killed, own.results[1]))], [api()]))
    assert (result.verdict, result.reasons) == (Verdict.UNKNOWN, ("step 0: n1: OOMKilled",))


def test_a_victim_of_its_own_limit_is_told_and_does_not_count() -> None:
    facts = (*FACTS, *looks("n1", {"oom_kills": 5, "killed": ["own java[7]", "own java[8]"]}))
    result = judge(seen(facts))
    assert result.verdict is Verdict.PASS
    assert result.findings[0].text == "n1: java[7] was OOM-killed at its memory limit"
    assert figures(result)["at 4 GiB: oom_kills_count"] == 2


def test_a_victim_that_nobody_knows_is_a_doubt() -> None:
    result = judge(seen((*FACTS, *looks("n1", {"oom_kills": 5}))))
    assert result.verdict is Verdict.UNKNOWN
    assert result.reasons == ("step 0: n1: the kernel OOM-killed 2 unidentified processes",)


def test_less_than_was_asked_for_is_no_measurement() -> None:
    result = judge(phase("memory", [held(written_bytes=3 * GIB)], [api()]))
    assert result.verdict is Verdict.UNKNOWN
    assert result.reasons[0] == "step 0: n1: only 3 GiB of 4 GiB were written"


@pytest.mark.parametrize(
    ("facts", "reason"),
    [
        (without("load"), "the requested amount of memory is unknown"),
        (without("events"), "evictions are unknown: events were not queried"),
        (
            (*without("events"), Fact(51.0, "events", {"found": None, "problem": "403"})),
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
        (
            (*FACTS, *looks("n1", {"oom_kills": 0})),
            "OOM kills on n1 are unknown: the query timed out",
        ),
    ],
    ids=["load", "events", "forbidden", "silent", "late", "rebooted"],
)
def test_what_is_not_known_is_no_pass(facts: Sequence[Fact], doubt: str) -> None:
    result = judge(seen(facts))
    assert result.verdict is Verdict.UNKNOWN
    assert f"step 0: {doubt}" in result.reasons


def test_an_api_that_becomes_slow_fails_the_phase() -> None:
    result = judge(seen(FACTS, api(0.26)))
    assert result.verdict is Verdict.FAIL
    assert result.findings[0].text == "requests to n1 take 2.6 times as long while 4 GiB are held"
    assert figures(result)["apiserver_readyz_ratio"] == pytest.approx(2.6, abs=0.1)


def test_an_api_that_stays_slow_leaves_the_phase_open() -> None:
    result = judge(seen(FACTS, api(0.1, 0.3)))
    assert result.verdict is Verdict.UNKNOWN
    assert "3 times as long 40 s after the load" in result.reasons[0]


def test_without_quiet_times_nothing_is_compared() -> None:
    for quiet in ("before", "after"):
        result = judge(replace(seen(), **{quiet: None}))  # type: ignore[arg-type]
        assert result.verdict is Verdict.UNKNOWN
        assert any(quiet in reason for reason in result.reasons)
    assert judge(phase("memory", [held()])).reasons == ("API latency was not measured",)


def test_who_acts_when_memory_runs_out_is_a_finding_for_all_nodes_alike() -> None:
    reason = "no memory.available: the OOM killer runs first"
    setup = {"severity": "serious", "setting": "evictionHard", "reason": reason, "fix": "do it"}
    facts = [Fact(30.0, "setup", {"node": node, **setup}) for node in NODES]
    result = judge(seen((*FACTS, *facts)))
    assert result.verdict is Verdict.PASS
    (found,) = result.findings
    assert (found.severity, found.text) == (Verdict.FAIL, f"n1, n2: {reason}")
    assert found.advice == "do it"


def test_the_worst_comes_first() -> None:
    setups = [
        Fact(30.0, "setup", {"node": node, "severity": severity, "reason": severity, "fix": ""})
        for node, severity in (("n1", "good"), ("n2", "unknown"), ("n3", "serious"))
    ]
    found = judge(seen((*FACTS, *setups))).findings
    assert [one.text for one in found] == [
        "n3: serious",
        "n2: could not determine the out-of-memory behaviour: unknown",
        "n1: good",
    ]


def test_a_leader_that_moves_voids_the_step() -> None:
    moves = series("etcd_leader_changes_count", "n1", {40.0: 1.0})
    result = judge(seen(FACTS, api(), moves))
    assert (result.verdict, result.reasons) == (
        Verdict.UNKNOWN,
        ("step 0: etcd's leader changed",),
    )


def without_latency(facts=FACTS):
    """A phase that opts out of the latency comparison, with an API that is 3 times slower."""
    opted_out = replace(held(facts), params={"compare_latency": False})
    return phase("memory", [opted_out], [api(during_s=0.3, after_s=0.3)])


def test_latency_is_left_out_of_the_verdict_when_the_phase_opts_out():
    assert judge(seen(FACTS, api(during_s=0.3, after_s=0.3))).verdict is Verdict.FAIL
    result = judge(without_latency())
    assert (result.verdict, result.reasons) == (Verdict.PASS, ())
    assert "API" not in result.limit
    assert [finding.severity for finding in result.findings] == [Verdict.UNKNOWN]


def test_kills_and_missing_answers_still_count_without_the_latency_comparison():
    killed = looks("n1", {"oom_kills": 4, "killed": ["node etcd[9]"]})
    assert judge(without_latency((*FACTS, *killed))).verdict is Verdict.FAIL
    assert judge(without_latency(without("events"))).verdict is Verdict.UNKNOWN
