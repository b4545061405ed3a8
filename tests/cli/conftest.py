"""Fixtures shared by the command-line tests."""

from pathlib import Path

import pytest

from stressor.model import Host, Role, Route
from stressor.state import lifeline
from stressor.state.lifeline import Lifeline


@pytest.fixture
def state(tmp_path: Path) -> Path:
    """A cluster of one host behind a closed port."""
    role = frozenset({Role.CONTROL_PLANE})
    lifeline.write_lifeline(tmp_path, Lifeline("c", 1.0, (Host("cp1", (Route("127.0.0.1", 1),), role),)))
    return tmp_path
