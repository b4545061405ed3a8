"""The controller's immutable collections behave like a dict and a list, across chunk boundaries."""

import random
from dataclasses import replace

from stressor.base.model.signals import Comparison, Gate
from stressor.engine.controller.persistent import CHUNK_SIZE, MonitorSet, PersistentMap
from stressor.engine.controller.thresholds import GateMonitor


def test_map_matches_a_dict_and_earlier_versions_stay_unchanged():
    rng, versions = random.Random(1), [(PersistentMap(), {})]
    for value in range(1000):
        key, (actual, expected) = rng.randrange(3 * CHUNK_SIZE), versions[-1]
        versions.append((actual.with_value(key, value), {**expected, key: value}))
    assert len(versions[-1][0]) > 2 * CHUNK_SIZE
    for actual, expected in versions[::20]:
        assert list(actual.items()) == list(expected.items())
        assert list(actual.iterate_values()) == list(expected.values())
        assert actual == PersistentMap.from_mapping(expected)
        assert actual.get(-1) is None


def test_update_visits_only_the_monitors_of_one_series_and_keeps_the_order():
    gates = [Gate(signal, Comparison.ABOVE, 1.0) for signal in ("a", "b")]
    monitors = [GateMonitor(gate, f"host{number}", 1.0, 0.0) for gate in gates for number in range(100)]
    before = MonitorSet.from_monitors(monitors)
    after, updated = before.update_series(("b", "host70"), lambda monitor: replace(monitor, value=5.0))
    assert updated == [replace(monitors[170], value=5.0)]
    assert list(after) == [*monitors[:170], *updated, *monitors[171:]]
    assert list(before) == monitors
    assert before.update_series(("a", "unknown"), None) == (before, [])
