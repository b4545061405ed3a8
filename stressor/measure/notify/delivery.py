"""Deliver messages to webhooks: first those from the outbox, then the new ones. What does not arrive is stored.

The disk is used only from threads that are abandoned at a deadline, and that time is part of the caller's budget.
"""

import os
import time
from collections.abc import Callable, Mapping, Sequence
from concurrent.futures import Future
from contextlib import suppress
from dataclasses import dataclass, field, replace
from functools import partial
from pathlib import Path

from stressor.access.ssh.dialer import try_start_thread
from stressor.access.state.lifeline import get_state_dir
from stressor.base.common.concurrency import Deadline
from stressor.base.common.text import format_timestamp
from stressor.measure.notify import messages, sender
from stressor.measure.notify.config import Webhook, WebhookFormat
from stressor.measure.notify.outbox import MAX_STORED_MESSAGES, Claim, Outbox, WebhookMessage

DISK_BUDGET_SHARE = 0.15
MAX_DISK_WAIT_S = 5.0
"""The disk is awaited for this share of a budget, and at most this long: once to read the outbox, once to update it."""


@dataclass(slots=True)
class DeliveryResult:
    """`problems` are for the operator. `unreachable` has each webhook that gave no response, by name, with those of
    its messages that could not be stored."""

    sent_to: list[str] = field(default_factory=list)
    problems: list[str] = field(default_factory=list)
    unreachable: dict[str, list[WebhookMessage]] = field(default_factory=dict)


def render_messages(
    webhooks: Sequence[Webhook], source: messages.NotificationSource, notifications: Sequence[messages.Notification]
) -> dict[str, list[WebhookMessage]]:
    """Return the messages of each webhook, by its name and in its format."""
    created_ns = time.time_ns()
    messages_by_webhook = {}
    for webhook in webhooks:
        if webhook.format is WebhookFormat.SLACK:
            bodies = messages.render_slack_messages(source, notifications)
        else:
            bodies = [messages.render_json_notification(source, notification) for notification in notifications]
        rendered = []
        for index, body in enumerate(bodies):
            name = f"{created_ns:020d}-{os.getpid()}-{index:03d}"
            rendered.append(WebhookMessage(name, webhook.format, source.run, created_ns / 1e9, body.decode()))
        messages_by_webhook[webhook.name] = rendered
    return messages_by_webhook


def deliver_messages(
    webhooks: Sequence[Webhook],
    cluster: str,
    new_messages: Mapping[str, Sequence[WebhookMessage]],
    budget_s: float,
    *,
    is_urgent: bool = False,
    reconnects: bool = False,
    other_batches: Sequence[sender.PostBatch] = (),
) -> DeliveryResult:
    """Send the cluster's stored messages and `new_messages`, beside `other_batches`. Returns within `budget_s`.

    Urgent messages page an operator, so they wait neither for the disk nor for stored messages.
    """
    disk_wait_s = min(DISK_BUDGET_SHARE * budget_s, MAX_DISK_WAIT_S)
    deliveries, batches = [], []
    for webhook in webhooks:
        delivery = _WebhookDelivery(webhook, cluster, new_messages.get(webhook.name, ()))
        build_bodies = delivery.build_bodies if is_urgent else partial(delivery.claim_and_build_bodies, disk_wait_s)
        interval_s = sender.MIN_POST_INTERVAL_S if webhook.format is WebhookFormat.SLACK else 0.0
        batches.append(sender.PostBatch(webhook.web, "", build_bodies, interval_s, reconnects, delivery.record_outcome))
        deliveries.append(delivery)
    try:
        failures = sender.deliver_batches([*batches, *other_batches], budget_s - disk_wait_s)
    finally:
        # Also after a signal: a regression is reported only once, so its message must not be lost.
        deadline = Deadline.after(disk_wait_s)
        updates = [delivery.start_outbox_update() for delivery in deliveries]
        for delivery, update in zip(deliveries, updates, strict=True):
            delivery.wait_for_outbox_update(update, deadline)
    result = DeliveryResult(problems=[failure.text for failure in failures])
    for delivery, batch in zip(deliveries, batches, strict=True):
        result.problems += [f"{batch.web.name}: {problem}" for problem in delivery.problems]
        if delivery.accepted:
            result.sent_to.append(batch.web.name)
        if any(failure.batch is batch and failure.is_unreachable for failure in failures):
            result.unreachable[delivery.webhook.name] = delivery.unstored
    return result


