"""Shared fixtures."""

from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.engine.ward import RecoveryCluster
from tests.etcds import Etcds


@pytest.fixture
def ward(etcds: Etcds, tmp_path: Path) -> Iterator[RecoveryCluster]:
    made = RecoveryCluster(etcds, tmp_path / "hosts")
    try:
        yield made
    finally:
        for site in made.sites.values():
            site.stop_all()
