"""The page of recoveries says what its evidence has."""

import json

from tests.evidence import recovery_page
from tests.paths import ROOT


def test_the_page_is_that_of_the_evidence() -> None:
    written = json.loads((ROOT / "docs" / "evidence" / "recovery.json").read_text())
    assert (ROOT / "docs" / "recovery-evidence.md").read_text() == recovery_page.render(written)


def test_a_quorum_that_never_came_back_is_said() -> None:
    ours = {"flavour": "rke2", "loss": "x", "by": "recover", "quorum_s": 9.6, "own_s": 3.0}
    other = {**ours, "by": "playbook", "quorum_s": None, "own_s": None, "rungs": []}
    figures = {"recoveries": [{**ours, "rungs": ["R2"]}, other]}
    page = recovery_page.render({"date": "d", "revision": "r", "figures": figures})
    assert page.splitlines()[-1] == "| rke2 | x | R2 | 1 | 10 s | 10 s | 3 s | no quorum |"
