"""Evaluating etcd write throughput, database growth and API readiness."""

from collections.abc import Mapping, Sequence
from dataclasses import replace

from stressor.core.evidence import Fact, Series, StepEvidence
from stressor.core.findings import PhaseResult
from stressor.findings import judge
from stressor.model import LoadResult, Verdict
from tests.findings.phases import phase, series, step

SECONDS = [float(second) for second in range(200)]
READY = series("apiserver_ready", "n1", dict.fromkeys(SECONDS, 1.0))
LEADS = series("etcd_is_leader", "n1", dict.fromkeys(SECONDS, 1.0))
GOOD = {
    "etcd_writes_per_s": 149.0,
    "etcd_write_slowest_s": 0.09,
    "etcd_write_stddev_s": 0.01,
    "etcd_write_error_count": 0.0,
}
SLOW = GOOD | {"etcd_writes_per_s": 105.0, "etcd_write_slowest_s": 0.8}
EMPTY = Fact(50.0, "etcd_keys", {"prefix": "/stressor/r1/", "left": 0})


def tried(index: int, metrics: Mapping[str, float], load: str = "s") -> StepEvidence:
    return replace(step(index, ["n1"], {"load": load}, metrics), facts=(EMPTY,))


def judged(steps: Sequence[StepEvidence], *found: Series) -> PhaseResult:
    return judge(phase("control_plane", steps, [READY, LEADS, *found]))


def db(size_mib: float, in_use_mib: float, when: str) -> Fact:
    size_bytes, in_use_bytes = int(size_mib * 2**20), int(in_use_mib * 2**20)
    row = {"member": "n1", "size_bytes": size_bytes, "in_use_bytes": in_use_bytes}
    return Fact(30.0, f"etcd_db_{when}", {"cluster": "prod", "run": "r1", "members": [row]})


def test_etcd_that_carries_the_least_passes() -> None:
    result = judged([tried(0, GOOD)])
    assert result.verdict is Verdict.PASS
    assert result.measured == "149 of 150 writes/s (99%)"
    assert result.limit == "90% of 150 writes/s, none above 0.5 s, API ready"
    assert result.findings == ()


def test_the_cluster_of_the_field_report_fails_because_of_its_disk() -> None:
    flushes = series("etcd_wal_fsync_mean_s", "n1", dict.fromkeys(SECONDS, 0.043))
    better = SLOW | {"etcd_writes_per_s": 109.0}
    result = judged([tried(0, better), tried(1, SLOW)], flushes)
    assert result.verdict is Verdict.FAIL
    assert result.measured == "105 of 150 writes/s (70%)"
    assert result.binds == "etcd's disk: fsync takes 43 ms on n1"
    assert result.findings[0].severity is Verdict.FAIL
    told = [one.text for one in result.findings]
    assert "109 writes/s (minimum 135); slowest write 0.80 s" in told[0]
    assert "105 writes/s (minimum 135); slowest write 0.80 s" in told[1]


def test_a_disk_that_is_quick_is_not_what_holds_writes_back() -> None:
    flushes = series("etcd_wal_fsync_mean_s", "n1", dict.fromkeys(SECONDS, 0.002))
    follower = series("etcd_wal_fsync_mean_s", "n2", dict.fromkeys(SECONDS, 0.2))
    result = judged([tried(0, SLOW)], flushes, follower)
    assert result.binds == "not the disk: fsync takes 2 ms on n1"
    assert "SSD" not in result.findings[0].advice
    assert "CPU" in result.findings[0].advice


def test_the_disk_of_a_bystander_is_not_that_of_the_leader() -> None:
    """The bystander leads a different etcd cluster."""
    flushes = series("etcd_wal_fsync_mean_s", "n1", dict.fromkeys(SECONDS, 0.002))
    theirs = series("etcd_wal_fsync_mean_s", "b1", dict.fromkeys(SECONDS, 0.124))
    one = replace(tried(0, SLOW), facts=(EMPTY, db(12, 10, "before")))
    result = judged([one], flushes, theirs, replace(LEADS, source="b1"))
    assert result.binds == "not the disk: fsync takes 2 ms on n1"


def test_a_larger_load_that_is_not_carried_is_good_to_know() -> None:
    larger = GOOD | {"etcd_writes_per_s": 620.0}
    result = judged([tried(0, GOOD), tried(1, larger, "m")])
    assert result.verdict is Verdict.PASS
    assert result.measured == "149 of 150 writes/s (99%), 620 of 1000 writes/s (62%)"
    (told,) = result.findings
    assert told.severity is Verdict.PASS
    assert told.code == "etcd-write-rate-not-sustained"
    assert "620 writes/s (minimum 900)" in told.text
    assert judged([tried(0, larger, "m")]).verdict is Verdict.FAIL


