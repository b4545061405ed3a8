"""No corrupted profile makes the decoder crash, hang or use more than 100 MiB."""

import json
import subprocess
import sys
from collections.abc import Callable
from pathlib import Path

import pytest

from tests.profiles.mutations import largest

ROOT = Path(__file__).parents[2]
MUTATIONS = 100_000
MOST_MIB = 100


@pytest.mark.evidence
@pytest.mark.timeout(1800)
def test_evidence_profiles(record: Callable[[object], None], tmp_path: Path) -> None:
    file = tmp_path / "largest.pb.gz"
    file.write_bytes(largest())
    words = (sys.executable, "-m", "tests.support.pprof_mutations", str(MUTATIONS), str(file))
    done = subprocess.run(words, cwd=ROOT, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stderr
    figures = json.loads(done.stdout)
    assert figures["read"] + figures["refused"] == MUTATIONS
    assert figures["memory_mib"] < MOST_MIB
    assert (figures["largest"], figures["largest_memory_mib"] < MOST_MIB) == ("read", True)
    record(figures)
