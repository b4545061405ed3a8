"""What `nightly` tells others of a night, as a file of the operator names them: docs/notify.md.

All of it comes after the run, or beside it: nothing here can stop, delay or fail one.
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
from stressor.cli.night_run import warn
from stressor.config.notify import Format, Notify, load_notify
from stressor.engine.posting import PAUSE_S, Letter, post_all
from stressor.engine.silences import Alerts, silencing
from stressor.journal import read
from stressor.lifeline import journal_path, runs_dir, state_dir
from stressor.report import notices
from stressor.report.night import Night, may_be_alive
from stressor.report.regions import annotation, regions

BUDGET_S = 10.0
"""For all messages of a night together."""
URGENT_S = 2.0
"""The same where load may be alive: somebody waits for the exit code."""

notify_option = click.option("--notify", metavar="FILE", help="Tell others, as FILE says: docs/notify.md.")


@dataclass(frozen=True, slots=True)
class Others:
    """Whom a night is told to; by default nobody."""

    notify: Notify = field(default_factory=Notify)

    @classmethod
    def of(cls, path: str | None) -> "Others":
        """Those in the file. Raises ConfigError with every mistake in it."""
        return cls() if path is None else cls(load_notify(Path(path), os.environ))

    def silenced(self) -> AbstractContextManager[None]:
        """While this lasts, runs of this process have the silence that the file asks for."""
        wanted = self.notify.silence
        if wanted is None:
            return nullcontext()
        return silencing(Alerts(wanted.web, wanted.matchers), runs_dir(state_dir(os.environ)), say)

    def tell(self, night: Night, words: Sequence[str]) -> None:
        """Tell them, and wait for no longer than BUDGET_S. `words` say what was to be run. Whatever
        fails here, the night has its exit code, and keeps it."""
        try:
            self._tell(night, words)
        except Exception as error:  # noqa: BLE001  see above; its text could show a secret
            say(f"not everybody was told: {type(error).__name__}")

    def _tell(self, night: Night, words: Sequence[str]) -> None:
        alive = may_be_alive(night)
        letters = [*self._messages(night, shlex.join(words))]
        # Where load may be alive, nobody waits for a disk.
        if self.notify.grafana is not None and night.name and not alive:
            path = journal_path(state_dir(os.environ), night.name)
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
    """What Grafana is told of the run of a journal. Raises JournalError."""
    journal = read(path)
    cluster = journal.header.cluster if journal.header else ""
    return [annotation(one, cluster) for one in regions(journal)]


def say(text: str) -> None:
    """What became of telling others."""
    warn(f"NOTIFY  {text}")
