"""Send the notifications of a nightly run. Its child run gets no notification file, so nothing is sent twice."""

import os
import shlex
import signal
import sys
from collections.abc import Iterator, Sequence
from contextlib import AbstractContextManager, contextmanager, nullcontext, suppress
from dataclasses import dataclass, field, replace
from pathlib import Path

import click

from stressor.access.state.lifeline import get_journal_path, get_runs_dir, get_state_dir
from stressor.base.common.ci import detect_ci_job
from stressor.base.common.process import handle_signals, print_stderr
from stressor.base.common.run_options import parse_arguments
from stressor.base.common.text import render_json_document
from stressor.base.common.verdict import exit_code_to_verdict
from stressor.base.errors import ConfigError, ExitCode, StressorError
from stressor.engine.controller.effects import Finish
from stressor.load.plan.suites import resolve_phase_file
from stressor.load.run.subject import UNKNOWN_SUBJECT, RunSubject, read_run_subject
from stressor.measure.notify import sender
from stressor.measure.notify.alertmanager import AlertmanagerClient, silence_alerts
from stressor.measure.notify.annotations import RunVerdicts
from stressor.measure.notify.config import NotifyConfig, load_notify_config
from stressor.measure.notify.delivery import deliver_messages, render_messages
from stressor.measure.notify.messages import Notification, NotificationEvent, NotificationSource
from stressor.track.nightly.notifications import build_exit_notifications, build_notifications
from stressor.track.nightly.options import DEFAULT_SUITE
from stressor.track.nightly.result import NightlyResult

_QUIET_CODES = (ExitCode.PASS, ExitCode.REGRESSION)
"""The only exit codes that need no message. A regression is sent once, when its status changes."""


@dataclass(slots=True)
class Notifier:
    """Sends nightly results to the configured webhooks and to Grafana; to none by default.

    `latest_result` is what the night has found so far, for the message after an error or a signal.
    """

    config: NotifyConfig = field(default_factory=NotifyConfig)
    latest_result: NightlyResult | None = None
    _sent_code: int | None = None
    _subject: RunSubject = UNKNOWN_SUBJECT

    @classmethod
    def from_file(cls, path: str | None) -> Notifier:
        """Raises ConfigError with every error in the file."""
        return cls() if path is None else cls(load_notify_config(Path(path), os.environ))

    def silence_alerts(self) -> AbstractContextManager[None]:
        """Return a context in which child runs have the configured silence."""
        silence = self.config.silence
        if silence is None:
            return nullcontext()
        return silence_alerts(
            AlertmanagerClient(silence.web, silence.matchers),
            get_runs_dir(get_state_dir(os.environ)),
            print_notify_message,
        )

    @contextmanager
    def report_early_exit(self, run_args: Sequence[str]) -> Iterator[None]:
        """Send the error or signal that ends the block, unless the night was already reported as bad."""
        with handle_signals({signal.SIGTERM: lambda *_: sys.exit(ExitCode.TERMINATED)}):
            try:
                if self.config.webhooks:
                    # Read the names now: the message that load may be alive must not wait for the disk.
                    self._subject = _read_subject(run_args)
                yield
            except BaseException as error:
                finish = _describe_exit(error)
                if self._sent_code in (None, *_QUIET_CODES) and finish.exit_code not in _QUIET_CODES:
                    # Another signal ends the wait, but must not replace an exit code such as 98.
                    with suppress(KeyboardInterrupt, SystemExit):
                        self.send(self.latest_result or NightlyResult(ExitCode.PASS, 0.0), run_args, finish)
                raise

    def send(self, nightly: NightlyResult, run_args: Sequence[str], early_exit: Finish | None = None) -> None:
        """Send the stored messages and the new ones within SEND_BUDGET_S. No failure here changes the exit code."""
        try:
            self._send_all(nightly, run_args, early_exit)
        except Exception as error:  # noqa: BLE001  the exception's text could contain a secret
            print_notify_message(f"some notifications were not sent: {type(error).__name__}")

    def send_test_message(self, run_args: Sequence[str], *, as_json: bool) -> ExitCode:
        """Send one message to each webhook, and print what became of it. Raises ConfigError if there is no webhook.

        The outbox is not used: a failed test must not arrive during a later night.
        """
        webhooks = self.config.webhooks
        if not webhooks:
            raise ConfigError(("--notify-test has no webhook to test: add --notify FILE, with `webhooks` in it",))
        subject = _read_subject(run_args)
        source = NotificationSource("nightly", subject.cluster, subject.suite, "", ExitCode.PASS, ExitCode.PASS)
        notification = Notification(NotificationEvent.TEST, ("sent by --notify-test; no load was started",))
        messages = render_messages(webhooks, source, [notification])
        batches = []
        for webhook in webhooks:
            bodies = [message.body.encode() for message in messages[webhook.name]]
            batches.append(sender.PostBatch(webhook.web, "", bodies.copy))
        failures = {item.batch.web.name: item.text for item in sender.deliver_batches(batches, sender.SEND_BUDGET_S)}
        sent_to = [webhook.name for webhook in webhooks if webhook.web.name not in failures]
        code = ExitCode.FAILED if failures else ExitCode.PASS
        for problem in failures.values():
            print_notify_message(problem)
        if as_json:
            fields = {"sent_to": sent_to, "problems": list(failures.values())}
            click.echo(render_json_document(exit_code_to_verdict(code), code, None, fields), nl=False)
        elif sent_to:
            click.echo(f"SENT      a test message to {', '.join(sent_to)}; no load was started")
        return code

    def _send_all(self, nightly: NightlyResult, run_args: Sequence[str], early_exit: Finish | None) -> None:
        command_line, build_url = shlex.join(run_args), detect_ci_job(os.environ).build_url
        source = build_source(nightly, self._subject)
        if early_exit is None:
            notifications = build_notifications(nightly, command_line, build_url)
        else:
            notifications = build_exit_notifications(nightly, early_exit, command_line, build_url)
            run_exit_code = early_exit.exit_code if self.latest_result is None else nightly.run_exit_code
            source = replace(source, run_exit_code=run_exit_code, exit_code=early_exit.exit_code)
        # A later message must not repeat the regression events.
        self._sent_code, self.latest_result = source.exit_code, replace(nightly, updates=())
        alive = any(notification.event is NotificationEvent.LOAD_MAY_BE_ALIVE for notification in notifications)
        annotations = []
        # Do not wait for the disk if load may be alive.
        if self.config.grafana is not None and nightly.run_id and not alive and early_exit is None:
            verdicts = None
            if nightly.run is not None:
                phases = {phase.phase: phase.verdict for phase in nightly.run.phases}
                verdicts = RunVerdicts(nightly.run.exit_code, phases)
            path = get_journal_path(get_state_dir(os.environ), nightly.run_id)
            annotations.append(sender.build_annotation_batch(self.config.grafana, path, verdicts))
        webhooks = self.config.webhooks
        messages = render_messages(webhooks, source, notifications)
        budget_s = sender.URGENT_SEND_BUDGET_S if alive else sender.SEND_BUDGET_S
        result = deliver_messages(
            webhooks, source.cluster, messages, budget_s, is_urgent=alive, other_batches=annotations
        )
        for problem in result.problems:
            print_notify_message(problem)


