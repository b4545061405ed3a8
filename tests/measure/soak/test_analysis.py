"""Evaluating a soak, from evidence with a known answer."""

from collections.abc import Callable, Sequence
from dataclasses import replace

import pytest

from stressor.base.common.results import PhaseResult
from stressor.base.model.outcomes import LoadResult, Verdict
from stressor.base.model.signals import API_ENDPOINT_SOURCE as ENDPOINT
from stressor.base.stats.inference import draw_uniform
from stressor.measure.registry import evaluate_phase
from stressor.measure.workloads.base.analysis import PhaseEvidence, SignalSeries, StepEvidence, StepFact, TimeWindow
from stressor.measure.workloads.base.readiness import STARTS_AFTER_TOPIC, STARTS_BEFORE_TOPIC
from tests.support.phase_evidence import build_phase, build_series, build_step

NODES = ("n1", "n2")
HELD = TimeWindow(30.0, 210.0)
END_S = 240
PROCESSES = {"n1": "7 100", "n2": "8 100"}


def build_node_facts(node: str, kills: int = 3, killed: Sequence[str] = ()) -> tuple[StepFact, ...]:
    healthy_state = {"node": node, "ready": True, "memory_pressure": False, "oom_kills": 3, "killed": []}
    after = {**healthy_state, "when": "after", "oom_kills": kills, "killed": list(killed)}
    return StepFact(29.0, "node", {**healthy_state, "when": "before"}), StepFact(212.0, "node", after)


FACTS = (
    *build_node_facts("n1"),
    *build_node_facts("n2"),
    StepFact(212.0, "events", {"when": "after", "found": []}),
    StepFact(29.0, STARTS_BEFORE_TOPIC, PROCESSES),
    StepFact(212.0, STARTS_AFTER_TOPIC, PROCESSES),
)


def build_noisy_series(signal: str, source: str, value: Callable[[float], float | None]) -> SignalSeries:
    """Build one reading per second, with 10 % noise."""
    values = {float(at): value(float(at)) for at in range(END_S + 1)}
    scattered = {
        at: entry if entry is None else entry * (1 + (int(at) * 7 % 5 - 2) / 20) for at, entry in values.items()
    }
    return build_series(signal, source, scattered)


def build_drift(times: float, base_s: float = 0.02) -> Callable[[float], float]:
    """Return a latency that grows from `base_s` by the factor `times` under load, then drops back."""

    def value(at_s: float) -> float:
        on = HELD.from_s <= at_s <= HELD.to_s
        return base_s * (times ** ((at_s - HELD.from_s) / HELD.length_s) if on else 1.0)

    return value


def build_ready_series(source: str, *bad_s: float, value: float | None = 0.0) -> SignalSeries:
    values = {float(at): value if at in bad_s else 1.0 for at in range(END_S + 1)}
    return build_series("apiserver_ready", source, values)


def build_healthy_signals() -> dict[tuple[str, str], SignalSeries]:
    signals = [
        entry
        for node in NODES
        for entry in (
            build_noisy_series("apiserver_readyz_s", node, build_drift(1.0)),
            build_noisy_series("etcd_wal_fsync_mean_s", node, build_drift(1.0, 0.002)),
            build_noisy_series("psi_cpu_some_ratio", node, lambda _: 0.2),
            build_ready_series(node),
        )
    ]
    return {(entry.signal, entry.source): entry for entry in signals}


def build_soak(
    *changed: SignalSeries, facts: Sequence[StepFact] = FACTS, held: TimeWindow | None = HELD
) -> PhaseEvidence:
    """Build three minutes of load on a healthy cluster, with the `changed` series replaced."""
    signals = build_healthy_signals() | {(entry.signal, entry.source): entry for entry in changed}
    soak_step = replace(build_step(0, NODES), held=held, facts=tuple(facts))
    evidence = build_phase("soak", [soak_step], tuple(signals.values()))
    return replace(evidence, after=TimeWindow(213.0, float(END_S)))


def replace_step(evidence: PhaseEvidence, **changes: object) -> PhaseEvidence:
    changed: StepEvidence = replace(evidence.steps[0], **changes)  # type: ignore[arg-type]
    return replace(evidence, steps=(changed,))


def list_failure_texts(result: PhaseResult) -> list[str]:
    return [entry.text for entry in result.findings if entry.severity is Verdict.FAIL]


def build_workers_only_soak(*changed: SignalSeries) -> PhaseEvidence:
    """The only API series are the endpoint's, and no etcd or API server process is visible."""
    endpoint = (build_noisy_series("apiserver_readyz_s", ENDPOINT, build_drift(1.0)), build_ready_series(ENDPOINT))
    series = {(entry.signal, entry.source): entry for entry in (*endpoint, *changed)}
    return replace(build_soak(facts=FACTS[:-2]), series=series, workers_only=True)


