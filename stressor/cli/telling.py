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

from stressor.cli.ci import job
from stressor.cli.night_run import print_warning
from stressor.config.notify import Format, Notify, load_notify
from stressor.engine.posting import PAUSE_S, Letter, post_all
from stressor.engine.silences import Alerts, silencing
from stressor.journal import read_journal
from stressor.lifeline import get_journal_path, get_runs_dir, get_state_dir
from stressor.report import notices
from stressor.report.night import Night, may_be_alive
from stressor.report.regions import annotation, regions

BUDGET_S = 10.0
"""For all messages of a nightly run together."""
URGENT_S = 2.0
"""Used if load may be alive, because the caller is waiting for the exit code."""

notify_option = click.option(
    "--notify", metavar="FILE", help="YAML file with webhooks, alert silences and annotations (docs/notify.md)."
)


@dataclass(frozen=True, slots=True)
class Others:
    """Sends nightly results to the configured webhooks and to Grafana; to none by default."""

    notify: Notify = field(default_factory=Notify)

    @classmethod
    def of(cls, path: str | None) -> "Others":
        """Raises ConfigError with every error in the file."""
        return cls() if path is None else cls(load_notify(Path(path), os.environ))

    def silenced(self) -> AbstractContextManager[None]:
        """Return a context in which child runs have the configured silence."""
        wanted = self.notify.silence
        if wanted is None:
            return nullcontext()
        return silencing(Alerts(wanted.web, wanted.matchers), get_runs_dir(get_state_dir(os.environ)), say)

    def tell(self, night: Night, words: Sequence[str]) -> None:
        """Send the notifications within SEND_BUDGET_S. No failure here changes the exit code."""
        try:
            self._tell(night, words)
        except Exception as error:  # noqa: BLE001  the exception's text could contain a secret
            say(f"some notifications were not sent: {type(error).__name__}")

    def _tell(self, night: Night, words: Sequence[str]) -> None:
        alive = may_be_alive(night)
        letters = [*self._messages(night, shlex.join(words))]
        # Do not wait for the disk if load may be alive.
        if self.notify.grafana is not None and night.name and not alive:
            path = get_journal_path(get_state_dir(os.environ), night.name)
            letters.append(Letter(self.notify.grafana, "/api/annotations", partial(_marks, path)))
        for trouble in post_all(letters, URGENT_S if alive else BUDGET_S):
            say(trouble)

    def _messages(self, night: Night, asked: str) -> Iterator[Letter]:
        hooks = self.notify.webhooks
        found = notices.notices(night, asked, job(os.environ).build_url) if hooks else ()
        for hook in hooks if found else ():
            if hook.format is Format.SLACK:
                bodies, interval_s = notices.render_slack_messages(night, found), PAUSE_S
            else:
                bodies, interval_s = [notices.as_json(night, notice) for notice in found], 0.0
            yield Letter(hook.web, "", partial(tuple, bodies), interval_s)


def _marks(path: Path) -> Sequence[bytes]:
    """Return the Grafana annotation bodies for a journal. Raises JournalError."""
    journal = read_journal(path)
    cluster = journal.header.cluster if journal.header else ""
    return [annotation(one, cluster) for one in regions(journal)]


def say(text: str) -> None:
    print_warning(f"NOTIFY  {text}")
