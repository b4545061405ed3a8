"""Tests for the benchmark section of `make experiment NAME=recovery`."""

from scripts.pages import recovery as recovery_page


def test_failed_rolling_restart_is_shown_as_no_quorum() -> None:
    ours = {"flavour": "rke2", "loss": "x", "by": "recover", "quorum_s": 9.6, "own_s": 3.0}
    other = {**ours, "by": "playbook", "quorum_s": None, "own_s": None, "rungs": []}
    figures = {"recoveries": [{**ours, "rungs": ["R2"]}, other]}
    text = "RKE2 imitation 10 s, rolling restart no quorum"
    assert recovery_page.evaluate_recovery("x", figures) == (text, True)


def test_recovery_without_quorum_misses_the_target() -> None:
    run = {"flavour": "kubeadm", "loss": "x", "by": "recover", "quorum_s": None}
    assert recovery_page.evaluate_recovery("x", {"recoveries": [run]}) == ("kubeadm no quorum", False)
