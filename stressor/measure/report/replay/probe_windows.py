"""Read the latency probe's histograms from a journal."""

from collections.abc import Iterable
from dataclasses import replace

from stressor.base.model.signals import ProbeWindow
from stressor.engine.controller.events import ProbeMeasured
from stressor.engine.journal.reader import Journal, cache_per_journal
from stressor.engine.journal.records import RecordKind
from stressor.measure.report.replay.run import replay_journal
from stressor.measure.workloads.base.analysis import PhaseEvidence

_MIN_IDLE_S = 0.5
"""In a suite without a baseline, the probe switches as the second phase starts."""
_OLD_ERROR_MARGIN_S = 2.0
"""A window that starts this long after the note may have failed for another reason."""


def add_probe_evidence(journal: Journal, phases: Iterable[PhaseEvidence]) -> tuple[PhaseEvidence, ...]:
    """Give each phase the probe's windows. Where the probe starts or stops writing between two phases, the idle time
    before that belongs to the first phase, and the rest to the second."""
    windows = read_probe_windows(journal)
    switches_s = replay_journal(journal).probe_grants_s[1:]
    return tuple(replace(_trim_idle_windows(phase, switches_s), probe=windows) for phase in phases)


def _trim_idle_windows(phase: PhaseEvidence, switches_s: Iterable[float]) -> PhaseEvidence:
    before, after = phase.before, phase.after
    for at_s in switches_s:
        if before is not None and before.from_s < at_s < before.to_s - _MIN_IDLE_S:
            before = replace(before, from_s=at_s)
        if after is not None and after.from_s < at_s < after.to_s:
            after = replace(after, to_s=at_s)
    return replace(phase, before=before, after=after)


@cache_per_journal
def read_probe_windows(journal: Journal) -> tuple[ProbeWindow, ...]:
    """Return the undamaged windows in time order."""
    if not journal.digest.may_have_probe_data:
        return ()
    windows: list[ProbeWindow] = []
    for record in journal.read_summarized((RecordKind.PROBE_MEASURED,)):
        if isinstance(record.value, ProbeMeasured):
            windows += record.value.windows
    _add_errors_from_notes(journal, windows)
    return tuple(windows)


def _add_errors_from_notes(journal: Journal, windows: list[ProbeWindow]) -> None:
    """Give each server's first error to its windows that had failed by then. The note names no request type."""
    for at_s, note in replay_journal(journal).texts:
        if not note.first_error:
            continue
        for index, window in enumerate(windows):
            lacks_error = (window.errors or window.timeouts) and not window.first_error
            if lacks_error and window.server == note.failed_server and window.from_s <= at_s + _OLD_ERROR_MARGIN_S:
                windows[index] = replace(window, first_error=note.first_error)
