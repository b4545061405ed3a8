"""The `sim` experiment: run seeds until time is up. On the same commit, the next call resumes after the last seed."""

import os
import time
from collections import Counter
from collections.abc import Callable
from pathlib import Path

import pytest

from stressor.lab.paths import resolve_lab_paths
from tests.support.checkpoints import load_checkpoint, save_checkpoint
from tests.support.mutants import MUTANTS, find_catching_seed
from tests.support.simulations import run_seed

BATCH = 200


@pytest.mark.evidence
@pytest.mark.timeout(0)
def test_evidence_sim(record: Callable[[object], None], tmp_path: Path) -> None:
    folder = resolve_lab_paths().cache / "evidence"
    done = load_checkpoint(folder, "sim").get("all", {"seeds": 0, "took_s": 0.0, "ends": {}})
    end_s = time.monotonic() + 60 * float(os.environ["STRESSOR_SIM_MINUTES"])
    while (began_s := time.monotonic()) < end_s:
        codes = (run_seed(done["seeds"] + n).exit_code for n in range(BATCH))
        ends = Counter("killed" if code is None else f"exit {code}" for code in codes)
        took_s = round(done["took_s"] + time.monotonic() - began_s, 1)
        done = {"seeds": done["seeds"] + BATCH, "took_s": took_s, "ends": ends + Counter(done["ends"])}
        save_checkpoint(folder, "sim", {"all": done})
    mutants = {name: find_catching_seed(name, tmp_path / str(n)) for n, name in enumerate(MUTANTS)}
    assert all(mutants.values()), mutants
    record({**done, "mutants": mutants})
