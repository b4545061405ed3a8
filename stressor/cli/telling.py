"""Send nightly notifications concurrently, within one time budget (docs/notify.md).

Nothing here can stop, delay or fail a run: errors become warnings.
"""

import os
import shlex
from collections.abc import Iterator, Sequence
from contextlib import AbstractContextManager, nullcontext
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path

import click

from stressor.common.ci import detect_ci_job
from stressor.config.notify import NotifyConfig, WebhookFormat, load_notify_config
from stressor.engine.posting import MIN_POST_INTERVAL_S, PostBatch, post_batches
from stressor.engine.silences import AlertmanagerClient, silence_alerts
from stressor.journal import read_journal
from stressor.report import notices
from stressor.report.night import NightlyResult, is_load_possibly_alive
from stressor.report.regions import build_annotation_regions, render_annotation
from stressor.run.child_process import print_warning
from stressor.state.lifeline import get_journal_path, get_runs_dir, get_state_dir

SEND_BUDGET_S = 10.0
"""For all messages of a nightly run together."""
URGENT_SEND_BUDGET_S = 2.0
"""Used if load may be alive, because the caller is waiting for the exit code."""

notify_option = click.option(
    "--notify", metavar="FILE", help="YAML file with webhooks, alert silences and annotations (docs/notify.md)."
)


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
        alive = is_load_possibly_alive(nightly)
        batches = [*self._build_webhook_batches(nightly, shlex.join(run_args))]
        # Do not wait for the disk if load may be alive.
        if self.config.grafana is not None and nightly.run_id and not alive:
            path = get_journal_path(get_state_dir(os.environ), nightly.run_id)
            batches.append(PostBatch(self.config.grafana, "/api/annotations", partial(_build_annotations, path)))
        for problem in post_batches(batches, URGENT_SEND_BUDGET_S if alive else SEND_BUDGET_S):
            print_notify_message(problem)

    def _build_webhook_batches(self, nightly: NightlyResult, command_line: str) -> Iterator[PostBatch]:
        hooks = self.config.webhooks
        notifications = (
            notices.build_notifications(nightly, command_line, detect_ci_job(os.environ).build_url) if hooks else ()
        )
        for hook in hooks if notifications else ():
            if hook.format is WebhookFormat.SLACK:
                bodies, interval_s = notices.render_slack_messages(nightly, notifications), MIN_POST_INTERVAL_S
            else:
                bodies, interval_s = (
                    [notices.render_json_notification(nightly, notification) for notification in notifications],
                    0.0,
                )
            yield PostBatch(hook.web, "", partial(tuple, bodies), interval_s)


def _build_annotations(path: Path) -> Sequence[bytes]:
    """Return the Grafana annotation bodies for a journal. Raises JournalError."""
    journal = read_journal(path)
    cluster = journal.header.cluster if journal.header else ""
    return [render_annotation(region, cluster) for region in build_annotation_regions(journal)]


def print_notify_message(text: str) -> None:
    print_warning(f"NOTIFY  {text}")
