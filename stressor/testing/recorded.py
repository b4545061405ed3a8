from collections.abc import Iterator

from stressor.core import effects as fx
from stressor.core import events as ev
from stressor.journal import Record, encode, kind_of
from stressor.testing.sim import SimCluster


def records(sim: SimCluster) -> Iterator[Record]:
    """Yield the journal records of a finished simulation. As in a real run, ticks and heartbeats are omitted."""
    at_s = 0.0
    for family, item in (("note", sim.plan), *sim.history):
        at_s = item.at_s if isinstance(item, ev.Event) else at_s
        if not isinstance(item, ev.Tick | fx.Beat):
            data = encode(item)
            assert isinstance(data, dict)
            yield Record(at_s, kind_of(family, item), data)
