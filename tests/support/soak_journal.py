"""A synthetic soak of the largest size that the HTML report must handle.

Every host reports every signal, and all values are noise, which compresses worst.
"""

import random
from collections.abc import Iterator

from stressor.engine.journal.reader import Journal
from stressor.engine.journal.records import JournalRecord
from stressor.engine.signals.registry import SIGNALS
from tests.support import journals


def build_soak_journal(hosts: int = 10, length_s: int = 3600) -> Journal:
    base = journals.build_journal(journals.build_loading_run())
    return Journal(base.header, (*base.records, *_generate_samples(hosts, length_s)), is_truncated=False)


def _generate_samples(hosts: int, length_s: int) -> Iterator[JournalRecord]:
    rng = random.Random(1)
    for at_s in range(12, 12 + length_s):
        for spec in (spec for spec in SIGNALS if at_s % spec.period_s == 0):
            for host in range(hosts):
                value = 0.0 if spec.name == "etcd_leader_changes_count" else rng.random()
                sample = {"signal": spec.name, "source": f"node{host}", "value": value}
                yield JournalRecord(float(at_s), "event.SampleTaken", {"sample": sample})
