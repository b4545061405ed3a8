"""Evaluating etcd write throughput, database growth and API readiness."""

from collections.abc import Mapping, Sequence
from dataclasses import replace

from stressor.base.common.results import PhaseResult
from stressor.base.model.outcomes import LoadResult, Verdict
from stressor.measure.registry import evaluate_phase
from stressor.measure.workloads.base.analysis import SignalSeries, StepEvidence, StepFact
from tests.support.phase_evidence import build_phase, build_series, build_step

SECONDS = [float(second) for second in range(200)]
READY = build_series("apiserver_ready", "n1", dict.fromkeys(SECONDS, 1.0))
LEADS = build_series("etcd_is_leader", "n1", dict.fromkeys(SECONDS, 1.0))
GOOD = {
    "etcd_writes_per_s": 149.0,
    "etcd_write_slowest_s": 0.09,
    "etcd_write_stddev_s": 0.01,
    "etcd_write_error_count": 0.0,
}
SLOW = GOOD | {"etcd_writes_per_s": 105.0, "etcd_write_slowest_s": 0.8}
EMPTY = StepFact(50.0, "etcd_keys", {"prefix": "/stressor/r1/", "left": 0})


def build_write_step(index: int, metrics: Mapping[str, float], load: str = "s") -> StepEvidence:
    return replace(build_step(index, ["n1"], {"load": load}, metrics), facts=(EMPTY,))


def evaluate_steps(steps: Sequence[StepEvidence], *signals: SignalSeries) -> PhaseResult:
    return evaluate_phase(build_phase("control_plane", steps, [READY, LEADS, *signals]))


def build_db_fact(size_mib: float, in_use_mib: float, when: str) -> StepFact:
    size_bytes, in_use_bytes = int(size_mib * 2**20), int(in_use_mib * 2**20)
    row = {"member": "n1", "size_bytes": size_bytes, "in_use_bytes": in_use_bytes}
    return StepFact(30.0, f"etcd_db_{when}", {"cluster": "prod", "run": "r1", "members": [row]})


def test_sustained_smallest_load_passes() -> None:
    result = evaluate_steps([build_write_step(0, GOOD)])
    assert result.verdict is Verdict.PASS
    assert result.measured == "149 of 150 writes/s (99%)"
    assert result.limit == "90% of 150 writes/s, none above 0.5 s, API ready"
    assert result.findings == ()


def test_low_rate_with_slow_fsyncs_fails_on_disk() -> None:
    fsyncs = build_series("etcd_wal_fsync_mean_s", "n1", dict.fromkeys(SECONDS, 0.043))
    better = SLOW | {"etcd_writes_per_s": 109.0}
    result = evaluate_steps([build_write_step(0, better), build_write_step(1, SLOW)], fsyncs)
    assert result.verdict is Verdict.FAIL
    assert result.measured == "105 of 150 writes/s (70%)"
    assert result.bottleneck == "etcd's disk: fsync takes 43 ms on n1"
    assert result.findings[0].severity is Verdict.FAIL
    texts = [finding.text for finding in result.findings]
    assert "109 writes/s (minimum 135); slowest write 0.80 s" in texts[0]
    assert "105 writes/s (minimum 135); slowest write 0.80 s" in texts[1]


def test_fast_leader_disk_is_not_the_bottleneck() -> None:
    fsyncs = build_series("etcd_wal_fsync_mean_s", "n1", dict.fromkeys(SECONDS, 0.002))
    follower = build_series("etcd_wal_fsync_mean_s", "n2", dict.fromkeys(SECONDS, 0.2))
    result = evaluate_steps([build_write_step(0, SLOW)], fsyncs, follower)
    assert result.bottleneck == "not the disk: fsync takes 2 ms on n1"
    assert "SSD" not in result.findings[0].advice
    assert "CPU" in result.findings[0].advice


def test_bystander_fsyncs_are_not_attributed_to_leader() -> None:
    """The bystander leads a different etcd cluster."""
    fsyncs = build_series("etcd_wal_fsync_mean_s", "n1", dict.fromkeys(SECONDS, 0.002))
    theirs = build_series("etcd_wal_fsync_mean_s", "b1", dict.fromkeys(SECONDS, 0.124))
    write_step = replace(build_write_step(0, SLOW), facts=(EMPTY, build_db_fact(12, 10, "before")))
    result = evaluate_steps([write_step], fsyncs, theirs, replace(LEADS, source="b1"))
    assert result.bottleneck == "not the disk: fsync takes 2 ms on n1"


def test_missed_larger_load_is_informational() -> None:
    larger = GOOD | {"etcd_writes_per_s": 620.0}
    result = evaluate_steps([build_write_step(0, GOOD), build_write_step(1, larger, "m")])
    assert result.verdict is Verdict.PASS
    assert result.measured == "149 of 150 writes/s (99%), 620 of 1000 writes/s (62%)"
    (finding,) = result.findings
    assert finding.severity is Verdict.PASS
    assert finding.code == "etcd-write-rate-limit-found"
    assert "620 writes/s (minimum 900)" in finding.text
    assert evaluate_steps([build_write_step(0, larger, "m")]).verdict is Verdict.FAIL


