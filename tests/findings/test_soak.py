"""Evaluating a soak, from evidence with a known answer."""

from collections.abc import Callable, Sequence
from dataclasses import replace

import pytest

from stressor.core.chance import numbers
from stressor.core.evidence import Fact, PhaseEvidence, Series, StepEvidence, Window
from stressor.core.findings import PhaseResult
from stressor.findings import judge
from stressor.findings.readiness import STARTS_AFTER, STARTS_BEFORE
from stressor.model import LoadResult, Verdict
from tests.findings.phases import phase, series, step

NODES = ("n1", "n2")
HELD = Window(30.0, 210.0)
END_S = 240
PROCESSES = {"n1": "7 100", "n2": "8 100"}


def looks(node: str, kills: int = 3, killed: Sequence[str] = ()) -> tuple[Fact, ...]:
    well = {"node": node, "ready": True, "memory_pressure": False, "oom_kills": 3, "killed": []}
    after = {**well, "when": "after", "oom_kills": kills, "killed": list(killed)}
    return Fact(29.0, "node", {**well, "when": "before"}), Fact(212.0, "node", after)


FACTS = (
    *looks("n1"),
    *looks("n2"),
    Fact(212.0, "events", {"when": "after", "found": []}),
    Fact(29.0, STARTS_BEFORE, PROCESSES),
    Fact(212.0, STARTS_AFTER, PROCESSES),
)


def readings(signal: str, source: str, value: Callable[[float], float | None]) -> Series:
    """Build one reading per second, with 10 % noise."""
    found = {float(at): value(float(at)) for at in range(END_S + 1)}
    scattered = {at: one if one is None else one * (1 + (int(at) * 7 % 5 - 2) / 20) for at, one in found.items()}
    return series(signal, source, scattered)


def creeping(times: float, base_s: float = 0.02) -> Callable[[float], float]:
    """Return a latency that grows from `base_s` by the factor `times` under load, then drops back."""

    def value(at_s: float) -> float:
        on = HELD.from_s <= at_s <= HELD.to_s
        return base_s * (times ** ((at_s - HELD.from_s) / HELD.length_s) if on else 1.0)

    return value


def ready(source: str, *bad_s: float, value: float | None = 0.0) -> Series:
    found = {float(at): value if at in bad_s else 1.0 for at in range(END_S + 1)}
    return series("apiserver_ready", source, found)


def healthy() -> dict[tuple[str, str], Series]:
    found = [
        one
        for node in NODES
        for one in (
            readings("apiserver_readyz_s", node, creeping(1.0)),
            readings("etcd_wal_fsync_mean_s", node, creeping(1.0, 0.002)),
            readings("psi_cpu_some_ratio", node, lambda _: 0.2),
            ready(node),
        )
    ]
    return {(one.signal, one.source): one for one in found}


def soaked(*changed: Series, facts: Sequence[Fact] = FACTS, held: Window | None = HELD) -> PhaseEvidence:
    """Build three minutes of load on a healthy cluster, with the `changed` series replaced."""
    found = healthy() | {(one.signal, one.source): one for one in changed}
    own = replace(step(0, NODES), held=held, facts=tuple(facts))
    whole = phase("soak", [own], tuple(found.values()))
    return replace(whole, after=Window(213.0, float(END_S)))


def only(one: PhaseEvidence, **changes: object) -> PhaseEvidence:
    changed: StepEvidence = replace(one.steps[0], **changes)  # type: ignore[arg-type]
    return replace(one, steps=(changed,))


def failures(result: PhaseResult) -> list[str]:
    return [one.text for one in result.findings if one.severity is Verdict.FAIL]


def test_a_cluster_that_stays_as_it_was_is_stable() -> None:
    result = judge(soaked())
    assert (result.verdict, result.reasons) == (Verdict.PASS, ())
    assert [one.code for one in result.findings] == ["soak-too-short"]
    assert result.measured == "stable over 180 s"
    assert result.confidence == "4 of 4 latencies compared"
    figures = {(one.name, one.source): one for one in result.figures}
    found = figures["apiserver_readyz_drift_ratio", "answers of the API on n1"]
    assert found.value == pytest.approx(1.0, abs=0.05)
    assert found.n == 61
    assert figures["last third: psi_cpu_some_ratio", "the kernel of n1"].value == 0.2


@pytest.mark.parametrize(
    ("signal", "base_s", "subject"),
    [
        ("apiserver_readyz_s", 0.02, "answers of the API on n2"),
        ("etcd_wal_fsync_mean_s", 0.002, "fsyncs of the etcd on n2"),
    ],
)
def test_a_latency_that_doubles_twice_is_a_drift(signal: str, base_s: float, told: str) -> None:
    result = judge(soaked(readings(signal, "n2", creeping(4.0, base_s))))
    assert (result.verdict, result.binds) == (Verdict.FAIL, told)
    assert result.measured == "not stable over 180 s"
    (text,) = failures(result)
    assert text.startswith(f"{told} took 2.5 times as long in the last third as in the first")


