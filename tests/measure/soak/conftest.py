import pytest

from stressor.measure.soak import events_collector
from tests.measure.soak.test_events import Soak


@pytest.fixture
def soak(monkeypatch):
    monkeypatch.setattr(events_collector, "start_collector", lambda work, _: work())
    monkeypatch.setattr(events_collector, "RETRY_DELAY_S", 0)
    monkeypatch.setattr(events_collector, "MAX_TURN_S", 0)
    return Soak()
