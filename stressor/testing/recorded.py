from collections.abc import Iterator

from stressor.controller import effects as fx
from stressor.controller import events as ev
from stressor.journal import JournalRecord, encode_value, get_record_kind
from stressor.testing.sim import SimCluster


def to_journal_records(sim: SimCluster) -> Iterator[JournalRecord]:
    """Yield the journal records of a finished simulation. As in a real run, ticks and heartbeats are omitted."""
    at_s = 0.0
    for family, item in (("note", sim.plan), *sim.history):
        at_s = item.at_s if isinstance(item, ev.Event) else at_s
        if not isinstance(item, ev.Tick | fx.SendHeartbeat):
            data = encode_value(item)
            assert isinstance(data, dict)
            yield JournalRecord(at_s, get_record_kind(family, item), data)
