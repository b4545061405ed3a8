"""Collect run metrics from local journals for a scrape, and write textfile collector files."""

import os
import threading
import time
from collections.abc import Iterable, Iterator
from contextlib import suppress
from pathlib import Path

from prometheus_client.metrics_core import Metric

from stressor.cli.following import Following
from stressor.cli.lifelines import read_all_lifelines
from stressor.cli.runs import find_journal
from stressor.errors import ConfigError, JournalError
from stressor.lifeline import get_state_dir
from stressor.report.exposition import Families, load_unproven
from stressor.report.live import Stand, add_live


class ServedRuns:
    """Prometheus collector for the latest run, and for each cluster's latest run that is not proven over.

    Read-only. Concurrent scrapes are serialised.
    """

    def __init__(self) -> None:
        self._turn = threading.Lock()
        self._followed: dict[Path, Following] = {}

    def collect(self) -> Iterable[Metric]:
        with self._turn:
            return tuple(self._families().collect())

    def _families(self) -> Families:
        paths = dict.fromkeys(_journals())
        self._followed = {path: self._followed.get(path, Following(path)) for path in paths}
        families, newest, unreadable = Families(), dict[str, Stand](), 0
        for one in self._followed.values():
            try:
                stand = one.stand()
            except JournalError:
                unreadable += 1
                continue
            if stand is not None:
                cluster = stand.header.cluster
                newest[cluster] = max(newest.get(cluster, stand), stand, key=_rank)
        for stand in newest.values():
            now_s = time.clock_gettime(time.CLOCK_BOOTTIME) - stand.header.anchor_boot_s
            add_live(families, stand, now_s, is_open(stand.header.run, stand.header.cluster))
        families.add("stressor_unreadable_journals", unreadable)
        return families


def _rank(stand: Stand) -> tuple[bool, float]:
    """Return the sort key that picks one run per cluster, because all would have the same series.

    A run whose load may be alive ranks first, so that a later, refused run cannot hide it.
    """
    header = stand.header
    alive = load_unproven(stand.exit_code, is_open(header.run, header.cluster))
    return alive is True, header.anchor_unix_s


def is_open(run: str, cluster: str) -> bool | None:
    """Return whether the local lifeline files list the run as not proven over; None if they do not list it.

    A damaged lifeline file for its cluster counts as open.
    """
    sound, damaged = read_all_lifelines(get_state_dir(os.environ))
    entries = (entry for one in sound for entry in one.lifeline.runs if entry.run == run)
    known = next((entry.closed_unix_s is None for entry in entries), None)
    return True if known is None and cluster in damaged else known


def _journals() -> Iterator[Path]:
    with suppress(ConfigError):
        yield find_journal(None)
    sound, _ = read_all_lifelines(get_state_dir(os.environ))
    for one in sound:
        newest = sorted(one.lifeline.open_runs, key=lambda entry: entry.started_unix_s)[-1:]
        yield from (Path(entry.journal_path) for entry in newest)
