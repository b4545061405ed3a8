"""No corrupted profile makes the decoder crash, hang or use more than 100 MiB."""

import json
import subprocess
import sys
from collections.abc import Callable
from pathlib import Path

import pytest

from tests.support.paths import ROOT
from tests.support.pprof_mutations import build_largest_profile

MUTATIONS = 100_000
MAX_MIB = 100


@pytest.mark.evidence
@pytest.mark.timeout(1800)
def test_evidence_profiles(record: Callable[[object], None], tmp_path: Path) -> None:
    file = tmp_path / "largest.pb.gz"
    file.write_bytes(build_largest_profile())
    argv = (sys.executable, "-m", "tests.support.pprof_mutations", str(MUTATIONS), str(file))
    result = subprocess.run(argv, cwd=ROOT, capture_output=True, text=True, check=False)
    assert result.returncode == 0, result.stderr
    results = json.loads(result.stdout)
    assert results["read"] + results["refused"] == MUTATIONS
    assert results["memory_mib"] < MAX_MIB
    assert (results["largest"], results["largest_memory_mib"] < MAX_MIB) == ("read", True)
    record(results)
