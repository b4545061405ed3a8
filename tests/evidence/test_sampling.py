"""A sample says what it left out, and fails as the whole would."""

import sys
from pathlib import Path

import pytest

from tests.cli.child import run


@pytest.mark.slow
@pytest.mark.parametrize(("minutes", "code", "left"), [("0", 0, 1), ("9", 1, 0)])
def test_what_was_not_run_is_counted(tmp_path: Path, minutes: str, code: int, left: int) -> None:
    path = tmp_path / "test_two.py"
    path.write_text("def test_wrong(): assert 0\ndef test_the_minimum_acceptance(): pass\n")
    words = ("-m", "pytest", "-p", "tests.conftest", str(path), f"--for-minutes={minutes}")
    done = run(sys.executable, *words, state=tmp_path)
    assert (done.returncode, f"NOT RUN: {left} of 2 tests" in done.stdout) == (code, True)
