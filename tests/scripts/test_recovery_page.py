"""Tests for the benchmark section of `make experiment NAME=recovery`."""

from scripts.pages import recovery as recovery_page


def test_failed_rolling_restart_is_shown_as_no_quorum() -> None:
    ours = {"flavour": "rke2", "loss": "x", "by": "recover", "quorum_s": 9.6, "own_s": 3.0}
    other = {**ours, "by": "playbook", "quorum_s": None, "own_s": None, "rungs": []}
    figures = {"recoveries": [{**ours, "rungs": ["R2"]}, other]}
    assert list(recovery_page.render(figures))[-1] == "| RKE2 imitation | x | R2 | 1 | 10 s | 10 s | no quorum |"
