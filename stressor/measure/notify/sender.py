"""Send notifications concurrently, within one time budget (docs/monitoring.md).

Nothing here can stop, delay or fail a run: errors become warnings.
"""

import itertools
import threading
import time
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from enum import Enum
from functools import partial
from http import HTTPStatus
from pathlib import Path
from typing import NoReturn

from tenacity import RetryCallState, Retrying, retry_if_exception, retry_if_result, wait_exponential

from stressor.access.net.client import UntrustedServerError, WebClient
from stressor.access.net.http import HttpResponse, parse_retry_after
from stressor.base.common.concurrency import Deadline
from stressor.base.errors import RemoteError, StressorError
from stressor.engine.journal.reader import read_journal
from stressor.measure.notify.annotations import RunVerdicts, build_annotation_regions, render_annotation

POST_TIMEOUT_S = 5.0
MIN_POST_INTERVAL_S = 1.0
"""The shortest wait before a retry, and between two chat messages: Slack accepts one message a
second (docs.slack.dev, "Rate limits")."""
MAX_RECONNECT_WAIT_S = 15.0
_INVALID_BODY_STATUSES = (HTTPStatus.BAD_REQUEST, HTTPStatus.REQUEST_ENTITY_TOO_LARGE, HTTPStatus.UNPROCESSABLE_ENTITY)


class PostOutcome(Enum):
    """What became of one body. After INVALID, which concerns only that body, the next one is still sent."""

    ACCEPTED = "accepted"
    INVALID = "invalid"
    FAILED = "failed"


@dataclass(frozen=True, slots=True)
class PostBatch:
    """Bodies to post to one server in order, `interval_s` apart.

    `build_bodies` may read a journal, so it also runs within the budget. It raises StressorError if there is nothing to
    send. With `reconnects`, a server that cannot be reached is tried until the budget ends. `record_outcome` receives
    the index of each body that was tried.
    """

    web: WebClient
    path: str
    build_bodies: Callable[[], Sequence[bytes]]
    interval_s: float = 0.0
    reconnects: bool = False
    record_outcome: Callable[[int, PostOutcome], None] = lambda _index, _outcome: None


@dataclass(frozen=True, slots=True)
class PostFailure:
    """A batch that may not have arrived. `is_unreachable`: the last attempt got no response."""

    batch: PostBatch
    text: str
    is_unreachable: bool


def deliver_batches(batches: Sequence[PostBatch], budget_s: float) -> list[PostFailure]:
    """Post the batches and return those that may not have arrived. Always returns within `budget_s`."""
    deadline = Deadline.after(budget_s)
    senders = [_BatchSender(batch, deadline) for batch in batches]
    failures = []
    try:
        for sender in senders:
            sender.start()
        for batch, sender in zip(batches, senders, strict=True):
            if problem := sender.wait_for_problem():
                failures.append(PostFailure(batch, problem, not sender.has_response))
    finally:
        # After a signal the caller stores the remaining messages, so the threads must not send them too.
        deadline.at_s = deadline.started_s
    return failures


class _BatchSender:
    """Sends one batch in a thread, which is abandoned at the deadline."""

    def __init__(self, batch: PostBatch, deadline: Deadline) -> None:
        self._batch, self._deadline = batch, deadline
        self._remaining: int | None = None
        self._problem = ""
        self.has_response = False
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
            self._remaining = len(bodies)
            for index, body in enumerate(bodies):
                if index:
                    time.sleep(min(self._batch.interval_s, self._deadline.remaining_s()))
                outcome = self._send_body(body)
                self._batch.record_outcome(index, outcome)
                if outcome is PostOutcome.FAILED:
                    return
                if outcome is PostOutcome.ACCEPTED:
                    self._remaining -= 1
        except StressorError as error:
            self._problem = str(error)
        except Exception as error:  # noqa: BLE001  its text or trace could show a secret address
            self._problem = type(error).__name__

    def _send_body(self, body: bytes) -> PostOutcome:
        """Post one message, and note why it failed. A 429 is retried while the budget allows, a 5xx once."""
        server_errors = itertools.count(1)

        def is_retryable(response: HttpResponse) -> bool:
            is_rate_limited = response.status == HTTPStatus.TOO_MANY_REQUESTS
            return is_rate_limited or (response.status >= 500 and next(server_errors) == 1)

        retrying = Retrying(
            retry=retry_if_result(is_retryable),
            wait=_compute_retry_wait,
            stop=self._is_over_budget,
            sleep=time.sleep,
            retry_error_callback=self._raise_over_budget,
        )
        try:
            status = retrying(self._post_until_reachable, body).status
        except RemoteError as error:
            self._problem = str(error).removeprefix(self._batch.web.name).lstrip(": ")
            return PostOutcome.FAILED
        if 200 <= status < 300:
            return PostOutcome.ACCEPTED
        self._problem = _describe_status(status)
        return PostOutcome.INVALID if status in _INVALID_BODY_STATUSES else PostOutcome.FAILED

    def _post_until_reachable(self, body: bytes) -> HttpResponse:
        def should_reconnect(error: BaseException) -> bool:
            return self._batch.reconnects and isinstance(error, RemoteError) and not self.has_response

        self.has_response = False
        retrying = Retrying(
            retry=retry_if_exception(should_reconnect),
            wait=wait_exponential(multiplier=MIN_POST_INTERVAL_S, max=MAX_RECONNECT_WAIT_S),
            stop=self._is_over_budget,
            sleep=time.sleep,
            reraise=True,
        )
        return retrying(self._post_body, body)

    def _is_over_budget(self, state: RetryCallState) -> bool:
        return state.upcoming_sleep >= self._deadline.remaining_s()

    def _post_body(self, body: bytes) -> HttpResponse:
        if (left_s := self._deadline.remaining_s()) <= 0:
            raise RemoteError("timed out")
        try:
            response = self._batch.web.post(self._batch.path, body, min(POST_TIMEOUT_S, left_s))
        except UntrustedServerError:
            # The server is reachable, and waiting does not mend its certificate.
            self.has_response = True
            raise
        self.has_response = True
        return response

    def _raise_over_budget(self, state: RetryCallState) -> NoReturn:
        budget = f"a retry must wait {state.upcoming_sleep:.0f} s, and {self._deadline.remaining_s():.1f} s are left"
        raise RemoteError(f"{_describe_status(_get_response(state).status)}; {budget}")


def _get_response(state: RetryCallState) -> HttpResponse:
    assert state.outcome is not None
    response: HttpResponse = state.outcome.result()
    return response


def _compute_retry_wait(state: RetryCallState) -> float:
    return max(MIN_POST_INTERVAL_S, parse_retry_after(_get_response(state).retry_after, time.time()))


def _describe_status(status: int) -> str:
    if 300 <= status < 400:
        return f"HTTP {status}: redirects are not followed; use the final URL"
    return f"HTTP {status}"


SEND_BUDGET_S = 10.0
"""For all messages that are sent together."""
URGENT_SEND_BUDGET_S = 2.0
"""Used if load may be alive, because the caller is waiting for the exit code."""


def build_annotation_batch(grafana: WebClient, journal: Path, verdicts: RunVerdicts | None = None) -> PostBatch:
    return PostBatch(grafana, "/api/annotations", partial(_build_annotations, journal, verdicts))


def _build_annotations(path: Path, verdicts: RunVerdicts | None) -> Sequence[bytes]:
    """Return the Grafana annotation bodies for a journal. Raises JournalError."""
    journal = read_journal(path)
    cluster = journal.header.cluster if journal.header else ""
    return [render_annotation(region, cluster) for region in build_annotation_regions(journal, verdicts)]