def test_workers_only_soak_passes_without_etcd_and_claims_nothing_about_it() -> None:
    evidence = build_workers_only_soak(build_ready_series(ENDPOINT, 100.0, value=None))
    result = evaluate_phase(evidence)
    assert (result.verdict, result.limit) == (Verdict.PASS, "no flap, leaks not checked: that needs 6h at one level")
    assert "control-plane-not-watched" in [finding.code for finding in result.findings]
    assert "no readings for fsyncs of the etcd" in evaluate_phase(replace(evidence, workers_only=False)).reasons


@pytest.mark.parametrize(
    "series",
    [
        build_ready_series(ENDPOINT, 100.0, 101.0, 102.0),
        build_noisy_series("etcd_wal_fsync_mean_s", "bystander", build_drift(4.0, 0.005)),
    ],
    ids=["endpoint-outage", "bystander-drift"],
)
def test_workers_only_soak_fails_on_what_it_can_see(series: SignalSeries) -> None:
    assert evaluate_phase(build_workers_only_soak(series)).verdict is Verdict.FAIL


def test_unchanged_cluster_is_stable() -> None:
    result = evaluate_phase(build_soak())
    assert (result.verdict, result.reasons) == (Verdict.PASS, ())
    assert [entry.code for entry in result.findings] == ["soak-too-short"]
    assert result.measured == "stable over 180 s, API latency not judged"
    assert result.confidence == "2 of 2 latencies compared"
    measurements = {(entry.name, entry.source): entry for entry in result.measurements}
    drift_ratio = measurements["apiserver_readyz_drift_ratio", "answers of the API on n1"]
    assert drift_ratio.value == pytest.approx(1.0, abs=0.05)
    assert drift_ratio.n == 61
    assert measurements["last third: psi_cpu_some_ratio", "the kernel of n1"].value == 0.2


@pytest.mark.parametrize(("is_stored", "verdict"), [(False, Verdict.PASS), (True, Verdict.FAIL)])
def test_i12_drift_of_readyz_is_judged_only_in_a_stored_run(is_stored: bool, verdict: Verdict) -> None:
    phase = build_soak(build_noisy_series("apiserver_readyz_s", "n2", build_drift(4.0, 0.05)))
    result = evaluate_phase(replace(phase, has_readyz_figures=is_stored))
    assert result.verdict is verdict
    assert result.measured.endswith("API latency not judged") is not is_stored
    assert result.findings[0].text.startswith("answers of the API on n2 took 2.5 times as long")


def test_stored_soak_without_readings_of_readyz_stays_inconclusive() -> None:
    phase = build_soak()
    series = {key: entry for key, entry in phase.series.items() if entry.signal != "apiserver_readyz_s"}
    assert evaluate_phase(replace(phase, series=series)).verdict is Verdict.PASS
    assert evaluate_phase(replace(phase, series=series, has_readyz_figures=True)).verdict is Verdict.UNKNOWN


def test_fsync_latency_that_quadruples_fails() -> None:
    subject = "fsyncs of the etcd on n2"
    result = evaluate_phase(build_soak(build_noisy_series("etcd_wal_fsync_mean_s", "n2", build_drift(4.0, 0.005))))
    assert (result.verdict, result.bottleneck) == (Verdict.FAIL, subject)
    assert result.measured == "not stable over 180 s, API latency not judged"
    (text,) = list_failure_texts(result)
    assert text.startswith(f"{subject} took 2.5 times as long in the last third as in the first")


def test_small_drift_is_reported_and_passes() -> None:
    result = evaluate_phase(build_soak(build_noisy_series("apiserver_readyz_s", "n1", build_drift(1.3))))
    assert result.verdict is Verdict.PASS
    finding, _ = result.findings
    assert "1.2 times as long" in finding.text
    assert finding.code == "latency-drift-minor"


def test_very_noisy_latency_is_unknown() -> None:
    noise = draw_uniform(1, END_S)
    wild = build_noisy_series("etcd_wal_fsync_mean_s", "n1", lambda at: 0.02 * 50 ** noise[int(at / 5)])
    result = evaluate_phase(build_soak(wild))
    assert result.verdict is Verdict.UNKNOWN
    (reason,) = result.reasons
    assert reason.startswith("fsyncs of the etcd on n1: ")
    assert reason.endswith("which is inconclusive")


