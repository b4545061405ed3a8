"""results.json: every trial, with the revision and date of each part."""

import json
import os
import platform
import subprocess
import sys
import time
from pathlib import Path
from typing import Any

from bench.abort import judge, peers, table
from bench.abort.clients.base import Client
from bench.section import placed

ROOT = Path(__file__).resolve().parents[2]
PATH = ROOT / "bench" / "abort" / "results.json"
PAGE = ROOT / "docs" / "benchmarks.md"
SCHEMA = 1

Document = dict[str, Any]


def read(path: Path) -> Document:
    if path.exists():
        found: Document = json.loads(path.read_text())
        return found
    return {"schema": SCHEMA, "sizes": {}, "scenarios": {}, "cost": {}}


def keep(path: Path, part: str, found: Document) -> None:
    document = read(path)
    document[part] = {**found, "made": made()}
    _write(path, document)


def keep_scenario(path: Path, name: str, found: Document) -> None:
    document = read(path)
    document["scenarios"][name] = {**found, "made": made()}
    _write(path, document)


def keep_client(path: Path, count: int, client: Client, trials: list[Document]) -> None:
    document = read(path)
    size = document["sizes"].setdefault(str(count), {})
    size[client.name] = {
        "kind": str(client.kind),
        "note": client.note,
        "made": made(),
        "trials": trials,
    }
    _write(path, document)


def made() -> Document:
    """Return the current revision and time."""
    return {"revision": _revision(), "at": time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime())}


def _revision() -> str:
    head = _git("rev-parse", "--short", "HEAD")
    changed = _git("status", "--porcelain", "--untracked-files=no", "--", "stressor", "bench/**.py")
    return (head or "unknown") + "-dirty" * bool(changed)


def _git(*words: str) -> str:
    argv = ("git", "-C", str(ROOT), *words)
    done = subprocess.run(argv, capture_output=True, text=True, timeout=20, check=False)
    return done.stdout.strip()


def machine() -> Document:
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
        "programs": peers.versions(),
    }


def _write(path: Path, document: Document) -> None:
    document.setdefault("machine", machine())
    text = json.dumps(document, indent=1, sort_keys=True) + "\n"
    temporary = path.with_suffix(".new")
    temporary.write_text(text)
    temporary.replace(path)


def write_page(path: Path, page: Path = PAGE) -> int:
    """Print every target and write the tables of the results at `path` into `page`.

    Returns the exit code: 1 if the page has no markers.
    """
    _write(path, read(path))
    document = read(path)
    for target in judge.targets(document):
        print(table.format_target(target))
    updated = placed(page.read_text(), "abort", table.render(document))
    if updated is None:
        print(f"{page} has no `bench: abort` markers. Restore them from git.", file=sys.stderr)
        return 1
    page.write_text(updated)
    return 0
