"""Tests for the benchmark targets: the worst case decides, and a missing result never passes."""

from typing import Any

from bench.abort.judge import best_cold, targets, typical, worst

Trial = dict[str, Any]


def spread(median_ms: float | None, p99_ms: float | None, *, missing: int = 0) -> Trial:
    return {"median_ms": median_ms, "p99_ms": p99_ms, "max_ms": p99_ms, "missing": missing}


def trial(acked: Trial, emptied: Trial) -> Trial:
    return {"acked": acked, "emptied": emptied, "proven": None}


def client(kind: str, *trials: Trial) -> Trial:
    return {"kind": kind, "trials": list(trials)}


def document(count: str, **clients: Trial) -> Trial:
    names = {"paramiko": "stressor, armed, paramiko", "command": "ansible command"}
    size = {names.get(name, name): one for name, one in clients.items()}
    return {"sizes": {count: size}, "scenarios": {}, "cost": {}}


def judged(found: Trial, what: str) -> list[bool | None]:
    return [one.met for one in targets(found) if what in f"{one.what} {one.wanted}"]


QUICK = trial(spread(2.0, 4.0), spread(20.0, 40.0))


def test_times_of_several_trials_are_typical_by_median_and_worst_by_maximum() -> None:
    trials = [trial(spread(m, p), spread(1, 1)) for m, p in ((1, 9), (2, 3), (8, 10))]
    assert typical(trials) == 2
    assert worst(trials) == 10


def test_a_trial_that_lacks_a_host_has_no_worst_time() -> None:
    lame = trial(spread(1.0, 2.0, missing=1), spread(1.0, 2.0))
    assert worst([QUICK, lame]) is None
    assert typical([QUICK, lame]) == 2.0


def test_a_trial_that_failed_is_no_time_at_all() -> None:
    assert worst([QUICK, {"error": "cut off"}]) is None
    assert typical([{"error": "cut off"}]) is None


def test_the_best_cold_peer_is_neither_warm_nor_stressor_itself() -> None:
    size = {
        "ssh": client("cold", trial(spread(150, 160), spread(1, 1))),
        "asyncssh": client("cold", trial(spread(120, 130), spread(1, 1))),
        "ssh, ControlMaster": client("warm", trial(spread(20, 30), spread(1, 1))),
        "stressor abort, cold": client("cold", trial(spread(1, 1), spread(1, 1))),
    }
    assert best_cold(size) == ("asyncssh", 120)


def test_twenty_times_faster_than_the_best_cold_client() -> None:
    cold = client("cold", trial(spread(40.0, 50.0), spread(1, 1)))
    slow = client("cold", trial(spread(39.0, 50.0), spread(1, 1)))
    armed = client("armed", QUICK)
    assert judged(document("3", paramiko=armed, ssh=cold), "paramiko, 3 hosts at least 20") == [True]
    assert judged(document("3", paramiko=armed, ssh=slow), "paramiko, 3 hosts at least 20") == [False]
    assert judged(document("3", paramiko=armed), "paramiko, 3 hosts at least 20") == [None]


def test_a_hundred_times_faster_than_ansible_is_asked_at_64_hosts() -> None:
    cold = client("cold", trial(spread(190.0, 200.0), spread(1, 1)))
    found = document("64", paramiko=client("armed", QUICK), command=cold)
    assert judged(found, "at least 100") == [False, None]


def test_beyond_16_hosts_the_floor_of_the_same_run_is_the_measure() -> None:
    armed = client("armed", trial(spread(2, 4), spread(500, 600)))
    near = client("floor", trial(spread(1, 1), spread(200, 300)))
    far = client("floor", trial(spread(1, 1), spread(200, 299)))
    words = "paramiko, 64 hosts: load gone"
    assert judged(document("64", paramiko=armed, floor=near), words) == [True]
    assert judged(document("64", paramiko=armed, floor=far), words) == [False]
    assert judged(document("16", paramiko=armed, floor=near), "16 hosts: load gone") == [
        False,
        None,
    ]


def test_what_was_not_measured_is_neither_met_nor_missed() -> None:
    nothing: Trial = {"sizes": {}, "scenarios": {}, "cost": {}}
    assert {one.met for one in targets(nothing)} == {None}


def test_a_frozen_host_that_silences_a_healthy_one_is_a_miss() -> None:
    silent = trial(spread(2, 4, missing=1), spread(20, 40))
    frozen = {"all_well": [QUICK], "two_frozen": [silent]}
    found = document("16")
    found["scenarios"]["two_frozen_hosts"] = {"clients": {"stressor, armed, paramiko": frozen}}
    assert judged(found, "paramiko: two frozen") == [False]


def test_costs_are_held_against_their_limits() -> None:
    found = document("3")
    one = {"client": {"core_share": 0.051, "pss_mib": 149.0, "sent": 9, "answered": 9}}
    guard = {"guard_core_share": 0.009, "guard_pss_mib": 4.1}
    found["cost"] = {"hosts": 200, "all": {"paramiko": one}, "one_host": guard}
    assert judged(found, "paramiko, 200 hosts, one heartbeat") == [False, True]
    assert judged(found, "a guard's") == [True, False]


def test_beats_without_an_answer_are_no_measure_of_their_cost() -> None:
    one = {"client": {"core_share": 0.01, "pss_mib": 149.0, "sent": 9, "answered": 8}}
    found = document("3")
    found["cost"] = {"hosts": 200, "all": {"openssh": one}, "one_host": None}
    assert judged(found, "openssh, 200 hosts, one heartbeat") == [None, True]
