"""The command that `drill` and `pull` suggest repeats their options, and says if something must be fixed first."""

import pytest

from stressor.base.common.text import NextStep
from stressor.base.errors import ExitCode
from stressor.base.model.hosts import Inventory
from stressor.load.run.pull.cli import suggest_step_after_pull
from stressor.safety.drill.model import KillMethod, KillResult
from stressor.safety.drill.render import format_drill_summary


@pytest.mark.parametrize(
    ("proven", "ending"),
    [
        ((True, True, True), "NEXT      stressor preflight --prepare --inventory i.yaml"),
        ((False, False, False), "NEXT      stressor preflight --only login --inventory i.yaml"),
        ((True, True, False), "fix the failures above, then run:\n          stressor drill --inventory i.yaml"),
    ],
)
def test_next_step_after_a_drill(proven, ending):
    kills = [KillResult("n1", method, is_proven, None) for method, is_proven in zip(KillMethod, proven, strict=True)]
    code = ExitCode.PASS if all(proven) else ExitCode.UNVERIFIED_HOSTS
    assert format_drill_summary(Inventory("c", ()), kills, (), code, "i.yaml").endswith(ending)


def test_next_step_after_a_pull():
    assert suggest_step_after_pull((), None, "r.test/i") == NextStep("stressor preflight --prepare --image r.test/i")
    assert suggest_step_after_pull(("w2",), None, None) == NextStep("stressor pull --host w2", "fix the failures above")