def test_one_failing_step_of_several_fails() -> None:
    assert evaluate_steps([build_write_step(0, GOOD), build_write_step(1, SLOW)]).verdict is Verdict.FAIL


def test_i4_invalid_step_is_unknown() -> None:
    cut = replace(build_write_step(0, {}), results=(LoadResult("n1", Verdict.UNKNOWN, {}, ("cut",)),))
    result = evaluate_steps([cut])
    assert (result.verdict, result.measured) == (Verdict.UNKNOWN, "no valid step")
    assert result.reasons == ("step 0: n1: cut",)


def test_step_stopped_for_slow_fsyncs_fails() -> None:
    cut = replace(build_write_step(0, {}), results=(), stopped=True)
    slow = build_series("etcd_wal_fsync_slow_count", "n2", {at: float(at == 48) for at in SECONDS})
    result = evaluate_steps([cut], slow)
    assert (result.verdict, result.measured) == (Verdict.FAIL, "no valid step")
    assert result.findings[0].code == "etcd-fsync-stalled"
    assert result.findings[0].text.endswith(" on n2")
    assert evaluate_steps([cut]).verdict is Verdict.UNKNOWN, "an operator may have stopped it"
    assert evaluate_steps([build_write_step(0, GOOD)], slow).findings == ()


def test_api_outage_fails_phase_despite_sustained_writes() -> None:
    bad = {at: 0.0 if 40 <= at < 46 else 1.0 for at in SECONDS}
    result = evaluate_steps([build_write_step(0, GOOD)], build_series("apiserver_ready", "n2", bad))
    assert result.verdict is Verdict.FAIL
    assert "n2 for 6 s" in result.findings[0].text
    assert result.measured == "149 of 150 writes/s (99%), API not ready for 6 s"


def test_db_growth_is_reported_with_reclaim_commands() -> None:
    write_step = replace(
        build_write_step(0, GOOD), facts=(EMPTY, build_db_fact(12, 10, "before"), build_db_fact(39, 38, "after"))
    )
    result = evaluate_steps([write_step])
    (finding,) = result.findings
    assert finding.code == "etcd-db-grown"
    assert "from 12 to 39 MiB" in finding.text
    assert "about 29 MiB" in finding.text
    assert finding.advice == (
        "`stressor etcd compact --cluster prod --confirm prod`, "
        "then `stressor etcd defrag --cluster prod --confirm prod`"
    )
    assert result.verdict is Verdict.PASS


def test_reclaimed_space_is_measured_from_db_size() -> None:
    back = build_db_fact(13, 12, "given_back")
    entry = replace(
        build_write_step(0, GOOD), facts=(EMPTY, build_db_fact(12, 10, "before"), build_db_fact(39, 38, "after"), back)
    )
    result = evaluate_steps([entry])
    (finding,) = result.findings
    assert finding.text.endswith("from 12 to 39 MiB; after defragmentation it is 13 MiB")
    assert finding.advice == ""
    values = {entry.name: entry.value for entry in result.measurements}
    assert values["etcd_db_given_back_bytes"] == 26 * 2**20


def test_small_db_size_keeps_one_decimal() -> None:
    facts = (
        EMPTY,
        build_db_fact(2.14, 0.3, "before"),
        build_db_fact(43.7, 43.0, "after"),
        build_db_fact(0.42, 0.4, "given_back"),
    )
    (finding,) = evaluate_steps([replace(build_write_step(0, GOOD), facts=facts)]).findings
    assert finding.text.endswith("from 2.1 to 44 MiB; after defragmentation it is 0.4 MiB")


def test_i4_unconfirmed_key_deletion_is_reported() -> None:
    write_step = replace(build_write_step(0, GOOD), facts=(build_db_fact(12, 10, "before"),))
    (finding,) = evaluate_steps([write_step]).findings
    assert finding.severity is Verdict.UNKNOWN
    assert finding.advice == "stressor cleanup --run r1"


def test_i4_missing_readiness_signal_is_unknown() -> None:
    alone = build_phase("control_plane", [build_write_step(0, GOOD)], [LEADS])
    assert evaluate_phase(alone).verdict is Verdict.UNKNOWN


def test_gateway_step_is_valid_without_guard_and_is_labelled() -> None:
    metrics = GOOD | {"hop_mean_s": 0.004, "hop_slowest_s": 0.03}
    gateway_step = replace(build_write_step(0, metrics), params={"client": "gateway"}, seen={})
    result = evaluate_steps([gateway_step])
    assert result.verdict is Verdict.PASS
    assert result.measurements[0].source.startswith("own client over the JSON gateway, SSH hop included")
    assert "SSH hop, which took 4 ms on average and 30 ms at most" in result.findings[0].text
    assert evaluate_steps([replace(gateway_step, facts=())]).findings[0].code == "etcd-keys-left-behind"


def test_capacity_lies_between_the_sustained_and_the_missed_load() -> None:
    capacity = evaluate_steps([build_write_step(0, GOOD), build_write_step(1, SLOW, "m")]).capacity
    assert capacity is not None
    assert (capacity.carried, capacity.exceeded) == (149, 1000)
    assert capacity.limited_by.startswith("105 writes/s (minimum 900)")
