"""Follow a run's load, to record profiles at the right moment.

Profiles are never recorded while a run is being stopped, and are comparable only under the same load. Both are read
from the run's files on this machine; the run is not involved.
"""

import contextlib
import json
import time
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from enum import StrEnum
from pathlib import Path

from stressor.access.state.lifeline import RunEntry, get_lifeline_path, read_lifeline
from stressor.access.state.lookup import list_possibly_active_runs
from stressor.base.common.fs import path_exists
from stressor.base.errors import Refused
from stressor.engine.journal.records import RecordKind
from stressor.engine.journal.tail import LineTail

RUN_START_TIMEOUT_S = 900.0
"""How long `--phase` waits for a run to start. The run may do a drill and preflight first."""


POLL_INTERVAL_S = 1.0


_TAIL_BYTES = 4 * 2**20
"""More than a run on 64 hosts writes to its journal while it verifies the kill."""
_KIND_BYTES = 80
"""A record begins with its time and kind."""


class PhaseLoadState(StrEnum):
    """The state of a phase's load. ON: seen on a host and not ended. OVER: the run ended or has no such phase."""

    AWAITED = "awaited"
    STARTING = "starting"
    ON = "on"
    STOPPED = "stopped"
    OVER = "over"


@dataclass(slots=True)
class PhaseLoadTracker:
    """Tails a run's journal to track the load of `phase`. `steps` counts the started steps of all phases."""

    run: RunEntry
    phase: str
    load: PhaseLoadState = field(default=PhaseLoadState.AWAITED, init=False)
    steps: int = field(default=0, init=False)
    _warm_up_s: float = field(default=0.0, init=False)
    _warm_at_s: float = field(default=0.0, init=False)
    _journal: LineTail = field(init=False)

    def __post_init__(self) -> None:
        self._journal = LineTail(Path(self.run.journal_path))

    def poll_state(self) -> PhaseLoadState:
        """Read new journal records and return the current state."""
        # A run is registered before its journal exists.
        with contextlib.suppress(FileNotFoundError):
            for lines in self._journal.read_new_lines():
                for line in lines.splitlines():
                    self._apply_record(line)
        return self.load

    def is_warm(self) -> bool:
        """Return whether the load is running and its step's warm-up has passed."""
        return self.poll_state() is PhaseLoadState.ON and time.monotonic() >= self._warm_at_s and self._is_run_alive()

    def _is_run_alive(self) -> bool:
        """A run writes once a second. A killed run writes no end, but its guards kill the load after this timeout."""
        written_unix_s = Path(self.run.journal_path).stat().st_mtime
        return time.time() - written_unix_s < self.run.beat_timeout_s

    def _apply_record(self, line: bytes) -> None:
        kind = line[:_KIND_BYTES]
        if self.load in (PhaseLoadState.STOPPED, PhaseLoadState.OVER):
            return
        if _has_kind(kind, RecordKind.PLAN):
            steps = json.loads(line)["data"]["steps"]
            self.load = PhaseLoadState.AWAITED if self.phase in {s["phase"] for s in steps} else PhaseLoadState.OVER
        elif _has_kind(kind, RecordKind.STOP_LOAD):
            self.load = PhaseLoadState.STOPPED
        elif _has_kind(kind, RecordKind.FINISH):
            self.load = PhaseLoadState.OVER
        elif _has_kind(kind, RecordKind.START_LOAD):
            step = json.loads(line)["data"]["step"]
            self.load = PhaseLoadState.STARTING if step["phase"] == self.phase else PhaseLoadState.AWAITED
            self.steps, self._warm_up_s = self.steps + 1, float(step["warm_up_s"])
        elif _has_kind(kind, RecordKind.LOAD_FINISHED, RecordKind.PROVE_CLEAN, RecordKind.END_STEP):
            self.load = PhaseLoadState.AWAITED
        elif _has_kind(kind, RecordKind.PODS_FILLED):
            self._warm_at_s = time.monotonic()
        elif self.load is PhaseLoadState.STARTING and _is_load(kind, line):
            self.load, self._warm_at_s = PhaseLoadState.ON, time.monotonic() + self._warm_up_s