def build_source(nightly: NightlyResult, subject: RunSubject = UNKNOWN_SUBJECT) -> NotificationSource:
    """`subject` has the names for a run that was not stored."""
    cluster, suite = subject.cluster, subject.suite
    if nightly.run is not None:
        cluster, suite = nightly.run.cluster, nightly.run.suite
    return NotificationSource("nightly", cluster, suite, nightly.run_id, nightly.run_exit_code, nightly.exit_code)


def _read_subject(args: Sequence[str]) -> RunSubject:
    """Read the names that the arguments select. After a usage error, these include the options of `nightly`."""
    options = parse_arguments("nightly", args, is_lenient=True)
    try:
        parse_arguments("nightly", args)
        uses_settings = True
    except ConfigError:
        # An unknown option may be a mistyped --inventory, and then the default inventory is of another cluster.
        uses_settings = False
    path = resolve_phase_file(options.phasefile or DEFAULT_SUITE)
    return read_run_subject(path, options.inventory, uses_settings=uses_settings)


def _describe_exit(error: BaseException) -> Finish:
    if isinstance(error, click.ClickException):
        return Finish(error.exit_code, error.format_message())
    if isinstance(error, StressorError):
        return Finish(error.exit_code, str(error))
    if isinstance(error, KeyboardInterrupt):
        return Finish(ExitCode.INTERRUPTED, "nightly was interrupted; see its log")
    if isinstance(error, SystemExit) and isinstance(error.code, int):
        return Finish(error.code, "nightly was stopped before it had finished; see its log")
    # Only the type is sent: the text of an unexpected error could contain a secret.
    return Finish(ExitCode.INTERNAL, f"unexpected {type(error).__name__} in nightly; see its log")


def print_notify_message(text: str) -> None:
    print_stderr(f"NOTIFY  {text}")
