"""The `sim` experiment: run seeds on every core. On the same commit, the next call resumes after the last seed."""

import os
import time
from collections import Counter
from collections.abc import Callable
from concurrent.futures import ProcessPoolExecutor
from pathlib import Path

import pytest

from stressor.lab.paths import resolve_lab_paths
from tests.support.checkpoints import load_checkpoint, save_checkpoint
from tests.support.mutants import MUTANTS, find_catching_seed
from tests.support.simulations import run_seed

BATCH = 1000


def simulate_seed(seed: int) -> str:
    """Return how the run ended. Raises if it violates an invariant."""
    code = run_seed(seed).exit_code
    return "killed" if code is None else f"exit {code}"


@pytest.mark.evidence
@pytest.mark.timeout(0)
def test_evidence_sim(record: Callable[[object], None], tmp_path: Path) -> None:
    folder = resolve_lab_paths().cache / "evidence"
    done = load_checkpoint(folder, "sim").get("all", {"seeds": 0, "took_s": 0.0, "ends": {}})
    with ProcessPoolExecutor() as pool:
        while done["seeds"] < int(os.environ["STRESSOR_SIM_COUNT"]):
            began_s = time.monotonic()
            ends = Counter(pool.map(simulate_seed, range(done["seeds"], done["seeds"] + BATCH), chunksize=5))
            took_s = round(done["took_s"] + time.monotonic() - began_s, 1)
            done = {"seeds": done["seeds"] + BATCH, "took_s": took_s, "ends": ends + Counter(done["ends"])}
            save_checkpoint(folder, "sim", {"all": done})
    mutants = {name: find_catching_seed(name, tmp_path / str(n)) for n, name in enumerate(MUTANTS)}
    record({**done, "mutants": mutants})
    assert all(mutants.values()), mutants
