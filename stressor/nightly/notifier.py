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

from stressor.common.ci import detect_ci_job
from stressor.common.process import handle_signals, print_stderr
from stressor.controller.effects import Finish
from stressor.errors import ExitCode, StressorError
from stressor.nightly.notifications import build_exit_notifications, build_notifications, build_source
from stressor.nightly.result import NightlyResult
from stressor.notify import sender
from stressor.notify.alertmanager import AlertmanagerClient, silence_alerts
from stressor.notify.annotations import RunVerdicts
from stressor.notify.config import NotifyConfig, load_notify_config
from stressor.notify.messages import NotificationEvent
from stressor.state.lifeline import get_journal_path, get_runs_dir, get_state_dir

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

    @classmethod
    def from_file(cls, path: str | None) -> "Notifier":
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
                yield
            except BaseException as error:
                finish = _describe_exit(error)
                if self._sent_code in (None, *_QUIET_CODES) and finish.exit_code not in _QUIET_CODES:
                    # Another signal ends the wait, but must not replace an exit code such as 98.
                    with suppress(KeyboardInterrupt, SystemExit):
                        self.send(self.latest_result or NightlyResult(ExitCode.PASS, 0.0), run_args, finish)
                raise

    def send(self, nightly: NightlyResult, run_args: Sequence[str], early_exit: Finish | None = None) -> None:
        """Send the notifications within SEND_BUDGET_S. No failure here changes the exit code."""
        try:
            self._send_all(nightly, run_args, early_exit)
        except Exception as error:  # noqa: BLE001  the exception's text could contain a secret
            print_notify_message(f"some notifications were not sent: {type(error).__name__}")

    def _send_all(self, nightly: NightlyResult, run_args: Sequence[str], early_exit: Finish | None) -> None:
        command_line, build_url = shlex.join(run_args), detect_ci_job(os.environ).build_url
        source = build_source(nightly)
        if early_exit is None:
            notifications = build_notifications(nightly, command_line, build_url)
        else:
            notifications = build_exit_notifications(nightly, early_exit, command_line, build_url)
            run_exit_code = early_exit.exit_code if self.latest_result is None else nightly.run_exit_code
            source = replace(source, run_exit_code=run_exit_code, exit_code=early_exit.exit_code)
        # A later message must not repeat the regression events.
        self._sent_code, self.latest_result = source.exit_code, replace(nightly, updates=())
        alive = any(notification.event is NotificationEvent.LOAD_MAY_BE_ALIVE for notification in notifications)
        batches = sender.build_webhook_batches(self.config.webhooks, source, notifications)
        # Do not wait for the disk if load may be alive.
        if self.config.grafana is not None and nightly.run_id and not alive and early_exit is None:
            verdicts = None
            if nightly.run is not None:
                phases = {phase.phase: phase.verdict for phase in nightly.run.phases}
                verdicts = RunVerdicts(nightly.run.exit_code, phases)
            path = get_journal_path(get_state_dir(os.environ), nightly.run_id)
            batches.append(sender.build_annotation_batch(self.config.grafana, path, verdicts))
        for problem in sender.post_batches(batches, sender.URGENT_SEND_BUDGET_S if alive else sender.SEND_BUDGET_S):
            print_notify_message(problem)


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
