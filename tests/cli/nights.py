"""Evaluate prepared journals as `stressor nightly` does, without running any load."""

from collections.abc import Callable
from pathlib import Path

from stressor.cli.changepoints import Ruling
from stressor.cli.night_run import ChildRunResult
from stressor.cli.nightly import night_of
from stressor.lifeline import get_journal_path
from stressor.report.night import Night
from tests.report.journals import HEADER, build_passed_run, encode_journal

BEGAN_S = 1_790_000_000
Nights = Callable[[int, bytes, int], Night]
"""Takes a day, a journal and an exit code."""


def nights_in(folder: Path) -> Nights:
    """Keep the state and history in `folder`."""

    def of(day: int, journal: bytes, code: int) -> Night:
        name = f"r{day:02}"
        written(folder, name, journal, BEGAN_S + 86400 * day)
        rules, env = Ruling.of((), (), 0.0001), {"STRESSOR_STATE": str(folder)}
        return night_of(ChildRunResult(code, name, 60.0), str(folder / "history.db"), rules, (), env)

    return of


def written(folder: Path, name: str, journal: bytes, began_s: int) -> None:
    """Write the journal under the given run ID and start time."""
    path = get_journal_path(folder, name)
    path.parent.mkdir(parents=True)
    journal = journal.replace(f"{BEGAN_S}.0".encode(), f"{began_s}.0".encode())
    path.write_bytes(journal.replace(HEADER.run.encode(), name.encode()))


def slower(per_s: float) -> bytes:
    """Return the journal of a clean run with this IOPS value on one node."""
    return encode_journal(build_passed_run()).replace(b"812.5", str(per_s).encode())
