import re
import threading
import time
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from datetime import UTC
from email.utils import parsedate_to_datetime
from http import HTTPStatus

from stressor.common.concurrency import Deadline
from stressor.errors import RemoteError, StressorError
from stressor.net.client import WebClient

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
        web = self._batch.web
        has_retried_server_error = False
        while (left_s := self._deadline.remaining_s()) > 0:
            try:
                response = web.post(self._batch.path, body, min(POST_TIMEOUT_S, left_s))
            except RemoteError as error:
                return str(error).removeprefix(web.name).lstrip(": ")
            problem = _describe_status(response.status)
            if response.status >= 500 and not has_retried_server_error:
                has_retried_server_error = True
            elif response.status != HTTPStatus.TOO_MANY_REQUESTS:
                return problem
            wait_s = max(MIN_POST_INTERVAL_S, parse_retry_after(response.retry_after, time.time()))
            left_s = self._deadline.remaining_s()
            if wait_s >= left_s:
                return f"{problem}; a retry must wait {wait_s:.0f} s, and {left_s:.1f} s are left"
            time.sleep(wait_s)
        return "timed out"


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