def test_short_soak_gives_one_reason_per_signal() -> None:
    result = evaluate_phase(build_soak(held=TimeWindow(30.0, 60.0)))
    assert result.verdict is Verdict.UNKNOWN
    assert result.reasons == ("fsyncs of the etcd on n1, n2: only 11 readings in a third of the time (minimum 18)",)


def test_an_api_server_that_flaps_is_not_stable() -> None:
    result = evaluate_phase(build_soak(build_ready_series("n1", 100.0, 101.0, 102.0, 103.0)))
    assert result.verdict is Verdict.FAIL
    assert list_failure_texts(result) == [
        "API servers reported not ready: n1 for 4 s, starting at 100 s; none was restarted"
    ]


def test_a_restarted_api_server_is_not_stable_however_quick_it_was() -> None:
    facts = (*FACTS[:-1], StepFact(212.0, STARTS_AFTER_TOPIC, {**PROCESSES, "n2": "9 4200"}))
    result = evaluate_phase(build_soak(facts=facts))
    assert (result.verdict, list_failure_texts(result)) == (Verdict.FAIL, ["API servers were restarted: n2"])


def test_i4_readiness_gap_without_process_facts_is_unknown() -> None:
    without_processes = FACTS[:-2]
    assert evaluate_phase(build_soak(facts=without_processes)).verdict is Verdict.PASS, "it answered every second"
    result = evaluate_phase(build_soak(build_ready_series("n1", 100.0, 101.0, value=None), facts=without_processes))
    assert result.verdict is Verdict.UNKNOWN
    assert result.reasons == ("API servers were briefly unavailable, and it is unknown whether one restarted",)


def test_leader_change_fails_without_invalidating_step() -> None:
    leads = build_series("etcd_is_leader", "n1", {at: float(at < 100) for at in map(float, range(END_S))})
    result = evaluate_phase(build_soak(leads))
    assert (result.verdict, result.reasons) == (Verdict.FAIL, ())
    assert list_failure_texts(result) == ["step 0: etcd's leader moved under load, at 00:01:40 UTC"]


def test_node_oom_kill_fails_and_unidentified_kill_is_unknown() -> None:
    result = evaluate_phase(build_soak(facts=(*FACTS, *build_node_facts("n1", 4, ["node etcd[9]"]))))
    assert list_failure_texts(result) == ["step 0: n1: out of memory: the kernel killed etcd[9]"]
    result = evaluate_phase(build_soak(facts=(*FACTS, *build_node_facts("n1", 4))))
    assert result.verdict is Verdict.UNKNOWN


def test_stopped_soak_is_unknown_unless_it_drifted() -> None:
    stopped = replace_step(build_soak(), stopped=True, results=(), facts=())
    result = evaluate_phase(stopped)
    assert result.verdict is Verdict.UNKNOWN
    assert result.reasons[0] == "step 0: the run was stopped during this step"
    assert result.confidence == "2 of 2 latencies compared"
    drifted = build_soak(build_noisy_series("etcd_wal_fsync_mean_s", "n1", build_drift(4.0, 0.005)))
    result = evaluate_phase(replace_step(drifted, stopped=True, results=(), facts=()))
    assert result.verdict is Verdict.FAIL


def test_load_that_ended_early_is_unknown() -> None:
    early = LoadResult("n1", Verdict.UNKNOWN, {}, ("ended early: ran 2.0 s of 180.0 s",))
    evidence = build_soak()
    result = evaluate_phase(replace_step(evidence, results=(early, evidence.steps[0].results[1])))
    assert (result.verdict, result.reasons) == (Verdict.UNKNOWN, ("step 0: n1: ended early: ran 2.0 s of 180.0 s",))


def test_i4_missing_signal_is_unknown() -> None:
    evidence = build_soak()
    blind = replace(evidence, series={key: s for key, s in evidence.series.items() if "etcd" not in key[0]})
    result = evaluate_phase(blind)
    assert (result.verdict, result.reasons) == (Verdict.UNKNOWN, ("no readings for fsyncs of the etcd",))


def test_long_soak_warns_that_eviction_events_expire() -> None:
    (finding,) = (
        entry
        for entry in evaluate_phase(build_soak(held=TimeWindow(30.0, 30.0 + 7200.0))).findings
        if entry.severity is Verdict.UNKNOWN and "evictions" in entry.text
    )
    assert finding.code == "eviction-events-expired"


def test_node_that_only_lost_readiness_is_not_out_of_memory() -> None:
    unready = StepFact(212.0, "node", {"node": "n1", "when": "after", "ready": False})
    result = evaluate_phase(build_soak(facts=(*FACTS, unready)))
    assert [finding.code for finding in result.findings if finding.severity is Verdict.FAIL] == ["node-not-ready"]
