"""A silence in Alertmanager for the time of the run that this process starts.

The run is another process, and knows nothing of this: it neither waits for an Alertmanager nor
fails for one. Its journal says when it began and when its load ends at the latest, which is when
the silence ends by itself, whoever has died by then.
"""

import os
import threading
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path

from stressor.core.alert_silence import Matcher
from stressor.errors import JournalError, RemoteError
from stressor.journal import Header, read
from stressor.probes import alertmanager_api as api
from stressor.remote.web import Web
from stressor.report import read as facts
from stressor.report.lines import ascii_only, moment

LOOK_S = 0.5
"""How often it is looked whether a run has begun or ended."""
REQUEST_S = 5.0
END_S = 1.5
"""For the request that ends a silence."""
LAST_WORD_S = 2.0
"""How long the end of this process waits for that, and for what came of it to be said."""


@dataclass(frozen=True, slots=True)
class Run:
    """A run that goes on: its process, and when its load ends at the latest."""

    header: Header
    end_unix_s: float


@dataclass(frozen=True, slots=True)
class Alerts:
    """An Alertmanager, and what it is to keep quiet about."""

    web: Web
    matchers: tuple[Matcher, ...]

    def silence(self, run: Run) -> str:
        """Begin one, and give its id. Raises RemoteError and ValueError."""
        answer = self.web.get("/api/v2/status", REQUEST_S)
        api.require_negative_matchers(answer.status, answer.body)
        head = run.header
        comment = f"stressor run {head.run}: suite {head.suite} on {head.cluster}"
        body = api.silence(self.matchers, comment, head.anchor_unix_s, run.end_unix_s)
        answer = self.web.post("/api/v2/silences", body, REQUEST_S)
        # Some servers quote what they were asked, and so the token.
        return api.silence_id(answer.status, answer.body, quote=not self.web.token)

    def end(self, silence: str) -> None:
        """End one. Raises RemoteError and ValueError."""
        answer = self.web.delete(f"/api/v2/silence/{silence}", END_S)
        if answer.status != 200:
            raise ValueError(api.describe_status(answer.status))


@contextmanager
def silencing(alerts: Alerts, runs: Path, say: Callable[[str], None]) -> Iterator[None]:
    """While the block lasts, alerts are silenced for the run whose folder comes into `runs` and
    whose process is a child of this one. What fails is said, and changes nothing else."""
    watch = _Watch(alerts, runs, say)
    try:
        threading.Thread(target=watch.run, name="silences", daemon=True).start()
    except RuntimeError:
        watch.done.set()
        say("no alert is silenced: this machine has no thread left")
    try:
        yield
    finally:
        watch.over.set()
        try:
            watch.done.wait(LAST_WORD_S)
        finally:
            # Also where a signal has ended the wait.
            if not watch.done.is_set():
                say("Alertmanager is silent: alerts may be, until the deadline of the run")


class _Watch:
    """One thread's work, for one run. It ends when the run does, or soon after `over` is set, and
    sets `done`."""

    def __init__(self, alerts: Alerts, runs: Path, say: Callable[[str], None]) -> None:
        self.over, self.done = threading.Event(), threading.Event()
        self._alerts, self._runs, self._say = alerts, runs, say
        self._seen = set(_names(runs))

    def run(self) -> None:
        try:
            self._watch()
        finally:
            self.done.set()

    def _watch(self) -> None:
        while not self.over.wait(LOOK_S):
            found = self._begun()
            if found is not None:
                self._attend(found)
                return
        if set(_names(self._runs)) - self._seen:
            self._say("no alert was silenced: until when the run may have load was not known")

    def _begun(self) -> Run | None:
        """A run of ours that has said what it plans."""
        for name in set(_names(self._runs)) - self._seen:
            found = begun(self._runs / name / "journal.jsonl")
            if found is not None:
                self._seen.add(name)
                if is_child(found.header.pid):
                    return found
        return None

    def _attend(self, run: Run) -> None:
        end = moment(run.end_unix_s)
        try:
            silence = self._alerts.silence(run)
        except (RemoteError, ValueError) as error:
            # Without an answer there may be one all the same.
            why = ascii_only(str(error))
            self._say(f"no alert is silenced, or until {end} at the latest: {why}")
            return
        self._say(f"alerts are silenced until {end} at the latest: silence {silence}")
        while is_child(run.header.pid) and not self.over.wait(LOOK_S):
            pass
        try:
            self._alerts.end(silence)
        except (RemoteError, ValueError) as error:
            why = ascii_only(str(error))
            left = f"alerts may be silenced until {end}: {why}"
            self._say(f"{left}; to end that: amtool silence expire {silence}")


def begun(journal: Path) -> Run | None:
    """The run of a journal; None: it does not say yet what it plans."""
    try:
        found = read(journal)
    except JournalError:
        return None
    plans = (one.data for one in found.records if one.kind == "note.Plan")
    deadline_s = facts.number(next(plans, {}), "deadline_s")
    if found.header is None or deadline_s is None:
        return None
    return Run(found.header, found.header.anchor_unix_s + deadline_s)


def is_child(pid: int) -> bool:
    """Whether a process is a child of this one, and lives."""
    try:
        state, parent, *_ = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()
    except (OSError, ValueError):
        return False
    return state != "Z" and int(parent) == os.getpid()


def _names(folder: Path) -> Sequence[str]:
    try:
        return os.listdir(folder)
    except OSError:
        return ()
