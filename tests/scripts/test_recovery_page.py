"""Tests for the benchmark section of `make experiment NAME=recovery`."""

from scripts.pages import recovery as recovery_page


def test_failed_rolling_restart_is_shown_as_no_quorum() -> None:
    ours = {"flavour": "rke2", "loss": "x", "by": "recover", "quorum_s": 9.6, "own_s": 3.0}
    other = {**ours, "by": "playbook", "quorum_s": None, "own_s": None, "rungs": []}
    figures = {"recoveries": [{**ours, "rungs": ["R2"]}, other]}
    assert recovery_page.evaluate_recovery("x", figures) == ("up to 10 s", True)
    assert recovery_page.describe_rolling_restart(figures) == "no quorum with a rolling restart"


def test_recovery_without_quorum_misses_the_target() -> None:
    run = {"flavour": "kubeadm", "loss": "x", "by": "recover", "quorum_s": None}
    assert recovery_page.evaluate_recovery("x", {"recoveries": [run]}) == ("no quorum", False)


def test_worst_copy_decides_the_time_and_memory_targets() -> None:
    copy = {"ssh_s": 50.0, "time_s": 55.0, "memory_mib": 50.0}
    good = {"snapshot_bytes": 2**30, "copies": [copy, copy]}
    bad = {**good, "copies": [copy, {**copy, "time_s": 80.0, "memory_mib": 80.0}]}
    for evaluate in (recovery_page.evaluate_copy_time, recovery_page.evaluate_copy_memory):
        assert evaluate({"small": good, "large": good})[1] is True
        assert evaluate({"small": good, "large": bad})[1] is False
