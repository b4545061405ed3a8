"""A host reports when the requested run never had a guard there, because the name may be wrong."""

from pathlib import Path

import pytest

from stressor.safety.guard.protocol import parse_never_armed
from stressor.safety.guard.script import GuardShell
from tests.safety.guard.client import run_one_shot_kill, start_guard
from tests.safety.guard.trees import new_run_id, start_process_tree

pytestmark = pytest.mark.slow


@pytest.mark.parametrize(
    ("line", "runs"),
    [
        ("! never-armed guards=-", ()),
        ("! never-armed guards=a-1,b", ("a-1", "b")),
        ("! never-armed guards=a,\x1b[31m", None),
        ("! never-armed guards=", None),
        ("! proof 0 state=CLEAN stopped=0 scans=2 took_ms=300 detail=grep", None),
    ],
)
@pytest.mark.ci
def test_i4_only_a_valid_never_armed_line_counts(line: str, runs: tuple[str, ...] | None) -> None:
    assert parse_never_armed(("motd", line)) == runs


def test_unknown_run_is_reported_as_never_armed(state: Path, shell: GuardShell) -> None:
    """Repeated kills must not make a misspelt run look like a finished one."""
    run = new_run_id()
    with start_guard(state, shell) as client:
        client.arm(run)
        for _ in range(2):
            assert parse_never_armed(run_one_shot_kill(state, f"{run}x", shell)[1]) == (run,)
        assert client.request("2 beat") == "2 ok beat"
        assert parse_never_armed(run_one_shot_kill(state, run, shell)[1]) is None
        client.wait_for("! tripped tombstone")
    assert parse_never_armed(run_one_shot_kill(state, f"{run}y", shell)[1]) == ()


def test_run_with_killed_load_is_not_never_armed(state: Path, shell: GuardShell) -> None:
    """This holds even if no guard was ever armed and the earlier caller timed out."""
    run = new_run_id()
    with start_process_tree(env_run=run, count=1):
        assert run_one_shot_kill(state, run, shell)[0] == 0
    code, output, _ = run_one_shot_kill(state, run, shell)
    assert (code, parse_never_armed(output)) == (0, None), output
    assert any(" state=CLEAN " in line for line in output), output
