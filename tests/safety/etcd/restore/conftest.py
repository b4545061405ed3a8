import contextlib

import pytest

from stressor.safety.etcd.restore import executor


@pytest.fixture
def stack():
    with contextlib.ExitStack() as exit_stack:
        yield exit_stack


@pytest.fixture(autouse=True)
def quick_node_polls(monkeypatch):
    """The imitated kubelets renew their leases all the time."""
    monkeypatch.setattr(executor, "NODE_POLL_INTERVAL_S", 0.05)
