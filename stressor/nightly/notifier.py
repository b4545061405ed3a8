"""Send the notifications of a nightly run. Its child run gets no notification file, so nothing is sent twice."""

import os
import shlex
from collections.abc import Sequence
from contextlib import AbstractContextManager, nullcontext
from dataclasses import dataclass, field
from pathlib import Path

from stressor.common.ci import detect_ci_job
from stressor.common.process import print_stderr
from stressor.nightly.notifications import build_notifications, build_source
from stressor.nightly.result import NightlyResult, is_load_possibly_alive
from stressor.notify import sender
from stressor.notify.alertmanager import AlertmanagerClient, silence_alerts
from stressor.notify.annotations import RunVerdicts
from stressor.notify.config import NotifyConfig, load_notify_config
from stressor.state.lifeline import get_journal_path, get_runs_dir, get_state_dir


@dataclass(frozen=True, slots=True)
class Notifier:
    """Sends nightly results to the configured webhooks and to Grafana; to none by default."""

    config: NotifyConfig = field(default_factory=NotifyConfig)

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

    def send(self, nightly: NightlyResult, run_args: Sequence[str]) -> None:
        """Send the notifications within SEND_BUDGET_S. No failure here changes the exit code."""
        try:
            self._send_all(nightly, run_args)
        except Exception as error:  # noqa: BLE001  the exception's text could contain a secret
            print_notify_message(f"some notifications were not sent: {type(error).__name__}")

    def _send_all(self, nightly: NightlyResult, run_args: Sequence[str]) -> None:
        alive = any(is_load_possibly_alive(run) for run in (nightly, nightly.rerun) if run is not None)
        notifications = build_notifications(nightly, shlex.join(run_args), detect_ci_job(os.environ).build_url)
        batches = sender.build_webhook_batches(self.config.webhooks, build_source(nightly), notifications)
        # Do not wait for the disk if load may be alive.
        if self.config.grafana is not None and nightly.run_id and not alive:
            verdicts = None
            if nightly.run is not None:
                phases = {phase.phase: phase.verdict for phase in nightly.run.phases}
                verdicts = RunVerdicts(nightly.run.exit_code, phases)
            path = get_journal_path(get_state_dir(os.environ), nightly.run_id)
            batches.append(sender.build_annotation_batch(self.config.grafana, path, verdicts))
        for problem in sender.post_batches(batches, sender.URGENT_SEND_BUDGET_S if alive else sender.SEND_BUDGET_S):
            print_notify_message(problem)


def print_notify_message(text: str) -> None:
    print_stderr(f"NOTIFY  {text}")
