"""Collect run metrics from local journals for a scrape."""

import os
import threading
import time
from collections.abc import Iterable, Iterator
from contextlib import suppress
from pathlib import Path

from prometheus_client.metrics_core import Metric

from stressor.access.state.lifeline import get_state_dir
from stressor.access.state.lookup import find_journal, read_all_lifelines
from stressor.base.errors import ConfigError, JournalError
from stressor.engine.journal.reader import JournalHeader, parse_journal
from stressor.engine.journal.sections import read_line
from stressor.measure.report.formats.prometheus import MetricFamilies, is_load_unproven
from stressor.measure.report.live.state import LiveRunStatus, add_live_metrics
from stressor.measure.report.live.tail import RunStatusTail


class LiveRunCollector:
    """Prometheus collector for the latest run, and for each cluster's latest run that is not proven over.

    Read-only. Concurrent scrapes are serialised.
    """

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._tails: dict[Path, RunStatusTail] = {}

    def collect(self) -> Iterable[Metric]:
        with self._lock:
            return tuple(self._build_families().collect())

    def _build_families(self) -> MetricFamilies:
        paths = dict.fromkeys(_find_live_journals())
        self._tails = {path: self._tails.get(path, RunStatusTail(path)) for path in paths}
        families, newest, unreadable = MetricFamilies(), dict[str, LiveRunStatus](), 0
        for tail in self._tails.values():
            try:
                status = tail.poll_status()
            except JournalError:
                unreadable += 1
                continue
            if status is not None:
                cluster = status.header.cluster
                newest[cluster] = max(newest.get(cluster, status), status, key=_rank_run)
        for status in newest.values():
            now_s = time.clock_gettime(time.CLOCK_BOOTTIME) - status.header.anchor_boot_s
            add_live_metrics(families, status, now_s, is_run_open(status.header.run, status.header.cluster))
        families.add("stressor_unreadable_journals", unreadable)
        return families


def _rank_run(status: LiveRunStatus) -> tuple[bool, float]:
    """Return the sort key that picks one run per cluster, because all would have the same series.

    A run whose load may be alive ranks first, so that a later, refused run cannot hide it.
    """
    header = status.header
    alive = is_load_unproven(status.exit_code, is_run_open(header.run, header.cluster))
    return alive is True, header.anchor_unix_s


def is_run_open(run: str, cluster: str) -> bool | None:
    """Return whether the local lifeline files list the run as not proven over; None if they do not list it.

    A damaged lifeline file for its cluster counts as open.
    """
    readable, damaged = read_all_lifelines(get_state_dir(os.environ))
    entries = (entry for stored in readable for entry in stored.lifeline.runs if entry.run == run)
    still_open = next((entry.closed_unix_s is None for entry in entries), None)
    return True if still_open is None and cluster in damaged else still_open


def _find_live_journals() -> Iterator[Path]:
    with suppress(ConfigError):
        yield find_journal(None)
    readable, _ = read_all_lifelines(get_state_dir(os.environ))
    for stored in readable:
        newest = sorted(stored.lifeline.open_runs, key=lambda entry: entry.started_unix_s)[-1:]
        yield from (Path(entry.journal_path) for entry in newest)


def read_journal_header(path: Path) -> JournalHeader | None:
    """Read only the first line of a journal. Raises JournalError or OSError."""
    with open(path, "rb") as file:
        return parse_journal(read_line(file), str(path)).header
