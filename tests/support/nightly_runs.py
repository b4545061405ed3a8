"""Evaluate prepared journals as `stressor nightly` does, without running any load."""

from collections.abc import Callable
from pathlib import Path

from stressor.access.state.lifeline import get_journal_path
from stressor.load.run.child_process import ChildRunResult
from stressor.track.nightly.result import NightlyResult
from stressor.track.nightly.service import evaluate_nightly_run
from stressor.track.regression.overrides import RuleOverrides
from tests.support.journals import HEADER, build_passed_run, encode_journal

FIRST_START_S = 1_790_000_000
NightlyEvaluator = Callable[[int, bytes, int], NightlyResult]
"""Takes a day, a journal and an exit code."""


def make_nightly_evaluator(folder: Path) -> NightlyEvaluator:
    """Keep the state and history in `folder`."""

    def evaluate_day(day: int, journal: bytes, code: int) -> NightlyResult:
        name = f"r{day:02}"
        write_journal(folder, name, journal, FIRST_START_S + 86400 * day)
        overrides, env = RuleOverrides.from_options((), (), 0.0001), {"STRESSOR_STATE": str(folder)}
        return evaluate_nightly_run(ChildRunResult(code, name, 60.0), str(folder / "history.db"), overrides, (), env)

    return evaluate_day


def write_journal(folder: Path, name: str, journal: bytes, started_s: int) -> None:
    """Write the journal under the given run ID and start time."""
    path = get_journal_path(folder, name)
    path.parent.mkdir(parents=True)
    journal = journal.replace(f"{FIRST_START_S}.0".encode(), f"{started_s}.0".encode())
    path.write_bytes(journal.replace(HEADER.run.encode(), name.encode()))


def build_journal_with_iops(iops: float) -> bytes:
    """Return the journal of a clean run with this IOPS value on one node."""
    return encode_journal(build_passed_run()).replace(b"812.5", str(iops).encode())
