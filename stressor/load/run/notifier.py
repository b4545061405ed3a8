"""`stressor run --notify`: webhooks, a silence and annotations for a run and its follow-ups.

Every request is sent from a thread, and no message before the kill and its proof are over. The command waits for those
threads only after it has printed its verdict. Failures are warnings, and nothing is written to the journal.
"""

import json
import os
import shlex
import signal
import sys
import threading
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import replace
from functools import partial
from pathlib import Path

import click

from stressor.access.ssh.dialer import try_start_thread
from stressor.access.state.lifeline import get_journal_path, get_state_dir
from stressor.base.common.ci import detect_ci_job
from stressor.base.common.concurrency import Deadline
from stressor.base.common.log import TextStream
from stressor.base.common.process import handle_signals
from stressor.base.common.results import PhaseResult
from stressor.base.common.text import escape_unprintable
from stressor.base.errors import COMPLETED_CODES, ExitCode, StressorError
from stressor.engine.controller import effects as fx
from stressor.engine.controller import events as ev
from stressor.engine.controller.state import RunState, Stage
from stressor.engine.controller.stop import decide_outcome, is_stopped_by_operator
from stressor.engine.journal.reader import JournalHeader
from stressor.load.preflight.checks.cold_abort import NIGHTLY_VARIABLE
from stressor.load.run.notifications import build_end_notification, build_recovery_notification
from stressor.load.run.progress import NonBlockingStream
from stressor.load.run.subject import UNKNOWN_SUBJECT, read_run_subject
from stressor.measure.notify import sender
from stressor.measure.notify.alertmanager import AlertmanagerClient, SilencedRun, silence_local_run
from stressor.measure.notify.config import NotifyConfig, load_notify_config
from stressor.measure.notify.delivery import deliver_messages, render_messages
from stressor.measure.notify.messages import Notification, NotificationSource
from stressor.measure.notify.resend import RESEND_BUDGET_S, start_resender
from stressor.measure.report.live.requests import LiveRequests
from stressor.measure.report.model import RecoveryFact

HANDOVER_S = 1.0
"""Time beyond a message's budget for starting the process that resends it."""


