"""A slow member is never reported as wedged: diagnosis of real etcd members under seeded load."""

import json
import os
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import Any

import pytest

from stressor.lab.places import places
from tests.checkpoints import load_checkpoint, save_checkpoint
from tests.engine.diagnosis_runs import RUNS, SEED, Case, cases, play
from tests.etcd_loads import Ground, ground
from tests.etcds import binary
from tests.sshd import Sshd, running_sshd

pytestmark = [pytest.mark.lab, pytest.mark.no_cluster, pytest.mark.timeout(240)]
LIMIT_S = 60.0 * float(os.environ.get("STRESSOR_EVIDENCE_MIN", "55"))
"""No new run starts after this time."""
SAMPLED = tuple(case for case in cases() if case.number in (4, 11))
"""One without a wedged member, and one with."""


@pytest.fixture(scope="module")
def sshd(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Sshd]:
    with running_sshd(tmp_path_factory.mktemp("sshd")) as server:
        yield server


@pytest.mark.parametrize("case", SAMPLED, ids=lambda case: str(case.number))
def test_a_sampled_run(sshd: Sshd, tmp_path: Path, case: Case) -> None:
    with ground(binary(places().cache), tmp_path / "etcds") as whole:
        seen = play(whole, sshd, tmp_path / "state", case)
    assert seen["accused"] == [], seen["run"]
    assert seen["named"] in (True, None), seen["states"]


@pytest.mark.evidence
@pytest.mark.timeout(LIMIT_S + 400)
def test_evidence_diagnosis(sshd: Sshd, tmp_path: Path, record: Callable[[object], None]) -> None:
    """Run all cases on one cluster, because some rules apply only to old processes.

    The cluster is replaced if a member does not come back. A later call resumes, and repeats the runs for which the
    machine was too busy.
    """
    folder, end_s = places().state / "evidence", time.monotonic() + LIMIT_S
    done = load_checkpoint(folder, "diagnosis")
    with replaceable(tmp_path) as current:
        for case in cases():
            before = done.get(str(case), {"answered": False, "tries": 0})
            if not before["answered"] and time.monotonic() < end_s:
                seen = tried(current, sshd, tmp_path / "state", case)
                seen["tries"] = before["tries"] + 1
                done[str(case)] = without_facts(folder, case, seen)
                print(done[str(case)], flush=True)
                save_checkpoint(folder, "diagnosis", done)
    runs = [done[str(case)] for case in cases() if str(case) in done]
    record({"seed": SEED, "of": len(cases()), "runs": runs})
    assert [one["run"] for one in runs if one["accused"]] == []
    assert [one["run"] for one in runs if one["problem"]] == []
    assert sum(one["answered"] and one["wedge"] is None for one in runs) >= RUNS * 0.9


class Current:
    """Holds the cluster in use, and creates a new one on demand."""

    def __init__(self, folder: Path, stack: ExitStack) -> None:
        self._folder, self._stack, self._count = folder, stack, 0
        self._whole: Ground | None = None

    def whole(self) -> Ground:
        if self._whole is None:
            self._count += 1
            made = ground(binary(places().cache), self._folder / f"etcds{self._count}")
            self._whole = self._stack.enter_context(made)
        return self._whole

    def drop(self) -> None:
        """Stop the cluster. The next request creates a new one."""
        self._stack.close()
        self._whole = None


@contextmanager
def replaceable(folder: Path) -> Iterator[Current]:
    with ExitStack() as stack:
        yield Current(folder, stack)


def tried(current: Current, sshd: Sshd, state: Path, case: Case) -> dict[str, Any]:
    """Return the result of a run. If it fails, record the error and drop the cluster."""
    nothing: dict[str, Any] = {
        "wedge": case.wedge,
        "answered": False,
        "named": None,
        "accused": [],
        "states": {},
    }
    told = {"run": str(case), "problem": None, "loads": [], **nothing}
    try:
        return told | play(current.whole(), sshd, state, case)
    except (RuntimeError, OSError) as wrong:
        current.drop()
        return told | {"problem": f"{type(wrong).__name__}: {wrong}"[:2000]}


def without_facts(folder: Path, case: Case, seen: dict[str, Any]) -> dict[str, Any]:
    """Save the full facts of false positives to a file for debugging, and return the result without them."""
    if seen["accused"]:
        folder.mkdir(parents=True, exist_ok=True)
        (folder / f"accused-{case.number}.json").write_text(json.dumps(seen, indent=1))
    names = ("host", "state", "evidence", "signs")
    return seen | {"accused": [{name: one[name] for name in names} for one in seen["accused"]]}
