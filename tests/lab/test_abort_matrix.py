"""Load stops on every reachable host, whichever Kubernetes component is stopped or frozen."""

import os
import time
from collections.abc import Callable
from dataclasses import asdict
from pathlib import Path

import pytest

from stressor.lab.places import places
from tests.checkpoints import load_checkpoint, save_checkpoint
from tests.lab.bed import LabHarness, RunProcess
from tests.lab.conftest import launching
from tests.lab.matrix import SEED, Case, cases, play, sample

pytestmark = [pytest.mark.lab, pytest.mark.timeout(400)]

Launch = Callable[..., RunProcess]
SAMPLED = 2
LIMIT_S = 60.0 * float(os.environ.get("STRESSOR_EVIDENCE_MIN", "55"))
"""No new case starts after this long."""


@pytest.mark.parametrize("case", sample(SAMPLED), ids=str)
def test_a_sampled_case(bed: LabHarness, launch: Launch, case: Case) -> None:
    play(bed, launch, case)


@pytest.mark.evidence
@pytest.mark.timeout(LIMIT_S + 400)
def test_evidence_abort(bed: LabHarness, tmp_path: Path, record: Callable[[object], None]) -> None:
    """Runs for up to an hour, and resumes at the same commit. A failing case is recorded and the rest continue."""
    folder, end_s = places().state / "evidence", time.monotonic() + LIMIT_S
    done = load_checkpoint(folder, "abort")
    for case in cases():
        if str(case) not in done and time.monotonic() < end_s:
            (logs := tmp_path / str(case)).mkdir()
            done[str(case)] = tried(bed, logs, case)
            print(case, done[str(case)], flush=True)
            save_checkpoint(folder, "abort", done)
    played = [done[str(case)] for case in cases() if str(case) in done]
    record({"seed": SEED, "of": len(cases()), "cases": played})
    assert [one["case"] for one in done.values() if one["problem"]] == []


def tried(bed: LabHarness, logs: Path, case: Case) -> dict[str, object]:
    """Run a case and return its result or its failure. Heals the lab afterwards."""
    told = {"case": str(case), **asdict(case), "problem": None}
    try:
        with launching(bed, logs) as launch:
            told |= asdict(play(bed, launch, case))
    except AssertionError as wrong:
        told["problem"] = str(wrong)[:8000]
    return told
