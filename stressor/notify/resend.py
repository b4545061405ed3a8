"""Keep sending a notification in the background, after the run has exited.

A network cut that stops a run also blocks its notification, and the exit code must not wait for the network. The child
process has the arguments CONFIG LOG. It loads the secrets itself, and reads the messages from its input.
"""

import json
import os
import subprocess
import sys
import time
from collections.abc import Mapping, Sequence
from functools import partial
from pathlib import Path

from stressor.common.fs import create_memory_file, open_private
from stressor.common.text import format_timestamp
from stressor.errors import ConfigError
from stressor.notify.config import load_notify_config
from stressor.notify.sender import PostBatch, post_batches

RESEND_BUDGET_S = 1800.0


def start_resender(config: Path, log: Path, batches: Sequence[PostBatch]) -> "subprocess.Popen[bytes]":
    """Start the child process for batches to webhooks. Raises OSError."""
    bodies = {}
    for batch in batches:
        bodies[batch.web.name] = [body.decode() for body in batch.build_bodies()]
    with open(create_memory_file("stressor-notify"), "r+b") as stdin:
        stdin.write(json.dumps(bodies).encode())
        stdin.flush()
        stdin.seek(0)
        # The child must not hold the run's output open: a CI job would wait for it.
        return subprocess.Popen(
            (sys.executable, "-m", __name__, str(config), str(log)),
            stdin=stdin,
            stdout=subprocess.DEVNULL,
            stderr=subprocess.DEVNULL,
            start_new_session=True,
        )


def resend_messages(config: Path, bodies: Mapping[str, Sequence[str]], budget_s: float) -> list[str]:
    """Post the bodies to the webhooks that name them, and return the lines for the log."""
    try:
        clients = {webhook.web.name: webhook.web for webhook in load_notify_config(config, os.environ).webhooks}
    except ConfigError as error:
        return [f"nothing was sent: {problem}" for problem in error.problems]
    batches, problems = [], []
    for name, texts in bodies.items():
        if name in clients:
            encoded = [text.encode() for text in texts]
            batches.append(PostBatch(clients[name], "", partial(tuple, encoded), reconnects=True))
        else:
            problems.append(f"{name}: nothing was sent: it is no longer in {config}")
    problems.extend(post_batches(batches, budget_s))
    return problems or [f"sent to {', '.join(bodies)}"]


def _append_to_log(log: Path, lines: Sequence[str]) -> None:
    with open(log, "a", encoding="utf-8", opener=open_private) as file:
        for line in lines:
            file.write(f"{format_timestamp(time.time())} {line}\n")


if __name__ == "__main__":
    _append_to_log(Path(sys.argv[2]), resend_messages(Path(sys.argv[1]), json.load(sys.stdin), RESEND_BUDGET_S))
