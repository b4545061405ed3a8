"""What tests of several folders stand on."""

import datetime
import json
import subprocess
import sys
import time
from collections.abc import Callable
from pathlib import Path

import pytest
from hypothesis import settings

from tests.lab.bed import Bed
from tests.provenance import describe_machine, read_commit
from tests.sampling import Sampling

DEFAULT_SPINDLE_MS = "1"
# An example's time says how busy the machine is, and nothing of the code. The same examples come
# each time: a new one that fails is no fault of the change that meets it. To look for such there is
# `--hypothesis-profile=new`.
settings.register_profile("new", deadline=None, derandomize=False)
settings.register_profile("same", deadline=None, derandomize=True)
settings.load_profile("same")


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--for-minutes", type=float, help="Run a sample: begin no test after so long.")
    parser.addoption("--sample-seed", default="", help="What draws that sample.")


def pytest_configure(config: pytest.Config) -> None:
    if (minutes := config.option.for_minutes) is not None:
        end_s = time.monotonic() + 60 * minutes
        config.pluginmanager.register(Sampling(config.option.sample_seed, end_s))


@pytest.fixture(scope="session")
def lab() -> Bed:
    """The lab, brought up if it is not, with nothing broken. It stays up for the next test."""
    for words in (
        ("up", "--profile", "plain"),
        ("heal",),
        ("break", "spindle", "--ms", DEFAULT_SPINDLE_MS),
    ):
        subprocess.run((sys.executable, "-m", "stressor", "lab", *words), check=True, timeout=1500)
    bed = Bed.of_lab()
    # A run is refused where no abort was tried; one drill is good for a month.
    if bed.stressor("preflight", "--only", "drill").returncode != 0:
        drilled = bed.stressor("drill")
        assert drilled.returncode == 0, drilled.stdout
    return bed


@pytest.fixture
def record(request: pytest.FixtureRequest) -> Callable[[object], None]:
    """Write an evidence file: docs/evidence/NAME.json, with commit, date and machine."""

    def write(figures: object) -> None:
        name = request.node.name.removeprefix("test_evidence_").replace("_", "-")
        today = datetime.datetime.now(tz=datetime.UTC).date().isoformat()
        document = {
            "evidence": name,
            "date": today,
            "revision": read_commit(),
            "machine": describe_machine(),
            "figures": figures,
        }
        folder = Path(__file__).resolve().parents[1] / "docs" / "evidence"
        folder.mkdir(parents=True, exist_ok=True)
        (folder / f"{name}.json").write_text(json.dumps(document, indent=1) + "\n")
        print(json.dumps(document), file=sys.stderr)

    return write
