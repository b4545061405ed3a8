"""Keep delivering a run's messages in the background, after the run has exited.

A network cut that stops a run also blocks its notification, and the exit code must not wait for the network. The child
process has the arguments CONFIG LOG CLUSTER. It loads the secrets itself and sends the outbox, as the next run would.
Its input names the webhooks, with the messages that a full disk kept out of the outbox.
"""

import os
import subprocess
import sys
import time
from collections.abc import Mapping, Sequence
from pathlib import Path

from pydantic import TypeAdapter

from stressor.base.common.fs import create_memory_file, open_private
from stressor.base.common.text import format_timestamp
from stressor.base.errors import ConfigError
from stressor.measure.notify.config import load_notify_config
from stressor.measure.notify.delivery import deliver_messages
from stressor.measure.notify.outbox import WebhookMessage

RESEND_BUDGET_S = 1800.0
_INPUT_ADAPTER = TypeAdapter(dict[str, list[WebhookMessage]])


def start_resender(
    config: Path, log: Path, cluster: str, unstored: dict[str, list[WebhookMessage]]
) -> subprocess.Popen[bytes]:
    """Start the child process for the webhooks that `unstored` names. Raises OSError."""
    with open(create_memory_file("stressor-notify"), "r+b") as stdin:
        stdin.write(_INPUT_ADAPTER.dump_json(unstored))
        stdin.flush()
        stdin.seek(0)
        # The child must not hold the run's output open: a CI job would wait for it.
        return subprocess.Popen(
            (sys.executable, "-m", __name__, str(config), str(log), cluster),
            stdin=stdin,
            stdout=subprocess.DEVNULL,
            stderr=subprocess.DEVNULL,
            start_new_session=True,
        )


def resend_messages(config: Path, cluster: str, unstored: Mapping[str, Sequence[WebhookMessage]]) -> list[str]:
    """Deliver to the webhooks that `unstored` names, and return the lines for the log."""
    try:
        webhooks = {webhook.name: webhook for webhook in load_notify_config(config, os.environ).webhooks}
    except ConfigError as error:
        return [f"nothing was sent: {problem}" for problem in error.problems]
    lines = [f"webhook {name}: nothing was sent: it is no longer in {config}" for name in unstored.keys() - webhooks]
    targets = [webhook for name, webhook in webhooks.items() if name in unstored]
    result = deliver_messages(targets, cluster, unstored, RESEND_BUDGET_S, reconnects=True)
    lines += [*result.problems, *(f"sent to {name}" for name in result.sent_to)]
    return lines or ["nothing was sent: another process has taken the messages"]


def _append_to_log(log: Path, lines: Sequence[str]) -> None:
    with open(log, "a", encoding="utf-8", opener=open_private) as file:
        for line in lines:
            file.write(f"{format_timestamp(time.time())} {line}\n")


if __name__ == "__main__":
    _, config_path, log_path, cluster_name = sys.argv
    unstored_messages = _INPUT_ADAPTER.validate_json(sys.stdin.read())
    _append_to_log(Path(log_path), resend_messages(Path(config_path), cluster_name, unstored_messages))
