"""A host reports when the requested run never had a guard there, because the name may be wrong."""

from pathlib import Path

import pytest

from stressor.guard.protocol import never_armed
from stressor.guard.script import Shell
from tests.guard.client import cold_kill, guard
from tests.guard.trees import fresh_run, tree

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
def test_i4_only_the_whole_line_says_it(line: str, runs: tuple[str, ...] | None) -> None:
    assert never_armed(("motd", line)) == runs


def test_a_name_that_was_never_armed_is_told_from_a_run(state: Path, shell: Shell) -> None:
    """Repeated kills must not make a misspelt run look like a finished one."""
    run = fresh_run()
    with guard(state, shell) as client:
        client.arm(run)
        for _ in range(2):
            assert never_armed(cold_kill(state, f"{run}x", shell)[1]) == (run,)
        assert client.ask("2 beat") == "2 ok beat"
        assert never_armed(cold_kill(state, run, shell)[1]) is None
        client.wait_for("! tripped tombstone")
    assert never_armed(cold_kill(state, f"{run}y", shell)[1]) == ()


def test_a_run_whose_load_was_killed_here_is_no_misspelt_one(state: Path, shell: Shell) -> None:
    """This holds even if no guard was ever armed and the earlier caller timed out."""
    run = fresh_run()
    with tree(env_run=run, count=1):
        assert cold_kill(state, run, shell)[0] == 0
    code, said, _ = cold_kill(state, run, shell)
    assert (code, never_armed(said)) == (0, None), said
    assert any(" state=CLEAN " in line for line in said), said
