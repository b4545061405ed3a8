"""Silence alerts in Alertmanager while a child run is in progress.

The run is a separate process and never waits for Alertmanager or fails because of it. The silence ends at the deadline
in the run's journal, so it expires even if both processes die.
"""

import os
import threading
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path

from stressor.core.alert_silence import Matcher
from stressor.errors import JournalError, RemoteError
from stressor.journal import JournalHeader, read_journal
from stressor.probes import alertmanager_api as api
from stressor.remote.web import Web
from stressor.report import read as facts
from stressor.report.lines import ascii_only, moment

LOOK_S = 0.5
REQUEST_S = 5.0
END_S = 1.5
"""For the request that ends a silence."""
LAST_WORD_S = 2.0
"""How long this process waits at exit for that request and its warning."""


@dataclass(frozen=True, slots=True)
class Run:
    """A run in progress, and the deadline of its load."""

    header: JournalHeader
    end_unix_s: float


@dataclass(frozen=True, slots=True)
class Alerts:
    """An Alertmanager and the matchers to silence in it."""

    web: Web
    matchers: tuple[Matcher, ...]

    def silence(self, run: Run) -> str:
        """Return the new silence's ID. Raises RemoteError or ValueError."""
        answer = self.web.get("/api/v2/status", REQUEST_S)
        api.require_negative_matchers(answer.status, answer.body)
        head = run.header
        comment = f"stressor run {head.run}: suite {head.suite} on {head.cluster}"
        body = api.silence(self.matchers, comment, head.anchor_unix_s, run.end_unix_s)
        answer = self.web.post("/api/v2/silences", body, REQUEST_S)
        # Some servers echo the request, including the token.
        return api.silence_id(answer.status, answer.body, quote=not self.web.token)

    def end(self, silence: str) -> None:
        """Raises RemoteError or ValueError."""
        answer = self.web.delete(f"/api/v2/silence/{silence}", END_S)
        if answer.status != 200:
            raise ValueError(api.describe_status(answer.status))


@contextmanager
def silencing(alerts: Alerts, runs: Path, say: Callable[[str], None]) -> Iterator[None]:
    """Silence alerts for the child run that appears in `runs` during the block. Failures are only warnings."""
    watch = _Watch(alerts, runs, say)
    try:
        threading.Thread(target=watch.run, name="silences", daemon=True).start()
    except RuntimeError:
        watch.done.set()
        say("alerts are not silenced: cannot start a thread")
    try:
        yield
    finally:
        watch.over.set()
        try:
            watch.done.wait(LAST_WORD_S)
        finally:
            # Also reached when a signal interrupts the wait.
            if not watch.done.is_set():
                say("Alertmanager did not respond: alerts may stay silenced until the run's deadline")


class _Watch:
    """Thread body for one run. It ends with the run or soon after `stop` is set, and then sets `done`."""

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
            self._say("alerts were not silenced: the run's deadline was not known")

    def _begun(self) -> Run | None:
        """Return a child run whose journal has a plan."""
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
            # The silence may exist even though the request failed.
            why = ascii_only(str(error))
            self._say(f"could not silence alerts (any silence that was created ends at {end}): {why}")
            return
        self._say(f"alerts are silenced until {end} at the latest: silence {silence}")
        while is_child(run.header.pid) and not self.over.wait(LOOK_S):
            pass
        try:
            self._alerts.end(silence)
        except (RemoteError, ValueError) as error:
            why = ascii_only(str(error))
            left = f"alerts may be silenced until {end}: {why}"
            self._say(f"{left}; to end the silence: amtool silence expire {silence}")


def begun(journal: Path) -> Run | None:
    """Return the journal's run, or None if it has no plan yet."""
    try:
        found = read_journal(journal)
    except JournalError:
        return None
    plans = (one.data for one in found.records if one.kind == "note.Plan")
    deadline_s = facts.number(next(plans, {}), "deadline_s")
    if found.header is None or deadline_s is None:
        return None
    return Run(found.header, found.header.anchor_unix_s + deadline_s)


def is_child(pid: int) -> bool:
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
