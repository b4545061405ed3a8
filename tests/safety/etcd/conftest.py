"""Shared fixtures."""

from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.support.etcd_cluster import EtcdCluster
from tests.support.recovery_cluster import RecoveryCluster


@pytest.fixture
def ward(etcds: EtcdCluster, tmp_path: Path) -> Iterator[RecoveryCluster]:
    result = RecoveryCluster(etcds, tmp_path / "hosts")
    try:
        yield result
    finally:
        for site in result.sites.values():
            site.stop_all()
