"""Measure the commands and write the page. The exit code is 1 if one grows faster than its input or misses a target."""

import argparse
import json
import os
import shutil
import subprocess
import sys
import tempfile
from collections.abc import Iterator, Sequence
from operator import itemgetter
from pathlib import Path
from typing import Any

from bench.abort.results import make_stamp, write_page
from bench.commands import launcher
from bench.commands.cases import CASES, Case
from bench.commands.inputs import OUTPUT, STATE
from bench.commands.results import SIZE_FACTOR, list_misses, render
from stressor.base.errors import ExitCode

PATH = Path(__file__).with_name("results.json")
MAX_TRIES, REPEAT_BELOW_S = 3, 5.0
_VERDICT_CODES = (ExitCode.PASS, ExitCode.INCONCLUSIVE)
"""With any other, a command has not done its work, and its cost means nothing."""


def main(argv: Sequence[str]) -> int:
    parser = argparse.ArgumentParser(prog="python -m bench.commands", description=__doc__)
    parser.add_argument("--only", default="", metavar="TEXT", help="measure the commands that contain it; save nothing")
    parser.add_argument("--inputs", type=Path, metavar="FOLDER", help="keep the inputs here, and use them again")
    options = parser.parse_args(argv)
    document: dict[str, Any] = {"made": make_stamp(), "commands": []}
    with tempfile.TemporaryDirectory() as temporary:
        for case in CASES:
            document["commands"] += measure_case(case, (options.inputs or Path(temporary)).resolve(), options.only)
    print(render(document), end="")
    if not options.only:
        PATH.write_text(json.dumps(document, indent=1, sort_keys=True) + "\n")
        if write_page():
            return 1
    return int(any(list_misses(document)))


def measure_case(case: Case, root: Path, only: str) -> Iterator[dict[str, Any]]:
    sizes = (case.size, SIZE_FACTOR * case.size) if case.size else (0,)
    for command in case.commands:
        if only in command:
            costs = [measure_command(command, prepare_input(case, size, root)) for size in sizes]
            print(command, *costs, file=sys.stderr)
            yield {"command": command, "size": case.size, "unit": case.unit, "costs": costs}


def prepare_input(case: Case, size: int, root: Path) -> Path:
    """Return the input's folder. It gets its name only when it is complete."""
    folder = root / f"{case.write_input.__name__.removeprefix('write_')}-{size}"
    if not folder.exists():
        root.mkdir(parents=True, exist_ok=True)
        draft = Path(tempfile.mkdtemp(dir=root))
        case.write_input(draft, size)
        draft.rename(folder)
    return folder


def measure_command(command: str, folder: Path) -> dict[str, float]:
    """Return the cost of the run with the least CPU time. Raises RuntimeError if the command fails."""
    env = {"PATH": os.defpath, "HOME": str(folder), "STRESSOR_STATE": str(folder / STATE)}
    costs = []
    for _ in range(MAX_TRIES):
        shutil.rmtree(folder / OUTPUT, ignore_errors=True)
        argv = (sys.executable, "-P", launcher.__file__, *command.split())
        done = subprocess.run(argv, cwd=folder, env=env, capture_output=True, text=True, check=False)
        cost = json.loads(done.stdout) if done.returncode == 0 else {}
        if (code := cost.pop("exit_code", None)) not in _VERDICT_CODES:
            raise RuntimeError(f"`stressor {command}` exited with {code} in {folder}:\n{done.stderr}")
        costs.append(cost)
        if sum(earlier["cpu_s"] for earlier in costs) >= REPEAT_BELOW_S:
            break
    return min(costs, key=itemgetter("cpu_s"))


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