class _WebhookDelivery:
    """The messages for one webhook, and what became of each. `accepted` and `_dropped` hold names of messages."""

    def __init__(self, webhook: Webhook, cluster: str, new_messages: Sequence[WebhookMessage]) -> None:
        self.webhook = webhook
        self.problems: list[str] = []
        self.accepted: set[str] = set()
        self.unstored: list[WebhookMessage] = []
        self._dropped: set[str] = set()
        self._outbox = Outbox(get_state_dir(os.environ), webhook, cluster)
        self._new_messages = new_messages
        self._queue = list(new_messages)
        self._claim = Claim()

    def claim_and_build_bodies(self, disk_wait_s: float) -> list[bytes]:
        """Put the stored messages before the new ones. If the outbox cannot be read, only the new ones are sent."""
        reading = _start_disk_call(self._outbox.claim_messages)
        try:
            self._claim = reading.result(disk_wait_s)
        except OSError as error:
            reading.add_done_callback(_release_late_claim)
            self.problems.append(f"cannot read earlier messages in {self._outbox.folder}: {_describe_error(error)}")
        self.problems += [f"{path} is damaged and cannot be sent: remove it" for path in self._claim.damaged]
        queue = {}
        for message in (*self._claim.messages.values(), *self._new_messages):
            if message.format is self.webhook.format:
                queue[message.name] = message
            else:
                self._drop_message(message, f"its format is {message.format}, and the webhook's has changed")
        self._queue = sorted(queue.values(), key=lambda message: message.name)
        return self.build_bodies()

    def build_bodies(self) -> list[bytes]:
        return [_build_body(message) for message in self._queue]

    def record_outcome(self, index: int, outcome: sender.PostOutcome) -> None:
        message = self._queue[index]
        if outcome is sender.PostOutcome.ACCEPTED:
            self.accepted.add(message.name)
        elif outcome is sender.PostOutcome.INVALID and message.is_delayed:
            self._drop_message(message, "the server rejects its content")

    def _drop_message(self, message: WebhookMessage, reason: str) -> None:
        self._dropped.add(message.name)
        self.problems.append(f"dropped the message of {format_timestamp(message.created_unix_s)}: {reason}")

    def start_outbox_update(self) -> Future[int] | None:
        """Start to remove the finished messages and to store the others. Return None if the disk is not needed."""
        finished = self.accepted | self._dropped
        paths = [path for path, message in self._claim.messages.items() if message.name in finished]
        self.unstored = [replace(item, is_delayed=True) for item in self._new_messages if item.name not in finished]
        if not paths and not self.unstored:
            self._claim.release()
            return None
        return _start_disk_call(partial(self._update_outbox, paths, self.unstored))

    def _update_outbox(self, finished_paths: Sequence[Path], unsent: Sequence[WebhookMessage]) -> int:
        try:
            for path in finished_paths:
                path.unlink(missing_ok=True)
        finally:
            self._claim.release()
        return self._outbox.store_messages(unsent) if unsent else 0

    def wait_for_outbox_update(self, update: Future[int] | None, deadline: Deadline) -> None:
        if update is None:
            return
        folder = self._outbox.folder
        try:
            dropped_count = update.result(deadline.remaining_s())
        except OSError as error:
            self.problems.append(f"cannot update {folder}: {_describe_error(error)}; messages may be lost or repeated")
            return
        if self.unstored:
            self.problems.append(f"{len(self.unstored)} message(s) stored in {folder}, to be sent with the next run")
        if dropped_count:
            self.problems.append(
                f"dropped the {dropped_count} oldest message(s): at most {MAX_STORED_MESSAGES} are stored"
            )
        self.unstored = []


def _build_body(message: WebhookMessage) -> bytes:
    if not message.is_delayed:
        return message.body.encode()
    if message.format is WebhookFormat.SLACK:
        return messages.mark_slack_message_delayed(message.body, message.run, message.created_unix_s)
    return messages.mark_json_message_delayed(message.body, message.run, message.created_unix_s)


def _start_disk_call[T](call: Callable[[], T]) -> Future[T]:
    """Run `call` in a daemon thread, which a hung disk can block without blocking the exit."""
    future: Future[T] = Future()

    def run_call() -> None:
        try:
            future.set_result(call())
        except OSError as error:
            future.set_exception(error)

    if not try_start_thread(run_call, "outbox"):
        future.set_exception(OSError("cannot start a thread"))
    return future


def _release_late_claim(reading: Future[Claim]) -> None:
    with suppress(OSError):
        reading.result().release()


def _describe_error(error: OSError) -> str:
    return "the disk did not respond in time" if isinstance(error, TimeoutError) else error.strerror or str(error)
