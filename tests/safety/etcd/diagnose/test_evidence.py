"""A slow member is never reported as wedged: diagnosis of real etcd members under seeded load."""

import json
import os
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import Any

import pytest

from stressor.lab.paths import resolve_lab_paths
from tests.support.checkpoints import load_checkpoint, save_checkpoint
from tests.support.diagnosis_runs import RUNS, SEED, Case, list_cases, run_case
from tests.support.etcd_cluster import find_etcd_binary
from tests.support.etcd_loads import EtcdTestbed, run_testbed
from tests.support.sshd import Sshd, running_sshd

pytestmark = [pytest.mark.lab, pytest.mark.no_cluster, pytest.mark.timeout(240)]
LIMIT_S = 60.0 * float(os.environ.get("STRESSOR_EVIDENCE_MIN", "55"))
"""No new run starts after this time."""
SAMPLED = tuple(case for case in list_cases() if case.number in (4, 11))
"""One without a wedged member, and one with."""


@pytest.fixture(scope="module")
def sshd(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Sshd]:
    with running_sshd(tmp_path_factory.mktemp("sshd")) as server:
        yield server


@pytest.mark.serial  # On a busy machine, diagnose may end before it has proven a member wedged.
@pytest.mark.parametrize("case", SAMPLED, ids=lambda case: str(case.number))
def test_sampled_run_has_no_false_positive(sshd: Sshd, tmp_path: Path, case: Case) -> None:
    with run_testbed(find_etcd_binary(resolve_lab_paths().cache), tmp_path / "etcds") as cluster:
        result = run_case(cluster, sshd, tmp_path / "state", case)
    assert result["accused"] == [], result["run"]
    assert result["named"] in (True, None), result["states"]


@pytest.mark.evidence
@pytest.mark.timeout(LIMIT_S + 400)
def test_evidence_diagnosis(sshd: Sshd, tmp_path: Path, record: Callable[[object], None]) -> None:
    """Run all cases on one cluster, because some rules apply only to old processes.

    The cluster is replaced if a member does not come back. A later call resumes, and repeats the runs for which the
    machine was too busy.
    """
    folder, end_s = resolve_lab_paths().state / "evidence", time.monotonic() + LIMIT_S
    done = load_checkpoint(folder, "diagnosis")
    with hold_cluster(tmp_path) as current:
        for case in list_cases():
            before = done.get(str(case), {"answered": False, "tries": 0})
            if not before["answered"] and time.monotonic() < end_s:
                result = try_case(current, sshd, tmp_path / "state", case)
                result["tries"] = before["tries"] + 1
                done[str(case)] = strip_facts(folder, case, result)
                print(done[str(case)], flush=True)
                save_checkpoint(folder, "diagnosis", done)
    runs = [done[str(case)] for case in list_cases() if str(case) in done]
    record({"seed": SEED, "of": len(list_cases()), "runs": runs})
    assert [item["run"] for item in runs if item["accused"]] == []
    assert [item["run"] for item in runs if item["problem"]] == []
    assert sum(item["answered"] and item["wedge"] is None for item in runs) >= RUNS * 0.9


class ClusterHolder:
    """Holds the cluster in use, and creates a new one on demand."""

    def __init__(self, folder: Path, stack: ExitStack) -> None:
        self._folder, self._stack, self._count = folder, stack, 0
        self._cluster: EtcdTestbed | None = None

    def get_cluster(self) -> EtcdTestbed:
        if self._cluster is None:
            self._count += 1
            made = run_testbed(find_etcd_binary(resolve_lab_paths().cache), self._folder / f"etcds{self._count}")
            self._cluster = self._stack.enter_context(made)
        return self._cluster

    def drop(self) -> None:
        """Stop the cluster. The next request creates a new one."""
        self._stack.close()
        self._cluster = None


@contextmanager
def hold_cluster(folder: Path) -> Iterator[ClusterHolder]:
    with ExitStack() as stack:
        yield ClusterHolder(folder, stack)


def try_case(current: ClusterHolder, sshd: Sshd, state: Path, case: Case) -> dict[str, Any]:
    """Return the result of a run. If it fails, record the error and drop the cluster."""
    nothing: dict[str, Any] = {"wedge": case.wedge, "answered": False, "named": None, "accused": [], "states": {}}
    defaults = {"run": str(case), "problem": None, "loads": [], **nothing}
    try:
        return defaults | run_case(current.get_cluster(), sshd, state, case)
    except (RuntimeError, OSError) as error:
        current.drop()
        return defaults | {"problem": f"{type(error).__name__}: {error}"[:2000]}


def strip_facts(folder: Path, case: Case, result: dict[str, Any]) -> dict[str, Any]:
    """Save the full facts of false positives to a file for debugging, and return the result without them."""
    if result["accused"]:
        folder.mkdir(parents=True, exist_ok=True)
        (folder / f"accused-{case.number}.json").write_text(json.dumps(result, indent=1))
    names = ("host", "state", "evidence", "signs")
    return result | {"accused": [{name: item[name] for name in names} for item in result["accused"]]}
