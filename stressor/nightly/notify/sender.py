"""Send nightly notifications concurrently, within one time budget (docs/monitoring.md).

Nothing here can stop, delay or fail a run: errors become warnings.
"""

import itertools
import os
import re
import shlex
import threading
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import AbstractContextManager, nullcontext
from dataclasses import dataclass, field
from datetime import UTC
from email.utils import parsedate_to_datetime
from functools import partial
from http import HTTPStatus
from pathlib import Path
from typing import NoReturn

from tenacity import RetryCallState, Retrying, retry_if_result

from stressor.common.ci import detect_ci_job
from stressor.common.concurrency import Deadline
from stressor.common.process import print_stderr
from stressor.errors import RemoteError, StressorError
from stressor.history.model import StoredRun
from stressor.journal.reader import read_journal
from stressor.net.client import WebClient
from stressor.net.http import HttpResponse
from stressor.nightly.notify import messages
from stressor.nightly.notify.alertmanager import AlertmanagerClient, silence_alerts
from stressor.nightly.notify.config import NotifyConfig, WebhookFormat, load_notify_config
from stressor.nightly.result import NightlyResult, is_load_possibly_alive
from stressor.state.lifeline import get_journal_path, get_runs_dir, get_state_dir

POST_TIMEOUT_S = 5.0
MIN_POST_INTERVAL_S = 1.0
"""The shortest wait before a retry, and between two chat messages: Slack accepts one message a
second (docs.slack.dev, "Rate limits")."""


@dataclass(frozen=True, slots=True)
class PostBatch:
    """Bodies to post to one server in order, `interval_s` apart.

    `build_bodies` may read a journal, so it also runs within the budget. It raises StressorError if there is nothing to
    send.
    """

    web: WebClient
    path: str
    build_bodies: Callable[[], Sequence[bytes]]
    interval_s: float = 0.0


def post_batches(batches: Sequence[PostBatch], budget_s: float) -> tuple[str, ...]:
    """Post the batches and describe what may not have arrived. Always returns within `budget_s`."""
    deadline = Deadline.after(budget_s)
    senders = [_BatchSender(batch, deadline) for batch in batches]
    for sender in senders:
        sender.start()
    return tuple(problem for sender in senders if (problem := sender.wait_for_problem()))


class _BatchSender:
    """Sends one batch in a thread, which is abandoned at the deadline."""

    def __init__(self, batch: PostBatch, deadline: Deadline) -> None:
        self._batch, self._deadline = batch, deadline
        self._remaining: int | None = None
        self._problem = ""
        self._thread = threading.Thread(target=self._send_all, name="posting", daemon=True)

    def start(self) -> None:
        try:
            self._thread.start()
        except RuntimeError:
            self._problem = "cannot start a thread"

    def wait_for_problem(self) -> str:
        """Wait until the deadline at most. Return what went wrong, or ""."""
        if self._thread.ident is not None:
            self._thread.join(self._deadline.remaining_s())
        if self._remaining == 0:
            return ""
        summary = (
            "nothing was sent" if self._remaining is None else f"{self._remaining} message(s) may not have arrived"
        )
        return f"{self._batch.web.name}: {summary}: {self._problem or 'timed out'}"

    def _send_all(self) -> None:
        try:
            bodies = self._batch.build_bodies()
            for index, body in enumerate(bodies):
                self._remaining = len(bodies) - index
                if index:
                    time.sleep(min(self._batch.interval_s, self._deadline.remaining_s()))
                self._problem = self._send_body(body)
                if self._problem:
                    return
            self._remaining = 0
        except StressorError as error:
            self._problem = str(error)
        except Exception as error:  # noqa: BLE001  its text or trace could show a secret address
            self._problem = type(error).__name__

    def _send_body(self, body: bytes) -> str:
        """Post one message and return why it failed, or an empty string. A 429 is retried while
        the budget allows, a 5xx once."""
        server_errors = itertools.count(1)

        def is_retryable(response: HttpResponse) -> bool:
            is_rate_limited = response.status == HTTPStatus.TOO_MANY_REQUESTS
            return is_rate_limited or (response.status >= 500 and next(server_errors) == 1)

        retrying = Retrying(
            retry=retry_if_result(is_retryable),
            wait=_compute_retry_wait,
            stop=lambda state: state.upcoming_sleep >= self._deadline.remaining_s(),
            sleep=time.sleep,
            retry_error_callback=self._raise_over_budget,
        )
        try:
            return _describe_status(retrying(self._post_body, body).status)
        except RemoteError as error:
            return str(error).removeprefix(self._batch.web.name).lstrip(": ")

    def _post_body(self, body: bytes) -> HttpResponse:
        if (left_s := self._deadline.remaining_s()) <= 0:
            raise RemoteError("timed out")
        return self._batch.web.post(self._batch.path, body, min(POST_TIMEOUT_S, left_s))

    def _raise_over_budget(self, state: RetryCallState) -> NoReturn:
        budget = f"a retry must wait {state.upcoming_sleep:.0f} s, and {self._deadline.remaining_s():.1f} s are left"
        raise RemoteError(f"{_describe_status(_get_response(state).status)}; {budget}")


