"""Store the messages that a webhook has not received: one file each, in `outbox/WEBHOOK/OWNER/` of the state directory.

Jobs for different clusters may give one name to different webhooks, so OWNER is the message's cluster. If that is
unknown, it is a digest of the webhook's URL. The URL itself is a secret, and is never stored.
"""

import fcntl
import hashlib
import json
import os
from collections.abc import Collection, Sequence
from contextlib import ExitStack
from dataclasses import dataclass, field
from pathlib import Path
from urllib.parse import quote

from pydantic import TypeAdapter, ValidationError

from stressor.base import wire
from stressor.base.common.fs import open_private, write_atomically
from stressor.measure.notify.config import Webhook, WebhookFormat

MAX_STORED_MESSAGES = 20
"""For each webhook and cluster."""


@wire.names()
@dataclass(frozen=True, slots=True)
class WebhookMessage:
    """One request body. Messages sort by `name`, oldest first. `run` is empty if no run was started."""

    name: str
    format: WebhookFormat
    run: str
    created_unix_s: float
    body: str
    is_delayed: bool = False


MESSAGE_ADAPTER = TypeAdapter(WebhookMessage)


@dataclass(slots=True)
class Claim:
    """Stored messages, by path, that no other process sends until `release`. `damaged` files are not messages."""

    messages: dict[Path, WebhookMessage] = field(default_factory=dict)
    damaged: list[Path] = field(default_factory=list)
    locks: ExitStack = field(default_factory=ExitStack)

    def release(self) -> None:
        self.locks.close()


class Outbox:
    """The stored messages of one webhook and cluster. Every method raises OSError, and blocks on a hung disk."""

    def __init__(self, state_dir: Path, webhook: Webhook, cluster: str) -> None:
        address = webhook.web.address
        digest = hashlib.sha256(f"{address.netloc}{address.path}".encode()).hexdigest()[:16]
        self._state_dir = state_dir
        self._url_folder = state_dir / "outbox" / webhook.name / f"url-{digest}"
        self.folder = self._url_folder
        if cluster:
            self.folder = self._url_folder.with_name(f"cluster-{quote(cluster, safe='')}")

    def claim_messages(self) -> Claim:
        """Lock and read the stored messages, except those that another process is sending."""
        claim = Claim()
        with ExitStack() as locks:
            for path in _list_message_files({self.folder, self._url_folder}):
                try:
                    # NFS locks only a file that is open for writing.
                    file = locks.enter_context(open(path, "r+b", opener=open_private))
                    fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
                except FileNotFoundError, BlockingIOError:
                    continue
                # Another process may have sent and removed the message between the open and the lock.
                if os.fstat(file.fileno()).st_nlink == 0:
                    continue
                try:
                    claim.messages[path] = MESSAGE_ADAPTER.validate_json(file.read())
                except ValidationError:
                    claim.damaged.append(path)
            claim.locks = locks.pop_all()
        return claim

    def store_messages(self, messages: Sequence[WebhookMessage]) -> int:
        """Store the messages. Return how many of the oldest were dropped to stay within MAX_STORED_MESSAGES."""
        self._state_dir.mkdir(0o700, parents=True, exist_ok=True)
        for folder in (self.folder.parent.parent, self.folder.parent, self.folder):
            folder.mkdir(0o700, exist_ok=True)
        for message in messages:
            write_atomically(self.folder / f"{message.name}.json", json.dumps(wire.to_dict(message)).encode())
        excess = _list_message_files([self.folder])[:-MAX_STORED_MESSAGES]
        for path in excess:
            path.unlink(missing_ok=True)
        return len(excess)


def _list_message_files(folders: Collection[Path]) -> list[Path]:
    paths = []
    for folder in folders:
        try:
            names = os.listdir(folder)
        except FileNotFoundError:
            continue
        paths += [folder / name for name in names if name.endswith(".json")]
    return sorted(paths, key=lambda path: path.name)