class RunNotifier:
    """Without a file it sends nothing. `requests` are those of the current run. Raises ConfigError for a bad file."""

    def __init__(self, path: str | None = None, screen: TextStream | None = None) -> None:
        self._path = None if path is None else Path(path)
        self._config = NotifyConfig() if self._path is None else load_notify_config(self._path, os.environ)
        self._screen = screen
        self.requests = LiveRequests()
        self._headers: dict[str, JournalHeader] = {}
        self._header: JournalHeader | None = None
        self._subject = UNKNOWN_SUBJECT
        self._sent_code: int | None = None
        self._silence = ExitStack()
        self._pending: list[tuple[threading.Event, Deadline]] = []

    def read_subject(self, phasefile: Path, inventory: str | None) -> None:
        """Read the names for the message about a run that does not begin."""
        if self._config.webhooks:
            self._subject = read_run_subject(phasefile, inventory)

    def begin_run(self, header: JournalHeader, deadline_s: float) -> None:
        """Start the silence of a run that holds the cluster lock."""
        self._header = self._headers[header.run] = header
        self.requests = LiveRequests()
        if (silence := self._config.silence) is not None:
            client = AlertmanagerClient(silence.web, silence.matchers)
            run = SilencedRun(header, header.anchor_unix_s + deadline_s)
            self._silence.enter_context(silence_local_run(client, run, self._print))

    def end_silence(self) -> None:
        self._silence.close()

    def observe_event(self, state: RunState, _event: ev.Event, effects: tuple[fx.Effect, ...]) -> None:
        """Send a stop as soon as the proofs are over: the API cleanup and a recovery can take minutes."""
        finish = next((effect for effect in effects if isinstance(effect, fx.Finish)), None)
        if finish is None and state.stage is Stage.CLEANING and state.stop is not None and self._sent_code is None:
            finish = fx.Finish(*decide_outcome(state), is_stopped_by_operator(state))
        if finish is not None and finish.exit_code not in COMPLETED_CODES:
            self.send_end(finish)

    def describe_missed_requests(self) -> tuple[str, ...]:
        """Describe the current run's failed and slow requests, without reading the journal."""
        return () if self._header is None else self.requests.describe_missed_requests(self._header.anchor_unix_s)

    def send_end(self, finish: fx.Finish, phases: Sequence[PhaseResult] = ()) -> None:
        """Send how the run ended, unless it passed. A second message follows only if the exit code has changed."""
        if finish.exit_code in (ExitCode.PASS, self._sent_code):
            return
        self._sent_code = finish.exit_code
        header = self._header
        details = [] if phases else list(self.describe_missed_requests())
        details.append(f"arguments: {shlex.join(sys.argv[1:])}")
        self._send([build_end_notification(header.run if header else "", finish, phases, details)], finish.exit_code)

    def send_result(
        self, run: str, finish: fx.Finish, phases: Sequence[PhaseResult], recovery: RecoveryFact | None
    ) -> None:
        """Send what is known only after the evaluation. `run` is the last one that was not refused."""
        self._header = self._headers.get(run)
        self.send_end(finish, phases)
        if finish.exit_code == ExitCode.NOT_PROVEN_DEAD:
            # This exit code pages an operator. It must not wait for the disk or for lesser messages.
            return
        if recovery is not None:
            self._send([build_recovery_notification(run, recovery)], finish.exit_code)
        elif self._sent_code is None:
            # A run that passed has no message of its own, but still sends the stored ones.
            self._send([], finish.exit_code)
        if self._config.grafana is not None:
            journals = [get_journal_path(get_state_dir(os.environ), name) for name in self._headers]
            batches = [sender.build_annotation_batch(self._config.grafana, journal) for journal in journals]
            self._start_thread(partial(self._annotate, batches), sender.SEND_BUDGET_S)

    def wait_until_sent(self) -> None:
        """Wait until each message's budget ends at most. A signal ends the wait, but changes no exit code."""
        if not self._pending:
            return
        handlers = dict.fromkeys((signal.SIGINT, signal.SIGTERM), signal.default_int_handler)
        # An earlier message's longer budget must not delay exit code 98.
        awaited = self._pending[-1:] if self._sent_code == ExitCode.NOT_PROVEN_DEAD else self._pending
        with suppress(KeyboardInterrupt), handle_signals(handlers):
            for done, deadline in awaited:
                done.wait(deadline.remaining_s())
        if not all(done.is_set() for done, _ in self._pending):
            self._print("the command ended while sending: a message may not have arrived")

    def _send(self, notifications: Sequence[Notification], exit_code: int) -> None:
        if not self._config.webhooks:
            return
        source = NotificationSource("run", self._subject.cluster, self._subject.suite, "", exit_code, exit_code)
        if (header := self._header) is not None:
            source = replace(source, cluster=header.cluster, suite=header.suite, run=header.run)
        link = detect_ci_job(os.environ).build_url
        linked = [replace(notification, link=link) for notification in notifications]
        budget_s = sender.URGENT_SEND_BUDGET_S if exit_code == ExitCode.NOT_PROVEN_DEAD else sender.SEND_BUDGET_S
        self._start_thread(partial(self._deliver, source, linked, budget_s), budget_s)

    def _start_thread(self, deliver: Callable[[], None], budget_s: float) -> None:
        done = threading.Event()

        def deliver_and_signal() -> None:
            deliver()
            done.set()

        if try_start_thread(deliver_and_signal, "notify"):
            self._pending.append((done, Deadline.after(budget_s + HANDOVER_S)))
        else:
            self._print("nothing was sent: cannot start a thread")

    def _annotate(self, batches: Sequence[sender.PostBatch]) -> None:
        for failure in sender.deliver_batches(batches, sender.SEND_BUDGET_S):
            self._print(failure.text)

    def _deliver(self, source: NotificationSource, notifications: Sequence[Notification], budget_s: float) -> None:
        """If a run has begun and has messages, unreachable webhooks are handed to a process that outlives this one."""
        webhooks = self._config.webhooks
        messages = render_messages(webhooks, source, notifications)
        is_urgent = source.exit_code == ExitCode.NOT_PROVEN_DEAD
        result = deliver_messages(
            webhooks, source.cluster, messages, budget_s, is_urgent=is_urgent, reconnects=bool(notifications)
        )
        for problem in result.problems:
            self._print(problem)
        if not result.unreachable or not notifications or not source.run or self._path is None:
            return
        log = get_journal_path(get_state_dir(os.environ), source.run).with_name("notify.log")
        try:
            pid = start_resender(self._path, log, source.cluster, result.unreachable).pid
        except OSError as error:
            self._print(f"cannot retry in the background: {error.strerror}")
            return
        self._print(f"process {pid} retries for {RESEND_BUDGET_S / 60:.0f} min; see {log} for the result")

    def _print(self, text: str) -> None:
        if self._screen is not None:
            self._screen.write(f"NOTIFY  {escape_unprintable(text)}\n")


@contextmanager
def open_notifier(path: str | None, screen: NonBlockingStream) -> Iterator[RunNotifier]:
    """Validate the file, and send the refusal or error that ends the block. Raises ConfigError."""
    notifier = RunNotifier(path, screen)
    try:
        yield notifier
    except StressorError as error:
        notifier.send_end(fx.Finish(error.exit_code, str(error)))
        if NIGHTLY_VARIABLE in os.environ and error.exit_code in (ExitCode.INTERNAL, ExitCode.USAGE):
            # `nightly` sends the message. It reads only stdout, where these errors leave no document.
            click.echo(json.dumps({"message": str(error)}))
        raise
    except Exception as error:
        # Only the type is sent: the text of an unexpected error could contain a secret.
        notifier.send_end(fx.Finish(ExitCode.INTERNAL, f"unexpected {type(error).__name__}"))
        raise
    finally:
        if path is not None:
            notifier.wait_until_sent()
            screen.drain()