def _has_kind(raw: bytes, *kinds: RecordKind) -> bool:
    """Return whether journal bytes name one of the kinds. Searching is much faster than parsing."""
    return any(f'"{kind}"'.encode() in raw for kind in kinds)


def _is_load(kind: bytes, line: bytes) -> bool:
    """Return whether the record shows load: processes on a host, or API requests, which need none."""
    if _has_kind(kind, RecordKind.LOAD_SEEN):
        return bool(json.loads(line)["data"]["processes"] > 0)
    return _has_kind(kind, RecordKind.GRANT_REQUESTS)


def find_active_run(state: Path, cluster: str) -> str:
    """Return the run that may have load on the cluster according to the lifeline file, or empty.

    Raises Refused if its load was stopped but is not proven dead, so that profiling adds no work.
    """
    run = _find_live_run(state, cluster)
    if run is not None and _was_stopped(Path(run.journal_path)):
        raise _build_stopped_error(run)
    return "" if run is None else run.run


@contextmanager
def wait_for_phase_load(
    phase: str, state: Path, cluster: str, poll_s: float = POLL_INTERVAL_S, start_timeout_s: float = RUN_START_TIMEOUT_S
) -> Iterator[str]:
    """Wait until a run's load of `phase` has warmed up, and yield the run's name.

    Raises Refused if no run starts, if it is stopped or ends without that load, or if the load ends before the block
    does.
    """
    end_s, tracker = time.monotonic() + start_timeout_s, None
    while tracker is None or not tracker.is_warm():
        live = _find_live_run(state, cluster)
        if live is not None and live.deadline_unix_s < time.time():
            # The run is not proven dead, but it is past its deadline and will start no load.
            live = None
        if live is not None and (tracker is None or live.run != tracker.run.run):
            tracker = PhaseLoadTracker(live, phase)
            continue
        if tracker is not None:
            _raise_if_ended(tracker, live)
        elif time.monotonic() > end_s:
            raise Refused(
                f"REFUSED: no run started on {cluster} within {start_timeout_s:.0f} s", code="run-not-started"
            )
        time.sleep(poll_s)
    step = tracker.steps
    yield tracker.run.run
    if not tracker.is_warm() or tracker.steps != step:
        reason = f"the load of phase {phase} ended while profiles were recorded"
        raise Refused(f"REFUSED: {reason}. Nothing was saved: try fewer --seconds.", code="load-ended-early")


def _raise_if_ended(tracker: PhaseLoadTracker, live: RunEntry | None) -> None:
    if tracker.load is PhaseLoadState.STOPPED:
        raise _build_stopped_error(tracker.run)
    if tracker.load is PhaseLoadState.OVER or live is None:
        reason = f"run {tracker.run.run} has no remaining load in phase {tracker.phase}"
        raise Refused(f"REFUSED: {reason}. Nothing was recorded.", code="run-ended")


def _find_live_run(state: Path, cluster: str) -> RunEntry | None:
    """Return the most recently started run that may be alive."""
    path = get_lifeline_path(state, cluster)
    live = list_possibly_active_runs(read_lifeline(path).open_runs, time.time()) if path_exists(path) else ()
    return max(live, key=lambda run: run.started_unix_s, default=None)


def _was_stopped(journal: Path) -> bool:
    """Read only the tail: the journal may cover hours."""
    try:
        with journal.open("rb") as file:
            file.seek(max(0, journal.stat().st_size - _TAIL_BYTES))
            return _has_kind(file.read(_TAIL_BYTES), RecordKind.STOP_LOAD)
    except OSError:
        return False


def _build_stopped_error(run: RunEntry) -> Refused:
    reason = f"run {run.run} was stopped, and its load is not proven dead yet"
    return Refused(f"REFUSED: {reason}. Nothing was recorded.\n  stressor abort --run {run.run}", code="run-stopped")
