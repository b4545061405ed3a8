"""Short suites for the stock lab, and a way to start a command and follow its run."""

import json
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

from stressor.lab.components import LabNode
from stressor.lab.paths import resolve_lab_paths
from stressor.lab.state import LabState
from tests.e2e.harness import LabHarness, RunProcess, wait_for

LOAD_NODE = "worker-a"


def get_node(name: str) -> LabNode:
    paths = resolve_lab_paths()
    state = LabState.load(paths.state_file)
    assert state is not None
    return LabNode(state, paths, next(host for host in state.record.hosts if host.name == name))


def build_phase(name: str, kind: str, hold: str, **keys: object) -> dict[str, object]:
    """Five nodes share two cores and one disk, so a single late fsync must not stop the run."""
    gates = [{"signal": "etcd_wal_fsync_slow_count", "above": 20}]
    placement = {"nodes": [LOAD_NODE]}
    return {
        "name": name,
        "kind": kind,
        "placement": placement,
        "hold": hold,
        "deadline": "150s",
        "gates": gates,
        **keys,
    }


def render_cpu_suite(hold: str) -> str:
    phase = build_phase("cpu", "cpu", hold, params={"workers": 1, "load": "20%"})
    return json.dumps({"suite": "night", "baseline": "5s", "phases": [phase]})


@contextmanager
def start_command(lab: LabHarness, folder: Path, *args: str) -> Iterator[RunProcess]:
    """Start `stressor ARGS -o json` and wait until it has named its first run."""
    log = folder / "stderr.log"
    with log.open("wb") as stderr, (folder / "stdout.json").open("wb") as stdout:
        argv = (sys.executable, "-m", "stressor", *args, "-o", "json")
        process = subprocess.Popen(argv, env=lab.make_env(), stdin=subprocess.DEVNULL, stdout=stdout, stderr=stderr)
    run = RunProcess(lab, process, log, (LOAD_NODE,))
    try:
        run.name = wait_for(run.find_name, 90.0, run.read_output)
        yield run
    finally:
        if process.poll() in (None, 98, 99):
            run.clean_up()


def read_document(folder: Path) -> dict[str, Any]:
    """Return what the command of `start_command` printed."""
    document: dict[str, Any] = json.loads((folder / "stdout.json").read_text())
    return document


def wait_for_text(run: RunProcess, text: str) -> None:
    wait_for(lambda: text in run.read_output() or None, 120.0, run.read_output)


def abort_and_prove(lab: LabHarness) -> None:
    aborted = lab.stressor("abort")
    assert aborted.returncode == 0, aborted.stdout