def _get_response(state: RetryCallState) -> HttpResponse:
    assert state.outcome is not None
    response: HttpResponse = state.outcome.result()
    return response


def _compute_retry_wait(state: RetryCallState) -> float:
    return max(MIN_POST_INTERVAL_S, parse_retry_after(_get_response(state).retry_after, time.time()))


def parse_retry_after(header: str, now_unix_s: float) -> float:
    """Return the seconds that a Retry-After header asks for, as a number or as a date (RFC 9110,
    10.2.3). A missing or malformed header gives 0."""
    if re.fullmatch(r"[0-9]+(\.[0-9]+)?", header.strip()):
        return float(header)
    try:
        date = parsedate_to_datetime(header)
        return max(0.0, date.replace(tzinfo=date.tzinfo or UTC).timestamp() - now_unix_s)
    except (ValueError, OverflowError):
        return 0.0


def _describe_status(status: int) -> str:
    if 200 <= status < 300:
        return ""
    if 300 <= status < 400:
        return f"HTTP {status}: redirects are not followed; use the final URL"
    return f"HTTP {status}"


SEND_BUDGET_S = 10.0
"""For all messages of a nightly run together."""
URGENT_SEND_BUDGET_S = 2.0
"""Used if load may be alive, because the caller is waiting for the exit code."""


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
        batches = [*self._build_webhook_batches(nightly, shlex.join(run_args))]
        # Do not wait for the disk if load may be alive.
        if self.config.grafana is not None and nightly.run_id and not alive:
            path = get_journal_path(get_state_dir(os.environ), nightly.run_id)
            build_bodies = partial(_build_annotations, path, nightly.run)
            batches.append(PostBatch(self.config.grafana, "/api/annotations", build_bodies))
        for problem in post_batches(batches, URGENT_SEND_BUDGET_S if alive else SEND_BUDGET_S):
            print_notify_message(problem)

    def _build_webhook_batches(self, nightly: NightlyResult, command_line: str) -> Iterator[PostBatch]:
        hooks = self.config.webhooks
        notifications = (
            messages.build_notifications(nightly, command_line, detect_ci_job(os.environ).build_url) if hooks else ()
        )
        for hook in hooks if notifications else ():
            if hook.format is WebhookFormat.SLACK:
                bodies = messages.render_slack_messages(nightly, notifications)
                yield PostBatch(hook.web, "", partial(tuple, bodies), MIN_POST_INTERVAL_S)
            else:
                bodies = [messages.render_json_notification(nightly, notification) for notification in notifications]
                yield PostBatch(hook.web, "", partial(tuple, bodies))


def _build_annotations(path: Path, run: StoredRun | None) -> Sequence[bytes]:
    """Return the Grafana annotation bodies for a journal. Raises JournalError."""
    journal = read_journal(path)
    cluster = journal.header.cluster if journal.header else ""
    return [messages.render_annotation(region, cluster) for region in messages.build_annotation_regions(journal, run)]


def print_notify_message(text: str) -> None:
    print_stderr(f"NOTIFY  {text}")
