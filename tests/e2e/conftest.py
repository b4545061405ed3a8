"""Fixtures for a healthy lab, and for runs that are always cleaned up."""

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from stressor.lab.paths import SCRATCH_DIR
from tests.e2e.harness import LabHarness, RunProcess

LENIENT_GATE = "    gates: [{signal: etcd_wal_fsync_slow_count, above: 20, action: stop}]\n"
"""Three nodes share two CPUs, so one slow fsync of an idle etcd must not stop an unrelated test."""
CPU = (
    """\
suite: cpu
baseline: BASELINE
phases:
  - name: cpu
    kind: cpu
    placement: {nodes: [NODES]}
    hold: HOLD
    deadline: DEADLINE
    params: {workers: 1, load: 30%}
"""
    + LENIENT_GATE
)
DISK = (
    """\
suite: disk
baseline: BASELINE
phases:
  - name: disk
    kind: disk
    placement: {nodes: [NODES]}
    hold: HOLD
    deadline: DEADLINE
    params: {host_path: FOLDER, jobs: JOBS, block: 4KiB, size: 16MiB}
"""
    + LENIENT_GATE
)
API = (
    """\
suite: api
baseline: BASELINE
phases:
  - name: api
    kind: api
    placement: {role: control_plane}
    hold: HOLD
    deadline: DEADLINE
    steps: [{requests_per_s: 5}]
"""
    + LENIENT_GATE
)
NO_LIMITS = "guard: {limits: {psi_io_full: off, psi_memory_full: off, flush: off, etcd_fsync: off}}\n"
"""Disables all of the guards' limits."""


def render_cpu_phases(*, hold: str, deadline: str) -> str:
    return _fill_template(CPU, baseline="3s", hold=hold, deadline=deadline).replace("NODES", "node1, node2")


def _fill_template(text: str, *, baseline: str, hold: str, deadline: str) -> str:
    return text.replace("BASELINE", baseline).replace("HOLD", hold).replace("DEADLINE", deadline)


@pytest.fixture
def bed(lab: LabHarness) -> Iterator[LabHarness]:
    """The lab, healed after the test."""
    yield lab
    lab.heal()


@pytest.fixture
def launch(bed: LabHarness, tmp_path: Path) -> Iterator[Callable[..., RunProcess]]:
    """Start runs with `launch("cpu" | "disk" | "api", hold=…)`, and clean them up afterwards.

    With `patient=False`, the first slow fsync stops the run, as it does by default.
    """
    with open_launcher(bed, tmp_path) as start:
        yield start


@contextmanager
def open_launcher(bed: LabHarness, folder: Path) -> Iterator[Callable[..., RunProcess]]:
    """Like `launch`, for part of a test. Heals the lab and releases it on exit."""
    runs: list[RunProcess] = []

    def start(
        kind: str,
        *options: str,
        hold: str = "60s",
        baseline: str = "3s",
        deadline: str = "120s",
        jobs: int = 2,
        nodes: str = "node1, node2",
        own_limits: bool = True,
        patient: bool = True,
        host_path: str = SCRATCH_DIR,
        more: str = "",
    ) -> RunProcess:
        text = {"cpu": CPU, "disk": DISK, "api": API}[kind] + ("" if own_limits else NO_LIMITS) + more
        text = text if patient else text.replace(LENIENT_GATE, "")
        text = _fill_template(text, baseline=baseline, hold=hold, deadline=deadline)
        text = text.replace("JOBS", str(jobs)).replace("NODES", nodes).replace("FOLDER", host_path)
        phases = folder / f"{kind}-{len(runs)}.yaml"
        phases.write_text(text)
        run = bed.start(phases, *options, log=folder / f"run-{len(runs)}.log", nodes=tuple(nodes.split(", ")))
        runs.append(run)
        return run

    try:
        yield start
    finally:
        bed.heal()
        for run in runs:
            run.clean_up()