def test_a_small_drift_is_told_and_passes() -> None:
    result = judge(soaked(readings("apiserver_readyz_s", "n1", creeping(1.3))))
    assert result.verdict is Verdict.PASS
    found, _ = result.findings
    assert "1.2 times as long" in found.text
    assert found.code == "latency-drift-minor"


def test_what_scatters_too_much_is_neither_stable_nor_not() -> None:
    by_lot = numbers(1, END_S)
    wild = readings("apiserver_readyz_s", "n1", lambda at: 0.02 * 50 ** by_lot[int(at / 5)])
    result = judge(soaked(wild))
    assert result.verdict is Verdict.UNKNOWN
    (why,) = result.reasons
    assert why.startswith("answers of the API on n1: ")
    assert why.endswith("use a longer `hold`")


def test_a_soak_that_is_too_short_says_so_once_for_all() -> None:
    result = judge(soaked(held=Window(30.0, 60.0)))
    assert result.verdict is Verdict.UNKNOWN
    assert result.reasons == (
        "answers of the API on n1, n2: only 11 readings in a third of the time (minimum 18)",
        "fsyncs of the etcd on n1, n2: only 11 readings in a third of the time (minimum 18)",
    )


def test_an_api_server_that_flaps_is_not_stable() -> None:
    result = judge(soaked(ready("n1", 100.0, 101.0, 102.0, 103.0)))
    assert result.verdict is Verdict.FAIL
    assert failures(result) == ["API servers reported not ready: n1 for 4 s, starting at 100 s; none was restarted"]


def test_a_restarted_api_server_is_not_stable_however_quick_it_was() -> None:
    facts = (*FACTS[:-1], Fact(212.0, STARTS_AFTER, {**PROCESSES, "n2": "9 4200"}))
    result = judge(soaked(facts=facts))
    assert (result.verdict, failures(result)) == (
        Verdict.FAIL,
        ["API servers were restarted: n2"],
    )


def test_i4_a_gap_that_may_have_been_a_restart_is_no_pass() -> None:
    unasked = FACTS[:-2]
    assert judge(soaked(facts=unasked)).verdict is Verdict.PASS, "it answered every second"
    result = judge(soaked(ready("n1", 100.0, 101.0, value=None), facts=unasked))
    assert result.verdict is Verdict.UNKNOWN
    assert result.reasons == ("API servers were briefly unavailable, and it is unknown whether one restarted",)


def test_a_leader_that_moves_is_a_finding_and_voids_nothing() -> None:
    leads = series("etcd_is_leader", "n1", {at: float(at < 100) for at in map(float, range(END_S))})
    result = judge(soaked(leads))
    assert (result.verdict, result.reasons) == (Verdict.FAIL, ())
    assert failures(result) == ["step 0: etcd's leader moved under load"]


def test_a_victim_of_memory_is_not_stable_and_an_unknown_one_no_pass() -> None:
    result = judge(soaked(facts=(*FACTS, *looks("n1", 4, ["node etcd[9]"]))))
    assert failures(result) == ["step 0: n1: out of memory: the kernel killed etcd[9]"]
    result = judge(soaked(facts=(*FACTS, *looks("n1", 4))))
    assert result.verdict is Verdict.UNKNOWN


def test_a_soak_that_was_stopped_keeps_what_it_has_shown() -> None:
    stopped = only(soaked(), stopped=True, results=(), facts=())
    result = judge(stopped)
    assert result.verdict is Verdict.UNKNOWN
    assert result.reasons[0] == "step 0: the run was stopped during this step"
    assert result.confidence == "4 of 4 latencies compared"
    drifted = soaked(readings("etcd_wal_fsync_mean_s", "n1", creeping(4.0, 0.002)))
    result = judge(only(drifted, stopped=True, results=(), facts=()))
    assert result.verdict is Verdict.FAIL


def test_load_that_was_not_all_there_is_no_soak() -> None:
    early = LoadResult("n1", Verdict.UNKNOWN, {}, ("ended early: ran 2.0 s of 180.0 s",))
    one = soaked()
    result = judge(only(one, results=(early, one.steps[0].results[1])))
    assert (result.verdict, result.reasons) == (
        Verdict.UNKNOWN,
        ("step 0: n1: ended early: ran 2.0 s of 180.0 s",),
    )


def test_i4_signals_that_nobody_read_are_no_pass() -> None:
    one = soaked()
    blind = replace(one, series={key: s for key, s in one.series.items() if "etcd" not in key[0]})
    result = judge(blind)
    assert (result.verdict, result.reasons) == (
        Verdict.UNKNOWN,
        ("no readings for fsyncs of the etcd",),
    )


def test_evictions_of_a_long_soak_are_known_of_its_last_hour() -> None:
    (found,) = (
        one
        for one in judge(soaked(held=Window(30.0, 30.0 + 7200.0))).findings
        if one.severity is Verdict.UNKNOWN and "evictions" in one.text
    )
    assert found.code == "eviction-events-expired"
