"""When profiles are recorded: not while a run is being stopped, and if it is wished, while a phase
has its load. Two nights compare only under the same load.

All of it is read from what the run writes on this machine; the run knows nothing of it.
"""

import contextlib
import json
import time
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from enum import StrEnum
from pathlib import Path

from stressor.cli.following import Growing
from stressor.cli.lifelines import may_live
from stressor.errors import Refused
from stressor.lifeline import RunEntry, path_of, read
from stressor.system import exists

BEGIN_S = 900.0
"""How long somebody who waits for a phase waits for its run: that may drill and inspect first."""
LOOK_S = 1.0
_TAIL_BYTES = 4 * 2**20
"""Of a journal: more than a run of 64 hosts writes while it proves that its load is dead."""
_KIND_BYTES = 80
"""A record begins with its time and kind."""


class Load(StrEnum):
    """Where the load of a phase stands. ON: it was seen on a host, and has not ended. OVER: there
    will be none, by the end of the run or by its plan."""

    AWAITED = "awaited"
    BEGUN = "begun"
    ON = "on"
    STOPPED = "stopped"
    OVER = "over"


@dataclass(slots=True)
class Follower:
    """Reads the journal of a run as it grows, for the load of `phase`. `steps` counts those of any
    phase that were begun."""

    run: RunEntry
    phase: str
    load: Load = field(default=Load.AWAITED, init=False)
    steps: int = field(default=0, init=False)
    _warm_up_s: float = field(default=0.0, init=False)
    _warm_s: float = field(default=0.0, init=False)
    _journal: Growing = field(init=False)

    def __post_init__(self) -> None:
        self._journal = Growing(Path(self.run.journal_path))

    def look(self) -> Load:
        """Where it stands by what is written now."""
        # A run is named before its journal is there.
        with contextlib.suppress(FileNotFoundError):
            for lines in self._journal.news():
                for line in lines.splitlines():
                    self._hear(line)
        return self.load

    def is_warm(self) -> bool:
        """Whether the load is there now, and has been for as long as its step warms up."""
        return self.look() is Load.ON and time.monotonic() >= self._warm_s and self._is_driven()

    def _is_driven(self) -> bool:
        """A run writes once a second. One that was killed writes no end, and its guards have ended
        the load when they have heard nothing of it for so long."""
        written_unix_s = Path(self.run.journal_path).stat().st_mtime
        return time.time() - written_unix_s < self.run.beat_timeout_s

    def _hear(self, line: bytes) -> None:
        kind = line[:_KIND_BYTES]
        if self.load in (Load.STOPPED, Load.OVER):
            return
        if b'"note.Plan"' in kind:
            steps = json.loads(line)["data"]["steps"]
            self.load = Load.AWAITED if self.phase in {s["phase"] for s in steps} else Load.OVER
        elif b'"effect.StopLoad"' in kind:
            self.load = Load.STOPPED
        elif b'"effect.Finish"' in kind:
            self.load = Load.OVER
        elif b'"effect.StartLoad"' in kind:
            step = json.loads(line)["data"]["step"]
            self.load = Load.BEGUN if step["phase"] == self.phase else Load.AWAITED
            self.steps, self._warm_up_s = self.steps + 1, float(step["warm_up_s"])
        elif b'"event.LoadFinished"' in kind or b'"effect.ProveClean"' in kind:
            self.load = Load.AWAITED
        elif self.load is Load.BEGUN and _is_load(kind, line):
            self.load, self._warm_s = Load.ON, time.monotonic() + self._warm_up_s


def _is_load(kind: bytes, line: bytes) -> bool:
    """A process on a host; or requests to API servers, which have none."""
    if b'"event.LoadSeen"' in kind:
        return bool(json.loads(line)["data"]["processes"] > 0)
    return b'"effect.GrantRequests"' in kind


def run_on(state: Path, cluster: str) -> str:
    """The run that may have load on the cluster, by this machine's lifeline file; empty: it knows
    of none. Raises Refused where its load was stopped and is not proven dead: nobody adds work."""
    run = _live(state, cluster)
    if run is not None and _was_stopped(Path(run.journal_path)):
        raise _stopped(run)
    return "" if run is None else run.run


@contextmanager
def load_of(phase: str, state: Path, cluster: str, look_s: float = LOOK_S, begin_s: float = BEGIN_S) -> Iterator[str]:
    """Wait until a run has its load of `phase`, and has warmed up; its name. Raises Refused when
    none begins, when it is stopped, when it ends without, and when that load has not lasted until
    the end of the block."""
    end_s, follower = time.monotonic() + begin_s, None
    while follower is None or not follower.is_warm():
        live = _live(state, cluster)
        if live is not None and live.deadline_unix_s < time.time():
            # One that nobody has proven over. No load of it is to come.
            live = None
        if live is not None and (follower is None or live.run != follower.run.run):
            follower = Follower(live, phase)
            continue
        if follower is not None:
            _refuse_ended(follower, live)
        elif time.monotonic() > end_s:
            raise Refused(f"REFUSED: no run began on {cluster} within {begin_s:.0f} s")
        time.sleep(look_s)
    step = follower.steps
    yield follower.run.run
    if not follower.is_warm() or follower.steps != step:
        why = f"the load of phase {phase} ended while profiles were recorded"
        raise Refused(f"REFUSED: {why}. Nothing was kept: try fewer --seconds.")


def _refuse_ended(follower: Follower, live: RunEntry | None) -> None:
    if follower.load is Load.STOPPED:
        raise _stopped(follower.run)
    if follower.load is Load.OVER or live is None:
        why = f"run {follower.run.run} has no load of a phase {follower.phase}, or no more"
        raise Refused(f"REFUSED: {why}. Nothing was recorded.")


def _live(state: Path, cluster: str) -> RunEntry | None:
    """The one that began last."""
    path = path_of(state, cluster)
    live = may_live(read(path).open_runs, time.time()) if exists(path) else ()
    return max(live, key=lambda run: run.started_unix_s, default=None)


def _was_stopped(journal: Path) -> bool:
    """By the end of the journal, which may be hours long."""
    try:
        with journal.open("rb") as file:
            file.seek(max(0, journal.stat().st_size - _TAIL_BYTES))
            return b'"effect.StopLoad"' in file.read(_TAIL_BYTES)
    except OSError:
        return False


def _stopped(run: RunEntry) -> Refused:
    why = f"run {run.run} was stopped, and its load is not proven dead yet"
    return Refused(f"REFUSED: {why}. Nothing was recorded.\n  stressor abort --run {run.run}")
