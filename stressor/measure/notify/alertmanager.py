"""Silence alerts in Alertmanager while a run is in progress.

A thread sends the requests, so the run never waits for Alertmanager or fails because of it. The silence ends at the
run's deadline, so it expires even if this process dies.
"""

import os
import threading
from collections.abc import Callable, Iterator, Sequence
from contextlib import AbstractContextManager, contextmanager
from dataclasses import dataclass
from functools import partial
from pathlib import Path

from stressor.access.net.client import WebClient
from stressor.base.common.text import escape_unprintable, format_timestamp
from stressor.base.errors import JournalError, RemoteError
from stressor.engine.journal.reader import JournalHeader, read_journal
from stressor.measure.notify import silence_rules
from stressor.measure.notify.silence_rules import AlertMatcher
from stressor.measure.report.replay.run import replay_journal

POLL_INTERVAL_S = 0.5
REQUEST_TIMEOUT_S = 5.0
EXPIRE_TIMEOUT_S = 1.5
"""For the request that ends a silence."""
SHUTDOWN_WAIT_S = 2.0
"""How long this process waits at exit for that request and its warning."""


@dataclass(frozen=True, slots=True)
class SilencedRun:
    """A run in progress, and the deadline of its load."""

    header: JournalHeader
    end_unix_s: float


@dataclass(frozen=True, slots=True)
class AlertmanagerClient:
    """An Alertmanager and the matchers to silence in it."""

    web: WebClient
    matchers: tuple[AlertMatcher, ...]

    def create_silence(self, run: SilencedRun) -> str:
        """Return the new silence's ID. Raises RemoteError or ValueError."""
        response = self.web.get("/api/v2/status", REQUEST_TIMEOUT_S)
        silence_rules.require_negative_matchers(response.status, response.body)
        header = run.header
        comment = f"stressor run {header.run}: suite {header.suite} on {header.cluster}"
        body = silence_rules.build_silence_body(self.matchers, comment, header.anchor_unix_s, run.end_unix_s)
        response = self.web.post("/api/v2/silences", body, REQUEST_TIMEOUT_S)
        return silence_rules.parse_silence_id(response.status, response.body)

    def expire_silence(self, silence_id: str) -> None:
        """Raises RemoteError or ValueError."""
        response = self.web.delete(f"/api/v2/silence/{silence_id}", EXPIRE_TIMEOUT_S)
        if response.status != 200:
            raise ValueError(silence_rules.describe_status(response.status))


def silence_alerts(client: AlertmanagerClient, runs: Path, warn: Callable[[str], None]) -> AbstractContextManager[None]:
    """Silence alerts for the child run that appears in `runs` during the block. Failures are only warnings."""
    watcher = _SilenceWatcher(client, warn)
    return _run_watcher(watcher, partial(watcher.silence_child_run, runs, set(_list_directory(runs))), warn)


def silence_local_run(
    client: AlertmanagerClient, run: SilencedRun, warn: Callable[[str], None]
) -> AbstractContextManager[None]:
    """Silence alerts during the block for the run of this process. Failures are only warnings."""
    watcher = _SilenceWatcher(client, warn)
    return _run_watcher(watcher, partial(watcher.silence_run, run, lambda: True), warn)


@contextmanager
def _run_watcher(watcher: _SilenceWatcher, work: Callable[[], None], warn: Callable[[str], None]) -> Iterator[None]:
    try:
        threading.Thread(target=watcher.run, args=(work,), name="silences", daemon=True).start()
    except RuntimeError:
        watcher.done.set()
        warn("alerts are not silenced: cannot start a thread")
    try:
        yield
    finally:
        watcher.stop.set()
        try:
            watcher.done.wait(SHUTDOWN_WAIT_S)
        finally:
            # Also reached when a signal interrupts the wait.
            if not watcher.done.is_set():
                warn("Alertmanager did not respond: alerts may stay silenced until the run's deadline")


class _SilenceWatcher:
    """Thread body for one run. It ends with the run or soon after `stop` is set, and then sets `done`."""

    def __init__(self, client: AlertmanagerClient, warn: Callable[[str], None]) -> None:
        self.stop, self.done = threading.Event(), threading.Event()
        self._client, self._warn = client, warn

    def run(self, work: Callable[[], None]) -> None:
        try:
            work()
        finally:
            self.done.set()

    def silence_child_run(self, runs: Path, seen: set[str]) -> None:
        while not self.stop.wait(POLL_INTERVAL_S):
            run = self._find_started_run(runs, seen)
            if run is not None:
                self.silence_run(run, partial(is_live_child, run.header.pid))
                return
        if set(_list_directory(runs)) - seen:
            self._warn("alerts were not silenced: the run's deadline was not known")

    def _find_started_run(self, runs: Path, seen: set[str]) -> SilencedRun | None:
        """Return a child run whose journal has a plan."""
        for name in set(_list_directory(runs)) - seen:
            run = read_started_run(runs / name / "journal.jsonl")
            if run is not None:
                seen.add(name)
                if is_live_child(run.header.pid):
                    return run
        return None

    def silence_run(self, run: SilencedRun, is_running: Callable[[], bool]) -> None:
        end = format_timestamp(run.end_unix_s)
        try:
            silence_id = self._client.create_silence(run)
        except (RemoteError, ValueError) as error:
            # The silence may exist even though the request failed.
            reason = escape_unprintable(str(error))
            self._warn(f"could not silence alerts (any silence that was created ends at {end}): {reason}")
            return
        self._warn(f"alerts are silenced until {end} at the latest: silence {silence_id}")
        while is_running() and not self.stop.wait(POLL_INTERVAL_S):
            pass
        try:
            self._client.expire_silence(silence_id)
        except (RemoteError, ValueError) as error:
            reason = escape_unprintable(str(error))
            warning = f"alerts may be silenced until {end}: {reason}"
            self._warn(f"{warning}; to end the silence: amtool silence expire {silence_id}")


def read_started_run(journal: Path) -> SilencedRun | None:
    """Return the journal's run, or None if it has no plan yet."""
    try:
        contents = read_journal(journal)
    except JournalError:
        return None
    deadline_s = replay_journal(contents).plan.deadline_s
    if contents.header is None or not deadline_s:
        return None
    return SilencedRun(contents.header, contents.header.anchor_unix_s + deadline_s)


def is_live_child(pid: int) -> bool:
    try:
        state, parent, *_ = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()
    except OSError, ValueError:
        return False
    return state != "Z" and int(parent) == os.getpid()


def _list_directory(folder: Path) -> Sequence[str]:
    try:
        return os.listdir(folder)
    except OSError:
        return ()
