"""results.json: every trial, with the revision and date of each part."""

import json
import os
import platform
import subprocess
import sys
import time
from dataclasses import asdict
from functools import cache
from pathlib import Path
from typing import Any

from bench.abort import peers
from bench.abort.clients.base import BenchClient
from bench.abort.speed_targets import Comparison, SpeedRow

ROOT = Path(__file__).resolve().parents[2]
PATH = ROOT / "bench" / "abort" / "results.json"
PAGE = ROOT / "docs" / "benchmarks.md"
SCHEMA = 1

Document = dict[str, Any]


def read_results(path: Path) -> Document:
    if path.exists():
        result: Document = json.loads(path.read_text())
        return result
    return {"schema": SCHEMA, "sizes": {}, "scenarios": {}, "cost": {}}


def save_part(path: Path, part: str, result: Document) -> None:
    document = read_results(path)
    document[part] = {**result, "made": make_stamp()}
    _write_results(path, document)


def save_scenario(path: Path, name: str, result: Document) -> None:
    document = read_results(path)
    document["scenarios"][name] = {**result, "made": make_stamp()}
    _write_results(path, document)


def save_speed_row(path: Path, row: SpeedRow, comparisons: list[Comparison]) -> None:
    document = read_results(path)
    recorded = {"comparisons": [asdict(comparison) for comparison in comparisons], "made": make_stamp()}
    document.setdefault("speed", {})[row] = recorded
    _write_results(path, document)


def save_client(path: Path, count: int, client: BenchClient, trials: list[Document]) -> None:
    document = read_results(path)
    # Only this part needs the other tools. The CPU stays: older results rely on it, and each new stamp has its own.
    machine = describe_machine()
    document.setdefault("machine", machine)["programs"] = machine["programs"]
    size = document["sizes"].setdefault(str(count), {})
    size[client.name] = {"kind": str(client.kind), "note": client.note, "made": make_stamp(), "trials": trials}
    _write_results(path, document)


def make_stamp() -> Document:
    """Return the current revision, time and CPU."""
    now = time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime())
    return {"revision": _read_revision(), "at": now, "cpu": describe_machine()["cpu"]}


def _read_revision() -> str:
    head = _run_git("rev-parse", "--short", "HEAD")
    changed = _run_git("status", "--porcelain", "--untracked-files=no", "--", "stressor", "bench/**.py")
    return (head or "unknown") + "-dirty" * bool(changed)


def _run_git(*args: str) -> str:
    argv = ("git", "-C", str(ROOT), *args)
    completed = subprocess.run(argv, capture_output=True, text=True, timeout=20, check=False)
    return completed.stdout.strip()


@cache
def describe_machine() -> Document:
    models = [
        line.partition(":")[2].strip()
        for line in Path("/proc/cpuinfo").read_text().splitlines()
        if line.startswith("model name")
    ]
    memory = os.sysconf("SC_PAGE_SIZE") * os.sysconf("SC_PHYS_PAGES") / 2**30
    return {
        "cores": os.cpu_count(),
        "cpu": models[0] if models else "unknown",
        "memory_gib": round(memory, 1),
        "kernel": platform.release(),
        "python": platform.python_version(),
        "programs": peers.read_versions(),
    }


def _write_results(path: Path, document: Document) -> None:
    document.setdefault("machine", describe_machine())
    text = json.dumps(document, indent=1, sort_keys=True) + "\n"
    temporary = path.with_suffix(".new")
    temporary.write_text(text)
    temporary.replace(path)


def write_page() -> int:
    """Rewrite the generated pages, because one table joins all benchmarks and experiments. Return the exit code."""
    return subprocess.run((sys.executable, "-m", "scripts.pages"), cwd=ROOT, check=False).returncode
