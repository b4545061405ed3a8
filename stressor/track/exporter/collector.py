"""Collect run metrics from local journals for a scrape."""

import os
import threading
from collections.abc import Iterable, Iterator, Mapping
from contextlib import suppress
from pathlib import Path

from prometheus_client.metrics_core import Metric

from stressor.access.state.lifeline import get_state_dir
from stressor.access.state.lookup import find_journal, read_all_lifelines
from stressor.base.errors import ConfigError, JournalError
from stressor.engine.controller.state import Stage
from stressor.engine.journal.reader import JournalHeader, parse_journal
from stressor.engine.journal.sections import read_line
from stressor.measure.report.live.state import STAGES, LiveRunStatus, RunStatusTail, read_run_clock_s
from stressor.measure.report.model import GuardFact, RunReport
from stressor.track.exporter.families import (
    SIGNAL_PREFIX,
    MetricFamilies,
    add_in_base_units,
    add_run_info,
    is_load_unproven,
)
from stressor.track.exporter.request_metrics import add_live_request_metrics

MAX_SAMPLE_AGE_S = 60.0
"""The slowest signals are sampled every 15 s, and less often on a large cluster (docs/reference/signals.md)."""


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
            now_s = read_run_clock_s(status.header)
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
        latest = find_journal(None)
        # A gzipped journal is an archive, and cannot be followed.
        if latest.suffix != ".gz":
            yield latest
    readable, _ = read_all_lifelines(get_state_dir(os.environ))
    for stored in readable:
        newest = sorted(stored.lifeline.open_runs, key=lambda entry: entry.started_unix_s)[-1:]
        yield from (Path(entry.journal_path) for entry in newest)


def read_journal_header(path: Path) -> JournalHeader | None:
    """Read only the first line of a journal. Raises JournalError or OSError."""
    with open(path, "rb") as file:
        return parse_journal(read_line(file), str(path)).header


def add_live_metrics(families: MetricFamilies, status: LiveRunStatus, now_s: float, is_open: bool | None) -> None:
    """Add the run's metrics at `now_s` since its anchor. `is_open` is as in `is_load_unproven`."""
    header, report = status.header, status.report
    run_labels = {"cluster": report.cluster, "suite": report.suite}
    add_run_info(families, run_labels, report.run, header.version, header.anchor_unix_s)
    running = status.exit_code is None and not report.is_silent(now_s)
    families.add("stressor_run_running", running, **run_labels)
    if not running:
        families.add("stressor_run_load_unproven", is_load_unproven(status.exit_code, is_open), **run_labels)
    if status.is_final:
        families.add("stressor_run_exit_code", status.exit_code, **run_labels)
    if report.last_s is not None:
        last_unix_s = header.anchor_unix_s + report.last_s
        families.add("stressor_run_last_record_timestamp_seconds", last_unix_s, **run_labels)
    # A killed run's last stage would look current.
    stage = report.stage if running or status.exit_code is not None else None
    families.add_state_set("stressor_run_stage", stage, STAGES, "stage", **run_labels)
    families.add("stressor_run_warnings_total", len(report.warnings), **run_labels)
    _add_plan_metrics(families, run_labels, header, report)
    add_live_request_metrics(families, run_labels, status.requests, header.anchor_unix_s)
    if running:
        _add_current_metrics(families, run_labels, report, now_s)


def _add_plan_metrics(
    families: MetricFamilies, run_labels: Mapping[str, str], header: JournalHeader, report: RunReport
) -> None:
    if report.plan is None:
        return
    if report.plan.deadline_s is not None:
        end_unix_s = header.anchor_unix_s + report.plan.deadline_s
        families.add("stressor_run_deadline_timestamp_seconds", end_unix_s, **run_labels)
    begun = len(report.steps)
    families.add("stressor_run_steps", begun, state="begun", **run_labels)
    families.add("stressor_run_steps", report.plan.steps - begun, state="waiting", **run_labels)


def _add_current_metrics(
    families: MetricFamilies, run_labels: Mapping[str, str], report: RunReport, now_s: float
) -> None:
    # The cleanup also starts after a proof has failed. Load that is not proven dead still counts as running (I5).
    has_load_ended = report.stage == Stage.CLEANING and all(proof.proven for proof in report.proofs)
    for step in () if has_load_ended else report.steps[-1:]:
        families.add("stressor_phase_running", 1, phase=step.phase, **run_labels)
    for guard in report.guards:
        families.add("stressor_guard_armed", _is_armed(guard), host=guard.host, **run_labels)
    for signal in report.signals:
        if now_s - signal.last_s <= MAX_SAMPLE_AGE_S:
            add_in_base_units(families, SIGNAL_PREFIX, signal.signal, signal.last, source=signal.source, **run_labels)


def _is_armed(guard: GuardFact) -> bool:
    return guard.armed_s is not None and not (guard.refused or guard.lost or guard.tripped)
