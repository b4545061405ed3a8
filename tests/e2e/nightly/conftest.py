"""The stock lab, seen from the machine that runs the nights and from an operator's other machine."""

import json
import os
from dataclasses import replace
from pathlib import Path

import pytest

from stressor.access.state.lifeline import get_lifeline_path, get_state_dir
from tests.e2e.access import start_stock_lab
from tests.e2e.harness import LabHarness


@pytest.fixture(scope="package")
def stock_lab() -> LabHarness:
    """The stock lab, with a valid drill."""
    return start_stock_lab()


def isolate_state(lab: LabHarness, state: Path) -> LabHarness:
    """Return the lab with a new state directory, which knows the hosts and their drill but no run."""
    lifeline = json.loads(get_lifeline_path(get_state_dir(os.environ), "lab").read_text())
    path = get_lifeline_path(state, "lab")
    path.parent.mkdir(parents=True)
    path.touch(0o600)
    path.write_text(json.dumps({**lifeline, "runs": []}))
    return replace(lab, state=state)


@pytest.fixture
def runner(stock_lab: LabHarness, tmp_path: Path) -> LabHarness:
    return isolate_state(stock_lab, tmp_path / "runner")


@pytest.fixture
def laptop(stock_lab: LabHarness, tmp_path: Path) -> LabHarness:
    """Shares nothing with the runner but the hosts."""
    return isolate_state(stock_lab, tmp_path / "laptop")