def test_one_try_of_several_that_falls_short_is_a_fail() -> None:
    assert judged([tried(0, GOOD), tried(1, SLOW)]).verdict is Verdict.FAIL


def test_i4_a_void_step_is_no_measurement() -> None:
    cut = replace(tried(0, {}), results=(LoadResult("n1", Verdict.UNKNOWN, {}, ("cut",)),))
    result = judged([cut])
    assert (result.verdict, result.measured) == (Verdict.UNKNOWN, "no valid step")
    assert result.reasons == ("step 0: n1: cut",)


def test_a_disk_that_had_the_load_stopped_is_a_fail_without_a_figure() -> None:
    cut = replace(tried(0, {}), results=(), stopped=True)
    slow = series("etcd_wal_fsync_slow_count", "n2", {at: float(at == 48) for at in SECONDS})
    result = judged([cut], slow)
    assert (result.verdict, result.measured) == (Verdict.FAIL, "no valid step")
    assert result.findings[0].code == "etcd-fsync-stalled"
    assert result.findings[0].text.endswith(" on n2")
    assert judged([cut]).verdict is Verdict.UNKNOWN, "an operator may have stopped it"
    assert judged([tried(0, GOOD)], slow).findings == ()


def test_servers_that_were_out_of_service_fail_a_phase_whose_writes_were_carried() -> None:
    bad = {at: 0.0 if 40 <= at < 46 else 1.0 for at in SECONDS}
    result = judged([tried(0, GOOD)], series("apiserver_ready", "n2", bad))
    assert result.verdict is Verdict.FAIL
    assert "n2 for 6 s" in result.findings[0].text
    assert result.measured == "149 of 150 writes/s (99%), API not ready for 6 s"


def test_the_room_that_comes_back_is_said_with_the_commands() -> None:
    one = replace(tried(0, GOOD), facts=(EMPTY, db(12, 10, "before"), db(39, 38, "after")))
    result = judged([one])
    (told,) = result.findings
    assert told.code == "etcd-db-grown"
    assert "from 12 to 39 MiB" in told.text
    assert "about 29 MiB" in told.text
    assert told.advice == (
        "stressor etcd compact --cluster prod --confirm prod, then stressor etcd defrag --cluster prod --confirm prod"
    )
    assert result.verdict is Verdict.PASS


def test_room_that_was_given_back_is_proven_by_the_files_size() -> None:
    back = db(13, 12, "given_back")
    one = replace(tried(0, GOOD), facts=(EMPTY, db(12, 10, "before"), db(39, 38, "after"), back))
    result = judged([one])
    (told,) = result.findings
    assert told.text.endswith("from 12 to 39 MiB; after defragmentation it is 13 MiB")
    assert told.advice == ""
    figures = {one.name: one.value for one in result.figures}
    assert figures["etcd_db_given_back_bytes"] == 26 * 2**20


def test_a_small_db_is_not_told_as_none() -> None:
    facts = (EMPTY, db(2.14, 0.3, "before"), db(43.7, 43.0, "after"), db(0.42, 0.4, "given_back"))
    (told,) = judged([replace(tried(0, GOOD), facts=facts)]).findings
    assert told.text.endswith("from 2.1 to 44 MiB; after defragmentation it is 0.4 MiB")


def test_i4_keys_that_nobody_has_seen_gone_are_told() -> None:
    one = replace(tried(0, GOOD), facts=(db(12, 10, "before"),))
    (told,) = judged([one]).findings
    assert told.severity is Verdict.UNKNOWN
    assert told.advice == "stressor cleanup --run r1"


def test_i4_writes_alone_are_no_pass() -> None:
    alone = phase("control_plane", [tried(0, GOOD)], [LEADS])
    assert judge(alone).verdict is Verdict.UNKNOWN


def test_the_own_client_is_named_and_needs_no_guard_to_see_it() -> None:
    metrics = GOOD | {"hop_mean_s": 0.004, "hop_slowest_s": 0.03}
    own = replace(tried(0, metrics), params={"client": "gateway"}, seen={})
    result = judged([own])
    assert result.verdict is Verdict.PASS
    assert result.figures[0].source.startswith("own client over the JSON gateway, SSH hop included")
    assert "SSH hop, which took 4 ms on average and 30 ms at most" in result.findings[0].text
    assert judged([replace(own, facts=())]).findings[0].code == "etcd-keys-left-behind"
