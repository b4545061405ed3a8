"""What tests of several folders stand on."""

import json
import subprocess
import sys
from collections.abc import Callable, Generator
from pathlib import Path

import pytest
from hypothesis import settings

from tests.lab.bed import Bed
from tests.provenance import collect_provenance
from tests.tiers import DEFAULT_PROFILE, mark_compat_tests, rank_by_lab_profile

pytest_plugins = ["pytester"]

DEFAULT_SPINDLE_MS = "1"
# An example's time says how busy the machine is, and nothing of the code. The same examples come
# each time: a new one that fails is no fault of the change that meets it. To look for such there is
# `--hypothesis-profile=new`.
settings.register_profile("new", deadline=None, derandomize=False)
settings.register_profile("same", deadline=None, derandomize=True)
settings.load_profile("same")


@pytest.hookimpl(wrapper=True)
def pytest_collection_modifyitems(items: list[pytest.Item]) -> Generator[None]:
    mark_compat_tests(items)  # Before `-m` selects.
    yield
    items.sort(key=rank_by_lab_profile)


@pytest.fixture(scope="session")
def lab() -> Bed:
    """The lab, brought up if it is not, with nothing broken. It stays up for the next test."""
    for words in (
        ("up", "--profile", DEFAULT_PROFILE),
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
        document = {"evidence": name, **collect_provenance(), "figures": figures}
        folder = Path(__file__).resolve().parents[1] / "docs" / "evidence"
        folder.mkdir(parents=True, exist_ok=True)
        (folder / f"{name}.json").write_text(json.dumps(document, indent=1) + "\n")
        print(json.dumps(document), file=sys.stderr)

    return write
