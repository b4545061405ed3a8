"""Tests for the benchmark targets: the worst case decides, and a missing result never passes."""

from typing import Any

from bench.abort.judge import compute_typical_ms, compute_worst_ms, evaluate_targets, find_best_cold_client

Trial = dict[str, Any]


def make_spread(median_ms: float | None, p99_ms: float | None, *, missing: int = 0) -> Trial:
    return {"median_ms": median_ms, "p99_ms": p99_ms, "max_ms": p99_ms, "missing": missing}


def make_trial(acked: Trial, emptied: Trial) -> Trial:
    return {"acked": acked, "emptied": emptied, "proven": None}


def make_client(kind: str, *trials: Trial) -> Trial:
    return {"kind": kind, "trials": list(trials)}


def make_results(count: str, **clients: Trial) -> Trial:
    names = {"paramiko": "stressor, armed, paramiko", "command": "ansible command"}
    size = {names.get(name, name): item for name, item in clients.items()}
    return {"sizes": {count: size}, "scenarios": {}, "cost": {}}


def list_outcomes(results: Trial, label: str) -> list[bool | None]:
    return [target.met for target in evaluate_targets(results) if label in f"{target.label} {target.goal}"]


QUICK = make_trial(make_spread(2.0, 4.0), make_spread(20.0, 40.0))


def test_typical_is_the_median_and_worst_is_the_maximum() -> None:
    trials = [make_trial(make_spread(m, p), make_spread(1, 1)) for m, p in ((1, 9), (2, 3), (8, 10))]
    assert compute_typical_ms(trials) == 2
    assert compute_worst_ms(trials) == 10


def test_a_trial_that_lacks_a_host_has_no_worst_time() -> None:
    incomplete = make_trial(make_spread(1.0, 2.0, missing=1), make_spread(1.0, 2.0))
    assert compute_worst_ms([QUICK, incomplete]) is None
    assert compute_typical_ms([QUICK, incomplete]) == 2.0


def test_failed_trial_has_no_time() -> None:
    assert compute_worst_ms([QUICK, {"error": "cut off"}]) is None
    assert compute_typical_ms([{"error": "cut off"}]) is None


def test_the_best_cold_peer_is_neither_warm_nor_stressor_itself() -> None:
    size = {
        "ssh": make_client("cold", make_trial(make_spread(150, 160), make_spread(1, 1))),
        "asyncssh": make_client("cold", make_trial(make_spread(120, 130), make_spread(1, 1))),
        "ssh, ControlMaster": make_client("warm", make_trial(make_spread(20, 30), make_spread(1, 1))),
        "stressor abort, cold": make_client("cold", make_trial(make_spread(1, 1), make_spread(1, 1))),
    }
    assert find_best_cold_client(size) == ("asyncssh", 120)


def test_target_requires_20x_the_best_cold_client() -> None:
    cold = make_client("cold", make_trial(make_spread(40.0, 50.0), make_spread(1, 1)))
    slow = make_client("cold", make_trial(make_spread(39.0, 50.0), make_spread(1, 1)))
    armed = make_client("armed", QUICK)
    assert list_outcomes(make_results("3", paramiko=armed, ssh=cold), "paramiko, 3 hosts 1/20") == [True]
    assert list_outcomes(make_results("3", paramiko=armed, ssh=slow), "paramiko, 3 hosts 1/20") == [False]
    assert list_outcomes(make_results("3", paramiko=armed), "paramiko, 3 hosts 1/20") == [None]


def test_target_requires_100x_ansible_at_64_hosts() -> None:
    cold = make_client("cold", make_trial(make_spread(190.0, 200.0), make_spread(1, 1)))
    results = make_results("64", paramiko=make_client("armed", QUICK), command=cold)
    assert list_outcomes(results, "1/100") == [False, None]


def test_above_16_hosts_target_is_relative_to_the_floor() -> None:
    armed = make_client("armed", make_trial(make_spread(2, 4), make_spread(500, 600)))
    near = make_client("floor", make_trial(make_spread(1, 1), make_spread(100, 200)))
    far = make_client("floor", make_trial(make_spread(1, 1), make_spread(100, 199)))
    label = "paramiko, 64 hosts: load gone"
    assert list_outcomes(make_results("64", paramiko=armed, floor=near), label) == [True]
    assert list_outcomes(make_results("64", paramiko=armed, floor=far), label) == [False]
    assert list_outcomes(make_results("16", paramiko=armed, floor=near), "16 hosts: load gone") == [False, None]


def test_cold_abort_is_compared_with_plain_ssh():
    ssh = make_client("cold", make_trial(make_spread(1, 1), make_spread(90, 100)))
    abort = {"stressor abort, cold": make_client("cold", make_trial(make_spread(1, 1), make_spread(90, 140)))}
    assert list_outcomes(make_results("16", ssh=ssh, **abort), "plain ssh") == [True]
    assert list_outcomes(make_results("64", ssh=ssh, **abort), "plain ssh") == [False]
    assert list_outcomes(make_results("64", **abort), "plain ssh") == [None]


def test_cold_abort_must_verify_200_hosts_within_30_s():
    for proven, is_met in ((make_spread(1, 29_000), True), (make_spread(1, 31_000), False), (None, None)):
        abort = {"stressor abort, cold": make_client("cold", {**QUICK, "proven": proven})}
        assert list_outcomes(make_results("200", **abort), "abort, cold") == [is_met]


def test_unmeasured_target_is_neither_met_nor_missed() -> None:
    nothing: Trial = {"sizes": {}, "scenarios": {}, "cost": {}}
    assert {item.met for item in evaluate_targets(nothing)} == {None}


def test_a_frozen_host_that_silences_a_healthy_one_is_a_miss() -> None:
    silent = make_trial(make_spread(2, 4, missing=1), make_spread(20, 40))
    frozen = {"all_well": [QUICK], "two_frozen": [silent]}
    results = make_results("16")
    results["scenarios"]["two_frozen_hosts"] = {"clients": {"stressor, armed, paramiko": frozen}}
    assert list_outcomes(results, "paramiko: two frozen") == [False]


def test_costs_are_compared_with_their_limits() -> None:
    results = make_results("3")
    item = {"client": {"core_share": 0.051, "pss_mib": 149.0, "sent": 9, "answered": 9}}
    guard = {"guard_core_share": 0.009, "guard_pss_mib": 4.1}
    results["cost"] = {"hosts": 200, "all": {"paramiko": item}, "one_host": guard}
    assert list_outcomes(results, "paramiko, 200 hosts, one heartbeat") == [False, True]
    assert list_outcomes(results, "a guard's") == [True, False]


def test_cpu_cost_is_unknown_if_heartbeats_went_unanswered() -> None:
    item = {"client": {"core_share": 0.01, "pss_mib": 149.0, "sent": 9, "answered": 8}}
    results = make_results("3")
    results["cost"] = {"hosts": 200, "all": {"openssh": item}, "one_host": None}
    assert list_outcomes(results, "openssh, 200 hosts, one heartbeat") == [None, True]
